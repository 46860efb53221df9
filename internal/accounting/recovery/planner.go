package recovery

import (
	"context"
	"errors"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
)

// errLogUnreadable wraps the fault of a log that turned out to be unreadable after the planned position.
var errLogUnreadable = errors.New("the remaining log cannot be read")

// withoutLog is the value of useLog that plans as if nothing were left of the log.
const withoutLog = false

// findGap plans the new position, and compares the rows with Kafka. within says how many of the rows and records to
// read. The caller closes the result's plan.
//
// Say that Kafka has the rows up to 100, and the binlog with 101 to 120 has been purged. planPosition learns from the
// source that the log can continue at row 121, which goes into the intent. planRows then compares the tables and that
// log with Kafka, and notes in the plan that 101 to 120 must come from the table. Nothing is published yet.
func (r *recoverer) findGap(ctx context.Context, within scope) (*gapSearch, error) {
	// If the checkpoint comes from another server, this server's log is normally of no use. But a promoted MariaDB
	// replica counts as another server, although its binlog continues the checkpoint's.
	useLog := !command.IsForeign(r.positionFault) || r.cfg.Source.MySQL()
	g, err := r.compare(ctx, within, useLog)
	if errors.Is(err, errLogUnreadable) {
		r.log.Info("using only the tables", zap.Error(err))
		return r.compare(ctx, within, withoutLog)
	}
	return g, err
}

// compare is one attempt of findGap. useLog permits reading what is left of the log.
func (r *recoverer) compare(ctx context.Context, within scope, useLog bool) (*gapSearch, error) {
	g, err := r.planPosition(ctx, useLog)
	if err != nil {
		return nil, err
	}
	if err := g.resetPlan(r.Dir); err != nil {
		return nil, err
	}
	err = r.planRows(ctx, g, within)
	if err == nil && r.skims(g) {
		err = g.selector.ConfirmSkim(func(rows *evidence.Unconfirmed) error { return r.searchUnconfirmed(ctx, g, rows) })
	}
	if err != nil {
		g.plan.Close()
		return nil, err
	}
	// --all-missing and --since select rows from before the lost position. If this attempt is interrupted, the next one
	// must not conclude from a complete log that those were delivered.
	if r.requestsEarlierRows() {
		g.intent.Complete = false
	}
	return g, nil
}

// planPosition asks the source where the log can continue, and returns a search without rows. It changes nothing.
func (r *recoverer) planPosition(ctx context.Context, useLog bool) (*gapSearch, error) {
	if r.forecasting { // a forecast assumes that no log will be left
		return r.newGapSearch(ctx)
	}
	restart, err := r.DB.PlanRestart(ctx, r.intent.Latest(), useLog)
	// If the source's user may not make the changes, the user of OUTBOXD_MAINTENANCE_URL is to make them. It then
	// suffices that this user can connect.
	changesDenied := fault.Is(err, fault.CodeGrantMissing) && len(restart.Changes) > 0
	needsOwner := changesDenied && r.cfg.Maintenance.Login.URL != ""
	if needsOwner {
		err = r.ReachOwner(ctx)
	}
	if err != nil {
		return nil, command.DatabaseError(err)
	}

	g, err := r.newGapSearch(ctx)
	if err != nil {
		return nil, err
	}
	g.changes = restart.Changes
	g.needsOwner = needsOwner
	g.intent = r.continueIntent(g.intent, restart)
	return g, nil
}

// continueIntent returns intent with the source's answer added. An interrupted attempt may have replaced the position,
// which now looks intact to the source. So a defect that the intent already records is never cleared.
func (r *recoverer) continueIntent(intent Intent, restart source.Restart) Intent {
	intent.Start = restart.From
	intent.Holes = intent.Holes || restart.Holes
	incompleteEarlier := r.resumed && !intent.Complete
	intent.Complete = restart.Complete && !incompleteEarlier

	// If the checkpoint's own server has another history now, as after a restore, its ids may repeat published ones.
	diverged := r.positionFault != nil && r.positionFault.Code == fault.CodeDiverged
	if diverged && !command.IsForeign(r.positionFault) {
		intent.ReusedIDs = true
	}
	return intent
}

// newGapSearch gathers what must be known before the first row is compared. Not every row that Kafka lacks is to be
// published: it may be parked, or an operator may have dropped it. Such facts go into the search's audit and rules. The
// result has no rows and no plan yet.
func (r *recoverer) newGapSearch(ctx context.Context) (*gapSearch, error) {
	g := &gapSearch{intent: r.intent, logSkippedEarlier: r.hasSkippedLog(), tables: map[string]*source.Table{}}
	g.tablesOf = map[string]map[string]bool{}
	g.rules = Rules{
		Choices:   r.Choices,
		OnRequest: r.positionFault == nil && !g.logSkippedEarlier,
		IsTenant:  r.cfg.IsTenant,
		Evidence: evidence.RecoveryRules{
			Filtered:       r.cfg.Snapshot.Where != "",
			OldDeadLetters: evidence.RowIDs{},
			Superseded:     evidence.RowIDs{},
			SkimLimits:     r.skimLimits,
			SortKey:        r.sortKey,
			OrderBy:        r.cfg.Snapshot.OrderBy,
			RecentRows:     r.recentRows,
		},
	}
	if err := r.surveyTenants(ctx); err != nil {
		return nil, command.DatabaseError(err)
	}
	if r.omitsOlderRows() { // creation times must then be compared with --since
		clocks, err := r.CreationClocks(ctx)
		if err != nil {
			return nil, command.DatabaseError(err)
		}
		g.rules.Clocks = clocks
	}
	if err := r.readKafkaState(ctx, g); err != nil {
		return nil, command.BrokersError(err)
	}

	// The audit can compare a row's commit time with the last commit that the connector has read. After an unfinished
	// recovery that would mislead, because the checkpoint then has the time of the recovery as its last commit.
	if !r.resumed {
		g.audit.ByCommit = func(row evidence.Row) bool { return r.sortKey(row.Table).IsByCommit(row.Rank) }
	}
	// The callback runs later, for each table whose rows are listed.
	g.columns = collect.Columns(r.cfg, func(t *source.Table) {
		g.audit.AddTable(t)
		g.tables[t.String()] = t
	})
	return g, nil
}

// readKafkaState reads the letters, and the checkpoint store's note of the last purge. From these it sets g.audit,
// g.forgotten and the sets of letters in g.rules. It also updates the parked events in r.stored.
func (r *recoverer) readKafkaState(ctx context.Context, g *gapSearch) (err error) {
	saved := &r.stored.Checkpoint
	// Events may have been parked after the last save, so add them to the checkpoint's entries. The recovery saves the
	// result with its own first checkpoint.
	saved.Parked, err = r.Letters.Extend(ctx, saved.Parked)
	if err != nil {
		return err
	}
	// After a crash, a key's letters may read 1 2 3 1, because the resending was cut short. Publishing those would end
	// with an old state, so 2 and 3 (the superseded events) must be parked again.
	if err := r.Letters.Superseded(ctx, saved.Parked, g.rules.Evidence.Superseded.Add); err != nil {
		return err
	}

	// The audit starts from a proof: what the checkpoint and the letters say about the rows. The log is not consulted.
	counted := routing.CountedColumns(r.cfg)
	proof, err := evidence.WithoutLog(ctx, *saved, r.state, counted, r.Letters, evidence.PositionLost)
	if err != nil {
		return err
	}
	proof.CompareWith(ctx, r.Today)
	purged, err := r.Store.LoadPurgeNote(ctx)
	if err != nil {
		return err
	}
	g.audit = evidence.NewAudit(proof, evidence.Cleanup{PurgeAfter: r.cfg.Maintenance.PurgeAfter, Purged: purged})

	// If the checkpoint is gone, so is its list of parked events. Only the dead-letter topic still has them.
	g.forgotten, err = r.readForgottenLetters(ctx)
	if err != nil {
		return err
	}
	g.rules.forgotten = g.forgotten
	return r.readOldLetters(ctx, g.rules.Evidence.OldDeadLetters)
}
