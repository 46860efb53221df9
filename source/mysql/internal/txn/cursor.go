package txn

import (
	"fmt"
	"math"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// cursor tracks where a dump has got to. It keeps two places:
//
//   - read is the end of the last event, which may be inside a transaction.
//   - at is the end of the last complete transaction. That is the position to save, and to resume from.
//
// The start position is the value of at when the dump opens. Delivery resumes after it. The dump itself may
// begin earlier: to verify the last delivered transaction, to read an undecided XA prepare again, or because an offset
// beyond 4 GiB cannot be requested. The cursor identifies the transactions in between, which are skipped.
//
// Say that the start position is offset 900, after a transaction that began at 700 and committed at 12:00. To verify
// it, the dump begins at 700, with skipUntil at 900. The transaction at 700 is skipped. If it has another commit time,
// the server was reset or replaced, and offset 900 is not the place that was saved.
type cursor struct {
	read      binlog.Coordinates // after the last event; the offset may exceed 4 GiB
	bytesRead uint64
	timestamp uint32 // of the last event that has one
	writer    uint32 // the server_id of the last transaction

	// at is the position after the last complete transaction, except for its GTID fields and UnrelatedXA.
	// Formatting those is expensive, so the position method derives them on demand.
	at       position.Position
	last     header // of that transaction
	mysqlSet *mysql.MysqlGTIDSet
	mariaSet *mysql.MariadbGTIDSet
	moved    bool // at has changed since it was last put in a batch
	urgent   bool // that change must be saved without delay

	// The XA transactions that are prepared, undecided and without outbox rows. They are part of the position.
	unrelatedXA position.XASet

	started bool // the dump has named its first file
	rotated bool // at is the start of a file whose first event is still to come

	// These identify the delivered transactions that the dump repeats.
	skipUntil binlog.Coordinates // in a dump by file and offset, those before this; see skipsByOffset
	skipGTID  binlog.GTID        // in a dump by MySQL GTIDs, the only one; see awaitsRepeatedGTID

	// These verify the start position.
	aligned    bool // an event is known to begin at the dump's first offset
	verifyLast bool // the commit time of the last transaction before the start position is still to be compared
	// commitTimeErr is set if that transaction's commit time differs from the position's. It is returned at the end of
	// the transaction, unless that turns out to be a view change, which each member of a Group Replication group logs
	// with its own commit time.
	commitTimeErr error
}

// newCursor returns the cursor for a new dump. from.At is the start position, after which delivery resumes. from.File,
// from.Offset and from.ByGTID say where the dump itself begins, which may be earlier.
func newCursor(from position.Start) (cursor, error) {
	at := from.At
	safeOffset := from.ByGTID || from.Offset <= binlog.FirstOffset // the server's own choice, or the start of a file
	c := cursor{
		read:        at.Coordinates(),
		at:          at,
		unrelatedXA: position.ParseXASet(at.UnrelatedXA),
		aligned:     safeOffset || at.MariaDB, // the Validator checks MariaDB's offsets
		verifyLast:  from.VerifyLast,
	}
	c.at.UnrelatedXA = "" // c.unrelatedXA has them

	beginsEarlier := from.File != at.File || from.Offset < at.Offset
	if !from.ByGTID && beginsEarlier {
		c.read = binlog.Coordinates{File: from.File, Offset: from.Offset}
		c.skipUntil = at.Coordinates()
	}
	if from.ByGTID && from.VerifyLast { // the dump was requested without the last GTID, so the server repeats it
		last, err := binlog.ParseGTIDText(at.LastGTID)
		if err != nil {
			return cursor{}, err
		}
		c.skipGTID = last
	}

	set, err := at.GTIDSet()
	if err != nil {
		return cursor{}, err
	}
	switch set := set.(type) {
	case *mysql.MysqlGTIDSet:
		c.mysqlSet = set
	case *mysql.MariadbGTIDSet:
		c.mariaSet = set
	}
	return c, nil
}

// skipsByOffset reports whether the dump began at an earlier file or offset than the start position, and no transaction
// after that position has begun yet. Each transaction that begins meanwhile gets transaction.beforeStart.
func (c *cursor) skipsByOffset() bool { return c.skipUntil.Offset > 0 }

func (c *cursor) stopSkipping() { c.skipUntil.Offset = 0 }

// skipsInStartFile is skipsByOffset, once the dump has reached the file of the start position.
func (c *cursor) skipsInStartFile() bool {
	return c.skipsByOffset() && c.read.File == c.skipUntil.File
}

// awaitsRepeatedGTID reports whether the server has yet to repeat the delivered transaction in skipGTID.
func (c *cursor) awaitsRepeatedGTID() bool { return c.skipGTID.Number > 0 }

// setUrgent has the next position saved without delay.
func (c *cursor) setUrgent() { c.urgent = true }

// advance moves the read offset past e.
func (c *cursor) advance(e *binlog.Event) error {
	c.bytesRead += uint64(e.Size)
	if !c.aligned {
		if err := c.checkAligned(e); err != nil {
			return err
		}
	}
	c.read.Offset = binlog.NextOffset(c.read.Offset, e)
	if e.Timestamp > 0 {
		c.timestamp = e.Timestamp
	}
	return nil
}

// checkAligned verifies that the first event begins at the start offset. Otherwise only a checksum, which may be
// disabled, would reveal an offset inside an event.
func (c *cursor) checkAligned(e *binlog.Event) error {
	switch {
	case e.Type == binlog.EventFormatDescription, e.Type == binlog.EventHeartbeat, e.Type == binlog.EventHeartbeatV2:
		// The server sends these from any offset.
	case e.Type == binlog.EventRotate && e.Flags&binlog.FlagArtificial != 0:
		to, _ := binlog.ParseRotate(e)
		c.aligned = to.File != "" && to.File != c.read.File // the position was the end of a file
	case e.EndOffset-e.Size != uint32(c.read.Offset): // an event has only the low 32 bits of its offset
		return fmt.Errorf("the first event begins at offset %d", e.EndOffset-e.Size)
	default:
		c.aligned = true
	}
	return nil
}

// rotate moves to another file. The server logs a rotate event at the end of a file. It also makes up artificial ones:
// at the start of every dump, and after a file that was ended by its shutdown.
func (c *cursor) rotate(e *binlog.Event, inTransaction bool) error {
	to, err := binlog.ParseRotate(e)
	artificial := e.Flags&binlog.FlagArtificial != 0
	followsShutdown := c.started && to.File != c.read.File
	endsFile := !artificial || followsShutdown
	c.started = true
	if err != nil {
		return err
	}

	// An artificial event for the current file says nothing new, unless MySQL chose the offset from a GTID set.
	if artificial && to.File == c.read.File && !c.at.UsesMySQLGTIDs() {
		return nil
	}

	if c.read.File == c.skipUntil.File { // the dump leaves the start position's file, so it has passed that position
		c.stopSkipping()
	}
	c.read = to

	if endsFile && !inTransaction && !c.skipsByOffset() {
		c.moveToNewFile(to)
	}
	return nil
}

// moveToNewFile moves the position to the start of a file.
func (c *cursor) moveToNewFile(start binlog.Coordinates) {
	c.at.File = start.File
	c.at.Offset = start.Offset
	c.at.LastOffset = 0  // no transaction precedes the position in this file
	c.at.FileCreated = 0 // checkFileCreated sets it, from the file's first event
	c.moved = true
	c.urgent = true // the server may purge the old file as soon as no dump reads it
	c.rotated = true
}

// checkFileCreated verifies or records the creation time of the position's file. That time identifies the server
// when no transaction precedes the position in its file.
func (c *cursor) checkFileCreated(created uint32) error {
	rotated := c.rotated
	c.rotated = false

	// The commit time of a preceding transaction identifies the server instead, as MySQL's GTIDs do.
	if c.read.File != c.at.File || c.at.LastOffset != 0 || c.at.UsesMySQLGTIDs() {
		return nil
	}
	if c.at.FileCreated == created {
		return nil
	}
	if c.at.FileCreated > 0 {
		format := func(seconds uint32) string { return time.Unix(int64(seconds), 0).UTC().Format(time.RFC3339) }
		return fault.New(fault.CodeDiverged, fault.ExitPosition, nil, "the database has another binlog than the one that was read, as after a restore or a reset",
			fault.Detail("Its %s was created at %s, but the checkpoint's was created at %s.", c.read.File, format(created), format(c.at.FileCreated)),
			position.FixIfSameServer)
	}

	c.at.FileCreated = created
	c.moved = true
	c.urgent = c.urgent || rotated // this completes the position that rotate has begun, which is urgent
	return nil
}

// stopSkippingIfReached ends the skipping if the transaction at txStart begins at or after the start position.
func (c *cursor) stopSkippingIfReached(txStart binlog.Coordinates) {
	if c.skipsInStartFile() && txStart.Offset >= c.skipUntil.Offset {
		c.stopSkipping()
	}
}

// checkRepeated reports whether the transaction that is beginning was already delivered. That is so if it precedes the
// start position by file and offset (the argument earlierOffset), or if it has the GTID in skipGTID.
//
// If it is the last transaction before the start position, its commit time must match the one in the position. That
// shows that the server still has the same history.
func (c *cursor) checkRepeated(h *header, earlierOffset bool) (skip bool, err error) {
	hasRepeatedGTID := c.awaitsRepeatedGTID() && isSameGTID(&c.skipGTID, &h.mysql)
	if hasRepeatedGTID {
		c.skipGTID.Number = 0 // it comes only once
	}

	switch {
	case earlierOffset:
		isLast := c.read.File == c.skipUntil.File && h.start.Offset == c.at.LastOffset
		if c.verifyLast && isLast {
			c.compareCommitTime(h)
			// A file and offset are valid on one server only, so even a view change must have the same time.
			return true, c.commitTimeErr
		}
		return true, nil
	case hasRepeatedGTID: // this is always the last one
		if c.verifyLast {
			c.compareCommitTime(h) // a mismatch waits for the end of the transaction, which may be a view change
		}
		return true, nil
	}
	return false, nil
}

// compareCommitTime verifies h, the last transaction before the start position, and sets c.commitTimeErr.
func (c *cursor) compareCommitTime(h *header) {
	c.verifyLast = false
	c.commitTimeErr = c.at.CheckCommitTime(h.commitTime())
}

func isSameGTID(a, b *binlog.GTID) bool {
	return a.Number == b.Number && a.UUID == b.UUID && a.Tag == b.Tag
}

// checkNotPastStart fails if the skipped transaction that just ended spans the start position.
func (c *cursor) checkNotPastStart() error {
	if c.skipsInStartFile() && c.read.Offset > c.skipUntil.Offset {
		return fault.New(fault.CodeDiverged, fault.ExitPosition, nil,
			fmt.Sprintf("the checkpoint, %s, is inside a transaction that ends at %d", c.skipUntil, c.read.Offset),
			fault.Detail("The server was restored, reset or rebuilt."),
			position.FixRecover("Run"))
	}
	return nil
}

// commit moves the position past transaction h.
//
//   - prepare, if not nil, is the XA prepare that h commits or rolls back. Its GTID is added together with that of h.
//   - aliases is the new Position.Renamed.
//   - undecided is where the oldest prepared XA transaction with outbox rows begins, which a restart must read again.
func (c *cursor) commit(h, prepare *header, aliases string, undecided binlog.Coordinates) {
	c.addGTID(h)
	if prepare != nil {
		c.addGTID(prepare)
	}
	h.moveAfter(&c.at, c.read.Offset)
	c.last = *h
	c.at.Renamed = aliases
	c.moved = true
	if c.at.UsesMySQLGTIDs() { // the set lacks the GTID of an undecided prepare, so the server resends it anyway
		undecided = binlog.Coordinates{}
	}
	c.at.XAFile = undecided.File
	c.at.XAOffset = undecided.Offset
}

func (c *cursor) addGTID(h *header) {
	switch h.eventType {
	case binlog.EventGTID, binlog.EventTaggedGTID:
		if !c.at.ByGTID {
			return
		}
		g := h.mysql
		if extended := extendLastInterval((*c.mysqlSet)[g.UUID][g.Tag], g.Number); !extended {
			c.mysqlSet.AddGTIDWithTag(g.UUID, g.Tag, g.Number)
		}
	case binlog.EventMariaGTID:
		// The library's AddSet would warn when a sequence number goes back after a failover that is already validated.
		last := c.mariaSet.Sets[h.maria.DomainID]
		if last == nil {
			last = &mysql.MariadbGTID{}
			c.mariaSet.Sets[h.maria.DomainID] = last
		}
		*last = h.maria
	}
}

// extendLastInterval adds number if it directly follows the last interval, as nearly every transaction does.
// The library would reallocate all intervals.
func extendLastInterval(intervals mysql.IntervalSlice, number int64) bool {
	last := len(intervals) - 1
	if last < 0 || intervals[last].Stop != number { // Stop is exclusive
		return false
	}
	intervals[last].Stop++
	return true
}

func (c *cursor) gtids() string {
	switch {
	case c.at.MariaDB:
		return c.mariaSet.String()
	case c.at.ByGTID:
		return c.mysqlSet.String()
	}
	return ""
}

// position returns the position after the last complete transaction.
func (c *cursor) position() position.Position {
	p := c.at
	p.GTIDs = c.gtids()
	p.UnrelatedXA = c.unrelatedXA.Encode()
	if p.LastGTID == "" {
		p.LastGTID = c.last.gtid()
	}
	return p
}

// rewind moves the read offset back to the end of the last complete transaction, so that the open one can be read
// again. It returns how to request the binlog from there.
func (c *cursor) rewind() position.Start {
	at := c.at
	at.GTIDs = c.gtids()
	c.read = at.Coordinates()
	c.stopSkipping()
	c.started = false

	if at.UsesMySQLGTIDs() || at.File == "" {
		return position.StartAtGTIDs(at)
	}
	if at.Offset > math.MaxUint32 { // too large for the dump command
		c.read.Offset = binlog.FirstOffset
		c.skipUntil = at.Coordinates()
	}
	return position.Start{At: at, DumpRequest: client.DumpRequest{File: c.read.File, Offset: c.read.Offset}}
}
