package command

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
)

// LeasePatience is how long a command may wait for the lease. It is long enough for two holders that go away by
// themselves: a recovery that was killed, and a held instance, which takes the lease for each retry.
const LeasePatience = 20 * time.Second

const releaseTimeout = 5 * time.Second

// errLeaseHeld cancels the wait for the lease.
var errLeaseHeld = errors.New("another instance holds the lease")

// Leaser is the part of a database.Source that grants the lease.
type Leaser interface {
	Acquire(ctx context.Context, waiting func(holder string)) (database.Lease, error)
}

// AcquireLease waits for the lease, and fails if one other instance keeps it for longer than patience. The wait starts
// over when the holder changes, because several held instances may take the lease in turn.
func AcquireLease(ctx context.Context, db Leaser, patience time.Duration) (database.Lease, error) {
	acquireCtx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)

	holder := ""
	var timer *time.Timer
	onWaiting := func(current string) {
		switch {
		case timer == nil:
			timer = time.AfterFunc(patience, func() { giveUp(errLeaseHeld) })
		case current != holder:
			timer.Reset(patience)
		}
		holder = current
	}

	lease, err := db.Acquire(acquireCtx, onWaiting)
	if err != nil && errors.Is(context.Cause(acquireCtx), errLeaseHeld) {
		const fix = "Stop every instance first, or a standby takes over. If this one is held, just try again: it releases the lease between retries."
		return nil, fault.Config(fault.CodeLeaseHeld, fix, nil, "an instance is active: %s", holder)
	}
	if err != nil {
		return nil, DatabaseError(fmt.Errorf("acquire the lease: %w", err))
	}
	return lease, nil
}

// ReleaseLease releases the lease even if ctx has ended.
func ReleaseLease(ctx context.Context, lease database.Lease) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	return lease.Release(ctx)
}
