package replconn

import (
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/wiretest"
)

const otherTable = 2

// beginOnOtherTable returns the start of a transaction, with one row of a table that is no outbox.
func beginOnOtherTable(commit uint64, value string) []wiretest.Message {
	return []wiretest.Message{
		wiretest.XLogData(commit, wiretest.Begin(commit)),
		wiretest.XLogData(commit, wiretest.Relation(otherTable, "public", "files", wiretest.Col("content", 25))),
		wiretest.XLogData(commit, wiretest.Insert(otherTable, value)),
	}
}

// A publication of all tables sends such transactions. The last one is still open when the progress is due.
func TestTransactionsOnOtherTablesAreIdleProgress(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, s := startWalsender(t, 0x50)
		w.row(0x100, 0x130, "1")
		next(t, s, time.Second)
		w.send(beginOnOtherTable(0x200, "a")...)
		w.send(wiretest.XLogData(0x200, wiretest.Commit(0x200, 0x230)))
		w.send(beginOnOtherTable(0x300, "b")...)
		if b := next(t, s, idleIntervalAfterBurst/10); b != nil {
			t.Fatalf("a batch for a transaction without events: %+v", b)
		}
		b := next(t, s, 2*idleIntervalAfterBurst)
		if b == nil {
			t.Fatal("no idle progress")
		}
		if got := lsn(t, b.Position); got != 0x230 {
			t.Errorf("idle progress to %#x, want the end of the last commit", got)
		}
		mustClose(t, s)
	})
}

func TestLargeMessagesWithoutEventsAreDiscarded(t *testing.T) {
	const size = 32 << 20
	large := strings.Repeat("x", size)
	messages := append(beginOnOtherTable(0x100, large),
		wiretest.XLogData(0x100, append(wiretest.Message{'U'}.U32(otherTable), large...)),
		wiretest.XLogData(0x100, append(wiretest.Message{'D'}.U32(otherTable), large...)),
		wiretest.XLogData(0x100, append(wiretest.Message{'M'}.U8(1).U64(0x100).Str("other").U32(size), large...)),
		wiretest.XLogData(0x100, wiretest.Commit(0x100, 0x130)))
	w, s := startWalsender(t, 0x50)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	go func() {
		w.send(messages...)
		w.row(0x200, 0x230, "1")
	}()
	for rows := 0; rows == 0; {
		b := next(t, s, time.Minute)
		if b == nil {
			t.Fatal("the event after them did not arrive")
		}
		rows = len(b.Rows)
	}
	runtime.ReadMemStats(&after)
	if took := after.TotalAlloc - before.TotalAlloc; took > size/4 {
		t.Errorf("%d MiB were allocated", took>>20)
	}
	mustClose(t, s)
}

// PostgreSQL 14 sends such a row after publish_via_partition_root was turned on. The stream must get past the
// transaction that described the partition, or the next session would fail in the same way.
func TestUndescribedRowReopensAfterOtherTablesTransactions(t *testing.T) {
	t.Parallel()
	const undescribedTable = 9
	for name, c := range map[string]struct {
		eventsBefore int // in the transaction of the undescribed row
		want         uint64
		wantErr      error
	}{
		"alone":          {0, 0x130, database.ErrReopen},
		"after an event": {1, 0x130, database.ErrReopen},
		// A position after a piece of a transaction would say that the transaction is complete.
		"after a piece of its transaction": {1001, 0, pgoutput.ErrUnknownRelation},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w, s := startWalsender(t, 0x50)
				messages := append(beginOnOtherTable(0x100, "a"),
					wiretest.XLogData(0x100, wiretest.Commit(0x100, 0x130)),
					wiretest.XLogData(0x200, wiretest.Begin(0x200)),
					wiretest.XLogData(0x200, wiretest.Relation(1, "public", "outbox", wiretest.Col("id", 20))))
				for range c.eventsBefore {
					messages = append(messages, wiretest.XLogData(0x200, wiretest.Insert(1, "1")))
				}
				go w.send(append(messages, wiretest.XLogData(0x200, wiretest.Insert(undescribedTable, "b")))...)

				var last uint64
				b, err := s.Next(t.Context())
				for ; err == nil; b, err = s.Next(t.Context()) {
					if b.Position != "" {
						last = lsn(t, b.Position)
					}
				}
				expect.Equal(t, "the last position", last, c.want)
				expect.ErrorIs(t, err, c.wantErr)
				_ = s.Close(t.Context())
			})
		})
	}
}
