package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/delivery/collect"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/internal/delivery/proof"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
)

// gap is the result of comparing the tables and the readable log with Kafka.
type gap struct {
	compare.Gap
	plan       *Plan
	selector   *Selector
	intent     Intent // to be saved
	changes    []string
	needsOwner bool // only the maintenance user may repair the publication
	complete   bool // the log holds every row after the lost position
	hadGaps    bool // the ledger records a gap, or the log shows one

	shortcut *shortcut // nil unless the scope is gapScope
	narrowed bool      // a wider scope would compare more

	tables []string // those with rows
	byTime []string // those of them for which sortsByTime holds
	tied   bool     // some rows of a table have equal ranks
	timed  bool     // some rows have a creation time
	lastTx string   // of the rows in the log
}

// errLogUnreadable wraps the fault of a log that turned out to be unreadable after the planned position.
var errLogUnreadable = errors.New("the remaining log cannot be read")

// findGap plans the new position and compares. The caller closes the result's plan.
func (r *recoverer) findGap(ctx context.Context, within scope) (*gap, error) {
	// A promoted MariaDB replica is foreign, yet its binlog continues the checkpoint's.
	g, err := r.compare(ctx, within, !command.IsForeign(r.failure) || r.cfg.Source.MySQL())
	if errors.Is(err, errLogUnreadable) {
		r.log.Info("using only the tables", zap.Error(err))
		return r.compare(ctx, within, false)
	}
	return g, err
}

// planPosition returns a gap without rows.
func (r *recoverer) planPosition(ctx context.Context, useLog bool) (*gap, error) {
	restart, err := r.db.PlanRestart(ctx, r.intent.Latest(), useLog)
	needsOwner := fault.Is(err, fault.CodeGrantMissing) && len(restart.Changes) > 0 && r.cfg.Maintenance.Login.URL != ""
	if needsOwner { // the session is opened only to verify that it reaches the same database
		var session source.Maintenance
		session, err = components.OpenMaintenance(ctx, r.cfg, r.log)
		if err == nil {
			session.Close()
		}
	}
	if err != nil {
		return nil, command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
	}
	g := &gap{intent: r.intent, changes: restart.Changes, needsOwner: needsOwner, hadGaps: r.hasGaps()}
	intent := &g.intent
	intent.Start, intent.Holes = restart.From, intent.Holes || restart.Holes
	intent.Complete = restart.Complete && (intent.Complete || !r.resumed)
	intent.ReusedIDs = intent.ReusedIDs || (r.failure != nil && r.failure.Code == fault.CodeDiverged && !command.IsForeign(r.failure))
	return g, nil
}

func (r *recoverer) compare(ctx context.Context, within scope, useLog bool) (*gap, error) {
	g, err := r.planPosition(ctx, useLog)
	if err != nil {
		return nil, err
	}
	rules, err := r.newRules(ctx)
	if err != nil {
		return nil, command.Unreachable(err, command.BrokersUnreachable, command.BrokersFix)
	}
	if err := g.resetPlan(r.Dir, rules); err != nil {
		return nil, err
	}
	if err := r.planRows(ctx, g, within); err != nil {
		g.plan.Close()
		return nil, err
	}
	if r.AllMissing || !r.Since.IsZero() { // another attempt must not take the chosen rows for delivered
		g.intent.Complete = false
	}
	return g, nil
}

// resetPlan gives g an empty plan, with its selector.
func (g *gap) resetPlan(dir string, rules Rules) error {
	plan, err := NewPlan(dir)
	if err != nil {
		return err
	}
	if g.plan != nil {
		g.plan.Close()
	}
	g.plan, g.selector = plan, NewSelector(rules, plan)
	return nil
}

// planRows compares the rows with Kafka and fills the plan of g.
func (r *recoverer) planRows(ctx context.Context, g *gap, within scope) error {
	v, err := collect.New(r.cfg, "", r.Progress)
	if err != nil {
		return err
	}
	cmp, err := compare.New(compare.Options{Dir: r.Dir, Encode: v.EncodeFunc(ctx), Excerpts: within != fullScope, IsTenant: r.cfg.IsTenant})
	if err != nil {
		return err
	}
	defer cmp.Close()
	if within == gapScope {
		g.shortcut, err = r.newShortcut(ctx, g.selector)
		if err != nil {
			return err
		}
	}
	audit, intent := g.selector.Audit, &g.intent
	r.begin(StepRows)
	if err := r.addTableRows(ctx, v, cmp, g, audit); err != nil {
		return err
	}
	if err := r.addLogRows(ctx, v, cmp, g, audit); err != nil {
		return err
	}
	if r.foundUnlogged() { // the log is readable, but does not have every row
		intent.Complete, intent.Holes = false, true
	}
	g.complete, g.selector.Complete = intent.Complete, intent.Complete
	if within == gapScope {
		purgedAt, err := r.store.PurgeTime(ctx)
		if err != nil {
			return command.Unreachable(err, command.BrokersUnreachable, command.BrokersFix)
		}
		deletionsExplained := isPurging(r.cfg, purgedAt) || isIntact(audit.Census, g.tables)
		if intent.Holes || !deletionsExplained || !g.shortcut.holds() {
			return errNarrowScope
		}
	}
	r.begin(StepRecords)
	if err := r.addRecords(ctx, v, cmp, g, within); err != nil {
		return command.Unreachable(err, command.BrokersUnreachable, command.BrokersFix)
	}
	if err := r.selectRows(cmp, g, false); err != nil {
		return err
	}
	if rows := g.selector.Counts; !intent.Holes || rows.FromTable == 0 || rows.FromLog == 0 {
		return nil
	}
	// The rows that the log lacks lie among those that it has, so only the table has them all in order.
	if err := g.resetPlan(r.Dir, g.selector.Rules); err != nil {
		return err
	}
	return r.selectRows(cmp, g, true)
}

// selectRows decides about each compared row, and seals the plan.
func (r *recoverer) selectRows(cmp *compare.Comparison, g *gap, preferTable bool) (err error) {
	overrun := g.hadGaps || g.intent.Holes || r.AllMissing || g.intent.Complete
	// Without an overrun, the tally shows that a record without a row precedes the gap, or is another connector's.
	rankExtra := !g.intent.ReusedIDs && (overrun || r.stored.Checkpoint.Tally == "")
	read := tally.Of(r.stored.Checkpoint)
	g.Gap, err = cmp.FindGap(compare.GapOptions{
		Selector: g.selector, Overrun: overrun, RankExtra: rankExtra, PreferTable: preferTable, Tied: g.tied,
		Unread: g.selector.isUnread, ReadUntil: read.LastCommit(),
	})
	if err != nil {
		return err
	}
	return g.plan.Seal()
}

func (r *recoverer) addTableRows(ctx context.Context, v *collect.Collector, cmp *compare.Comparison, g *gap, audit *proof.Audit) error {
	var previous source.Listed
	err := r.db.List(ctx, source.Listing{Ordered: true, Transient: true, Columns: components.IDColumns(r.cfg)}, func(rows []source.Listed) error {
		defer audit.Detach(rows[0].Table)
		for i := range rows {
			row := &rows[i]
			if !v.Selects(&row.Row) {
				continue
			}
			if row.Table != previous.Table {
				g.tables = append(g.tables, row.Table.String())
				if sortsByTime(r.cfg, row.Table) {
					g.byTime = append(g.byTime, row.Table.String())
				}
			}
			g.tied = g.tied || (row.Table == previous.Table && row.Rank == previous.Rank)
			g.timed = g.timed || !row.Made.IsZero()
			previous = *row
			v.Count(StepRows, 0)
			if g.shortcut != nil {
				passed, err := g.shortcut.pass(row)
				if err != nil {
					return err
				}
				if passed {
					continue
				}
			}
			e, err := v.EventOf(row) // a rejected row has no record, and the engine handles it
			if err != nil {
				return err
			}
			if row.Exact { // a commit time may be that of an update
				e.At = row.Made
			}
			audit.AddRow(&e.Origin.Row, &row.Row)
			if err := g.addEvent(cmp, &e); err != nil {
				return err
			}
		}
		return nil
	})
	rowsLackTimes := len(g.tables) > 0 && !g.timed
	if err == nil && r.Since.After(everyRow) && rowsLackTimes {
		return fault.Config(fault.CodeConfig, "Nothing was changed. Omit --since, pass `--since 1970-01-01` to select every row, or name the column in OUTBOXD_COLUMN_TIMESTAMP.", nil,
			"--since needs a creation time, which the outbox rows do not have")
	}
	return command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
}

func (g *gap) addEvent(cmp *compare.Comparison, e *compare.Event) error {
	if g.shortcut != nil {
		g.shortcut.compared(e)
	}
	return cmp.AddEvent(e)
}

// addLogRows adds the rows of the log after the new position, which include every later row that addTableRows has seen.
func (r *recoverer) addLogRows(ctx context.Context, v *collect.Collector, cmp *compare.Comparison, g *gap, audit *proof.Audit) error {
	from := g.intent.Start
	if from == "" {
		return nil
	}
	mark, err := r.db.Mark(ctx)
	if err != nil {
		return command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
	}
	r.foundUnlogged() // discards the reports of earlier scans
	var rank int64
	err = r.db.Unread(ctx, from, mark, func(rows []source.Row) error {
		for _, row := range rows {
			g.lastTx = row.Tx.ID
			if !v.Selects(&row) {
				continue
			}
			rank++
			e, err := v.EventOf(&source.Listed{Row: row, Made: row.Tx.CommitAt, Rank: rank})
			if err != nil {
				return err
			}
			e.Origin.InLog, e.Origin.Mark = true, audit.Mark(&row)
			if err := g.addEvent(cmp, &e); err != nil {
				return err
			}
			v.Count(StepLogRows, 0)
		}
		return nil
	})
	switch {
	case errors.Is(err, source.ErrAdvanced):
		return fault.Config(fault.CodeLeaseHeld, "Stop that instance, even for a dry run.", nil, "an instance is active")
	case isUnreadableLog(err):
		return fmt.Errorf("%w: %w", errLogUnreadable, err)
	}
	return command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
}

// foundUnlogged reports whether a scan since the previous call has passed an entry by which rows may have reached a table
// without being logged.
func (r *recoverer) foundUnlogged() bool {
	return slices.ContainsFunc(r.db.Starts(), func(s source.TableStart) bool { return s.Unknown && s.Supplement })
}

// newRules returns the rules, with an audit that has no rows yet.
func (r *recoverer) newRules(ctx context.Context) (rules Rules, err error) {
	if err := r.surveyTenants(ctx); err != nil {
		return rules, err
	}
	rules = Rules{Choices: r.Choices, Ledger: r.ledger, Filtered: r.cfg.Snapshot.Where != "", Lettered: ledger.RowIDs{}, Superseded: ledger.RowIDs{}}
	rules.IsTenant = r.cfg.IsTenant
	if r.Since.After(everyRow) {
		rules.Clocks, err = components.CreationClocks(ctx, r.cfg, r.cfg.Source.Login, r.log)
		if err != nil {
			return rules, command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
		}
	}
	letters, saved := components.NewDeadLetters(r.cfg), &r.stored.Checkpoint
	saved.Parked, err = letters.Extend(ctx, saved.Parked)
	if err != nil { // they are saved with the intent
		return rules, err
	}
	if err := letters.Superseded(ctx, saved.Parked, rules.Superseded.Add); err != nil {
		return rules, err
	}
	rules.Proof, err = proof.WithoutLog(ctx, *saved, r.ledger, letters, proof.Lost)
	if err != nil {
		return rules, err
	}
	rules.forgotten, err = r.readForgottenLetters(ctx)
	if err != nil {
		return rules, err
	}
	rules.Audit = newAudit(r.cfg, rules.Proof)
	return rules, r.readOldLetters(ctx, rules.Lettered)
}

// readOldLetters adds the events that were parked before their table had a ledger.
func (r *recoverer) readOldLetters(ctx context.Context, lettered ledger.RowIDs) error {
	recorded := func(table string) bool {
		t := r.ledger.Tables[table]
		return t != nil && t.Recorded && !slices.ContainsFunc(t.Exclusions, func(e ledger.Exclusion) bool { return e.Kind == ledger.Unverified && !e.Accepted })
	}
	allRecorded := len(r.ledger.Tables) > 0
	for table := range r.ledger.Tables {
		allRecorded = allRecorded && recorded(table)
	}
	if r.intent.SavedAt.IsZero() || allRecorded {
		return nil
	}
	// A letter after the checkpoint was neither in an entry nor dropped.
	return components.NewDeadLetters(r.cfg).EventsUntil(ctx, r.intent.SavedAt, func(table string, id []byte) {
		if !recorded(table) {
			lettered.Add(table, id)
		}
	})
}
