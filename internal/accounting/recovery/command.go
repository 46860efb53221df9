package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source/database"
)

// Run is `outboxd recover`. It replaces an unusable position, and publishes the rows that Kafka lacks. The result is nil
// if it failed before it had a plan.
func Run(ctx context.Context, cfg *config.Config, conn Connector, o Options, log *zap.Logger) (*Report, error) {
	c := &commandRun{job: &job{Connector: conn, Options: o, mode: commandMode, cfg: cfg, log: log}}
	if err := c.endOpenTransaction(ctx); err != nil {
		return nil, err
	}
	if err := c.diagnose(ctx); err != nil {
		return nil, command.DatabaseError(err)
	}
	if c.diagnosis.cause == "" { // a healthy instance is then not disturbed
		return c.notNeeded(), nil
	}

	err := c.recover(ctx)
	// It takes neither the lease nor any privilege to find that nothing is left to publish.
	if c.isOnlySuspected() && (fault.Is(err, fault.CodeLeaseHeld) || fault.Is(err, fault.CodeGrantMissing)) {
		if cause, verifyErr := c.causeByVerifying(ctx); cause == "" && verifyErr == nil {
			return c.notNeeded(), nil
		}
	}
	if f := fault.As(err); f != nil && f.Code == fault.CodeUnfinished && o.Choices != (Choices{}) {
		f.SetFix(continueWith(o.commandWith(o.Choices)))
	}
	return c.report, err
}

// commandRun is one call of Run.
type commandRun struct {
	*job
	diagnosis      *diagnosis
	knownMissing   bool    // its cause is that rows were missing, although the position is valid
	verifiedCause  string  // what a comparison without the lease has found, or ""
	topicsCompared bool    // as in Report
	confirmed      *Report // the preview that the operator has agreed to, or nil
	report         *Report
}

// endOpenTransaction makes the checkpoint readable. With exactly-once delivery, the open Kafka transaction of a killed
// instance can hide it, and only the holder of the lease may end that. A dry run never takes the lease.
func (c *commandRun) endOpenTransaction(ctx context.Context) error {
	if _, err := command.LoadCommitted(ctx, c.Store); c.DryRun || !errors.Is(err, checkpoint.ErrOpen) {
		return nil
	}
	err := c.underLease(ctx, command.LeasePatience, func(context.Context, database.Lease) error { return nil })
	if fault.Is(err, fault.CodeLeaseHeld) { // the holder ends it
		return nil
	}
	return err
}

// recover follows a diagnosis that has found a cause. Nobody is asked anything while an instance waits for its lease.
func (c *commandRun) recover(ctx context.Context) error {
	if c.DryRun {
		return c.fillGap(ctx, nil)
	}
	if !c.Yes {
		// If no instance has the lease, the question delays none, and one comparison is enough.
		if err := c.underLease(ctx, 0, c.diagnoseAndFill); !fault.Is(err, fault.CodeLeaseHeld) {
			return err
		}
		if err := c.fillGap(ctx, nil); err != nil || c.report != nil {
			return err
		}
	}
	return c.underBorrowedLease(ctx)
}

// diagnose sets c.diagnosis. It keeps one from before the lease, unless the checkpoint has changed or a preview has added
// to it.
func (c *commandRun) diagnose(ctx context.Context) error {
	stored, err := command.InspectStore(ctx, c.Store, c.cfg)
	if err != nil {
		return err
	}
	if d := c.diagnosis; d == nil || c.previews || !stored.Checkpoint.Equal(d.stored.Checkpoint) || stored.Damage != d.stored.Damage {
		c.knownMissing = false
		if c.diagnosis, err = diagnose(ctx, c.job, stored); err != nil {
			return err
		}
		if c.diagnosis.cause == "" {
			if c.diagnosis.cause, err = c.findHiddenCause(ctx); err != nil {
				return err
			}
		}
	}
	c.checkIDs(ctx)
	return nil
}

// isOnlySuspected reports whether a recovery is needed only if the comparison finds a row that Kafka lacks.
func (c *commandRun) isOnlySuspected() bool {
	return c.knownMissing && c.diagnosis.positionFault == nil
}

func (c *commandRun) notNeeded() *Report {
	return &Report{Name: c.cfg.Name, DryRun: c.DryRun, CheckpointAt: c.diagnosis.intent.SavedAt, Story: Story{TopicsCompared: c.topicsCompared}}
}

func (c *commandRun) diagnoseAndFill(ctx context.Context, lease database.Lease) error {
	if err := c.diagnose(ctx); err != nil {
		return command.DatabaseError(err)
	}
	if c.diagnosis.cause == "" {
		c.report = c.notNeeded()
		return nil
	}
	return c.fillGap(ctx, lease)
}

// fillGap plans the recovery and carries it out. If lease is nil, it ends with the plan: a dry run reports that, and
// a preview has it confirmed.
func (c *commandRun) fillGap(ctx context.Context, lease database.Lease) error {
	began := time.Now()
	c.previews = lease == nil
	loaded := c.diagnosis.stored.Checkpoint
	if err := omitWaitingTenants(ctx, c.job, c.diagnosis); err != nil {
		return err
	}
	plan, refusal := decide(ctx, newPlanner(c.job, c.diagnosis))
	if plan == nil {
		return refusal
	}
	g := plan.gap
	defer g.plan.Close()
	if rows := g.selector.Counts; c.isOnlySuspected() && rows.FromTable+rows.Unrecorded == 0 { // they were replayed, or are gone
		c.topicsCompared = true
		c.report = c.notNeeded()
		return nil
	}

	report := plan.report()
	if c.previews && c.isPublishing(ctx) {
		report.Pause = time.Since(began)
		if fault.Is(refusal, fault.CodeDecisionNeeded) && c.isOutdated(ctx) {
			report.addDoubt("an instance has published meanwhile, so the recovery compares again, and may then ask for a decision")
			refusal = nil
		}
	}
	deleted, err := c.planTopics(ctx, g, report)
	if err != nil {
		return err
	}
	if refusal == nil {
		refusal = c.requireRetention(ctx, g)
	}
	if refusal != nil || c.DryRun {
		c.report = report
		return offerSettingsACL(ctx, c.ACLs, g, refusal)
	}
	if err := requireWriteACL(ctx, c.ACLs, g); err != nil {
		return err
	}
	if err := c.confirm(report); err != nil || c.previews {
		return err
	}

	c.report = report
	e := &executor{job: c.job, gap: g, lease: lease, report: report, reason: c.auditReason(), deleted: deleted, loaded: loaded}
	if err := e.execute(ctx); err != nil {
		if e.undone {
			c.report = nil
		}
		return err
	}
	report.Afterwards = fault.Join(report.Afterwards, e.remainingSteps())
	if err := c.settleLosses(ctx, g); err != nil {
		return err
	}
	if report.Vanished == 0 || c.AcceptGapReason != "" {
		return nil
	}
	return fault.New(fault.CodeVerifyDiffers, fault.ExitFailure, nil,
		fmt.Sprintf("the recovery finished, but %d of the missing rows were deleted before they could be published", report.Vanished),
		fault.Risk("Those events are not in Kafka."),
		fault.Do("Insert them again from a backup or from the application's data."))
}

// isOutdated reports whether an instance has read rows since the diagnosis, and the preview could not see them in the
// log. Postgres discards that once they are published. Such a row looks missing if it was parked, and may put the tally in
// doubt, so a question about it may be needless.
func (c *commandRun) isOutdated(ctx context.Context) bool {
	if c.cfg.Source.MySQL() {
		return false
	}
	latest, err := command.LoadCommitted(ctx, c.Store)
	return err != nil || latest.Tally != c.diagnosis.stored.Checkpoint.Tally
}

// confirm asks the operator about the first plan. A second one, made under the lease, may have further rows, because the
// application keeps writing. But it must not change anything else on the servers.
func (c *commandRun) confirm(plan *Report) error {
	if c.confirmed == nil {
		c.confirmed = plan
		return c.Confirm(plan)
	}
	for _, change := range plan.Changes {
		if !slices.Contains(c.confirmed.Changes, change) {
			return fault.New(fault.CodeDecisionNeeded, fault.ExitConfig, nil, "the plan has changed since it was confirmed",
				fault.Detail("It would now also %s.", change), nothingChanged, rowsAreSafe,
				fault.Run("To see the new plan, run:", c.commandWith(c.Choices)))
		}
	}
	return nil
}

// settleLosses removes from the loss note what the recovery has repaired.
func (c *commandRun) settleLosses(ctx context.Context, g *gap) error {
	losses, _ := command.LoadLosses(ctx, c.Store) // after an error, the rows only stay
	if !losses.Settle(g.selector.Recovery) {
		return nil
	}
	return command.Unreachable(c.Store.SaveLossNote(ctx, losses.Encode()), "the note of missing rows could not be saved", command.BrokersFix)
}
