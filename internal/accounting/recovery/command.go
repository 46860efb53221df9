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

// Run replaces an unusable position and publishes the rows that Kafka lacks. The result is nil if it failed before
// it had a plan.
func Run(ctx context.Context, c *config.Config, conn Connector, o Options, log *zap.Logger) (*Report, error) {
	r := newRecoverer(c, conn, o, log)
	r.Confirm = func(plan *Report) error {
		if err := r.requireWriteACL(ctx); err != nil {
			return err
		}
		return o.Confirm(plan)
	}
	result, err := r.run(ctx)
	// If an ACL for reading the topics' settings could avoid the error, it is added to the error's fix.
	return result, r.offerSettingsACL(ctx, err)
}

// recoverer is the state of one call of Run. It also serves a forecast.
type recoverer struct {
	Options
	Connector
	cfg    *config.Config
	log    *zap.Logger
	result *Report
	streak evidence.Streak // the automatic recoveries in close succession, with this one; zero for a manual one

	topicsRead []string            // by the last comparison
	skimLimits evidence.SkimLimits // for the next one

	// These are for a forecast.
	forecasting bool
	sample      *sample // the only rows to compare, or nil

	diagnosis
}

func newRecoverer(c *config.Config, conn Connector, o Options, log *zap.Logger) *recoverer {
	return &recoverer{Options: o, Connector: conn, cfg: c, log: log, skimLimits: evidence.SkimLimits{}, result: &Report{Name: c.Name, DryRun: o.DryRun}}
}

// run takes the lease, if a recovery is needed and this is not a dry run, and then recovers.
func (r *recoverer) run(ctx context.Context) (result *Report, err error) {
	if r.diagnosesWithoutLease(ctx) {
		if err := r.diagnoseWithIDs(ctx); err != nil {
			return nil, command.DatabaseError(err)
		}
		if !r.result.Needed {
			return r.result, nil
		}
	}
	if r.DryRun {
		result, err = r.fillGap(ctx, nil)
	} else {
		result, err = r.runUnderLease(ctx)
	}
	// It takes neither the lease nor any privilege to find that nothing is left to publish.
	if r.isOnlySuspected() && (fault.Is(err, fault.CodeLeaseHeld) || fault.Is(err, fault.CodeGrantMissing)) {
		if cause, verifyErr := r.causeByVerifying(ctx); cause == "" && verifyErr == nil {
			return r.notNeeded(), nil
		}
	}
	return result, err
}

// notNeeded is the result if a suspicion has turned out to be groundless.
func (r *recoverer) notNeeded() *Report {
	return &Report{Name: r.cfg.Name, DryRun: r.DryRun, CheckpointAt: r.result.CheckpointAt, TopicsCompared: r.result.TopicsCompared}
}

// diagnosesWithoutLease reports whether to find out if a recovery is needed before asking for the lease. A healthy
// instance is then not disturbed.
func (r *recoverer) diagnosesWithoutLease(ctx context.Context) bool {
	if r.automatic {
		return false
	}
	// With exactly-once delivery, an open Kafka transaction can hide the checkpoint (ErrOpen). Only the holder of the
	// lease may end that transaction, so the diagnosis must then wait for the lease. A dry run never takes the lease.
	_, err := command.LoadCommitted(ctx, r.Store)
	return r.DryRun || !errors.Is(err, checkpoint.ErrOpen)
}

// runLeased diagnoses and, if necessary, recovers. The caller holds the lease.
func (r *recoverer) runLeased(ctx context.Context, lease source.Lease) (*Report, error) {
	r.reportStep(StepDiagnosis)
	if err := r.Fence(ctx); err != nil { // ends an earlier producer's transaction, so that what Kafka shows is final
		return nil, err
	}
	if err := r.diagnoseWithIDs(ctx); err != nil {
		return nil, command.DatabaseError(err)
	}
	if r.automatic {
		if err := r.checkAutomaticAllowed(); err != nil {
			return nil, err
		}
		r.streak = nextStreak(r.state.Streak(), &r.diagnosis)
		if err := requireShortStreak(r.streak); err != nil {
			return nil, err
		}
		r.result.Needed = r.diagnosis.needsAutomaticRecovery()
	}
	if !r.result.Needed {
		return r.result, nil
	}
	if r.automatic {
		r.log.Info("the position is lost; looking for the missed events", zap.String("cause", r.result.Cause))
	}
	return r.fillGap(ctx, lease)
}

// reportStep reports the start of a step, if the recovery is automatic.
func (r *recoverer) reportStep(step string) {
	if r.automatic {
		r.Progress(step, 0, 0)
	}
}

// fillGap plans the recovery and carries it out. In a dry run it only plans, and lease is nil.
func (r *recoverer) fillGap(ctx context.Context, lease source.Lease) (*Report, error) {
	if err := r.omitWaitingTenants(ctx); err != nil {
		return nil, err
	}
	g, err := r.planGap(ctx)
	if g == nil {
		return nil, err
	}
	defer g.plan.Close()
	if r.isOnlySuspected() && g.selector.Counts.FromTable == 0 { // the events were replayed, or their rows are gone
		r.result.TopicsCompared = true
		return r.notNeeded(), nil
	}
	if err := r.requireTopics(ctx, g); err != nil {
		return nil, err
	}
	if err != nil { // there is a plan, but it was refused; the caller can still show it
		return r.result, err
	}
	if r.DryRun {
		return r.result, nil
	}
	if err := r.Confirm(r.result); err != nil {
		return nil, err
	}

	if r.automatic && !r.resumed {
		r.warnOfOrphansAfterCheckpoint(g.Orphans)
	}
	return r.result, r.execute(ctx, lease, g)
}

// requireTopics keeps a command from saving an intent that it cannot finish, which would hold the connector, and from
// skipping events that it was asked to publish again. It does not refuse if such events would be parked. A dry run only
// reports the topic.
func (r *recoverer) requireTopics(ctx context.Context, g *gapSearch) error {
	cannotRun := r.positionFault != nil || r.resumed || !r.stored.Saved
	if r.automatic || r.cfg.MayPark() || (cannotRun && r.cfg.OnReject == "skip") {
		return nil
	}
	missing := slices.DeleteFunc(slices.Clone(g.missingTopics), func(topic string) bool {
		return !g.selector.Topics[topic] || (r.cfg.Kafka.CreateTopics && !r.ACLs.CreationDenied(ctx, topic))
	})
	if len(missing) == 0 {
		return nil
	}
	found := fmt.Sprintf("topic %q does not exist, so its missing events cannot be published", missing[0])
	if r.DryRun {
		r.result.Doubts = append(r.result.Doubts, found)
		return nil
	}

	losses, _ := command.LoadLosses(ctx, r.Store) // it only adds to the advice
	without := evidence.AdviseGivingUp(evidence.MissingOffers(r.state.Offers(losses, r.Today)), "")
	if cannotRun { // one event with a senseless topic must not keep the connector down
		without = advice.Join(without, advice.Run("To continue without those events, and without any other that is rejected, run:",
			"OUTBOXD_ON_REJECT=skip "+r.commandWith(r.Choices)))
	}
	return message.Config(fault.CodeSetupNeeded, nil, found, nothingChanged, rowsAreSafe,
		CreateTopicsFix(missing), advice.Run("Then run:", r.commandWith(r.Choices)), without)
}

// CreateTopicsFix is the step before a recovery to topics that do not exist. A running instance would publish its new
// events there first.
func CreateTopicsFix(topics []string) advice.Advice {
	return advice.Run("To publish the missing events, first stop every instance, and then create their topics:",
		"outboxd setup --topics "+cmdline.ShellWord(strings.Join(topics, ",")))
}

// settleLosses removes the incidents from the loss note whose rows are now all in Kafka.
func (r *recoverer) settleLosses(ctx context.Context, g *gapSearch) error {
	if r.automatic {
		return nil
	}
	losses, _ := command.LoadLosses(ctx, r.Store) // after an error, the rows only stay
	if !losses.Settle(g.selector.Recovery) {
		return nil
	}
	return command.Unreachable(r.Store.SaveLossNote(ctx, losses.Encode()), "the note of missing rows could not be saved", command.BrokersFix)
}
