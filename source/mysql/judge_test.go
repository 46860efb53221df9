package mysql

import (
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

func decoderFrom(t *testing.T, from Start) *Decoder {
	t.Helper()
	s := &Source{cfg: Config{Tables: []TableName{{"shop", "outbox"}}, Hold: 1 << 30}, server: *testDecoder(from.at).server}
	d, err := newDecoder(s, from, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	d.describe = func(TableName, time.Time) ([]ColumnDefinition, error) { return outboxDescribed(), nil }
	return d
}

// The log is read from one transaction before the place, which must be the one that was saved, and is not handed on again.
func TestDecodeWitness(t *testing.T) {
	t.Parallel()
	committed := time.UnixMicro(1).UTC() // as gtidBody has it: where it was committed first
	first := func(l *Log, begin wire) []wire {
		return []wire{begin, l.query("BEGIN"), l.OutboxMap(), l.OutboxInsert(1), l.XID()}
	}
	next := func(l *Log, begin wire) []wire {
		return []wire{begin, l.query("BEGIN"), l.OutboxMap(), l.OutboxInsert(2), l.XID()}
	}
	for _, c := range []struct {
		name  string
		place Position // of the server; the test fills in the rest
		begin func(l *Log, n uint64) wire
		at    time.Time
	}{
		{"GTIDs", byGTID, func(l *Log, n uint64) wire { return l.GTID(serverA, n) }, committed},
		{"file", inFile, func(l *Log, _ uint64) wire { return l.AnonymousGTID() }, committed},
		{"file with GTIDs", inFile, func(l *Log, n uint64) wire { return l.GTID(serverA, n) }, committed},
		{"MariaDB", mariadb, func(l *Log, n uint64) wire { return l.MariaDBGTID(0, n, 0) }, time.Unix(1_796_042_000, 0).UTC()},
	} {
		for name, off := range map[string]time.Duration{"": 0, ", of another time": time.Second} {
			t.Run(c.name+name, func(t *testing.T) {
				t.Parallel()
				l := &Log{Offset: 1000, checksum: true, Timestamp: 1_796_042_000}
				at := c.place
				at.LastOffset, at.LastCommit = l.Offset, c.at.Add(off)
				events := first(l, c.begin(l, 10))
				at.Offset = l.Offset
				from := StartAtOffset(at)
				if at.ByGTID && !at.MariaDB {
					at.LastGTID = serverA.String() + ":10"
					from = StartAtGTIDs(at)
					from.VerifyLast = true
				}
				d := decoderFrom(t, from)
				err := feed(d, append([]wire{l.artificialRotate(at.File, from.Offset), (&Log{}).FormatDescription(true)}, events...)...)
				if off != 0 {
					if !fault.Is(err, fault.CodeDiverged) {
						t.Errorf("passes with %v", err)
					}
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				if got := d.Position(); got != at.Encode() {
					t.Errorf("place %s, want %s", got, at.Encode())
				}
				mustFeed(t, d, next(l, c.begin(l, 11))...)
				b, _ := d.NextBatch()
				if len(b.Rows) != 1 || string(b.Rows[0].Values[0].Data) != "2" {
					t.Errorf("rows %+v", b.Rows)
				}
				place, err := Parse(b.Position)
				if err != nil || !place.LastCommit.Equal(c.at) || place.LastOffset != at.Offset {
					t.Errorf("place %+v, %v", place, err)
				}
			})
		}
	}
}

// Right behind a rotation no transaction tells the server. The age of the file does.
func TestDecodeFileBegun(t *testing.T) {
	t.Parallel()
	for name, at := range map[string]Position{"file": inFile, "MariaDB": mariadb, "GTIDs": byGTID} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			at.Offset = 5000
			d, l := testDecoder(at), &Log{Offset: 5000, Timestamp: 1_796_042_000}
			mustFeed(t, d, l.artificialRotate(at.File, at.Offset), (&Log{Timestamp: 1}).FormatDescription(false))
			if d.moved != (name != "GTIDs") {
				t.Errorf("a first place is completed: %t", d.moved)
			}
			mustFeed(t, d, l.rotate("binlog.000002", 4), l.artificialRotate("binlog.000002", 4), l.FormatDescription(false))
			saved, err := Parse(d.Position())
			if err != nil || saved.File != "binlog.000002" || saved.Offset != 4 || (saved.FileCreated == l.Timestamp) != (name != "GTIDs") {
				t.Fatalf("place %+v, %v", saved, err)
			}
			again := func(begun uint32) error {
				l.Timestamp = begun
				return feed(decoderFrom(t, plainStart(saved)), l.artificialRotate(saved.File, 4), l.FormatDescription(false))
			}
			if err := again(l.Timestamp); err != nil {
				t.Error(err)
			}
			if err := again(l.Timestamp + 1); (name != "GTIDs") != fault.Is(err, fault.CodeDiverged) {
				t.Errorf("a file of another age passes with %v", err)
			}
		})
	}
}

// A server can't be asked for a place beyond 4 GiB: what stands before it in the file is passed over.
func TestDecodePlaceBeyond4GiB(t *testing.T) {
	t.Parallel()
	l := &Log{Offset: 4, checksum: true, Timestamp: 1_796_042_000}
	begin := []wire{l.artificialRotate(inFile.File, 4), l.FormatDescription(true)}
	transaction := func(id uint64) {
		begin = append(begin, l.AnonymousGTID(), l.query("BEGIN"), l.OutboxMap(), l.OutboxInsert(id), l.XID())
	}
	transaction(1)
	l.Offset = 1<<32 - 100
	transaction(2)
	at := inFile
	at.Offset = l.Offset
	transaction(3)
	if at.Offset < 1<<32 {
		t.Fatalf("the place is at %d", at.Offset)
	}
	for name, c := range map[string]struct {
		pos  uint64
		want []string
		code string
	}{
		"a border":             {at.Offset, []string{"3"}, ""},
		"inside a transaction": {at.Offset - 40, nil, fault.CodeDiverged},
	} {
		t.Run(name, func(t *testing.T) {
			at.Offset = c.pos
			d := decoderFrom(t, StartAtOffset(at))
			if err := feed(d, begin...); (err != nil || c.code != "") && !fault.Is(err, c.code) {
				t.Fatal(err)
			}
			var got []string
			for {
				b, ok := d.NextBatch()
				if !ok {
					break
				}
				for _, r := range b.Rows {
					got = append(got, string(r.Values[0].Data))
				}
			}
			equal(t, "rows", got, c.want...)
		})
	}
}

func TestParseGTIDText(t *testing.T) {
	t.Parallel()
	for _, text := range []string{serverA.String() + ":7", serverB.String() + ":tag:1000000"} {
		if g, err := ParseGTIDText(text); err != nil || g.String() != text {
			t.Errorf("%q became %s, %v", text, g, err)
		}
	}
	for _, text := range []string{"", "x", serverA.String(), serverA.String() + ":x", "x:1", serverA.String() + ":t:1:2"} {
		if _, err := ParseGTIDText(text); err == nil {
			t.Errorf("%q passes", text)
		}
	}
}

// A GTID event grew with the versions: 5.6 told the number alone, 5.7 a logical clock, 8.0 the times of its commit here and,
// if that is another, where it was committed first.
func TestParseGTIDOfOlderServers(t *testing.T) {
	t.Parallel()
	bare := append(wire{1}, serverA[:]...).Uint(8, 7)
	clock := append(wire{}, bare...).Byte(2).Uint(8, 3).Uint(8, 4)
	for name, c := range map[string]struct {
		body                wire
		committed, original uint64
	}{
		"5.6":              {bare.Byte(0), 0, 0},
		"5.7":              {clock, 0, 0},
		"8.0":              {append(wire{}, clock...).Uint(7, commitMicros).LengthEncoded(300).Uint(4, 80036), commitMicros, commitMicros},
		"8.0, a replica's": {append(wire{}, clock...).Uint(7, commitMicros|1<<55).Uint(7, commitMicros-5).LengthEncoded(300).Uint(4, 80036|1<<31).Uint(4, 80036), commitMicros, commitMicros - 5},
	} {
		g, err := ParseGTID(c.body)
		if err != nil || g.number != 7 || g.UUID != serverA || g.CommitMicros != c.committed || g.OriginalCommitMicros != c.original {
			t.Errorf("%s: %+v, %v", name, g, err)
		}
	}
}

// MariaDB waits with a dump until an older one with its server id has ended, which may be the one that needs it.
func TestDumpsBesideHaveTheirOwnServerIDs(t *testing.T) {
	t.Parallel()
	const ours = 7
	if id := (Start{}).serverID(ours); id != ours {
		t.Errorf("the stream has the id %d", id)
	}
	beside := Start{Auxiliary: true}
	if a, b := beside.serverID(ours), beside.serverID(ours); a == b || a == ours || b == ours {
		t.Errorf("ours is %d, and those beside have %d and %d", ours, a, b)
	}
}
