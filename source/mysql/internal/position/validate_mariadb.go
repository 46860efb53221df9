package position

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// After a failover or a reset, the configured address may lead to another binlog than the one that a saved position
// belongs to. Resuming at the same file and offset could then skip events. MariaDB has no server UUID to reveal that,
// so this file compares the position with the binlog's contents.
//
// Say that the position has the file bin.000007, the offset 900 and the GTID 0-1-50 (DOMAIN-SERVER-SEQUENCE):
//
//	the server has that GTID at that offset   the offset fits, and the stream resumes there
//	it has logged the GTID somewhere else     it may be a promoted replica, where only GTIDs can resume the stream
//	it has never logged the GTID              the position is unusable on this server

// validateMariaDB checks that the binlog can be read from a saved MariaDB position, and returns how to request it.
func (v Validator) validateMariaDB(ctx context.Context, q *client.Session, at Position) (Start, error) {
	onServer, err := v.awaitLoggedGTIDs(ctx, q, at)
	if err != nil {
		return Start{}, err
	}
	serverLacksGTIDs := onServer == nil

	mismatch := v.checkOffsetFits(ctx, q, at, onServer)
	checkFailed := mismatch != nil && fault.As(mismatch) == nil
	if checkFailed {
		return Start{}, mismatch
	}

	offsetFits := mismatch == nil
	canFailOver := at.ByGTID && at.knowsLastTransaction()
	// A replica may have the same GTIDs at the same offset, and differ only in its timestamps. The stream would notice
	// that and stop. If the position can resume by GTIDs instead, it is worth finding out now.
	if offsetFits && canFailOver {
		offsetFits, err = v.timestampsMatch(ctx, withoutXAPrepare(at))
		if err != nil {
			return Start{}, err
		}
	}

	switch {
	case offsetFits:
		return StartAtOffset(at), v.validateFile(ctx, q, at) // this time including the file of an XA prepare
	case serverLacksGTIDs:
		const fix = FixOtherServer + "; if this server was reset or rebuilt, or lost those transactions in a failover, " + FixNewServer
		return Start{}, fault.Position(fault.CodeForeign, fix, mismatch,
			"the server never logged the checkpoint's GTIDs %q: the address now leads to another server, or this one was reset or lost transactions in a failover", at.GTIDs)
	case !canFailOver:
		return Start{}, mismatch
	}
	return v.validateAfterFailover(ctx, q, at, onServer)
}

// checkOffsetFits returns a fault unless the server has the position's file, and its GTIDs at its offset. Any other
// error is a failure to find that out. onServer is the result of loggedGTIDs.
func (v Validator) checkOffsetFits(ctx context.Context, q *client.Session, at Position, onServer []string) error {
	if err := v.validateFile(ctx, q, withoutXAPrepare(at)); err != nil {
		return err
	}
	return v.checkGTIDsAtOffset(ctx, q, at, onServer)
}

// withoutXAPrepare removes a position's second file and offset, those of an XA transaction that is prepared but not yet
// decided. They do not help to identify the server.
func withoutXAPrepare(at Position) Position {
	at.XAFile = ""
	at.XAOffset = 0
	return at
}

// validateAfterFailover searches the binlog for the position's last transaction by its GTID. It requires that the
// transaction committed at about the stored time. onServer is the result of loggedGTIDs.
func (v Validator) validateAfterFailover(
	ctx context.Context,
	q *client.Session,
	at Position,
	onServer []string,
) (Start, error) {
	committed, err := v.findCommitTime(ctx, q, at, onServer)
	if err != nil {
		return Start{}, err
	}
	if err := at.CheckCommitTime(committed); err != nil {
		return Start{}, err
	}

	at.GTIDs = strings.Join(onServer, ",")
	// The files and offsets are the old server's. The decoder searches for an XA prepare when it needs one.
	at.File = ""
	at.Offset = 0
	at.LastOffset = 0
	at.FileCreated = 0
	at.XAFile = ""
	at.XAOffset = 0
	return StartAtGTIDs(at), nil
}

// skipPurgedFiles moves a MariaDB position from a purged file to the start of the oldest one, if the GTIDs there show
// that no transaction lies between them. It returns any other position unchanged.
func (v Validator) skipPurgedFiles(ctx context.Context, q *client.Session, at Position) (Position, error) {
	if !at.MariaDB || !v.Client.Server.MariaDB {
		return at, nil
	}
	if at.File == "" || at.needsXAPrepare() { // an undecided XA transaction still needs its file
		return at, nil
	}
	if at.Galera.node != galeraNode(q).node { // each Galera node has files of its own
		return at, nil
	}
	files, err := q.BinlogFiles(ctx)
	if err != nil {
		return at, err
	}
	oldest := files[0].Name
	purged := binlog.FileStart(at.File).Before(binlog.FileStart(oldest))
	if !purged {
		return at, nil
	}

	moved := at
	moved.File = oldest
	moved.Offset = binlog.FirstOffset
	moved.LastOffset = 0
	moved.FileCreated = 0
	err = v.checkGTIDsAtOffset(ctx, q, moved, nil)
	if fault.As(err) != nil {
		return at, nil //nolint:nilerr // the GTIDs differ, and validating the unchanged position will say why
	}
	if err != nil {
		return at, err
	}
	return moved, nil
}

// checkGTIDsAtOffset requires the server's GTIDs at the position's offset to equal the position's. They may instead
// equal onServer, if that is not nil: the position's GTIDs without the domains that the server lacks (see loggedGTIDs).
func (v Validator) checkGTIDsAtOffset(ctx context.Context, q *client.Session, at Position, onServer []string) error {
	text, err := q.GTIDsAt(ctx, at.Coordinates())
	if err != nil && !errors.Is(err, client.ErrInvalidOffset) {
		return err
	}
	if err == nil {
		if equalMariaDBGTIDs(text, at.GTIDs) {
			return nil
		}
		if onServer != nil && equalMariaDBGTIDs(text, strings.Join(onServer, ",")) {
			return nil
		}
	}
	return fault.Position(fault.CodeForeign, FixIfReplaced, nil,
		"the server has GTIDs %q at %s:%d, but the checkpoint has %q: the address now leads to another server, or this one was reset", text, at.File, at.Offset, at.GTIDs)
}

// equalMariaDBGTIDs reports whether two texts are well-formed and stand for the same set.
func equalMariaDBGTIDs(a, b string) bool {
	setA, err := mysql.ParseGTIDSet(mysql.MariaDBFlavor, a)
	if err != nil {
		return false
	}
	setB, err := mysql.ParseGTIDSet(mysql.MariaDBFlavor, b)
	return err == nil && setA.Equal(setB)
}

// timestampsMatch reports whether the binlog has exactly the time that the position has stored: the commit time of its
// last transaction, or else the creation time of its file. The stream makes the same comparison. A promoted replica can
// have the same files and GTIDs, but different times.
func (v Validator) timestampsMatch(ctx context.Context, at Position) (same bool, err error) {
	from := StartAtOffset(at)
	kind := byte(binlog.EventFormatDescription) // the first event of a file
	seconds := at.FileCreated
	if from.VerifyLast {
		kind = binlog.EventMariaGTID
		seconds = uint32(at.LastCommit.Unix())
	}
	if seconds == 0 { // the position has no time to compare
		return true, nil
	}

	// Read only the first event of that kind.
	start := binlog.Coordinates{File: from.File, Offset: from.Offset}
	err = v.Client.ScanFile(ctx, start, func(e binlog.Event, _ binlog.Coordinates) error {
		same = e.Timestamp == seconds
		return client.ErrStopScan
	}, kind)
	if client.ErrorCode(err) == mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG { // no event begins there
		return false, nil
	}
	return same, err
}

// origin identifies a sequence of MariaDB GTIDs, which have the form DOMAIN-SERVER-SEQUENCE.
type origin struct{ domain, server uint32 }

func originOf(gtid mysql.MariadbGTID) origin {
	return origin{domain: gtid.DomainID, server: gtid.ServerID}
}

// binlogState returns the last sequence number that the server has logged for each origin.
func binlogState(ctx context.Context, q *client.Session) (map[origin]uint64, error) {
	text, err := q.QueryGTIDs(ctx, "@@global.gtid_binlog_state")
	if err != nil {
		return nil, fmt.Errorf("query the server's GTIDs: %w", err)
	}
	logged := map[origin]uint64{}
	for entry := range strings.SplitSeq(text, ",") {
		if gtid, err := mysql.ParseMariadbGTID(strings.TrimSpace(entry)); err == nil {
			logged[originOf(*gtid)] = gtid.SequenceNumber
		}
	}
	return logged, nil
}

// awaitLoggedGTIDs is loggedGTIDs, but gives a server that lacks a GTID time to catch up.
func (v Validator) awaitLoggedGTIDs(ctx context.Context, q *client.Session, at Position) ([]string, error) {
	onServer, err := v.loggedGTIDs(ctx, q, at)
	if err != nil {
		return nil, err
	}
	if onServer != nil {
		return onServer, nil
	}
	q.WaitForGTIDs(ctx, at.GTIDs)
	return v.loggedGTIDs(ctx, q, at)
}

// loggedGTIDs returns the position's GTIDs that the server has logged, or nil if it lacks one. A domain that the server
// does not list is ignored: it was deleted (FLUSH BINARY LOGS DELETE_DOMAIN_ID), or has been idle since the binlog
// began. For the position 0-1-50,7-1-3:
//
//	server's state   result
//	0-1-60,7-1-3     both GTIDs
//	0-1-60           only 0-1-50
//	0-1-40,7-1-3     nil
func (v Validator) loggedGTIDs(ctx context.Context, q *client.Session, at Position) (onServer []string, err error) {
	logged, err := binlogState(ctx, q)
	if err != nil {
		return nil, err
	}
	domains := map[uint32]bool{}
	for o := range logged {
		domains[o.domain] = true
	}
	for entry := range strings.SplitSeq(at.GTIDs, ",") {
		gtid, err := mysql.ParseMariadbGTID(entry)
		if err != nil {
			return nil, err
		}
		switch {
		case logged[originOf(*gtid)] >= gtid.SequenceNumber:
			onServer = append(onServer, entry)
		case domains[gtid.DomainID]: // the server has the domain, but not this transaction
			return nil, nil
		case at.LastGTID == "": // without a last transaction only the GTIDs identify the server, so none is ignored
			return nil, nil
		}
	}
	return onServer, nil
}
