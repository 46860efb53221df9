package position

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// validateMariaDB compares a position with the binlog's contents. After a failover or a reset, the address may lead to
// another binlog, and resuming at the same file and offset could skip events. MariaDB has no server UUID to reveal
// that.
//
// Say that the position has the file bin.000007, the offset 900 and the GTID 0-1-50:
//
//	the server has that GTID at that offset   the offset fits, and the stream resumes there
//	it has logged the GTID somewhere else     it may be a promoted replica, where only GTIDs can resume the stream
//	it has never logged the GTID              the position is unusable on this server
func (v Validator) validateMariaDB(ctx context.Context, q *client.Session, at Position) (Start, error) {
	onServer, err := v.awaitLoggedGTIDs(ctx, q, at)
	if err != nil {
		return Start{}, err
	}

	mismatch := v.checkOffsetFits(ctx, q, at, onServer)
	if mismatch != nil && fault.As(mismatch) == nil { // the check itself has failed
		return Start{}, mismatch
	}

	offsetFits := mismatch == nil
	canFailOver := at.ByGTID && at.knowsLastTransaction()
	// A replica may have the same GTIDs at the same offset, and differ only in its timestamps. The stream would notice
	// that and stop. If the position can resume by GTIDs instead, it is worth finding out now.
	if offsetFits && canFailOver {
		q.Unshare()
		offsetFits, err = v.timestampsMatch(ctx, at.withoutXAPrepare())
		if err != nil {
			return Start{}, err
		}
	}

	switch {
	case offsetFits && at.NeedsXAPrepare():
		return StartAtOffset(at), v.validateFile(ctx, q, at) // this time including the file of the prepare
	case offsetFits:
		return StartAtOffset(at), nil
	case onServer == nil:
		return Start{}, fault.New(fault.CodeForeign, fault.ExitPosition, nil, behindOrOther,
			fault.Detail("It never logged the checkpoint's GTIDs %q.", at.GTIDs), fixIfReplaced, mayBeUndone)
	case !canFailOver:
		return Start{}, mismatch
	}
	return v.validateAfterFailover(ctx, q, at, onServer)
}

// checkOffsetFits returns a fault unless the server has the position's file, and its GTIDs at its offset. Any other
// error is a failure to find that out. onServer is the result of loggedGTIDs.
func (v Validator) checkOffsetFits(ctx context.Context, q *client.Session, at Position, onServer []string) error {
	if err := v.validateFile(ctx, q, at.withoutXAPrepare()); err != nil {
		return err
	}
	return v.checkGTIDsAtOffset(ctx, q, at, onServer)
}

// validateAfterFailover validates a position whose file and offset are another server's. Its last transaction must have
// committed here at about the stored time. Otherwise this server has used the same GTIDs for other transactions.
// onServer is the result of loggedGTIDs.
func (v Validator) validateAfterFailover(ctx context.Context, q *client.Session, at Position, onServer []string) (Start, error) {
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
	if at.File == "" || at.NeedsXAPrepare() { // an undecided XA transaction still needs its file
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
	if !binlog.FileStart(at.File).Before(binlog.FileStart(oldest)) { // it was not purged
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
	return fault.New(fault.CodeForeign, fault.ExitPosition, nil, behindOrOther,
		fault.Detail("It has GTIDs %q at %s:%d, but the checkpoint has %q.", text, at.File, at.Offset, at.GTIDs), fixIfReplaced, mayBeUndone)
}

// behindOrOther is a headline. MariaDB's GTIDs lack the server's identity, so they cannot tell the two apart.
const behindOrOther = cmdline.DatabaseIsBehind + ", or is another server"

var mayBeUndone = fault.Risk("Events are at risk: the database may have lost some, and new ones may get the ids of published ones. Do not delete outbox rows or the checkpoint.")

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
	applied, err := q.QueryGTIDs(ctx, "@@global.gtid_slave_pos") // it advances while the relay log is being applied
	if err != nil {
		return nil, fmt.Errorf("query the server's GTIDs: %w", err)
	}
	q.WaitForGTIDs(ctx, at.GTIDs, applied)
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

// findCommitTime searches the binlog for the position's last transaction by its GTID, and returns the time for the
// caller to compare with at.LastCommit. That is at.LastCommit itself if this server's copy of the transaction agrees
// with it, or if there is no copy left to check. Otherwise it is a time from that copy. findCommitTime fails if
// transactions after the position were purged.
//
// onServer is the result of loggedGTIDs.
func (v Validator) findCommitTime(ctx context.Context, q *client.Session, at Position, onServer []string) (time.Time, error) {
	last, err := mysql.ParseMariadbGTID(at.LastGTID)
	if err != nil {
		return time.Time{}, err
	}
	files, err := q.BinlogFiles(ctx)
	if err != nil {
		return time.Time{}, err
	}
	if err := v.checkNotPurged(ctx, at, files[0].Name); err != nil {
		return time.Time{}, err
	}

	file, err := v.fileContaining(ctx, files, *last)
	if err != nil {
		return time.Time{}, err
	}
	if file == "" || !slices.Contains(onServer, at.LastGTID) {
		// The last transaction is gone with its file or its domain. Nothing after it is, so the GTIDs must suffice.
		return at.LastCommit, nil
	}

	window := commitWindow{gtid: *last}
	err = v.Client.ScanFile(ctx, binlog.FileStart(file), window.observe,
		binlog.EventMariaGTID, binlog.EventTableMap, binlog.EventQuery, binlog.EventQueryCompressed, binlog.EventXID)
	if err != nil {
		return time.Time{}, err
	}
	if window.last.IsZero() { // the scan saw no event of the transaction
		return time.Time{}, fault.New(fault.CodeDiverged, fault.ExitPosition, nil, cmdline.DatabaseIsBehind,
			fault.Detail("The last transaction before the checkpoint (%s) is missing from %s, which should contain it.", at.LastGTID, file),
			FixIfSameServer)
	}
	return window.nearest(at.LastCommit), nil
}

// checkNotPurged fails if a transaction after the position was purged. Domains interleave differently on each server,
// so an unread transaction can be logged long before the last one that was read. oldest is the server's oldest file.
func (v Validator) checkNotPurged(ctx context.Context, at Position, oldest string) error {
	purged, purgedUntil, err := v.gtidsBefore(ctx, oldest)
	if err != nil {
		return err
	}
	read, err := sequenceByDomain(at.GTIDs)
	if err != nil {
		return err
	}

	// cause adds a hint to the fault below. With one domain, an unread transaction is newer than the position's last
	// one. If the purged files are much older than that, they can hardly have held one, and the position is probably
	// from another server that has used the same numbers.
	var cause error
	const clockSkew = time.Hour
	if len(read) == 1 && at.LastCommit.After(purgedUntil.Add(clockSkew)) {
		cause = fault.Position(fault.CodeForeign, "", nil,
			"the checkpoint is more recent than the purged binlogs, so it may be another server's")
	}
	for from, sequence := range purged {
		if sequence > read[from.domain] {
			return fault.New(fault.CodePositionLost, fault.ExitPosition, cause, "MariaDB purged binlogs that outboxd had not read yet",
				fault.Detail("The transaction %d-%d-%d is gone, and the checkpoint is %s.", from.domain, from.server, sequence, at.GTIDs),
				FixIfSameServer)
		}
	}
	return nil
}

// sequenceByDomain parses a list of GTIDs. For "0-1-150,2-1-7" it returns {0: 150, 2: 7}.
func sequenceByDomain(gtids string) (map[uint32]uint64, error) {
	sequences := map[uint32]uint64{}
	for entry := range strings.SplitSeq(gtids, ",") {
		g, err := mysql.ParseMariadbGTID(entry)
		if err != nil {
			return nil, err
		}
		sequences[g.DomainID] = g.SequenceNumber
	}
	return sequences, nil
}

// fileContaining returns the file that would hold a transaction, or "" if it is older than the oldest.
//
// Each file begins with a list of the last GTIDs before it. Say that the transaction is 0-1-150, and three files begin
// after 0-1-0, 0-1-100 and 0-1-200. A binary search of those lists finds the second file.
func (v Validator) fileContaining(ctx context.Context, files []client.BinlogFile, gtid mysql.MariadbGTID) (string, error) {
	// Find the first file that begins after the transaction. The file before that one has it.
	firstAfter, err := searchFiles(files, func(file string) (bool, error) {
		before, _, err := v.gtidsBefore(ctx, file)
		return before[originOf(gtid)] >= gtid.SequenceNumber, err
	})
	if err != nil {
		return "", err
	}
	if firstAfter == 0 {
		return "", nil
	}
	return files[firstAfter-1].Name, nil
}

// searchFiles returns the index of the first file for which test is true, or len(files). It is a binary search, so test
// must also be true for all later files. It ends at the first error.
func searchFiles(files []client.BinlogFile, test func(file string) (bool, error)) (first int, err error) {
	first = sort.Search(len(files), func(i int) (result bool) {
		if err == nil {
			result, err = test(files[i].Name)
		}
		return result
	})
	return first, err
}

// eventStart returns the offset at which a scanned event begins. The scan's offset before the event can be lower,
// because binlog.NextOffset does not count every kind of event.
func eventStart(e *binlog.Event, before binlog.Coordinates) uint64 {
	return binlog.NextOffset(before.Offset, e) - uint64(e.Size)
}

// gtidsBefore returns the last sequence number that each domain and server had logged before a file, and when the file
// was created. Both come from the file's Gtid_list_log_event (sql/log_event.h).
func (v Validator) gtidsBefore(ctx context.Context, file string) (list map[origin]uint64, created time.Time, err error) {
	err = v.Client.ScanFile(ctx, binlog.FileStart(file), func(e binlog.Event, _ binlog.Coordinates) error {
		gtids, err := binlog.ParseGTIDList(&e)
		if err != nil {
			return err
		}
		created = time.Unix(int64(e.Timestamp), 0)
		list = map[origin]uint64{}
		for _, g := range gtids {
			list[originOf(g)] = g.SequenceNumber
		}
		return client.ErrStopScan
	}, binlog.EventMariaGTIDList)
	if err == nil && list == nil {
		err = fmt.Errorf("read the start of %s: it has no GTID list", file)
	}
	return list, created, err
}

// commitWindow is the range of event timestamps within one transaction. Servers agree on when its rows were written,
// but not on its commit time. The primary logs the start of the committing statement. A replica logs its end (MariaDB
// 11.8) or the time of the last rows (10.11). A stored commit time is therefore compared with the whole range.
type commitWindow struct {
	gtid        mysql.MariadbGTID
	inside      bool // the current event belongs to that transaction
	first, last time.Time
}

// observe extends the window, and stops the scan after the transaction.
func (w *commitWindow) observe(e binlog.Event, _ binlog.Coordinates) error {
	if e.Type == binlog.EventMariaGTID {
		g, _, _, err := binlog.ParseMariaDBGTID(&e)
		if err != nil {
			return err
		}
		if w.inside { // the next transaction begins
			return client.ErrStopScan
		}
		w.inside = g == w.gtid
	}
	if !w.inside {
		return nil
	}
	at := time.Unix(int64(e.Timestamp), 0).UTC()
	if w.first.IsZero() || at.Before(w.first) {
		w.first = at
	}
	if at.After(w.last) {
		w.last = at
	}
	return nil
}

// nearest returns at, the stored commit time, if it fits the window. Otherwise it returns the nearer end of the window,
// which the caller then reports as a mismatch.
func (w *commitWindow) nearest(at time.Time) time.Time {
	const idle = time.Minute // allowed between the last rows and the commit, which a replica may not log
	switch {
	case at.Before(w.first):
		return w.first
	case at.After(w.last.Add(idle)):
		return w.last
	}
	return at
}
