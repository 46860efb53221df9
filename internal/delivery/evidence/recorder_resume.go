package evidence

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
)

// Purging and marking must leave alone the rows that were never published. The ledger, a part of the checkpoint, lists
// those rows for each table. This file brings the ledger up to date when a stream has been opened, because the tables
// or the settings may have changed while none was.
//
//   - An exclusion is one entry of the ledger: a set of rows that were not, or may not have been, published.
//   - A gap is an exclusion for rows that may never have been read, as when an operator skips a part of the log.
//   - An exclusion whose rows are unknown applies even to future rows. To seal it is to limit it to existing ones.
//   - A report is the source's notice of rows that it will not publish. The source queues its reports, and
//     takeReportsLocked turns them into exclusions.
//   - The tally, another part of the checkpoint, counts the rows that were read from the log.

// Resume continues from a position at which a stream has been opened. It may read the tables, and the caller must save
// the result before any row is read.
//
// With addMissingTables, each table that the ledger does not account for is added to it. anyParked says whether an
// event waits in the dead-letter topic; see recordMappings.
func (r *Recorder) Resume(ctx context.Context, at source.Position, addMissingTables, anyParked bool) {
	r.tally.resume(at)
	if addMissingTables {
		r.addMissingTables(ctx, at)
	}
	r.recordMappings(anyParked)

	// NarrowGaps seals only gaps, and does so precisely: it limits them to the rows that the tally has not counted.
	// Seal then takes the exclusions that are left, of any kind, and limits them to all the rows that exist now.
	r.NarrowGaps(ctx)
	r.Seal(ctx)

	// A witness is an excluded row whose contents are remembered, to notice if another row gets its id.
	r.findWitnesses(ctx)
}

// addMissingTables adds each table that the ledger does not account for, as after an upgrade from 0.1.0. It omits a
// table that the position does not cover, because that is still being added or its snapshot is unfinished.
func (r *Recorder) addMissingTables(ctx context.Context, at source.Position) {
	if r.cfg.Scanner == nil || r.cfg.Reporter == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, tableQueryTimeout)
	defer cancel()
	tables, err := r.cfg.Scanner.Covered(ctx, at)
	if err != nil {
		r.cfg.Log.Warn("cannot start the ledger of the tables that have none; their rows are neither purged nor marked until the next reconnect", zap.Error(err))
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeReportsLocked()
	for _, name := range tables {
		if !r.state.ledger.EnsureTable(name).Recorded {
			historyUnknown := source.TableStart{Table: name, Unknown: true} // excludes the existing rows
			r.state.ledger.Start(historyUnknown)
			r.encodingStale = true
			r.cfg.Log.Info("starting the table's ledger; its existing rows are older than the ledger and count as unverified", zap.String("table", name))
		}
	}
}

// recordMappings records each table's Mapping: which column identifies a row, and whether a row filter is in use. A
// change can exclude the existing rows. For example, the rows that a removed filter omitted would now look delivered.
// So would the row of a parked event after a change of the id column, which is why anyParked matters: that event is
// known only by its old id. The ledger must be saved before any row is read with these settings.
func (r *Recorder) recordMappings(anyParked bool) {
	if r.cfg.Mappings == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeReportsLocked()
	r.encodingStale = true
	excluded := r.state.ledger.Remap(r.cfg.Mappings(), anyParked)
	if len(excluded) > 0 {
		r.cfg.Log.Warn("the row filter was removed or the row id column changed, so the existing rows can no longer be proven delivered and are neither purged nor marked; publishing is not affected",
			zap.Strings("tables", excluded))
	}
}

// Seal deals with the exclusions that do not say which rows they cover. It tries to limit each of them to the rows that
// its table has now, for which it may query the database.
//
// An operator skips a log entry, which may have had any rows. Until it is sealed, that exclusion applies to every row.
// Seal finds that the table has the rows 1 to 100, and limits it to those. Row 101 can then be proven delivered.
func (r *Recorder) Seal(ctx context.Context) {
	r.mu.Lock()
	r.updateLedgerLocked()
	due := r.isSealDueLocked()
	reportsBefore := r.reportCount
	r.mu.Unlock()
	if !due {
		return
	}

	limited, cancel := context.WithTimeout(ctx, tableQueryTimeout)
	defer cancel()
	current, err := r.cfg.Reporter.CurrentRows(limited)

	r.mu.Lock()
	defer r.mu.Unlock()
	// A concurrent save may have added another report to the ledger during the query. That report's exclusion may
	// cover rows that the query did not see, so nothing can be sealed this time.
	if ctx.Err() != nil || r.reportCount != reportsBefore {
		return
	}
	if err == nil {
		r.state.ledger.Seal(current)
		r.encodeLedgerLocked()
	}
	r.recordSealAttemptLocked(current, err)
}

// recordSealAttemptLocked notes which tables are still unsealed, and warns if a retry could seal some.
// current and queryErr are the results of the attempt's query.
func (r *Recorder) recordSealAttemptLocked(current map[string]source.RowSet, queryErr error) {
	r.sealTriedAt = time.Now()
	r.unsealedTables = r.state.ledger.Unsealed()

	// The query returns the configured tables, and only those can ever be sealed. The ledger may have other names too:
	// a table that is no longer configured, or the prefix of events that are written with pg_logical_emit_message.
	// If the query has failed, any name may be that of a configured table.
	var retriable []string
	for _, name := range r.unsealedTables {
		_, isConfigured := current[name]
		if isConfigured || queryErr != nil {
			retriable = append(retriable, name)
		}
	}
	r.sealIsHopeless = len(retriable) == 0
	if !r.sealIsHopeless {
		const fix = "Grant SELECT on the tables. " +
			"A large table needs an integer id or a creation time column. Then restart."
		r.cfg.Log.Warn("cannot determine which rows precede an exclusion, so no row of these tables counts as delivered yet; publishing is not affected",
			zap.Strings("tables", retriable), zap.Error(queryErr), zap.String("fix", fix))
	}
}

// isSealDueLocked reports whether an attempt to seal could succeed where the last one did not.
func (r *Recorder) isSealDueLocked() bool {
	tables := r.state.ledger.Unsealed()
	if r.cfg.Reporter == nil || len(tables) == 0 {
		return false
	}
	retryDue := !r.sealIsHopeless && time.Since(r.sealTriedAt) >= sealRetryInterval
	tablesChanged := !slices.Equal(tables, r.unsealedTables)
	return tablesChanged || retryDue
}
