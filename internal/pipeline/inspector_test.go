package pipeline

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
)

func TestInspectionFollowsTheHolderAndThePosition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		results := make(chan error)
		in := newInspector(func(context.Context) (database.TableChanges, error) { return database.TableChanges{}, <-results })
		go in.run(t.Context())
		expect := func(label string, want error) {
			t.Helper()
			synctest.Wait()
			if _, err := in.result(); !errors.Is(err, want) {
				t.Errorf("%s: %v, want %v", label, err, want)
			}
		}
		in.assume(nil, errNotInspected)
		in.start()
		expect("at first", errNotInspected)
		in.assume(nil, errNotInspected)
		in.start()
		results <- nil
		expect("after a result from the time of the previous holder", errNotInspected)
		noSlot := errors.New("no slot")
		results <- noSlot
		expect("after a failure", noSlot)
		results <- nil
		expect("after a success", nil)
		results <- errors.New("no broker")
		expect("during an outage", nil)
		lost := fault.Position(fault.CodePositionLost, "", nil, "the slot is gone")
		results <- lost
		expect("after the position is lost", lost)
	})
}

func TestInstanceRemovesOnlyTablesThatItStartedWithout(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		unconfigured [][]string // in successive checkpoints
		addedByOther []string
	}{
		"removed on purpose":            {[][]string{{"shop.a"}, {"shop.a"}}, nil},
		"added later":                   {[][]string{nil, {"shop.a"}}, []string{"shop.a"}},
		"added later, second attempt":   {[][]string{nil, {"shop.a"}, {"shop.a"}}, []string{"shop.a"}},
		"removed and added again":       {[][]string{{"shop.a"}, nil, {"shop.a"}}, []string{"shop.a"}},
		"removed pattern gains tenants": {[][]string{{"t*.outbox"}, {"t*.outbox", "t1.outbox"}, {"t1.outbox"}}, nil},
	} {
		in := newInspector(nil)
		var got []string
		for _, tables := range tt.unconfigured {
			got = in.noteUnconfigured(tables)
		}
		if !slices.Equal(got, tt.addedByOther) {
			t.Errorf("%s: added by another instance: %v, want %v", name, got, tt.addedByOther)
		}
	}
}
