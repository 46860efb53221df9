package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source"
)

// gapSearch holds the inputs and the findings of one comparison of the tables and the readable log with Kafka.
type gapSearch struct {
	compare.Gap

	// newGapSearch sets these before the first row is read.
	rules     Rules               // the operator's choices, for the selector
	audit     *evidence.Audit     // gives each row its delivery status
	columns   collect.ColumnsFunc // for a listing; it adds each table to audit and tables
	forgotten forgottenLetters    // events in the dead-letter topic that a lost checkpoint had listed

	logSkippedEarlier bool // the checkpoint records that the connector once moved past a part of the log

	// planPosition sets these.
	intent     Intent   // takes the position's place in the checkpoint until the recovery has finished
	changes    []string // to objects on the server, such as the slot
	needsOwner bool     // only the maintenance user may repair the publication

	// The comparison sets these.
	plan          *Plan
	selector      *Selector // decides about each row, and writes to plan
	logComplete   bool      // the log holds every row after the lost position
	shortcut      *shortcut // nil except in shortcutScope
	canWiden      bool      // a wider scope would compare more
	oldAssumed    int64     // the skimmed rows without a record that count as delivered on evidence.Assumption
	missingTopics []string  // the compared rows' topics that do not exist
	trimmed       bool      // retention has deleted records from one of the topics
	tables        map[string]*source.Table
	tablesOf      map[string]map[string]bool // by topic, the tables whose compared rows go there
	hasTies       bool                       // some rows of a table sort as equal, so their order is unknown
	movedAt       time.Time                  // see evidence.Audit.MovedAt
	lastTx        string                     // the last transaction in the log that has rows

	losses       losses                                     // set by review
	rewound      rewoundCounters                            // set by review
	orderByEntry map[compare.Sorting]compare.DeliveredOrder // cached by deliveredOrder
}

// noLogLeft reports whether the log can continue only after objects on the server, such as the slot, are replaced.
func (g *gapSearch) noLogLeft() bool { return g.intent.Start == "" }

// needsTables reports whether some events of the gap may be in no log.
func (g *gapSearch) needsTables() bool { return !g.logComplete || g.logSkippedEarlier }

// setLogComplete records whether the log after intent.Start has every row that may be undelivered. If so, a row that is
// only in a table was committed before the lost position.
func (g *gapSearch) setLogComplete(complete bool) {
	g.logComplete = complete
	g.selector.Recovery.Rules.Complete = complete
	g.rules.Evidence.Complete = complete // for any selector that is made later
}

// resetPlan gives g an empty plan, with its selector.
func (g *gapSearch) resetPlan(dir string) error {
	plan, err := NewPlan(dir)
	if err != nil {
		return err
	}
	if g.plan != nil {
		g.plan.Close()
	}
	g.plan = plan
	g.selector = NewSelector(g.rules, g.audit, plan)
	return nil
}

// selectRows lets the selector decide about each compared row, and then sorts the plan for lookups.
func (g *gapSearch) selectRows(comparison *compare.Comparison, options compare.GapOptions) error {
	found, err := comparison.FindGap(options)
	if err != nil {
		return err
	}
	g.Gap = found
	if g.shortcut != nil && g.audit.OrphansPrecedePurge() {
		g.Orphans = g.selector.WithoutSkimmed(g.Orphans)
	}
	g.movedAt = g.audit.MovedAt(comparison.OldestRecord())
	return g.plan.Seal()
}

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
		err = r.confirmSkimmed(ctx, g)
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
			SkimLimits:     &r.skimLimits,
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

// readOldLetters adds to oldDeadLetters the events that an operator may have dropped without a trace in the checkpoint.
//
// The ledger normally records a dropped event. But a table may have been published before the checkpoint had a ledger.
// An event's letter is then the only sign that it must stay unpublished.
func (r *recoverer) readOldLetters(ctx context.Context, oldDeadLetters evidence.RowIDs) error {
	tables := r.state.Tables()
	lacksDrops := func(table string) bool { return !r.state.RecordsDrops(table) }
	allRecorded := len(tables) > 0 && !slices.ContainsFunc(tables, lacksDrops)
	if r.intent.SavedAt.IsZero() || allRecorded {
		return nil
	}
	// A letter from after the checkpoint cannot have been dropped, because that decision would have been saved.
	return r.Letters.EventsUntil(ctx, r.intent.SavedAt, func(table string, id []byte) {
		if lacksDrops(table) {
			oldDeadLetters.Add(table, id)
		}
	})
}

// planRows compares the rows with Kafka and fills the plan of g.
func (r *recoverer) planRows(ctx context.Context, g *gapSearch, within scope) error {
	collector, err := collect.New(r.cfg, r.Kafka, "", r.Progress) // the records have their id where outboxd puts it
	if err != nil {
		return err
	}
	comparison, err := compare.New(compare.Options{
		Dir:      r.Dir,
		Progress: r.comparisonProgress,
		Encode:   r.Kafka.EncodeFunc(ctx),
		IsTenant: r.cfg.IsTenant,
		Accepts:  g.selector.Accepts,
		MayLackTombstones: func() bool {
			return collector.PublishesTombstones() && g.audit.AnyDeleted(func(string) bool { return true })
		},
	})
	if err != nil {
		return err
	}
	defer comparison.Close()
	to := feed{collector: collector, comparison: comparison}

	if err := r.addRows(ctx, to, g, within); err != nil {
		return err
	}
	r.reportStep(StepRecords)
	if err := r.addRecords(ctx, to, g, within); err != nil {
		return command.BrokersError(err)
	}
	if err := g.selectRows(comparison, r.gapOptions(g)); err != nil {
		return err
	}

	// Rows from the tables are published before those from the log. But if the log has holes, it may hold rows 1 and 3
	// and lack row 2. Only the table has all three in order, so select again, and prefer the table to the log.
	rows := g.selector.Counts
	usesBoth := rows.FromTable > 0 && rows.FromLog > 0
	if !g.intent.Holes || !usesBoth {
		return nil
	}
	if err := g.resetPlan(r.Dir); err != nil {
		return err
	}
	options := r.gapOptions(g)
	options.PreferTable = true
	return g.selectRows(comparison, options)
}

// comparisonProgress is compare.Options.Progress. The status of an automatic recovery has only the steps of this package.
func (r *recoverer) comparisonProgress(step string, done, total int64) {
	if r.automatic {
		step = StepRecords
	}
	r.Progress(step, done, total)
}

// mayHavePublishedPastGap reports whether Kafka may have records that follow a missing row, which is called an overrun.
// Normally it has none, because the gap begins where the connector stopped.
func (r *recoverer) mayHavePublishedPastGap(g *gapSearch) bool {
	logSkipsRows := g.logSkippedEarlier || g.intent.Holes
	// --all-missing asks for rows before the lost position. With a complete log, any row that it lacks lies there too.
	missingRowsMayBeEarlier := r.AllMissing || g.intent.Complete
	return logSkipsRows || missingRowsMayBeEarlier
}

// hasOtherHistory reports whether the server may lack events that were published before the checkpoint.
func (r *recoverer) hasOtherHistory(g *gapSearch) bool {
	return g.intent.ReusedIDs || r.NewServer || r.stored.Empty()
}

// gapOptions returns the options for selecting rows with the current selector of g.
func (r *recoverer) gapOptions(g *gapSearch) compare.GapOptions {
	overrun := r.mayHavePublishedPastGap(g)

	// Kafka may have a record with id 7 whose row is gone (an extra record), and lack row 5 of the same key. Publishing
	// 5 would then be out of order, unless the record is known to precede the gap or to be another connector's. That is
	// known if there is no overrun and the checkpoint has a tally. Otherwise the ids decide which came first.
	extraMayBeLater := overrun || r.stored.Checkpoint.Tally == ""

	readUntil := r.state.LastCommit()
	if r.resumed { // the state's last commit is then that of the rows that the first attempt has published
		readUntil = r.intent.SavedAt
	}
	return compare.GapOptions{
		Selector:          g.selector,
		Overrun:           overrun,
		RankExtra:         extraMayBeLater,
		OtherHistory:      r.hasOtherHistory(g),
		WasPublished:      g.selector.WasPublished,
		LacksLaterRows:    g.selector.LacksLaterRows,
		RanksCanRepeat:    g.hasTies,
		ObserveOrder:      r.forecasting,
		SortKey:           r.sortKey,
		FollowsCheckpoint: g.selector.FollowsCheckpoint,
		ReadUntil:         readUntil,
		TenantRowsDeleted: g.audit.AnyDeleted(r.cfg.IsTenant),
	}
}

// forgottenLetters holds the events in the dead-letter topic of a connector whose checkpoint is gone. The checkpoint
// said which of them were still parked. Now any of them may be.
//
// The recovery compares the tables with Kafka, and removes an event from this set when it finds the event's row. Those
// that remain have no row, so the recovery cannot publish them, and the operator must be told.
type forgottenLetters map[letterID]bool

type letterID struct{ table, id string }

// readForgottenLetters reads the dead-letter topic if the checkpoint store is empty. Otherwise it returns an empty set.
func (r *recoverer) readForgottenLetters(ctx context.Context) (forgottenLetters, error) {
	forgotten := forgottenLetters{}
	if !r.stored.Empty() {
		return forgotten, nil
	}
	err := r.Letters.ReadableEvents(ctx, func(table string, id []byte) {
		forgotten[letterID{table, string(id)}] = true
	})
	return forgotten, err
}

// noteRowFound removes the event of a row that the comparison has found.
func (f forgottenLetters) noteRowFound(table string, id []byte) {
	if len(f) > 0 {
		delete(f, letterID{table, string(id)})
	}
}

// doubt returns the warning for the operator about the remaining events. topic is the dead-letter topic.
func (f forgottenLetters) doubt(topic string) string {
	ids := make([]string, 0, len(f))
	for letter := range f {
		ids = append(ids, fmt.Sprintf("%.64q", parking.IDText([]byte(letter.id))))
	}
	slices.Sort(ids)
	return fmt.Sprintf("events that were once parked have no row (%s): unless they were released or dropped, copy them from topic %q to their own topics first",
		tenant.Some(ids), topic)
}
