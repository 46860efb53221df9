package pipeline

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/outboxd/outboxd/fault"
)

// conflictAtCall returns a Config.VerifyInstance that finds another connector from its nth call on.
func conflictAtCall(n int) func(context.Context) error {
	calls := 0
	return func(context.Context) error {
		calls++
		if calls < n {
			return nil
		}
		return fault.Position(fault.CodeForeign, "set another name", nil, "another connector has this name")
	}
}

func TestDoesNotStandByForAnotherConnector(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		r.verifyInstance = conflictAtCall(1)
		r.source.LoseLease(true)
		r.start()
		if err := r.wait(); !fault.Is(err, fault.CodeForeign) {
			t.Errorf("Run returned %v, want foreign", err)
		}
	})
}

func TestFirstStartYieldsToSimultaneousOne(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		call  int
		saves bool
	}{
		"the other saves first": {call: 1},
		"the other saves last":  {call: 2, saves: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t)
				r.verifyInstance = conflictAtCall(c.call)
				r.start()
				if err := r.wait(); !fault.Is(err, fault.CodeForeign) {
					t.Errorf("Run returned %v, want foreign", err)
				}
				if saved := r.savedPosition() != ""; saved != c.saves {
					t.Errorf("a position was saved: %t, want %t", saved, c.saves)
				}
			})
		})
	}
}
