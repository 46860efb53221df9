package recovery

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// jobLeaser passes the holders of the lease to job.onWaiting too.
type jobLeaser struct{ *job }

func (l jobLeaser) Acquire(ctx context.Context, waiting func(holder string)) (database.Lease, error) {
	return l.DB.Acquire(ctx, func(holder string) {
		if l.onWaiting != nil {
			l.onWaiting(holder)
		}
		waiting(holder)
	})
}

// underLease acquires the lease, takes the steps for as long as it holds the lease, and releases it.
func (j *job) underLease(ctx context.Context, patience time.Duration, steps func(context.Context, database.Lease) error) (err error) {
	lease, err := command.AcquireLease(ctx, jobLeaser{j}, patience)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, command.ReleaseLease(ctx, lease)) }()

	defer func(unfenced checkpoint.Store) { j.Store = unfenced }(j.Store)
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
		return Interrupted(checkpoint.LeaseLost(lease))
	}
	return err
}

// underBorrowedLease asks the holder of the lease to lend it, and then plans and carries out the recovery.
func (c *commandRun) underBorrowedLease(ctx context.Context) error {
	patience := command.LeasePatience
	ifHeld := fault.Join(
		fault.Detail("It has stayed or become active, although this command has asked it to wait."),
		fault.Do("If `outboxd status` shows a recovery, wait until that has ended."),
		fault.Do("Otherwise stop every instance. One on another node of a multi-primary cluster cannot be asked to wait."))
	sign, err := c.signOfOtherSettings(ctx)
	if err != nil {
		return command.DatabaseError(err)
	}
	if sign != "" {
		ifHeld = fault.Join(fault.Detail("It was not asked to wait, because %s.", sign),
			fault.Do("Check that this command has that instance's settings. If you mean to change them, stop every instance."))
	} else {
		c.Borrow()
		c.onWaiting = func(holder string) {
			c.borrowed = c.borrowed || !database.IsBorrower(holder)
			c.log.Info("asking the active instance to wait", zap.String("holder", holder))
		}
		patience += c.cfg.DrainTimeout
	}
	err = c.underLease(ctx, patience, c.diagnoseAndFill)
	if fault.Is(err, fault.CodeLeaseHeld) {
		fault.As(err).SetFix(nothingChanged, ifHeld, fault.Run("Then run:", c.commandWith(c.Choices)))
	}
	return err
}

// signOfOtherSettings says why an instance that keeps the lease seems to have other settings than this command, or returns
// "". The recovery could then move that instance's slot, or publish other records than it does.
func (c *commandRun) signOfOtherSettings(ctx context.Context) (string, error) {
	if c.HolderDiffers != nil {
		switch settings, err := c.HolderDiffers(ctx, c.cfg, c.DB); {
		case err != nil:
			return "", err
		case settings != "":
			return "it differs from this command in " + settings, nil
		}
	}
	d := c.diagnosis
	if d.stored.Checkpoint.Paused != nil || d.resumed { // no instance is using the checkpoint, so that says nothing about one
		return "", nil
	}
	isLost := d.positionFault != nil && tenant.InterruptionIn(d.positionFault) == nil
	if (isLost || !d.stored.Saved) && c.isPublishing(ctx) {
		return fmt.Sprintf("it is reading the log, although it could not start from the checkpoint in %s", c.cfg.Checkpoint), nil
	}
	if moves, _ := c.isMove(ctx); moves { // the comparison reports a database that has failed
		return "this command has another cluster, topic or key than the connector has last used", nil
	}
	return "", nil
}
