package mysql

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
)

// judgeMariaDB has no server uuid to go by. On the server that a place was
// saved on, the place in the file gives the stored GTIDs, with the stored time. On another one, which took over, the
// stored transaction is looked for in the log, and must have been committed at about that time.
func (s *Source) judgeMariaDB(ctx context.Context, q *session, at place) (start, error) {
	decided := at
	decided.heldFile, decided.heldPos = "", 0
	known, err := s.known(ctx, q, at)
	if err == nil && known == nil {
		q.awaitExecuted(ctx, "MASTER_GTID_WAIT", at.gtids)
		known, err = s.known(ctx, q, at)
	}
	if err != nil {
		return start{}, err
	}
	here := s.judgeFile(ctx, q, decided)
	if here == nil {
		here = s.sameGTIDs(ctx, q, at, known)
	}
	if here != nil && fault.As(here) == nil {
		return start{}, here
	}
	same, sought := here == nil, at.byGTID && at.last != "" && !at.at.IsZero()
	if same && sought { // else the stream compares the times, and there is no other way to go on
		if same, err = s.sameTimes(ctx, decided); err != nil {
			return start{}, err
		}
	}
	switch {
	case same:
		return fromFile(at), s.judgeFile(ctx, q, at)
	case known == nil:
		return start{}, fault.Position(fault.CodeForeign, otherServer+"; if this one was reset, or took over and lost those transactions, "+fromOldest, here,
			"the server never logged the checkpoint's GTIDs %q: either the address now leads to another server, or this one was reset, or took over and lost some", at.gtids)
	case !sought:
		return start{}, here
	}
	committed, err := s.find(ctx, q, at, known)
	if err != nil {
		return start{}, err
	}
	if err := at.mustBe(committed); err != nil {
		return start{}, err
	}
	decided.gtids = strings.Join(known, ",")
	decided.file, decided.pos, decided.from, decided.born = "", 0, 0, 0 // those of the server it was saved on; what is prepared is recalled
	return fromGTIDs(decided), nil
}

// sameGTIDs compares the GTIDs that the server has at the stored place. They are all of ours, or those that it knows.
func (s *Source) sameGTIDs(ctx context.Context, q *session, at place, known []string) error {
	text, err := s.gtidsAt(ctx, q, at)
	if err != nil && !errors.Is(err, errNoSuchPlace) {
		return err
	}
	found, perr := place{mariadb: true, gtids: oneLine(text)}.set()
	same := func(gtids string) bool {
		stored, serr := place{mariadb: true, gtids: gtids}.set()
		return serr == nil && found.Equal(stored)
	}
	if err != nil || perr != nil || !same(at.gtids) && (known == nil || !same(strings.Join(known, ","))) {
		return fault.Position(fault.CodeForeign, otherServer+"; if this one was reset or built anew, "+fromOldest, nil,
			"the server has GTIDs %q at %s:%d, the checkpoint %q: either the address now leads to another server, or this one was reset", oneLine(text), at.file, at.pos, at.gtids)
	}
	return nil
}

// sameTimes compares what the stream will compare exactly: when the transaction before the place was committed, or else when its file was
// begun. A server that took over may have the same files with the same GTIDs, and has times of its own.
func (s *Source) sameTimes(ctx context.Context, at place) (same bool, err error) {
	from, kind, seconds := fromFile(at), byte(eventFormatDescription), at.born
	if from.witness {
		kind, seconds = eventMariaGTID, uint32(at.at.Unix())
	}
	if seconds == 0 {
		return true, nil
	}
	err = s.scan(ctx, logPlace{from.file, from.pos}, func(e event) error {
		same = e.seconds == seconds
		return errSeen
	}, kind)
	if errorCode(err) == mysql.ER_MASTER_FATAL_ERROR_READING_BINLOG { // no event begins there
		return false, nil
	}
	return same, err
}

func oneLine(s string) string { return strings.ReplaceAll(s, "\n", "") }

// origin is who numbers transactions in MariaDB.
type origin struct{ domain, server uint32 }

// known gives those of the stored GTIDs that the server's log has held; nil when it lacks one. A domain that it says nothing of
// does not count: it was retired (FLUSH BINARY LOGS DELETE_DOMAIN_ID), or nothing came in it since the log began.
func (s *Source) known(ctx context.Context, q *session, at place) (known []string, err error) {
	text, err := q.value(ctx, "SELECT @@global.gtid_binlog_state")
	if err != nil {
		return nil, fmt.Errorf("ask for the server's GTIDs: %w", err)
	}
	logged, domains := map[origin]uint64{}, map[uint32]bool{} // the state has an entry per domain and server
	for entry := range strings.SplitSeq(oneLine(text), ",") {
		if g, err := mysql.ParseMariadbGTID(strings.TrimSpace(entry)); err == nil {
			logged[origin{g.DomainID, g.ServerID}], domains[g.DomainID] = g.SequenceNumber, true
		}
	}
	for entry := range strings.SplitSeq(at.gtids, ",") {
		g, err := mysql.ParseMariadbGTID(entry)
		switch {
		case err != nil:
			return nil, err
		case logged[origin{g.DomainID, g.ServerID}] >= g.SequenceNumber:
			known = append(known, entry)
		case domains[g.DomainID] || at.last == "": // without that, nothing but the GTIDs tells the server
			return nil, nil
		}
	}
	return known, nil
}

// find gives the commit time of the stored transaction in this server's log; the stored one where the transaction was purged, or its domain retired. It
// refuses where the log does not reach back to all that stands behind the place.
func (s *Source) find(ctx context.Context, q *session, at place, known []string) (time.Time, error) {
	last, err := mysql.ParseMariadbGTID(at.last)
	if err != nil {
		return time.Time{}, err
	}
	logs, err := s.logs(ctx, q)
	if err != nil {
		return time.Time{}, err
	}
	if err := s.keeps(ctx, at, logs[0].name); err != nil {
		return time.Time{}, err
	}
	file, err := s.fileWith(ctx, logs, *last)
	if err != nil {
		return time.Time{}, err
	}
	if file == "" || !slices.Contains(known, at.last) { // it is gone, and nothing behind it: the GTIDs alone tell
		return at.at, nil
	}
	logged := times{of: *last}
	if err := s.scan(ctx, logPlace{file, 4}, logged.take, eventMariaGTID, eventTableMap, eventQuery, eventQueryCompressed, eventXID); err != nil {
		return time.Time{}, err
	}
	if logged.last.IsZero() {
		return time.Time{}, fault.Position(fault.CodeDiverged, otherServer+"; if this one took over and lost it, "+fromOldest, nil,
			"the last transaction before the checkpoint (%s) is not in %s, where this server's log would have it", at.last, file)
	}
	return logged.nearest(at.at), nil
}

// fileWith returns the file that would hold a transaction, or "" if it is older than the oldest.
func (s *Source) fileWith(ctx context.Context, logs []binaryLog, g mysql.MariadbGTID) (file string, err error) {
	next := sort.Search(len(logs), func(i int) bool { // the first file that starts after it
		if err != nil {
			return true
		}
		var before map[origin]uint64
		before, err = s.logged(ctx, logs[i].name)
		return err == nil && before[origin{g.DomainID, g.ServerID}] >= g.SequenceNumber
	})
	if err != nil || next == 0 {
		return "", err
	}
	return logs[next-1].name, nil
}

// times are the earliest and the latest that a server's log has of a transaction. Servers agree on when its rows were written, not on its
// commit: the primary tells when the statement began that committed it, and a replica when that was done (MariaDB 11.8) or when
// the last rows were written (10.11).
type times struct {
	of          mysql.MariadbGTID
	inside      bool // what is read is of that transaction
	first, last time.Time
}

// take reads the log up to the transaction's end.
func (t *times) take(e event) error {
	if e.kind == eventMariaGTID {
		g, _, _, err := parseMariaGTID(e)
		if err != nil {
			return err
		}
		if t.inside {
			return errSeen
		}
		t.inside = g == t.of
	}
	if !t.inside {
		return nil
	}
	at := time.Unix(int64(e.seconds), 0).UTC()
	if t.first.IsZero() || at.Before(t.first) {
		t.first = at
	}
	if at.After(t.last) {
		t.last = at
	}
	return nil
}

// nearest gives the time nearest to at that the transaction may have been committed at.
func (t *times) nearest(at time.Time) time.Time {
	const idle = time.Minute // from its last rows to its commit, where a replica does not tell
	switch {
	case at.Before(t.first):
		return t.first
	case at.After(t.last.Add(idle)):
		return t.last
	}
	return at
}

// keeps refuses a place behind which transactions were purged. Domains go on side by side, and in another order on each server: one that
// is still to come may stand long before the last one that was read.
func (s *Source) keeps(ctx context.Context, at place, oldest string) error {
	purged, err := s.logged(ctx, oldest)
	if err != nil {
		return err
	}
	read := map[uint32]uint64{}
	for entry := range strings.SplitSeq(at.gtids, ",") {
		g, err := mysql.ParseMariadbGTID(entry)
		if err != nil {
			return err
		}
		read[g.DomainID] = g.SequenceNumber
	}
	for o, number := range purged {
		if number > read[o.domain] {
			return fault.Position(fault.CodePositionLost, checkServerFirst+fromOldest, nil,
				"the server has purged binary logs that hold transactions behind the checkpoint: %d-%d-%d is gone, the checkpoint is %s", o.domain, o.server, number, at.gtids)
		}
	}
	return nil
}

// logged is what stands before a file, by the list of GTIDs at its beginning
// (Gtid_list_log_event in sql/log_event.h).
func (s *Source) logged(ctx context.Context, file string) (map[origin]uint64, error) {
	var list map[origin]uint64
	err := s.scan(ctx, logPlace{file, 4}, func(e event) error {
		gtids, err := parseGTIDList(e)
		if err != nil {
			return err
		}
		list = map[origin]uint64{}
		for _, g := range gtids {
			list[origin{g.DomainID, g.ServerID}] = g.SequenceNumber
		}
		return errSeen
	}, eventMariaGTIDList)
	if err == nil && list == nil {
		err = fmt.Errorf("read the beginning of %s: it has no list of GTIDs", file)
	}
	return list, err
}

// scan reads events of these kinds from a place to its file's end, over a connection of its own, or until take has seen enough (errSeen).
func (s *Source) scan(ctx context.Context, from logPlace, take func(event) error, kinds ...byte) error {
	_, err := s.scanTo(ctx, from, logPlace{nextFile(from.file), 4}, func(e event, _ logPlace) error { return take(e) }, kinds...)
	return err
}

// scanTo is scan up to end. It also passes take the offset read so far, and returns the offset it reached.
func (s *Source) scanTo(ctx context.Context, from, end logPlace, take func(event, logPlace) error, kinds ...byte) (logPlace, error) {
	q, err := s.connect(ctx)
	if err != nil {
		return from, err
	}
	defer func() { _ = q.Close() }()
	x := &skimmer{at: from, end: end, event: take, heard: func() {}, slow: func(logPlace) {}}
	x.wants = func(kind byte) bool { return slices.Contains(kinds, kind) }
	if err := s.skim(ctx, q, x); !errors.Is(err, errSeen) {
		return x.at, err
	}
	return x.at, nil
}

var errSeen = errors.New("enough was read")
