package recovery

import (
	"context"
	"errors"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/contract/fence"
	"github.com/outboxd/outboxd/source"
)

// underLease acquires the lease, takes the steps for as long as it holds the lease, and releases it.
func (j *job) underLease(ctx context.Context, patience time.Duration, steps func(context.Context, source.Lease) error) (err error) {
	lease, err := command.AcquireLease(ctx, j.DB, patience)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, command.ReleaseLease(ctx, lease)) }()

	j.Store = j.Store.Under(lease)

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

	j.reportStep(StepDiagnosis)
	// This ends an earlier producer's transaction, so that what Kafka shows is final.
	if err = j.Fence(leased); err == nil {
		err = steps(leased, lease)
	}
	if err == nil {
		return nil
	}
	// If the lease was lost, that has probably caused the error, and is reported instead. An error about lost events is
	// kept, though, because Interrupted tells the operator that nothing is lost.
	leaseLost := leased.Err() != nil && ctx.Err() == nil
	reportsLoss := errors.Is(err, errRowsVanished) || fault.Is(err, fault.CodeVerifyDiffers)
	if leaseLost && !reportsLoss {
		return Interrupted(fence.Lost(lease))
	}
	return err
}
