package mysql

import (
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
)

// script writes transactions of one kind of server, each from the offset it began at.
type script struct {
	*Log
	kind   Position
	number uint64
	groups []group
}

type group struct {
	number uint64
	from   uint64
	events []wire
}

func newScript(kind Position) *script {
	return &script{Log: &Log{Offset: 4, Timestamp: 1_796_042_000}, kind: kind, number: 10}
}

func (s *script) begin(flags int) {
	s.number++
	s.groups = append(s.groups, group{number: s.number, from: s.Offset})
	switch {
	case s.kind.MariaDB:
		s.add(s.MariaDBGTID(0, s.number, flags))
	case s.kind.ByGTID:
		s.add(s.GTID(serverA, s.number))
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
	s.add(s.query("BEGIN"), s.OutboxMap(), s.OutboxInsert(id), s.XID())
}

func (s *script) prepare(xid byte, ids ...uint64) {
	s.begin(mariaPrepared)
	if !s.kind.MariaDB { // which tells it by a flag
		s.add(s.query("XA START " + XAName(xid)))
	}
	s.add(s.OutboxMap())
	for _, id := range ids {
		s.add(s.OutboxInsert(id))
	}
	s.add(s.query("XA END "+XAName(xid)), s.XAPrepare(xid, 0))
}

func (s *script) decide(xid byte, verb string) {
	s.begin(128)
	s.add(s.query("XA " + verb + " " + XAName(xid)))
}

// from gives the events that a server sends from a place on, or from the log's beginning.
func (s *script) from(t *testing.T, at Position) (events []wire) {
	t.Helper()
	st := StartAtOffset(at)
	for _, g := range s.groups {
		set, err := at.GTIDSet()
		if err != nil {
			t.Fatal(err)
		}
		sent := g.from >= st.Offset
		if at.ByGTID && !at.MariaDB {
			one, _ := Position{GTIDs: GTID{UUID: serverA, number: int64(g.number)}.String()}.GTIDSet()
			sent = !set.Contain(one)
		}
		if sent {
			events = append(events, g.events...)
		}
	}
	return events
}

// Rows of a prepared XA transaction come when it is committed and as it is committed, whoever reads the log by then.
func TestDecodeXA(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]Position{"GTIDs": byGTID, "file": inFile, "MariaDB": mariadb} {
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
			whole := decoderFrom(t, plainStart(kind))
			mustFeed(t, whole, s.from(t, kind)...)
			got, at := ids(t, whole)
			equal(t, "rows before the decision", got, "1", "3", "6")
			s.decide('c', "COMMIT")
			s.plain(7)
			resumed := decoderFrom(t, resume(at))
			mustFeed(t, resumed, s.from(t, at)...)
			got, at = ids(t, resumed)
			equal(t, "rows of a second reader", got, "5", "7")
			s.plain(8)
			s.decide('a', "COMMIT")
			decided := decoderFrom(t, resume(at))
			mustFeed(t, decided, s.from(t, at)...)
			if _, behind := ids(t, decided); kind.MariaDB {
				equal(t, "GTIDs behind the decision", behind.GTIDs, "0-0-21")
			}
			s.plain(9)
			before := at
			resumed = decoderFrom(t, resume(before))
			mustFeed(t, resumed, s.from(t, before)...)
			got, at = ids(t, resumed)
			equal(t, "rows of a third one", got, "8", "20", "21", "9")
			if at.XAFile != "" {
				t.Errorf("nothing is prepared any more, and the place is %+v", at)
			}
			if kind.ByGTID && !kind.MariaDB {
				equal(t, "GTIDs", at.GTIDs, serverA.String()+":1-22")
			}
			last := decoderFrom(t, resume(at))
			s.plain(99)
			mustFeed(t, last, s.from(t, at)...)
			got, _ = ids(t, last)
			equal(t, "rows behind the end", got, "99")
		})
	}
}

func resume(at Position) Start {
	if at.ByGTID && !at.MariaDB {
		return StartAtGTIDs(at)
	}
	st := StartAtOffset(at)
	st.VerifyLast = at.LastOffset > 0
	return st
}

// ids gives the ids of the rows that are committed, and the place behind them.
func ids(t *testing.T, d *Decoder) (got []string, at Position) {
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
				if _, err := Parse(p); err != nil {
					t.Errorf("border %q: %v", p, err)
				}
			}
		}
		var err error
		if at, err = Parse(b.Position); err != nil {
			t.Fatal(err)
		}
	}
}

// A border inside a batch counts what a border at its end counts.
func TestDecodeXABorders(t *testing.T) {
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
		at, err := Parse(b.At(n))
		if err != nil || at.GTIDs != serverA.String()+want {
			t.Errorf("behind %d rows: %s, %v", n, at.GTIDs, err)
		}
	}
}

// What is prepared and not decided is held within bounds, and told.
func TestDecodeXABounds(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]Position{"GTIDs": byGTID, "file": inFile, "MariaDB": mariadb} {
		s := newScript(kind)
		s.prepare('a', 1)
		s.plain(2)
		d := testDecoder(kind)
		core, logs := observer.New(zap.WarnLevel)
		d.log, d.hold = zap.New(core), 1000
		mustFeed(t, d, s.from(t, kind)...)
		d.warnOfUndecidedXA(time.Now())
		d.warnOfUndecidedXA(time.Now().Add(2 * time.Minute))
		d.warnOfUndecidedXA(time.Now().Add(2*time.Minute + time.Second))
		if logs.Len() != 1 {
			t.Errorf("%s: %d warnings", name, logs.Len())
		}
		at, _ := Parse(d.Position())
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
			t.Fatalf("%s: goes on with %v", name, err)
		}
	}
}
