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
)

// What is to be skipped must be what was delivered. Where it isn't, for other tables are read now, at least once
// all of that transaction is sent.
func TestDeliveredRowsAreOthers(t *testing.T) {
	t.Parallel()
	for name, done := range map[string]checkpoint.Done{
		"another transaction": {Tx: "7", Rows: 2, ID: "public.outbox#2"},
		"another event":       {Tx: "1", Rows: 2, ID: "public.outbox#9"},
		"another table":       {Tx: "1", Rows: 2, ID: "public.other#2"},
		"more rows":           {Tx: "1", Rows: 4, ID: "public.outbox#4"},
	} {
		t.Run(name, func(t *testing.T) {
			modes(t, func(t *testing.T, r *rig) {
				r.append("a", "b", "c")
				r.append("d")
				r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", Done: done, SavedAt: time.Now()})
				r.start()
				if r.transactions != nil {
					if err := r.end(false); !fault.Is(err, fault.CodeDiverged) || r.saved() != "" {
						t.Errorf("saved %q, ended with %v", r.saved(), err)
					}
					r.visible("nothing")
					return
				}
				time.Sleep(5 * time.Second)
				r.expect("all of it", 1, 2, 3, 4)
				if err := r.end(true); err != nil || r.saved() != "fake:2" {
					t.Errorf("saved %s, %v", r.saved(), err)
				}
			})
		})
	}
}

// Earlier builds named the last of the rows that are delivered by its id alone.
func TestDeliveredRowsAreLeftOut(t *testing.T) {
	t.Parallel()
	for name, id := range map[string]string{"with its table": "public.outbox#2", "by an earlier build": "2"} {
		t.Run(name, func(t *testing.T) {
			modes(t, func(t *testing.T, r *rig) {
				r.append("a", "b", "c")
				r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", Done: checkpoint.Done{Tx: "1", Rows: 2, ID: id}, SavedAt: time.Now()})
				r.start()
				time.Sleep(5 * time.Second)
				r.read("the rest", 3)
				if err := r.end(true); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// Where a stop cut a transaction the log may move on without rows before it goes on: the place moves, and what is
// known of that transaction stays with it.
func TestPlaceMovesBeforeACutTransaction(t *testing.T) {
	modes(t, func(t *testing.T, r *rig) {
		cut := checkpoint.Checkpoint{
			Name: "test", Position: "fake:0", SavedAt: time.Now(), Done: checkpoint.Done{Tx: "2", Rows: 2, ID: "public.outbox#2"},
			Refused: &checkpoint.Refused{Tx: "2", Row: 3, ID: "4", Table: "public.outbox", Skip: true},
		}
		r.store.Put(cut)
		r.append() // nothing for us
		r.start()
		time.Sleep(5 * time.Second)
		if c, err := r.store.Load(t.Context()); err != nil || c.Position != "fake:1" || c.Done != cut.Done || c.Refused == nil || *c.Refused != *cut.Refused || r.source.Confirmed() != 1 {
			t.Errorf("saved %+v, %v; confirmed %d", c, err, r.source.Confirmed())
		}
		if err := r.end(true); err != nil {
			t.Error(err)
		}
		r.append("a", "b", "c", "d")
		r.start()
		time.Sleep(5 * time.Second)
		r.read("what was left of it", 3)
		if err := r.end(true); err != nil || r.saved() != "fake:2" {
			t.Errorf("saved %s, %v", r.saved(), err)
		}
	})
}

// The table of a cut transaction is not read any more: the log moves past it without a row. It must not be kept for that, and
// exactly once the place that is stored then goes on when it is set anew.
func TestPlaceMovesPastACutTransactionThatIsGone(t *testing.T) {
	modes(t, func(t *testing.T, r *rig) {
		r.store.Put(checkpoint.Checkpoint{Name: "test", Position: "fake:0", Done: checkpoint.Done{Tx: "1", Rows: 2, ID: "public.other#2"}, SavedAt: time.Now()})
		r.append()
		r.start()
		time.Sleep(5 * time.Second)
		if r.saved() != "fake:1" || r.source.Confirmed() != 1 {
			t.Errorf("saved %s, confirmed %d", r.saved(), r.source.Confirmed())
		}
		r.append("a")
		if r.transactions != nil {
			if err := r.end(false); !fault.Is(err, fault.CodeDiverged) || !strings.Contains(fault.As(err).Fix, "checkpoint set") {
				t.Errorf("ended with %v", err)
			}
			r.store.Put(checkpoint.Checkpoint{Name: "test", Position: r.saved(), SavedAt: time.Now()})
			r.start()
		}
		time.Sleep(5 * time.Second)
		r.read("the next one", 1)
		if err := r.end(true); err != nil || r.saved() != "fake:2" {
			t.Errorf("saved %s, %v", r.saved(), err)
		}
	})
}

// A transaction that comes in pieces: what is delivered of it when the stream
// breaks, the lease is lost for a moment, or it is stopped doesn't come again.
func TestEngineRepeatsNothingInsideATransaction(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		do   func(r *rig)
	}{
		{"the stream breaks", func(r *rig) { r.source.BreakStream(errors.New("cut")) }},
		{"the lease is lost", func(r *rig) { r.source.LoseLease(false) }},
		{"it is stopped and started", func(r *rig) {
			close(r.stop)
			synctest.Wait()
			r.sink().ReleaseAll()
			if err := r.end(false); err != nil {
				r.t.Errorf("stopped with %v", err)
			}
			r.start()
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.source.Piece = 20 // of 300; 100 fit into the buffer
				r.start()
				r.append("first")
				time.Sleep(3 * time.Second)
				r.sink().Hold()
				r.append(strings.Fields(strings.Repeat("a b c ", 100))...)
				synctest.Wait()
				r.sink().ReleaseN(5)
				synctest.Wait()
				c.do(r)
				r.sink().ReleaseAll()
				time.Sleep(time.Minute)
				if got := r.delivered(); fmt.Sprint(got) != fmt.Sprint(numbers(1, 301)) {
					t.Errorf("delivered %v", got)
				}
				if r.saved() != "fake:2" {
					t.Errorf("saved %s", r.saved())
				}
				_ = r.end(true)
			})
		})
	}
}
