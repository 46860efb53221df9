package ops

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// errLeaseHeld cancels the wait for the lease.
var errLeaseHeld = errors.New("another instance holds the lease")

// withLease calls do while holding the lease. It fails immediately if another instance holds it.
func withLease(ctx context.Context, db source.Source, do func(context.Context) error) (err error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	acquireCtx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	holder := ""
	lease, err := db.Acquire(acquireCtx, func(h string) {
		holder = h
		giveUp(errLeaseHeld)
	})
	if err != nil && errors.Is(context.Cause(acquireCtx), errLeaseHeld) {
		return fault.Config(fault.CodeLeaseHeld, "Stop that instance first. If it is held, just try again: it releases the lease between retries.", nil, "an instance is active (%s)", holder)
	}
	if err != nil {
		return unreachable(fmt.Errorf("acquire the lease: %w", err), databaseUnreachable, databaseFix)
	}
	defer func() {
		release, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		defer cancel()
		err = errors.Join(err, lease.Release(release))
	}()
	return do(ctx)
}
