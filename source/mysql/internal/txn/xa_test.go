package txn

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// script builds transactions for one kind of position, and records where each starts.
type script struct {
	*binlogtest.Log
	kind   position.Position
	number uint64
	groups []group
}

type group struct {
	number uint64
	from   uint64
	events []wire
}

func newScript(kind position.Position) *script {
	return &script{Log: &binlogtest.Log{Offset: 4, Timestamp: 1_796_042_000}, kind: kind, number: 10}
}

func (s *script) begin(flags int) {
	s.number++
	s.groups = append(s.groups, group{number: s.number, from: s.Offset})
	switch {
	case s.kind.MariaDB:
		s.add(s.MariaDBGTID(0, s.number, flags))
	case s.kind.ByGTID:
		s.add(s.GTID(binlogtest.ServerA, s.number))
	default:
		s.add(s.AnonymousGTID())
	}
}

func (s *script) add(events ...wire) {
	g := &s.groups[len(s.groups)-1]
	g.events = append(g.events, events...)
}

func (s *script) plain(id uint64) {
	s.begin(0)
	s.add(s.Query("BEGIN"), s.OutboxMap(), s.OutboxInsert(id), s.XID())
}

func (s *script) prepare(xid byte, ids ...uint64) {
	s.begin(binlogtest.MariaDBPrepared)
	if !s.kind.MariaDB { // MariaDB sets a flag in the GTID event instead
		s.add(s.Query("XA START " + binlogtest.XAName(xid)))
	}
	s.add(s.OutboxMap())
	for _, id := range ids {
		s.add(s.OutboxInsert(id))
	}
	s.add(s.Query("XA END "+binlogtest.XAName(xid)), s.XAPrepare(xid, 0))
}

func (s *script) decide(xid byte, verb string) {
	s.begin(128)
	s.add(s.Query("XA " + verb + " " + binlogtest.XAName(xid)))
}

// from returns the events that a server would send when resuming at a position.
func (s *script) from(t *testing.T, at position.Position) (events []wire) {
	t.Helper()
	st := position.StartAtOffset(at)
	for _, g := range s.groups {
		set, err := at.GTIDSet()
		if err != nil {
			t.Fatal(err)
		}
		sent := g.from >= st.Offset
		if at.ByGTID && !at.MariaDB {
			one, _ := position.Position{GTIDs: binlog.GTID{UUID: binlogtest.ServerA, Number: int64(g.number)}.String()}.GTIDSet()
			sent = !set.Contain(one)
		}
		if sent {
			events = append(events, g.events...)
		}
	}
	return events
}

// The rows of a prepared XA transaction are delivered at its commit, even by a reader that started after the prepare.
func TestDecodeXA(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]position.Position{"GTIDs": byGTID, "file": inFile, "MariaDB": mariadb} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScript(kind)
			s.plain(1)
			s.prepare('a', 20, 21)
			s.plain(3)
			s.prepare('b', 4)
			s.decide('b', "ROLLBACK")
			s.prepare('c', 5)
			s.plain(6)
			whole := decoderFrom(position.StartExactly(kind))
			mustFeed(t, whole, s.from(t, kind)...)
			got, at := ids(t, whole)
			equal(t, "rows before the decision", got, "1", "3", "6")
			s.decide('c', "COMMIT")
			s.plain(7)
			resumed := decoderFrom(resume(at))
			mustFeed(t, resumed, s.from(t, at)...)
			got, at = ids(t, resumed)
			equal(t, "rows of a second reader", got, "5", "7")
			s.plain(8)
			s.decide('a', "COMMIT")
			decided := decoderFrom(resume(at))
			mustFeed(t, decided, s.from(t, at)...)
			if _, after := ids(t, decided); kind.MariaDB {
				equal(t, "GTIDs after the decision", after.GTIDs, "0-0-21")
			}
			s.plain(9)
			before := at
			resumed = decoderFrom(resume(before))
			mustFeed(t, resumed, s.from(t, before)...)
			got, at = ids(t, resumed)
			equal(t, "rows of a third reader", got, "8", "20", "21", "9")
			if at.XAFile != "" {
				t.Errorf("the position still has an XA offset: %+v", at)
			}
			if kind.ByGTID && !kind.MariaDB {
				equal(t, "GTIDs", at.GTIDs, binlogtest.ServerA.String()+":1-22")
			}
			last := decoderFrom(resume(at))
			s.plain(99)
			mustFeed(t, last, s.from(t, at)...)
			got, _ = ids(t, last)
			equal(t, "rows after the last position", got, "99")
		})
	}
}

func resume(at position.Position) position.Start {
	if at.ByGTID && !at.MariaDB {
		return position.StartAtGTIDs(at)
	}
	st := position.StartAtOffset(at)
	st.VerifyLast = at.LastOffset > 0
	return st
}

// ids returns the IDs of the committed rows, and the position after them.
func ids(t *testing.T, d *Decoder) (got []string, at position.Position) {
	t.Helper()
	for {
		b, ok := d.NextBatch()
		if !ok {
			return got, at
		}
		for i, r := range b.Rows {
			got = append(got, string(r.Values[0].Data))
			if b.At == nil {
				continue
			}
			if p := b.At(i + 1); p != "" {
				if _, err := position.Parse(p); err != nil {
					t.Errorf("position inside the batch %q: %v", p, err)
				}
			}
		}
		var err error
		if at, err = position.Parse(b.Position); err != nil {
			t.Fatal(err)
		}
	}
}

// A position inside a batch counts the same GTIDs as one at its end.
func TestXAPositionsWithinBatch(t *testing.T) {
	t.Parallel()
	s := newScript(byGTID)
	s.prepare('a', 1)
	s.plain(2)
	s.decide('a', "COMMIT")
	s.plain(3)
	d := testDecoder(byGTID)
	mustFeed(t, d, s.from(t, byGTID)...)
	b, _ := d.NextBatch()
	for n, want := range map[int]string{1: ":1-10:12", 2: ":1-13", 3: ":1-14"} {
		at, err := position.Parse(b.At(n))
		if err != nil || at.GTIDs != binlogtest.ServerA.String()+want {
			t.Errorf("after %d rows: %s, %v", n, at.GTIDs, err)
		}
	}
}

// Undecided transactions cause a warning, and their rows count against the buffer limit.
func TestUndecidedXAWarnsAndIsLimited(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]position.Position{"GTIDs": byGTID, "file": inFile, "MariaDB": mariadb} {
		s := newScript(kind)
		s.prepare('a', 1)
		s.plain(2)
		d := testDecoder(kind)
		core, logs := observer.New(zap.WarnLevel)
		d.log, d.tx.bufferLimit = zap.New(core), 1000
		mustFeed(t, d, s.from(t, kind)...)
		d.xa.warnIfUndecided(time.Now(), d.log)
		d.xa.warnIfUndecided(time.Now().Add(2*time.Minute), d.log)
		d.xa.warnIfUndecided(time.Now().Add(2*time.Minute+time.Second), d.log)
		if logs.Len() != 1 {
			t.Errorf("%s: %d warnings", name, logs.Len())
		}
		at, _ := position.Parse(d.Position())
		for i := range byte(10) {
			s.prepare('b'+i, uint64(i))
		}
		var err error
		for _, e := range s.from(t, at) {
			if err = d.Decode(e); err != nil {
				break
			}
		}
		f := fault.As(err)
		if f == nil || f.Code != fault.CodeEventRefused {
			t.Fatalf("%s: got %v, want event_refused", name, err)
		}
	}
}

// The scan finds the first event of each transaction that is prepared and undecided at the end of a file, compressed or
// not.
func TestPreparedScannerFindsUndecided(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]position.Position{"GTIDs": byGTID, "file": inFile, "MariaDB": mariadb} {
		s := newScript(kind)
		s.plain(1)
		s.prepare('a', 2)
		s.decide('a', "COMMIT")
		s.prepare('b', 3)
		s.decide('b', "ROLLBACK")
		s.prepare('c', 4)
		s.prepare('d', 5)
		s.decide('d', "COMMIT")
		s.prepare('d', 6)
		want := map[byte]uint64{'c': s.groups[len(s.groups)-4].from, 'd': s.groups[len(s.groups)-1].from}
		s.begin(binlogtest.MariaDBPrepared)
		s.add(s.Query("XA START "+binlogtest.XAName('e')), s.XAPrepare('e', 1))
		if !kind.MariaDB {
			s.begin(0)
			want['f'] = s.groups[len(s.groups)-1].from
			s.add(s.Payload(0, (&binlogtest.Log{}).Query("XA START "+binlogtest.XAName('f')), (&binlogtest.Log{}).OutboxInsert(7), (&binlogtest.Log{}).XAPrepare('f', 0)))
			s.begin(0)
			s.add(s.Payload(0, (&binlogtest.Log{}).Query("BEGIN"), (&binlogtest.Log{}).OutboxInsert(8), (&binlogtest.Log{}).XID()))
		}
		x, found := PreparedScanner(binlog.Coordinates{File: "binlog.000001", Offset: s.Offset})
		for _, g := range s.groups {
			for _, b := range g.events {
				var e binlog.Event
				err := e.Parse(b, false)
				if err == nil && x.Wants(e.Type) {
					err = x.Handle(e)
				} else {
					x.At.Offset = binlog.NextOffset(x.At.Offset, &e)
				}
				if err != nil {
					t.Fatal(err)
				}
			}
		}
		if len(found) != len(want) {
			t.Errorf("%s: found %v", name, found)
		}
		for xid, from := range want {
			if at := found[strings.ToLower(binlogtest.XAName(xid))]; at.Offset != from {
				t.Errorf("%s: found %c at %s, want offset %d", name, xid, at, from)
			}
		}
	}
}

// A prepare is looked up only if it precedes the start and has committed. If it was purged, the stream stops and prints
// how to continue.
func TestLooksUpEarlierPrepares(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]position.Position{"GTIDs": byGTID, "file": inFile, "MariaDB": mariadb} {
		s := newScript(kind)
		s.begin(binlogtest.MariaDBPrepared)
		s.add(s.Query("XA END "+binlogtest.XAName('a')), s.XAPrepare('a', 0)) // without outbox rows
		s.decide('a', "COMMIT")
		s.prepare('b', 1)
		s.decide('b', "COMMIT")
		s.decide('c', "ROLLBACK")
		d := testDecoder(kind)
		var lookups []string
		d.Lookup.FindPrepared = func(id string, _ binlog.Coordinates) (*PreparedXA, error) {
			lookups = append(lookups, id)
			return nil, ErrPrepareNotFound
		}
		mustFeed(t, d, s.from(t, kind)...)
		if got, _ := ids(t, d); !slices.Equal(got, []string{"1"}) || lookups != nil {
			t.Errorf("%s: rows %v, looked up %v", name, got, lookups)
		}
		before := len(s.groups)
		s.decide('d', "COMMIT")
		err := feed(d, s.groups[before].events...)
		if f := fault.As(err); f == nil || f.Code != fault.CodePositionLost || !strings.Contains(f.Fix.String(), "outboxd recover") {
			t.Errorf("%s: %v", name, err)
		}
		if !slices.Equal(lookups, []string{strings.ToLower(binlogtest.XAName('d'))}) {
			t.Errorf("%s: looked up %v", name, lookups)
		}
	}
}
