package mysql

import (
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
)

// Coordinates converts a position for another binlog reader: file, offset and, if present, GTIDs.
// It fails for a position that those cannot express.
func Coordinates(pos source.Position) (file string, offset uint64, gtids string, err error) {
	return handoverCoordinates(pos)
}

// handoverCoordinates returns the file, offset and GTIDs from which another reader can take over at pos.
func handoverCoordinates(pos source.Position) (file string, offset uint64, gtids string, err error) {
	if err := pos.Unfinished(); err != nil {
		return "", 0, "", err
	}
	at, err := position.Parse(pos)
	if err != nil {
		return "", 0, "", err
	}

	switch {
	case at.Snapshot != nil:
		err = fault.Config(fault.CodeStartChoice, "wait for the snapshot to finish", nil,
			"the initial snapshot is in progress")
	case hasUndecidedXA(at):
		const fix = "run XA COMMIT or XA ROLLBACK for it (XA RECOVER lists it), let outboxd run briefly, and try again"
		err = fault.Config(fault.CodeWrongState, fix, nil,
			"the XA transaction prepared at %s:%d has unpublished outbox rows, which another reader would skip",
			at.XAFile, at.XAOffset)
	case at.File == "":
		const fix = "resume the previous reader from its own position: nothing has been read since that was imported"
		err = fault.Config(fault.CodeWrongState, fix, nil, "the position has no file and offset yet")
	}
	return at.File, at.Offset, at.GTIDs, err
}

// hasUndecidedXA reports whether an XA transaction with outbox rows was prepared before at, and is neither committed
// nor rolled back there.
func hasUndecidedXA(at position.Position) bool { return at.XAFile != "" }

// hasUnfinishedSnapshot reports whether pos is a readable position with rows of a snapshot left to publish.
func hasUnfinishedSnapshot(pos source.Position) bool {
	at, err := position.Parse(pos)
	return err == nil && at.Snapshot != nil
}

// DescribePosition returns p as a DBA reads it: a GTID set, a MariaDB GTID position, or file:offset.
// It returns "" if p is not a MySQL or MariaDB position.
func DescribePosition(p source.Position) string { return describePosition(p) }

// describePosition returns p as a DBA reads it, or "" if it is not a MySQL or MariaDB position.
func describePosition(p source.Position) string {
	suffix := ""
	// While tables are being added, p has two parts. Known is the position of the tables that were there before.
	if pair, adding := snapshot.ParsePair(p); adding {
		p = pair.Known
		suffix = " (adding tables)"
	}
	at, err := position.Parse(p)
	if err != nil {
		return ""
	}
	if at.Snapshot != nil {
		suffix = " (snapshot in progress)"
	}
	switch {
	case at.ByGTID && at.GTIDs != "":
		return at.GTIDs + suffix
	case at.File != "":
		return at.Coordinates().String() + suffix
	}
	return "empty GTID set" + suffix
}

// locateAndDescribe calls locate, which finds a new position at the end of the binlog, and adds the tables' column
// lists to that position. The lists name the columns of rows for which the binlog has no names.
//
// It reads the lists before and after locate. A table that was altered meanwhile may have had either list at the
// position, so it then calls locate again. If the tables keep changing, it keeps only the lists that are the same. The
// stream adds any other list once it has caught up.
func locateAndDescribe(
	describe func() (*schema.Set, error),
	locate func() (position.Position, error),
) (position.Position, error) {
	const maxAttempts = 3
	columns := func() *schema.Set {
		set, err := describe()
		if err != nil { // the position is valid without them
			return new(schema.Set)
		}
		return set
	}
	before := columns()
	for attempt := 1; ; attempt++ {
		at, err := locate()
		if err != nil {
			return at, err
		}
		after := columns()
		if attempt == maxAttempts || after.Encode() == before.Encode() {
			after.KeepCommon(before)
			at.Columns = after.Encode()
			return at, nil
		}
		before = after
	}
}
