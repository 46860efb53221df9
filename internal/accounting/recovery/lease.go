package recovery

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/contract/fence"
)

// runUnderLease acquires the lease, recovers for as long as it holds the lease, and releases it.
func (r *recoverer) runUnderLease(ctx context.Context) (_ *Report, err error) {
	patience := command.LeasePatience
	if r.automatic {
		patience = handoverPatience
	}
	lease, err := command.AcquireLease(ctx, r.DB, patience)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, command.ReleaseLease(ctx, lease)) }()

	r.Store = r.Store.Under(lease)

	// The recovery's queries have no time limit, so only the lease's heartbeat notices a server that has gone silent.
	// The loss of the lease therefore cancels them.
	leased, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-lease.Done():
			cancel()
		case <-leased.Done():
		}
	}()

	result, err := r.runLeased(leased, lease)
	if err == nil {
		return result, nil
	}
	// If the lease was lost, that has probably caused the error, and is reported instead. An error about lost events is
	// kept, though, because Interrupted tells the operator that nothing is lost.
	leaseLost := leased.Err() != nil && ctx.Err() == nil
	reportsLoss := errors.Is(err, errRowsVanished) || fault.Is(err, fault.CodeVerifyDiffers)
	if leaseLost && !reportsLoss {
		return result, Interrupted(fence.Lost(lease))
	}
	return result, err
}
