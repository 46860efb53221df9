package evidence

import (
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
)

const (
	// A census that takes longer than quickCensus is followed by a pause of censusRestFactor times its duration, so
	// that frequent gaps cannot keep the engine from publishing.
	quickCensus      = 250 * time.Millisecond
	censusRestFactor = 20
	// censusRetries is how often a census is repeated after an error. The delays double from a second, to four minutes
	// in all.
	censusRetries = 8
	// findWitnesses queries witnessTables tables at a time, and gives each such group witnessTimeout.
	witnessTimeout = 5 * time.Second
	witnessTables  = 25
)

// CensusDue reports whether a gap needs narrowing, and from when that may be done.
func (r *Recorder) CensusDue() (at time.Time, needed bool) {
	if r.cfg.Tables == nil {
		return at, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.updateLedgerLocked() // adds the gaps that the source has reported, and updates anyUnsealedGap
	return r.nextCensus, r.anyUnsealedGap
}

// NarrowGaps takes a census, and limits each unsealed gap to the rows that the connector has not read. Until then, no
// row of its table can be purged. An online schema change leaves no unread rows, so purging continues.
//
// Say that the census finds the rows 1 to 101, of which 1 to 100 were read. The gap is then sealed with only row 101 in
// it. If no census succeeds, the gap is sealed with all existing rows.
//
// Only the pipeline may call it: its reader while a stream is open, and its supervisor at other times.
func (r *Recorder) NarrowGaps(ctx context.Context) {
	if _, needed := r.CensusDue(); !needed {
		return
	}
	// The rows that are older than the tally may still be being counted in the background.
	if err := r.baseline.wait(ctx); err != nil {
		return
	}

	// A gap that appears during the census may have rows that the census does not see. Such a gap comes from a report
	// of the source, so finishCensus can notice it by comparing the numbers of reports.
	r.mu.Lock()
	r.takeReportsLocked()
	reportsBefore := r.reportCount
	r.mu.Unlock()

	// unaccounted is the census itself: it returns the rows that the tally does not account for. It takes the ledger
	// and the tally in the form of a checkpoint, so make one, which is never stored.
	at := checkpoint.Checkpoint{Position: r.tally.latest()}
	r.SaveTo(&at)

	began := time.Now()
	limited, cancel := context.WithTimeout(ctx, tableQueryTimeout)
	defer cancel()
	unaccounted, err := r.cfg.Tables.unaccounted(limited, at)
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		if limited.Err() == nil { // a census that has timed out would only do so again
			if r.retryCensus(time.Since(began)) {
				r.cfg.Log.Warn("cannot find the rows that a gap holds; will retry", zap.Error(err))
				return
			}
		}
		r.cfg.Log.Warn("cannot find the rows that a gap holds; all existing rows are kept until `outboxd recover` has examined them", zap.Error(err))
	}

	gaveUp := r.finishCensus(began, reportsBefore, unaccounted, err)
	r.warnOfDoubtfulRows(unaccounted)
	if gaveUp {
		r.Seal(ctx) // limits the gaps to all existing rows instead
	}
}

// finishCensus narrows the gaps and schedules the next census. reportsBefore is r.reportCount when this one began, and
// unaccounted and err are its results. It reports whether it has given up on some gap.
func (r *Recorder) finishCensus(began time.Time, reportsBefore int, unaccounted map[string]ledger.Unaccounted, err error) (gaveUp bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.censusErrors = 0
	r.takeReportsLocked()

	upToDate := r.reportCount == reportsBefore // no gap has appeared since the census began
	if upToDate && err == nil {
		r.state.ledger.SealGaps(unaccounted)
		r.restartReplacedTallies(unaccounted)
		r.encodeLedgerLocked()
	}
	if took := time.Since(began); took > quickCensus {
		r.nextCensus = time.Now().Add(censusRestFactor * took)
	}

	// An outdated census is simply repeated. But if an up-to-date one has left a gap unsealed, so would the next.
	gaveUp = upToDate && r.anyUnsealedGap
	if gaveUp {
		r.state.ledger.GiveUpComparison()
		r.encodeLedgerLocked()
		r.nextCensus = time.Now().Add(sealRetryInterval)
	}
	return gaveUp
}

// restartReplacedTallies starts the tally over for each table in which other rows may have taken the ids that were
// read. The caller holds r.mu.
//
// A census notices that by the table's witness. The next row that is read becomes the new witness, and a later census
// would no longer notice. So the restart cannot wait.
func (r *Recorder) restartReplacedTallies(unaccounted map[string]ledger.Unaccounted) {
	for name, found := range unaccounted {
		if found.Replaced {
			r.tally.restart(name)
		}
	}
}

// warnOfDoubtfulRows logs the tables in which rows may have bypassed the log. logNewLosses logs those in which some
// certainly did.
func (r *Recorder) warnOfDoubtfulRows(unaccounted map[string]ledger.Unaccounted) {
	fix := fault.Join(
		fault.Run("To see whether any are missing, run:", "outboxd verify"),
		fault.Run("To publish any that Kafka lacks and resume purging, run:", "outboxd recover"))
	for name, found := range unaccounted {
		if !found.Rows.Empty() && !found.Certain && !slices.Contains(r.Unpublished().Tables, name) {
			r.cfg.Log.Warn("cannot tell whether the log contained all of the table's rows; those in doubt are neither purged nor marked", zap.String("table", name), zap.Stringer("fix", fix))
		}
	}
}

// retryCensus schedules the next census after an error, such as a terminated session, unless there were too many.
func (r *Recorder) retryCensus(took time.Duration) (scheduled bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.censusErrors == censusRetries {
		return false
	}
	backoff := time.Second << r.censusErrors // 1 s, 2 s, 4 s and so on
	r.nextCensus = time.Now().Add(max(backoff, censusRestFactor*took))
	r.censusErrors++
	return true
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
	current, err := r.cfg.Positions.CurrentRows(limited)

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
		const fix = "Grant SELECT on the tables. A large table needs an integer id or a creation time column. Then restart."
		r.cfg.Log.Warn("cannot determine which rows precede an exclusion, so no row of these tables counts as delivered yet; publishing is not affected",
			zap.Strings("tables", retriable), zap.Error(queryErr), zap.String("fix", fix))
	}
}

// isSealDueLocked reports whether an attempt to seal could succeed where the last one did not.
func (r *Recorder) isSealDueLocked() bool {
	tables := r.state.ledger.Unsealed()
	if r.cfg.Positions == nil || len(tables) == 0 {
		return false
	}
	retryDue := !r.sealIsHopeless && time.Since(r.sealTriedAt) >= sealRetryInterval
	return !slices.Equal(tables, r.unsealedTables) || retryDue
}
