package recovery

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// A planner takes the second step. It keeps what one comparison has taught for the next.
type planner struct {
	*job
	diagnosis  *diagnosis
	skimLimits evidence.SkimLimits
	recentRows int64   // as in evidence.RecoveryRules
	sample     *sample // the only rows to compare, or nil

	reusedFrom map[string]int64 // as reusedids.Rows.From
	dueWithLog map[string]int64 // as in gap
}

func newPlanner(j *job, d *diagnosis) *planner {
	return &planner{job: j, diagnosis: d, skimLimits: evidence.SkimLimits{}, reusedFrom: d.reusedFrom(j.cfg)}
}

// consultLosses lets the plan include the events that went to a mistaken place, or that purging has found missing.
// Unless the mode repairs those, it only keeps their rows from passing for delivered.
func (p *planner) consultLosses(ctx context.Context) {
	p.diagnosis.state.Consult(sync.OnceValue(func() *evidence.Losses {
		losses, err := command.LoadLosses(ctx, p.Store)
		if err != nil { // that must not keep the connector from publishing
			p.log.Warn("the rows that purging has found missing are unknown, and may stay unpublished", zap.Error(err))
		}
		return losses
	}), p.mode.repairsEarlier)
}

// errLogUnreadable wraps the fault of a log that turned out to be unreadable after the planned position.
var errLogUnreadable = errors.New("the remaining log cannot be read")

// withoutLog is the value of useLog that plans as if nothing were left of the log.
const withoutLog = false

// findGap plans the new position, and compares the rows with Kafka. within says how many of the rows and records to
// read. The caller closes the result's plan.
//
// Say that Kafka has the rows up to 100, and the binlog with 101 to 120 has been purged. planPosition learns from the
// source that the log can continue at row 121, which goes into the intent. A comparer then compares the tables and that
// log with Kafka, and notes in the plan that 101 to 120 must come from the table. Nothing is published yet.
func (p *planner) findGap(ctx context.Context, within scope) (*gap, error) {
	// Even another server's log may continue the checkpoint's, as after pg_upgrade or on a promoted MariaDB replica.
	g, err := p.compare(ctx, within, p.dueWithLog == nil)
	if errors.Is(err, errLogUnreadable) {
		p.log.Info("using only the tables", zap.Error(err))
		g, err = p.compare(ctx, within, withoutLog)
	}
	if errors.Is(err, errIDsReused) {
		return p.compare(ctx, within, withoutLog)
	}
	return g, err
}

// compare is one attempt of findGap. useLog permits reading what is left of the log.
func (p *planner) compare(ctx context.Context, within scope, useLog bool) (*gap, error) {
	g, err := p.planPosition(ctx, useLog)
	if err != nil {
		return nil, err
	}
	if err := g.resetPlan(p.Dir); err != nil {
		return nil, err
	}
	c := &comparer{job: p.job, gap: g, within: within, sample: p.sample}
	if err = c.run(ctx); err == nil {
		err = p.findReused(ctx, g, useLog && !g.noLogLeft())
	}
	if err != nil {
		g.plan.Close()
		return nil, err
	}
	// --all-missing and --since select rows from before the lost position. If this attempt is interrupted, the next one
	// must not conclude from a complete log that those were delivered.
	if p.requestsEarlierRows() {
		g.intent.Complete = false
	}
	return g, nil
}

// planPosition asks the source where the log can continue, and returns a gap without rows. It changes nothing.
func (p *planner) planPosition(ctx context.Context, useLog bool) (*gap, error) {
	if p.mode.rehearsal {
		return p.newGap(ctx)
	}
	restart, err := p.DB.PlanRestart(ctx, p.diagnosis.intent.Latest(), useLog)
	// If the source's user may not make the changes, the user of OUTBOXD_MAINTENANCE_URL is to make them. It then
	// suffices that this user can connect.
	changesDenied := fault.Is(err, fault.CodeGrantMissing) && len(restart.Changes) > 0
	needsOwner := changesDenied && p.cfg.Maintenance.Login.URL != ""
	if needsOwner {
		err = p.ReachOwner(ctx)
	}
	if err != nil {
		return nil, command.DatabaseError(err)
	}

	g, err := p.newGap(ctx)
	if err != nil {
		return nil, err
	}
	g.restart = restart
	g.needsOwner = needsOwner
	g.intent = p.diagnosis.continueIntent(restart)
	return g, nil
}

// continueIntent returns the intent with the source's answer added. An interrupted attempt may have replaced the position,
// which now looks intact to the source. So a defect that the intent already records is never cleared.
func (d *diagnosis) continueIntent(restart database.Restart) Intent {
	intent := d.intent
	intent.Start = restart.From
	intent.Holes = intent.Holes || restart.Holes
	incompleteEarlier := d.resumed && !intent.Complete
	intent.Complete = restart.Complete && !incompleteEarlier

	// If the checkpoint's own server has another history now, as after a restore, its ids may repeat published ones.
	diverged := d.positionFault != nil && d.positionFault.Code == fault.CodeDiverged
	if diverged && !command.IsForeign(d.positionFault) {
		intent.ReusedIDs = true
	}
	return intent
}

// newGap gathers what must be known before the first row is compared. Not every row that Kafka lacks is to be
// published: it may be parked, or an operator may have dropped it. Such facts go into the gap's audit and rules. The
// result has no rows and no plan yet.
func (p *planner) newGap(ctx context.Context) (*gap, error) {
	if err := routing.RefuseMigration(p.cfg, p.Mappings.Tables()...); err != nil {
		return nil, err
	}
	if p.mode.confirmed { // otherwise a start or `outboxd check` has done this
		if err := routing.RequireZones(ctx, p.cfg, p.DB.ServerZones, p.Mappings.Tables()...); err != nil {
			return nil, command.DatabaseError(err)
		}
	}
	g := &gap{
		diagnosis: p.diagnosis, intent: p.diagnosis.intent, logSkippedEarlier: p.diagnosis.hasSkippedLog(),
		tables: map[string]*source.Table{}, tablesOf: map[string]map[string]bool{},
	}
	g.rules = Rules{
		Choices:    p.Choices,
		OnRequest:  p.diagnosis.positionFault == nil && !g.logSkippedEarlier && len(p.reusedFrom) == 0,
		reusedFrom: p.reusedFrom,
		IsTenant:   p.cfg.IsTenant,
		Evidence: evidence.RecoveryRules{
			Filtered:       p.cfg.Snapshot.Where != "",
			OldDeadLetters: evidence.RowIDs{},
			Superseded:     evidence.RowIDs{},
			SkimLimits:     p.skimLimits,
			SortKey:        p.sortKey,
			OrderBy:        p.cfg.Snapshot.OrderBy,
			RecentRows:     p.recentRows,
		},
	}
	tenants, err := compareTenants(ctx, p.job, p.diagnosis)
	if err != nil {
		return nil, command.DatabaseError(err)
	}
	g.vanished = tenants.vanished
	for _, name := range tenants.certainlyNew() { // none of their rows was left out, so all are published
		p.diagnosis.state.Apply(evidence.Started{Table: name})
	}
	if p.omitsOlderRows() { // creation times must then be compared with --since
		clocks, err := p.CreationClocks(ctx)
		if err != nil {
			return nil, command.DatabaseError(err)
		}
		g.rules.Clocks = clocks
	}
	if err := p.readKafkaState(ctx, g); err != nil {
		return nil, command.BrokersError(err)
	}

	// The audit can compare a row's commit time with the last commit that the connector has read. After an unfinished
	// recovery that would mislead, because the checkpoint then has the time of the recovery as its last commit.
	if !p.diagnosis.resumed {
		g.audit.ByCommit = func(row evidence.Row) bool { return p.sortKey(row.Table).IsByCommit(row.Rank) }
	}
	// The callback runs later, for each table whose rows are listed.
	g.columns = collect.Columns(p.cfg, func(t *source.Table) {
		g.audit.AddTable(t)
		g.tables[t.String()] = t
	})
	return g, nil
}

// readKafkaState reads the letters, and the checkpoint store's note of the last purge. From these it sets g.audit and
// the sets of letters in g.rules. It also updates the parked events in the diagnosis.
func (p *planner) readKafkaState(ctx context.Context, g *gap) (err error) {
	saved := &p.diagnosis.stored.Checkpoint
	// Events may have been parked after the last save, so add them to the checkpoint's entries. The recovery saves the
	// result with its own first checkpoint.
	saved.Parked, err = p.Letters.Extend(ctx, saved.Parked)
	if err != nil {
		return err
	}
	// After a crash, a key's letters may read 1 2 3 1, because the resending was cut short. Publishing those would end
	// with an old state, so 2 and 3 (the superseded events) must be parked again.
	if err := p.Letters.Superseded(ctx, saved.Parked, g.rules.Evidence.Superseded.Add); err != nil {
		return err
	}

	// The audit starts from a proof: what the checkpoint and the letters say about the rows. The log is not consulted.
	counted := routing.CountedColumns(p.cfg)
	proof, err := evidence.WithoutLog(ctx, *saved, p.diagnosis.state, counted, p.Letters, evidence.PositionLost)
	if err != nil {
		return err
	}
	proof.CompareWith(ctx, p.Today)
	purged, err := p.Store.LoadPurgeNote(ctx)
	if err != nil {
		return err
	}
	g.audit = evidence.NewAudit(proof, evidence.Cleanup{PurgeAfter: p.cfg.Maintenance.PurgeAfter, Purged: purged})

	// If the checkpoint is gone, so is its list of parked events. Only the dead-letter topic still has them.
	if saved.Ledger == "" {
		p.diagnosis.state.Apply(evidence.Replaced{At: time.Now()})
	}
	g.rules.forgotten, err = readForgottenLetters(ctx, p.Letters, p.diagnosis)
	if err != nil {
		return err
	}
	return readOldLetters(ctx, p.Letters, p.diagnosis, g.rules.Evidence.OldDeadLetters)
}
