package pipeline

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
)

// I1 and I3: for any order of acknowledgements and failures, the position is a commit boundary and never
// passes an unsettled row.
func TestTrackerNeverPassesAnUnsettledRow(t *testing.T) {
	t.Parallel()
	for seed := range uint64(2000) {
		rng := rand.New(rand.NewPCG(seed, 1))
		k := newTracker(limits{events: 1 << 30, bytes: 1 << 40, unsaved: 1 << 30}, cursor{pos: "0"})
		type entry struct {
			*ticket
			outcome error
			done    bool
		}
		var all []*entry
		check := func() {
			want := source.Position("0")
			rows := 0
			for _, e := range all {
				if !e.done || e.outcome != nil {
					break
				}
				rows += e.rows
				if e.pos != "" {
					want = e.pos
				}
			}
			p := k.progress()
			if p.pos != want {
				t.Fatalf("seed %d: position %q, want %q", seed, p.pos, want)
			}
		}
		for step := range 60 {
			open := make([]*entry, 0, len(all))
			for _, e := range all {
				if !e.done {
					open = append(open, e)
				}
			}
			switch {
			case rng.IntN(2) == 0 || len(open) == 0:
				e := &entry{ticket: &ticket{rows: rng.IntN(4)}}
				if rng.IntN(3) > 0 {
					e.pos = source.Position(fmt.Sprint(step + 1))
				}
				if e.rows == 0 && e.pos == "" {
					continue
				}
				if err := k.add(context.Background(), e.ticket); err != nil {
					if k.progress().err == nil {
						t.Fatalf("seed %d: add: %v", seed, err)
					}
					continue // nothing is admitted after a failure
				}
				e.done = e.rows == 0
				all = append(all, e)
			default:
				e := open[rng.IntN(len(open))]
				if rng.IntN(20) == 0 {
					e.outcome = errors.New("rejected")
				}
				e.done = true
				k.settle(e.ticket, e.outcome)
			}
			check()
			if rng.IntN(5) == 0 {
				k.recordSaved(k.progress())
				p := k.progress()
				when := fmt.Sprintf("seed %d, after a save of everything: ", seed)
				require.Equal(t, when+"dirty", p.dirty, false)
				require.Equal(t, when+"rows", p.savable, 0)
			}
		}
	}
}

func TestTrackerEnforcesLimits(t *testing.T) {
	t.Parallel()
	full := func(k *tracker, tk *ticket) bool {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		return k.add(ctx, tk) != nil
	}
	ctx := context.Background()

	t.Run("rows", func(t *testing.T) {
		k := newTracker(limits{events: 10, bytes: 1000, unsaved: 100}, cursor{pos: "0"})
		first := &ticket{rows: 8, pos: "1"}
		_ = k.add(ctx, first)
		if !full(k, &ticket{rows: 3, pos: "2"}) {
			t.Error("11 rows in flight with a limit of 10")
		}
		k.settle(first, nil)
		if full(k, &ticket{rows: 3, pos: "2"}) {
			t.Error("blocked although everything is settled")
		}
	})
	t.Run("bytes", func(t *testing.T) {
		k := newTracker(limits{events: 10, bytes: 1000, unsaved: 100}, cursor{pos: "0"})
		_ = k.add(ctx, &ticket{rows: 1, bytes: 900, pos: "1"})
		if !full(k, &ticket{rows: 1, bytes: 200, pos: "2"}) {
			t.Error("1100 bytes in flight with a limit of 1000")
		}
	})
	t.Run("oversized event is admitted alone", func(t *testing.T) {
		k := newTracker(limits{events: 10, bytes: 1000, unsaved: 100}, cursor{pos: "0"})
		if full(k, &ticket{rows: 1, bytes: 5000, pos: "1"}) {
			t.Error("an oversized event is never admitted")
		}
	})
	t.Run("delivered and not saved", func(t *testing.T) {
		k := newTracker(limits{events: 1000, bytes: 1000, unsaved: 5}, cursor{pos: "0"})
		first := &ticket{rows: 5, pos: "1"}
		_ = k.add(ctx, first)
		k.settle(first, nil)
		if !full(k, &ticket{rows: 1, pos: "2"}) {
			t.Error("admitted a ticket although the window is full")
		}
		k.recordSaved(k.progress())
		if full(k, &ticket{rows: 1, pos: "2"}) {
			t.Error("blocked although everything is saved")
		}
	})
	t.Run("a transaction larger than the window", func(t *testing.T) {
		k := newTracker(limits{events: 1000, bytes: 1000, unsaved: 5}, cursor{pos: "0"})
		for range 10 {
			piece := &ticket{rows: 4}
			if full(k, piece) {
				t.Fatal("blocked inside a transaction, where no save can make room")
			}
			k.settle(piece, nil)
		}
	})
	t.Run("empty batches need no room", func(t *testing.T) {
		k := newTracker(limits{events: 1, bytes: 1, unsaved: 1}, cursor{pos: "0"})
		_ = k.add(ctx, &ticket{rows: 1, bytes: 1, pos: "1"})
		if full(k, &ticket{pos: "2"}) {
			t.Error("idle progress waits for room")
		}
	})
}

// Rows that settle out of order count as unsaved, because a crash would duplicate them.
func TestTrackerLimitsRowsSettledOutOfOrder(t *testing.T) {
	t.Parallel()
	k := newTracker(limits{events: 1000, bytes: 1 << 20, unsaved: 10}, cursor{pos: "0"})
	waits := &ticket{pos: "1", rows: 1}
	add := func(x *ticket) bool {
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // so that add does not wait
		return k.add(ctx, x) == nil
	}
	if !add(waits) {
		t.Fatal("the first ticket was not admitted")
	}
	passed := 0
	for range 20 {
		x := &ticket{pos: "2", rows: 1}
		if !add(x) {
			break
		}
		k.settle(x, nil)
		passed++
	}
	if passed != 10 {
		t.Errorf("%d rows settled out of order, want 10", passed)
	}
	k.settle(waits, nil)
	k.recordSaved(k.progress())
	if !add(&ticket{pos: "3", rows: 1}) {
		t.Error("blocked after everything was settled and saved")
	}
}

func TestTrackerReportsOutOfOrderRowsAsUnsaved(t *testing.T) {
	t.Parallel()
	k := newTracker(limits{events: 1000, bytes: 1000, unsaved: 1000}, cursor{pos: "p0"})
	waiting, delivered := &ticket{pos: "p1", rows: 1}, &ticket{pos: "p2", rows: 120}
	for _, next := range []*ticket{waiting, delivered} {
		if err := k.add(t.Context(), next); err != nil {
			t.Fatal(err)
		}
	}
	k.settle(delivered, nil)
	var s Status
	if k.fillStatus(&s); s.UnsavedEvents != 120 || s.InFlightEvents != 1 {
		t.Errorf("%d unsaved, %d in flight; want 120 and 1", s.UnsavedEvents, s.InFlightEvents)
	}
}

// A replay's change to the entries can be saved before its ticket settles. Its rows count as unsaved from
// then on, so another save must be due, or the window would stay full.
func TestTrackerNeedsSaveAfterLateReplayTicket(t *testing.T) {
	t.Parallel()
	k := newTracker(limits{events: 10, bytes: 10, unsaved: 2}, cursor{pos: ""})
	again := &ticket{replay: true, rows: 2}
	if err := k.add(t.Context(), again); err != nil {
		t.Fatal(err)
	}
	k.noteChange()
	k.recordSaved(k.progress())
	k.settle(again, nil)
	p := k.progress()
	if !p.dirty {
		t.Fatal("no save is due")
	}
	k.recordSaved(p)
	p = k.progress()
	expect.Equal(t, "after the save: dirty", p.dirty, false)
	expect.Equal(t, "after the save: another row fits", k.fits(&ticket{rows: 1}), true)
}

// An acknowledgement wakes the session only if it can change when the next save is due, or end a drain.
func TestTrackerSignalsOnlyChangesThatMatter(t *testing.T) {
	t.Parallel()
	k := newTracker(limits{events: 100, bytes: 100, unsaved: 20}, cursor{pos: "p0"})
	expect := func(what string, next *ticket, result error, want bool) {
		t.Helper()
		if err := k.add(t.Context(), next); err != nil {
			t.Fatal(err)
		}
		k.settle(next, result)
		if got := len(k.changed) > 0; got != want {
			t.Fatalf("%s: signaled %t, want %t", what, got, want)
		}
		if want {
			<-k.changed
		}
	}
	expect("first unsaved row", &ticket{pos: "p1", rows: 1}, nil, true)
	expect("another row", &ticket{pos: "p2", rows: 1}, nil, false)
	expect("urgent position", &ticket{pos: "p3", rows: 1, urgent: true}, nil, true)
	expect("half of the window", &ticket{pos: "p4", rows: 7}, nil, true)
	k.recordSaved(k.progress())
	expect("first row after a save", &ticket{pos: "p5", rows: 1}, nil, true)
	expect("another row", &ticket{pos: "p6", rows: 1}, nil, false)
	expect("failure", &ticket{pos: "p7", rows: 1}, errLeaseLost, true)

	k = newTracker(k.limits, cursor{pos: "p0"})
	k.setDraining()
	expect("first row of a drain", &ticket{pos: "p1", rows: 1}, nil, true)
	expect("another row of a drain", &ticket{pos: "p2", rows: 1}, nil, true)
}

// A ticket that was lost from the queue would let the position pass its rows, or stay before them once they are delivered.
func TestWithdrawalKeepsTheOtherTickets(t *testing.T) {
	t.Parallel()
	k := newTracker(limits{events: 10, bytes: 10, unsaved: 10}, cursor{pos: "0"})
	withdrawn, early, late := &ticket{rows: 1, replay: true}, &ticket{rows: 1, pos: "1"}, &ticket{rows: 1, pos: "2"}
	for _, ticket := range []*ticket{withdrawn, early, late} {
		require.NoError(t, "add", k.add(t.Context(), ticket))
	}
	k.settle(early, nil)
	k.withdraw(withdrawn)
	expect.Equal(t, "position after the withdrawal", k.progress().pos, "1")
	require.NoError(t, "add", k.add(t.Context(), &ticket{pos: "3"}))
	expect.Equal(t, "position while a batch is in flight", k.progress().pos, "1")
	k.settle(late, nil)
	expect.Equal(t, "final position", k.progress().pos, "3")
}

// Postgres asks only once for each position, and does not finish its shutdown before that is confirmed.
func TestUrgentPositionOutlastsAnEarlierUrgentSave(t *testing.T) {
	t.Parallel()
	k := newTracker(limits{events: 10, bytes: 10, unsaved: 10}, cursor{pos: "0"})
	require.NoError(t, "add", k.add(t.Context(), &ticket{pos: "1", urgent: true}))
	saving := k.progress()
	require.NoError(t, "add", k.add(t.Context(), &ticket{pos: "2", urgent: true}))
	k.recordSaved(saving)
	expect.Equal(t, "urgent after the first save", k.progress().urgent, true)

	saving = k.progress()
	require.NoError(t, "add", k.add(t.Context(), &ticket{pos: "3"}))
	k.recordSaved(saving)
	expect.Equal(t, "urgent after the second save", k.progress().urgent, false)
}
