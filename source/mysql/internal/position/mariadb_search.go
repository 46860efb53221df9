package position

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// This file searches a MariaDB server's binlog by GTID. That is needed after a failover, when the saved position's file
// and offset are another server's. The caller compares the commit time of the position's last transaction with the one
// found here, to detect a server that has used the same GTIDs for other transactions.
//
// A MariaDB GTID is DOMAIN-SERVER-SEQUENCE. A position has the last one that was read in each replication domain.
//
// Each binlog file begins with a list of the last GTIDs before it. Say that the position's last transaction is 0-1-150,
// and three files begin after 0-1-0, 0-1-100 and 0-1-200. A binary search of those lists finds the second file, which
// is then scanned for the transaction. If the oldest file began after 0-1-200, unread transactions would be gone.

// findCommitTime returns the time for the caller to compare with at.LastCommit. That is at.LastCommit itself if this
// server's copy of the position's last transaction agrees with it, or if there is no copy left to check. Otherwise it
// is a time from that copy. findCommitTime fails if transactions after the position were purged.
//
// onServer are those of the position's GTIDs that this server has logged.
func (v Validator) findCommitTime(
	ctx context.Context,
	q *client.Session,
	at Position,
	onServer []string,
) (time.Time, error) {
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
	filePurged := file == ""
	domainDeleted := !slices.Contains(onServer, at.LastGTID)
	if filePurged || domainDeleted {
		// The last transaction is gone, but nothing after it is, so the GTIDs must suffice.
		return at.LastCommit, nil
	}

	window := commitWindow{gtid: *last}
	err = v.Client.ScanFile(ctx, binlog.FileStart(file), window.observe,
		binlog.EventMariaGTID, binlog.EventTableMap, binlog.EventQuery, binlog.EventQueryCompressed, binlog.EventXID)
	if err != nil {
		return time.Time{}, err
	}
	if window.last.IsZero() { // the scan saw no event of the transaction
		const fix = FixOtherServer + "; if this server lost it in a failover, " + FixRecover
		return time.Time{}, fault.Position(fault.CodeDiverged, fix, nil,
			"the last transaction before the checkpoint (%s) is missing from %s, which should contain it",
			at.LastGTID, file)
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
			return fault.Position(fault.CodePositionLost, FixCheckServer+FixRecover, cause,
				"MariaDB purged binlogs that outboxd had not read yet: transaction %d-%d-%d is gone, and the checkpoint is %s",
				from.domain, from.server, sequence, at.GTIDs)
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
func (v Validator) fileContaining(
	ctx context.Context,
	files []client.BinlogFile,
	gtid mysql.MariadbGTID,
) (string, error) {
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
func (v Validator) gtidsBefore(
	ctx context.Context,
	file string,
) (list map[origin]uint64, created time.Time, err error) {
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
