package recovery

import (
	"time"

	"github.com/outboxd/outboxd/internal/accounting/collect"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/accounting/reusedids"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// A gap is the result of the second step: the inputs and the findings of one comparison of the tables and the readable
// log with Kafka.
type gap struct {
	compare.Gap
	diagnosis *diagnosis

	// These say where the log continues.
	intent     Intent           // takes the position's place in the checkpoint until the recovery has finished
	restart    database.Restart // what must change on the server
	needsOwner bool             // only the maintenance user may repair the publication

	// These are known before the first row is read.
	rules             Rules               // the operator's choices, for the selector
	audit             *evidence.Audit     // gives each row its delivery status
	columns           collect.ColumnsFunc // for a listing; it adds each table to audit and tables
	vanished          []string            // the tenants that no longer exist
	logSkippedEarlier bool                // the checkpoint records that the connector once moved past a part of the log

	// The comparer sets these.
	plan          *Plan
	selector      *Selector // decides about each row, and writes to plan
	logComplete   bool      // the log holds every row after the lost position
	shortcut      *shortcut // nil except in shortcutScope
	canWiden      bool      // a wider scope would compare more
	oldAssumed    int64     // the skimmed rows without a record that count as delivered on evidence.Assumption
	topics        []string  // of the compared rows
	missingTopics []string  // those of them that do not exist
	trimmed       bool      // retention has deleted records from one of the topics
	partitions    []evidence.PartitionRange
	tables        map[string]*source.Table
	tablesOf      map[string]map[string]bool // by topic, the tables whose compared rows go there
	hasTies       bool                       // some rows of a table sort as equal, so their order is unknown
	movedAt       time.Time                  // see evidence.Audit.MovedAt
	lastTx        string                     // the last transaction in the log that has rows

	// The planner sets these.
	reused       reusedids.Reused // the new rows that have the ids of published events
	countersLost bool             // the stream or a comparison has met such rows, which may have new ids by now
	// dueWithLog is nil unless the log is left out because it has such rows. It counts, for each other table, the events
	// that would have been published with it.
	dueWithLog map[string]int64

	undone evidence.UndoneIDs // the review sets it
}

// noLogLeft reports whether the log can continue only after objects on the server, such as the slot, are replaced.
func (g *gap) noLogLeft() bool { return g.intent.Start == "" }

// needsTables reports whether some events of the gap may be in no log.
func (g *gap) needsTables() bool { return !g.logComplete || g.logSkippedEarlier }

// setLogComplete records whether the log after intent.Start has every row that may be undelivered. If so, a row that is
// only in a table was committed before the lost position.
func (g *gap) setLogComplete(complete bool) {
	g.logComplete = complete
	g.selector.Recovery.Rules.Complete = complete
	g.rules.Evidence.Complete = complete // for any selector that is made later
}

// resetPlan gives g an empty plan, with its selector.
func (g *gap) resetPlan(dir string) error {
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
func (g *gap) selectRows(comparison *compare.Comparison, options compare.GapOptions) error {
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

// mayHavePublishedPastGap reports whether Kafka may have records that follow a missing row, which is called an overrun.
// Normally it has none, because the gap begins where the connector stopped.
func (g *gap) mayHavePublishedPastGap() bool {
	logSkipsRows := g.logSkippedEarlier || g.intent.Holes
	// --all-missing asks for rows before the lost position. With a complete log, any row that it lacks lies there too.
	missingRowsMayBeEarlier := g.rules.AllMissing || g.intent.Complete
	return logSkipsRows || missingRowsMayBeEarlier
}

// hasOtherHistory reports whether the server may lack events that were published before the checkpoint.
func (g *gap) hasOtherHistory() bool {
	return g.intent.ReusedIDs || g.rules.NewServer || g.diagnosis.stored.Empty()
}

// soleTable returns the connector's only table, or nil if it has several.
func (g *gap) soleTable(cfg *config.Config) *source.Table {
	if len(cfg.Tables) != 1 || cfg.HasPatterns() {
		return nil
	}
	for _, t := range g.tables { // a map, here with at most one entry
		return t
	}
	return nil
}
