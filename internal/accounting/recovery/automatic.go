package recovery

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// handoverPatience is how long an automatic recovery waits for the lease. A standby usually takes it first, only to find
// the position lost too. If that took longer, the two would change roles again and again.
const handoverPatience = 10 * time.Second

// errCheckpointChanged ends an automatic recovery if someone else has saved a checkpoint since the engine failed.
var errCheckpointChanged = errors.New("the checkpoint has changed")

// RunAutomatic is Run without an operator. With OUTBOXD_ON_LOST_POSITION=recover, a running connector calls it when its
// position is lost, as when the slot was dropped. saved is the position that the engine could not use, and lost is the
// fault that it got. Set only Progress and Publish in o. The report is nil unless the recovery has finished. Other
// processes can see the recovery only by a label that the caller has given to conn's lease.
//
// The error is as for pipeline.Recoverer: a *fault.Error needs an operator, and any other is temporary. If both results
// are nil, the work has passed to another instance or to an operator.
func RunAutomatic(ctx context.Context, c *config.Config, conn Connector, saved source.Position, lost *fault.Error, o Options, log *zap.Logger) (*Report, error) {
	a := &automaticRun{job: &job{Connector: conn, Options: o, mode: automaticMode, cfg: c, log: log}, failedAt: saved}
	err := a.underLease(ctx, handoverPatience, a.recover)
	switch {
	case a.executor.finished:
		return a.executor.report, nil
	case err == nil: // the diagnosis finds nothing wrong with the position, yet the engine cannot use it
		return nil, lost
	case errors.Is(err, errCheckpointChanged), fault.Is(err, fault.CodeLeaseHeld): // someone has taken over
		return nil, nil //nolint:nilnil // documented
	}
	if fix := conn.DB.SpaceFix(err); fix != "" {
		err = spaceError{err, fix}
	}
	return nil, AutomaticError(c, lost, err, a.executor.report != nil && a.executor.report.Begun)
}

// automaticRun is one call of RunAutomatic.
type automaticRun struct {
	*job
	failedAt source.Position // the saved position that the engine could not use
	executor executor        // zero until the plan is carried out
}

// recover takes the steps. It leaves every cause but an unusable position or an unfinished attempt to `outboxd recover`.
func (a *automaticRun) recover(ctx context.Context, lease database.Lease) error {
	stored, err := command.InspectStore(ctx, a.Store, a.cfg)
	if err != nil {
		return command.DatabaseError(err)
	}
	d, err := diagnose(ctx, a.job, stored)
	if err != nil {
		return command.DatabaseError(err)
	}
	if !stored.Saved || stored.Checkpoint.Position != a.failedAt || stored.Checkpoint.Paused != nil {
		return errCheckpointChanged // the engine then loads it again
	}
	if err := requireRepairable(d.positionFault); err != nil {
		return err
	}
	streak := nextStreak(d.state.Streak(), d)
	if err := requireShortStreak(streak); err != nil {
		return err
	}
	if d.positionFault == nil && !d.resumed {
		return nil
	}

	a.log.Info("the position is lost; looking for the missed events", zap.String("cause", d.cause))
	if err := omitWaitingTenants(ctx, a.job, d); err != nil {
		return err
	}
	plan, refusal := decide(ctx, newPlanner(a.job, d))
	if plan == nil {
		return refusal
	}
	g := plan.gap
	defer g.plan.Close()
	if refusal != nil {
		return offerSettingsACL(ctx, a.ACLs, g, refusal)
	}
	if err := requireWriteACL(ctx, a.ACLs, g); err != nil {
		return err
	}
	if err := ReachKafka(ctx, a.Kafka); err != nil { // while it is down, a new slot would only retain WAL
		return err
	}

	if !d.resumed && g.Orphans.Newest.After(d.intent.SavedAt) {
		a.log.Warn("some records that are newer than the checkpoint have no row: a failover undid their transactions, or they are another producer's",
			zap.String("fix", "They stay in Kafka. `outboxd verify --out FILE` lists them with the kind \"extra\"."))
	}
	a.executor = executor{
		job: a.job, gap: g, lease: lease, report: plan.report(),
		reason: "OUTBOXD_ON_LOST_POSITION=recover: " + d.cause, recoveries: streak.Recoveries,
	}
	return a.executor.execute(ctx)
}

// ReachKafka returns an error unless a broker responds.
func ReachKafka(ctx context.Context, cluster collect.Topics) error {
	ctx, cancel := context.WithTimeout(ctx, command.Timeout)
	defer cancel()
	_, err := cluster.Topics(ctx)
	return err
}

// requireRepairable returns an error if positionFault, the reason why the position is unusable, is a matter for an
// operator. Only a position that was lost on this same server is repaired automatically.
func requireRepairable(positionFault *fault.Error) error {
	if positionFault == nil { // the position is usable
		return nil
	}
	if positionFault.Code != fault.CodePositionLost {
		return positionFault
	}
	// A source that suspects the position to be another server's says so with a second fault, wrapped in the first.
	if fault.Is(positionFault.Err, fault.CodeForeign) {
		return fault.New(fault.CodeDecisionNeeded, fault.ExitConfig, nil, "the checkpoint may be another server's", positionFault.Fix.Advice())
	}
	return nil
}
