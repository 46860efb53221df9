package txn

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/mysql/internal/binlogtest"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

// The dump repeats the last transaction before the position. It must be the one that was saved, and is not delivered
// again.
func TestVerifiesLastTransaction(t *testing.T) {
	t.Parallel()
	committed := time.UnixMicro(1).UTC() // the original commit time in binlogtest's GTID events
	first := func(l *binlogtest.Log, begin wire) []wire {
		return []wire{begin, l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(1), l.XID()}
	}
	next := func(l *binlogtest.Log, begin wire) []wire {
		return []wire{begin, l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(2), l.XID()}
	}
	for _, c := range []struct {
		name  string
		saved position.Position // the kind of position; the test fills in the rest
		begin func(l *binlogtest.Log, n uint64) wire
		at    time.Time
	}{
		{"GTIDs", byGTID, func(l *binlogtest.Log, n uint64) wire { return l.GTID(binlogtest.ServerA, n) }, committed},
		{"file", inFile, func(l *binlogtest.Log, _ uint64) wire { return l.AnonymousGTID() }, committed},
		{"file with GTIDs", inFile, func(l *binlogtest.Log, n uint64) wire { return l.GTID(binlogtest.ServerA, n) }, committed},
		{"MariaDB", mariadb, func(l *binlogtest.Log, n uint64) wire { return l.MariaDBGTID(0, n, 0) }, time.Unix(1_796_042_000, 0).UTC()},
	} {
		for name, off := range map[string]time.Duration{"": 0, ", different commit time": time.Second} {
			t.Run(c.name+name, func(t *testing.T) {
				t.Parallel()
				l := &binlogtest.Log{Offset: 1000, Checksum: true, Timestamp: 1_796_042_000}
				at := c.saved
				at.LastOffset, at.LastCommit = l.Offset, c.at.Add(off)
				events := first(l, c.begin(l, 10))
				at.Offset = l.Offset
				from := position.StartAtOffset(at)
				if at.ByGTID && !at.MariaDB {
					at.LastGTID = binlogtest.ServerA.String() + ":10"
					from = position.StartAtGTIDs(at)
					from.VerifyLast = true
				}
				d := decoderFrom(from)
				err := feed(d, append([]wire{l.ArtificialRotate(at.File, from.Offset), (&binlogtest.Log{}).FormatDescription(true)}, events...)...)
				if off != 0 {
					if !fault.Is(err, fault.CodeDiverged) {
						t.Errorf("got %v, want diverged", err)
					}
					return
				}
				if err != nil {
					t.Fatal(err)
				}
				if got := d.Position(); got != at.Encode() {
					t.Errorf("position %s, want %s", got, at.Encode())
				}
				mustFeed(t, d, next(l, c.begin(l, 11))...)
				b, _ := d.NextBatch()
				if len(b.Rows) != 1 || string(b.Rows[0].Values[0].Data) != "2" {
					t.Errorf("rows %+v", b.Rows)
				}
				saved, err := position.Parse(b.Position)
				if err != nil || !saved.LastCommit.Equal(c.at) || saved.LastOffset != at.Offset {
					t.Errorf("position %+v, %v", saved, err)
				}
			})
		}
	}
}

// Right after a rotation no transaction identifies the server, so the file's creation time does.
func TestVerifiesFileCreationTime(t *testing.T) {
	t.Parallel()
	for name, at := range map[string]position.Position{"file": inFile, "MariaDB": mariadb, "GTIDs": byGTID} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			at.Offset = 5000
			d, l := testDecoder(at), &binlogtest.Log{Offset: 5000, Timestamp: 1_796_042_000}
			mustFeed(t, d, l.ArtificialRotate(at.File, at.Offset), (&binlogtest.Log{Timestamp: 1}).FormatDescription(false))
			if d.cursor.moved != (name != "GTIDs") {
				t.Errorf("moved after the first format description: %t", d.cursor.moved)
			}
			mustFeed(t, d, l.Rotate("binlog.000002", 4), l.ArtificialRotate("binlog.000002", 4), l.FormatDescription(false))
			saved, err := position.Parse(d.Position())
			if err != nil || saved.File != "binlog.000002" || saved.Offset != 4 || (saved.FileCreated == l.Timestamp) != (name != "GTIDs") {
				t.Fatalf("position %+v, %v", saved, err)
			}
			again := func(start uint32) error {
				l.Timestamp = start
				return feed(decoderFrom(position.StartExactly(saved)), l.ArtificialRotate(saved.File, 4), l.FormatDescription(false))
			}
			if err := again(l.Timestamp); err != nil {
				t.Error(err)
			}
			if err := again(l.Timestamp + 1); (name != "GTIDs") != fault.Is(err, fault.CodeDiverged) {
				t.Errorf("a file with another creation time: got %v", err)
			}
		})
	}
}

// A dump cannot start beyond 4 GiB, so the decoder skips from the start of the file.
func TestResumesBeyond4GiB(t *testing.T) {
	t.Parallel()
	l := &binlogtest.Log{Offset: 4, Checksum: true, Timestamp: 1_796_042_000}
	begin := []wire{l.ArtificialRotate(inFile.File, 4), l.FormatDescription(true)}
	transaction := func(id uint64) {
		begin = append(begin, l.AnonymousGTID(), l.Query("BEGIN"), l.OutboxMap(), l.OutboxInsert(id), l.XID())
	}
	transaction(1)
	l.Offset = 1<<32 - 100
	transaction(2)
	at := inFile
	at.Offset = l.Offset
	transaction(3)
	if at.Offset < 1<<32 {
		t.Fatalf("the position is at %d", at.Offset)
	}
	for name, c := range map[string]struct {
		pos  uint64
		want []string
		code string
	}{
		"at a boundary":        {at.Offset, []string{"3"}, ""},
		"inside a transaction": {at.Offset - 40, nil, fault.CodeDiverged},
	} {
		t.Run(name, func(t *testing.T) {
			at.Offset = c.pos
			d := decoderFrom(position.StartAtOffset(at))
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
