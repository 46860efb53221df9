package pipeline

import (
	"testing"
	"testing/synctest"

	"github.com/outboxd/outboxd/fault"
)

func TestFailedStartLeavesCheckpointUnchanged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.start()
		if err := r.end(true); err != nil {
			t.Fatal(err)
		}
		saves := len(r.store.Saves())
		r.source.FailOpen(fault.Position(fault.CodePositionLost, "", nil, "the slot is gone"))
		r.start()
		if err := r.end(false); !fault.Is(err, fault.CodePositionLost) || len(r.store.Saves()) != saves {
			t.Errorf("%v after %d more saves", err, len(r.store.Saves())-saves)
		}
	})
}

func TestUnsavedCountsEventsAfterAWaitingOne(t *testing.T) {
	t.Parallel()
	k := newTracker(limits{events: 1000, bytes: 1000, unsaved: 1000}, cursor{pos: "p0"})
	waiting, delivered := &ticket{cursor: cursor{pos: "p1"}, rows: 1}, &ticket{cursor: cursor{pos: "p2"}, rows: 120}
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
