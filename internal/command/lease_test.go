package command

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
)

// contendedSource has a lease that each of holders keeps for 15 s, and that is then free.
type contendedSource struct {
	database.Source
	holders []string
}

func (s contendedSource) Acquire(ctx context.Context, waiting func(string)) (database.Lease, error) {
	for _, holder := range s.holders {
		waiting(holder)
		select {
		case <-time.After(15 * time.Second):
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return nil, nil
}

// Two held instances take turns with the lease. On a diverged MySQL server each of their retries lasts 15 s.
func TestAcquireLeaseIsPatientWithEachHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if _, err := AcquireLease(t.Context(), contendedSource{holders: []string{"a", "b", "a"}}, LeasePatience); err != nil {
			t.Errorf("holders that take turns: %v", err)
		}
		if _, err := AcquireLease(t.Context(), contendedSource{holders: []string{"a", "a"}}, LeasePatience); !fault.Is(err, fault.CodeLeaseHeld) {
			t.Errorf("one holder: error = %v, want %s", err, fault.CodeLeaseHeld)
		}
		if _, err := AcquireLease(t.Context(), contendedSource{holders: []string{"a"}}, 0); !fault.Is(err, fault.CodeLeaseHeld) {
			t.Errorf("no patience: error = %v, want %s", err, fault.CodeLeaseHeld)
		}
	})
}
