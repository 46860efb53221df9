package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// Run is `outboxd recover`. It replaces an unusable position, and publishes the rows that Kafka lacks. The result is nil
// if it failed before it had a plan.
func Run(ctx context.Context, cfg *config.Config, conn Connector, o Options, log *zap.Logger) (*Report, error) {
	c := &commandRun{job: &job{Connector: conn, Options: o, mode: commandMode, cfg: cfg, log: log}}
	if c.canDiagnoseWithoutLease(ctx) { // a healthy instance is then not disturbed
		if err := c.diagnose(ctx); err != nil {
			return nil, command.DatabaseError(err)
		}
		if c.diagnosis.cause == "" {
			return c.notNeeded(), nil
		}
	}

	var err error
	if o.DryRun {
		err = c.fillGap(ctx, nil)
	} else {
		err = c.underLease(ctx, command.LeasePatience, c.diagnoseAndFill)
	}
	// It takes neither the lease nor any privilege to find that nothing is left to publish.
	if c.isOnlySuspected() && (fault.Is(err, fault.CodeLeaseHeld) || fault.Is(err, fault.CodeGrantMissing)) {
		if cause, verifyErr := c.causeByVerifying(ctx); cause == "" && verifyErr == nil {
			return c.notNeeded(), nil
		}
	}
	return c.report, err
}

// commandRun is one call of Run.
type commandRun struct {
	*job
	diagnosis      *diagnosis
	knownMissing   bool // its cause is that rows were missing, although the position is valid
	topicsCompared bool // as in Report
	report         *Report
}

// canDiagnoseWithoutLease reports whether the checkpoint can be read yet. With exactly-once delivery, an open Kafka
// transaction can hide it, and only the holder of the lease may end that transaction. A dry run never takes the lease.
func (c *commandRun) canDiagnoseWithoutLease(ctx context.Context) bool {
	_, err := command.LoadCommitted(ctx, c.Store)
	return c.DryRun || !errors.Is(err, checkpoint.ErrOpen)
}

// diagnose sets c.diagnosis. It keeps one from before the lease if the checkpoint has not changed since.
func (c *commandRun) diagnose(ctx context.Context) error {
	stored, err := command.InspectStore(ctx, c.Store, c.cfg)
	if err != nil {
		return err
	}
	if d := c.diagnosis; d == nil || !stored.Checkpoint.Equal(d.stored.Checkpoint) || stored.Damage != d.stored.Damage {
		c.knownMissing = false
		if c.diagnosis, err = diagnose(ctx, c.job, stored); err != nil {
			return err
		}
		if c.diagnosis.cause == "" && !stored.Checkpoint.Intent() {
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
	return &Report{Name: c.cfg.Name, DryRun: c.DryRun, CheckpointAt: c.diagnosis.intent.SavedAt, TopicsCompared: c.topicsCompared}
}

func (c *commandRun) diagnoseAndFill(ctx context.Context, lease source.Lease) error {
	if err := c.diagnose(ctx); err != nil {
		return command.DatabaseError(err)
	}
	if c.diagnosis.cause == "" {
		c.report = c.notNeeded()
		return nil
	}
	return c.fillGap(ctx, lease)
}

// fillGap plans the recovery and carries it out. In a dry run it only plans, and lease is nil.
func (c *commandRun) fillGap(ctx context.Context, lease source.Lease) error {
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
	if err := c.requireTopics(ctx, g, report); err != nil {
		return err
	}
	if refusal != nil || c.DryRun {
		c.report = report
		return offerSettingsACL(ctx, c.ACLs, g, refusal)
	}
	if err := requireWriteACL(ctx, c.ACLs, g); err != nil {
		return err
	}
	if err := c.Confirm(report); err != nil {
		return err
	}

	c.report = report
	e := &executor{job: c.job, gap: g, lease: lease, report: report, reason: c.auditReason()}
	if err := e.execute(ctx); err != nil {
		return err
	}
	if err := c.settleLosses(ctx, g); err != nil {
		return err
	}
	if report.Vanished == 0 || c.AcceptGapReason != "" {
		return nil
	}
	return message.Failure(fault.CodeVerifyDiffers, nil,
		fmt.Sprintf("the recovery finished, but %d of the missing rows were deleted before they could be published", report.Vanished),
		advice.Risk("Those events are not in Kafka."),
		advice.Do("Insert them again from a backup or from the application's data."),
		advice.Do("The connector continues from the new position when you start it."))
}

// settleLosses removes from the loss note what the recovery has repaired.
func (c *commandRun) settleLosses(ctx context.Context, g *gap) error {
	losses, _ := command.LoadLosses(ctx, c.Store) // after an error, the rows only stay
	if !losses.Settle(g.selector.Recovery) {
		return nil
	}
	return command.Unreachable(c.Store.SaveLossNote(ctx, losses.Encode()), "the note of missing rows could not be saved", command.BrokersFix)
}

// requireTopics keeps the command from saving an intent that it cannot finish, which would hold the connector, and from
// skipping events that it was asked to publish again. It does not refuse if such events would be parked. A dry run only
// reports the topic.
func (c *commandRun) requireTopics(ctx context.Context, g *gap, report *Report) error {
	d := c.diagnosis
	cannotRun := d.positionFault != nil || d.resumed || !d.stored.Saved
	if c.cfg.MayPark() || (cannotRun && c.cfg.OnReject == "skip") {
		return nil
	}
	missing := slices.DeleteFunc(slices.Clone(g.missingTopics), func(topic string) bool {
		return !g.selector.Topics[topic] || (c.cfg.Kafka.CreateTopics && !c.ACLs.CreationDenied(ctx, topic))
	})
	if len(missing) == 0 {
		return nil
	}
	found := fmt.Sprintf("topic %q does not exist, so its missing events cannot be published", missing[0])
	if c.DryRun {
		report.Doubts = append(report.Doubts, found)
		return nil
	}

	losses, _ := command.LoadLosses(ctx, c.Store) // it only adds to the advice
	without := evidence.AdviseGivingUp(evidence.MissingOffers(d.state.Offers(losses, c.Today)), "")
	if cannotRun { // one event with a senseless topic must not keep the connector down
		without = advice.Join(without, advice.Run("To continue without those events, and without any other that is rejected, run:",
			"OUTBOXD_ON_REJECT=skip "+c.commandWith(c.Choices)))
	}
	return message.Config(fault.CodeSetupNeeded, nil, found, nothingChanged, rowsAreSafe,
		CreateTopicsFix(missing), advice.Run("Then run:", c.commandWith(c.Choices)), without)
}

// CreateTopicsFix is the step before a recovery to topics that do not exist. A running instance would publish its new
// events there first.
func CreateTopicsFix(topics []string) advice.Advice {
	return advice.Run("To publish the missing events, first stop every instance, and then create their topics:",
		"outboxd setup --topics "+cmdline.ShellWord(strings.Join(topics, ",")))
}
