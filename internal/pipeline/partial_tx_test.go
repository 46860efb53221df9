package pipeline

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

// A stored checkpoint may identify the last delivered row without its table.
func TestResumeSkipsDeliveredRows(t *testing.T) {
	t.Parallel()
	for name, id := range map[string]string{"id with table": "public.outbox#2", "id without table": "2"} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, r *rig) {
				r.insert("a", "b", "c")
				r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", Done: checkpoint.Done{Tx: "1", Rows: 2, ID: id}, SavedAt: time.Now()})
				r.start()
				time.Sleep(5 * time.Second)
				r.expectVisible("remaining rows", 3)
				if err := r.shutDown(); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// The rows can differ after the table list has changed. At-least-once delivery resends the transaction;
// exactly-once delivery stops.
func TestResumeDetectsDifferentRows(t *testing.T) {
	t.Parallel()
	for name, done := range map[string]checkpoint.Done{
		"another transaction": {Tx: "7", Rows: 2, ID: "public.outbox#2"},
		"another event":       {Tx: "1", Rows: 2, ID: "public.outbox#9"},
		"another table":       {Tx: "1", Rows: 2, ID: "public.other#2"},
		"more rows":           {Tx: "1", Rows: 4, ID: "public.outbox#4"},
	} {
		t.Run(name, func(t *testing.T) {
			inBothModes(t, func(t *testing.T, r *rig) {
				r.insert("a", "b", "c")
				r.insert("d")
				r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", Done: done, SavedAt: time.Now()})
				r.start()
				if r.transactions != nil {
					err := r.wait()
					expect.Fault(t, err, fault.CodeDiverged)
					expect.Equal(t, "saved position", r.savedPosition(), "")
					r.expectCommitted("nothing")
					return
				}
				time.Sleep(5 * time.Second)
				r.expectDelivered("all events", 1, 2, 3, 4)
				err := r.shutDown()
				expect.NoError(t, "Run", err)
				expect.Equal(t, "saved position", r.savedPosition(), "fake:2")
			})
		})
	}
}

// The position may advance without rows before the partially delivered transaction is read again.
func TestIdleProgressKeepsPartialTransaction(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		stopped := checkpoint.Checkpoint{
			Name: "test", Position: "fake:0", SavedAt: time.Now(), Done: checkpoint.Done{Tx: "2", Rows: 2, ID: "public.outbox#2"},
			Refused: &checkpoint.Refused{Tx: "2", Row: 3, ID: "4", Table: "public.outbox", Skip: true},
		}
		r.store.Put(stopped)
		r.insert() // a transaction without outbox rows
		r.start()
		time.Sleep(5 * time.Second)
		c, err := r.store.Load(t.Context())
		expect.NoError(t, "Load", err)
		expect.Equal(t, "saved position", c.Position, "fake:1")
		expect.Equal(t, "Done", c.Done, stopped.Done)
		if c.Refused == nil {
			t.Fatal("Refused: got nil, want a value")
		}
		expect.Equal(t, "Refused", *c.Refused, *stopped.Refused)
		expect.Equal(t, "confirmed position", r.source.Confirmed(), 1)
		if err := r.shutDown(); err != nil {
			t.Error(err)
		}
		r.insert("a", "b", "c", "d")
		r.start()
		time.Sleep(5 * time.Second)
		r.expectVisible("remaining rows", 3)
		err = r.shutDown()
		expect.NoError(t, "Run", err)
		expect.Equal(t, "saved position", r.savedPosition(), "fake:2")
	})
}

// The server must not retain the log for a transaction whose table is no longer read. With exactly-once
// delivery, setting the saved position again clears the fault.
func TestPositionPassesPartialTransactionOfRemovedTable(t *testing.T) {
	inBothModes(t, func(t *testing.T, r *rig) {
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", Done: checkpoint.Done{Tx: "1", Rows: 2, ID: "public.other#2"}, SavedAt: time.Now()})
		r.insert()
		r.start()
		time.Sleep(5 * time.Second)
		expect.Equal(t, "saved position", r.savedPosition(), "fake:1")
		expect.Equal(t, "confirmed position", r.source.Confirmed(), 1)
		r.insert("a")
		if r.transactions != nil {
			err := r.wait()
			require.Fault(t, err, fault.CodeDiverged)
			expect.Contains(t, "fix", fault.As(err).Fix.String(), "checkpoint set")
			r.store.Put(checkpoint.Checkpoint{Name: "test", Position: r.savedPosition(), SavedAt: time.Now()})
			r.start()
		}
		time.Sleep(5 * time.Second)
		r.expectVisible("next transaction", 1)
		err := r.shutDown()
		expect.NoError(t, "Run", err)
		expect.Equal(t, "saved position", r.savedPosition(), "fake:2")
	})
}

func TestInterruptionInsideTransactionCausesNoDuplicates(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		do   func(r *rig)
	}{
		{"the stream breaks", func(r *rig) { r.source.BreakStream(errors.New("connection lost")) }},
		{"the lease is lost", func(r *rig) { r.source.LoseLease(false) }},
		{"restart", func(r *rig) {
			close(r.stop)
			synctest.Wait()
			r.sink().ReleaseAll()
			if err := r.wait(); err != nil {
				r.t.Errorf("Run returned %v", err)
			}
			r.start()
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.source.Piece = 20 // rows per batch; the transaction has 300 and the buffer holds 100
				r.start()
				r.insert("first")
				time.Sleep(3 * time.Second)
				r.sink().Hold()
				r.insert(strings.Fields(strings.Repeat("a b c ", 100))...)
				synctest.Wait()
				r.sink().ReleaseN(5)
				synctest.Wait()
				c.do(r)
				r.sink().ReleaseAll()
				time.Sleep(time.Minute)
				if got := r.delivered(); fmt.Sprint(got) != fmt.Sprint(idRange(1, 301)) {
					t.Errorf("delivered %v", got)
				}
				if r.savedPosition() != "fake:2" {
					t.Errorf("saved %s", r.savedPosition())
				}
				_ = r.shutDown()
			})
		})
	}
}
