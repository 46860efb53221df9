package recovery

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/delivery/collect"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/source"
)

// A recovery compares the tables with Kafka, to find the rows that it must publish. But a row that Kafka lacks is not
// always one of those: it may be parked in the dead-letter topic, or an operator may have dropped it. This file gathers
// such facts before the comparison, which is a gapSearch. They go into its audit, which gives each row a delivery
// status, and into its rules, which select the rows to publish.
//
// A letter is the record of a parked event in the dead-letter topic.
// The ledger is the checkpoint's list of the rows that were left unpublished.
// A tenant is a table that matches a pattern in OUTBOXD_TABLES.

// newGapSearch gathers what must be known before the first row is compared. The result has no rows and no plan yet.
func (r *recoverer) newGapSearch(ctx context.Context) (*gapSearch, error) {
	g := &gapSearch{intent: r.intent, logSkippedEarlier: r.hasSkippedLog(), tables: map[string]*source.Table{}}
	g.rules = Rules{
		Choices:  r.Choices,
		IsTenant: r.cfg.IsTenant,
		Evidence: evidence.RecoveryRules{
			Filtered:       r.cfg.Snapshot.Where != "",
			OldDeadLetters: evidence.RowIDs{},
			Superseded:     evidence.RowIDs{},
		},
	}
	if err := r.surveyTenants(ctx); err != nil {
		return nil, command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
	}
	if r.omitsOlderRows() { // creation times must then be compared with --since
		clocks, err := r.creationClocks(ctx)
		if err != nil {
			return nil, command.Unreachable(err, command.DatabaseUnreachable, command.DatabaseFix)
		}
		g.rules.Clocks = clocks
	}
	if err := r.readKafkaState(ctx, g); err != nil {
		return nil, command.Unreachable(err, command.BrokersUnreachable, command.BrokersFix)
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
	saved.Parked, err = r.letters.Extend(ctx, saved.Parked)
	if err != nil {
		return err
	}
	// After a crash, a key's letters may read 1 2 3 1, because the resending was cut short. Publishing those would end
	// with an old state, so 2 and 3 (the superseded events) must be parked again.
	if err := r.letters.Superseded(ctx, saved.Parked, g.rules.Evidence.Superseded.Add); err != nil {
		return err
	}

	// The audit starts from a proof: what the checkpoint and the letters say about the rows. The log is not consulted.
	counted := components.CountedColumns(r.cfg)
	proof, err := evidence.WithoutLog(ctx, *saved, r.state, counted, r.letters, evidence.PositionLost)
	if err != nil {
		return err
	}
	purged, err := r.store.LoadPurgeNote(ctx)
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
	return r.letters.EventsUntil(ctx, r.intent.SavedAt, func(table string, id []byte) {
		if lacksDrops(table) {
			oldDeadLetters.Add(table, id)
		}
	})
}
