package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/fence"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
)

// Options holds the options of Run.
type Options struct {
	Choices
	Yes    bool // no confirmation is needed, so a suggested command does not ask for one either
	DryRun bool
	Reason string // for the audit log
	Dir    string // for temporary files; by default the system's

	// Confirm is called with the plan before anything is changed. An error ends the recovery.
	Confirm  func(*Report) error
	Progress func(what string, done, total int64)
	// Publish runs an engine on the source until the saved position is no longer an intent. It passes the number of
	// delivered events to progress.
	Publish func(ctx context.Context, from source.Source, store capability.Store, progress func(delivered int64)) error

	automatic  bool            // set by RunAutomatic
	recentRows int64           // as in evidence.RecoveryRules
	failedAt   source.Position // with automatic, the saved position that the engine could not use
}

// The steps of a recovery, which Options.Progress receives as its first argument. The steps that have nothing to count,
// such as the diagnosis, are reported only by an automatic recovery.
const (
	StepDiagnosis = "diagnosis"
	StepRows      = "rows"
	StepLogRows   = "rows in the log"
	StepRecords   = collect.Records
	StepSlot      = "slot"
	StepPublished = "published"
)

// Report describes a recovery: first its plan, and then its result too.
type Report struct {
	Name   string `json:"name"`
	DryRun bool   `json:"dryRun"`
	Needed bool   `json:"needed"` // false if the connector can continue without a gap
	Cause  string `json:"cause,omitempty"`

	CheckpointAt time.Time        `json:"checkpointSavedAt,omitzero"`
	Rows         Counts           `json:"rows"`
	Overtaken    compare.Examples `json:"overtaken"`            // rows whose key already has a later event in Kafka
	Doubts       []string         `json:"doubts,omitempty"`     // why the gap may not be filled completely
	Changes      []string         `json:"changes,omitempty"`    // to objects on the server
	Assumption   string           `json:"assumption,omitempty"` // what the plan takes for granted
	Statements   []string         `json:"-"`                    // for the operator to run first; they raise id counters

	Published int64           `json:"published"`
	Vanished  int64           `json:"vanished"` // rows that were deleted between the comparison and their turn
	Parked    int             `json:"parkedEntries"`
	Position  source.Position `json:"position,omitempty"` // where `outboxd run` continues

	ParkedEvents int `json:"-"` // in those entries
	// TopicsCompared means that the result of no recovery being needed rests on a comparison with Kafka.
	TopicsCompared bool `json:"-"`

	begun    bool // the intent is saved
	finished bool // the saved position is usable
}

// Advice that several of the recovery's faults share.
var (
	nothingChanged = advice.Detail("Nothing was changed.")
	rowsAreSafe    = advice.Risk("Nothing is lost while the table keeps its rows.")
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
	return &recoverer{Options: o, Connector: conn, cfg: c, log: log, result: &Report{Name: c.Name, DryRun: o.DryRun}}
}

// sortKey returns what the database sorts a table's rows by.
func (r *recoverer) sortKey(table string) sortkey.Key { return r.Capabilities.SortKeys.Get(table) }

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

// warnOfOrphansAfterCheckpoint warns if an orphan is newer than the lost position.
func (r *recoverer) warnOfOrphansAfterCheckpoint(orphans evidence.Orphans) {
	if orphans.Newest.After(r.diagnosis.lostPositionSavedAt()) {
		r.log.Warn("some records that are newer than the checkpoint have no row: a failover undid their transactions, or they are another producer's",
			zap.String("fix", "They stay in Kafka. `outboxd verify --out FILE` lists them with the kind \"extra\"."))
	}
}

// deniedTopics returns those of the compared topics on which an operation is known to be denied.
func (r *recoverer) deniedTopics(ctx context.Context, operation string) []string {
	if len(r.topicsRead) == 0 {
		return nil
	}
	// After an error nothing is known to be denied. The next request to Kafka reports the failure.
	permissions, _ := r.ACLs.Permissions(ctx, r.topicsRead...)
	allowed := func(topic string) bool { return len(permissions[topic].Missing(operation)) == 0 }
	return slices.DeleteFunc(slices.Clone(r.topicsRead), allowed)
}

// requireWriteACL keeps a user who may only read from beginning a recovery, whose events would all be rejected.
// If only some topics are denied, OUTBOXD_ON_REJECT applies as usual.
func (r *recoverer) requireWriteACL(ctx context.Context) error {
	if r.result.Rows.FromTable+r.result.Rows.FromLog == 0 {
		return nil
	}
	denied := r.deniedTopics(ctx, "Write")
	if len(denied) == 0 || len(denied) < len(r.topicsRead) {
		return nil
	}
	return message.Config(fault.CodeGrantMissing, nil, fmt.Sprintf("the ACL to write to topic %q is missing", denied[0]),
		nothingChanged, r.ACLs.GrantFix("Write", kafkaconn.Topic, denied...))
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

// offerSettingsACL returns err, and may change its fix in place. That happens if the recovery has stopped for the
// operator's decision, and some rows lack a record that compaction may have removed. If the DescribeConfigs ACL is
// missing, granting it may rule out compaction, so the fix then suggests that first.
func (r *recoverer) offerSettingsACL(ctx context.Context, err error) error {
	if !fault.Is(err, fault.CodeDecisionNeeded) || r.result.Rows.Expired == 0 {
		return err
	}
	denied := r.deniedTopics(ctx, "DescribeConfigs")
	if len(denied) == 0 {
		return err
	}
	decision := fault.As(err)
	message.SetFix(decision,
		advice.Detail("outboxd may not read the topics' settings, which can rule out compaction."),
		r.ACLs.GrantFix("DescribeConfigs", kafkaconn.Topic, denied...),
		advice.Do("Then try again."),
		message.Fix(decision))
	return err
}
