package evidence

import (
	"context"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/delivery/evidence/internal/tally"
)

const (
	// A census that takes longer than quickCensus is followed by a pause of censusRest times its duration, so that frequent
	// gaps cannot keep the engine from publishing.
	quickCensus = 250 * time.Millisecond
	censusRest  = 20
	// censusRetries is how often a census is repeated after an error. The delays double from a second, to four minutes in all.
	censusRetries = 8
	// witnessTimeout limits the queries for one row in each of witnessTables tables.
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
	r.encodeLocked() // takes the source's reports
	return r.nextCensus, r.unsealedGaps
}

// NarrowGaps limits the gaps whose rows are unknown to the rows that the connector has not read. After an online schema
// change there are none, and purging continues.
// Only the supervisor between sessions and the reader during one may call it.
func (r *Recorder) NarrowGaps(ctx context.Context) {
	if _, needed := r.CensusDue(); !needed {
		return
	}
	if err := r.baseline.wait(ctx); err != nil {
		return
	}
	r.mu.Lock()
	r.takeStartsLocked()
	starts := r.starts
	r.mu.Unlock()
	at := checkpoint.Checkpoint{Position: r.tally.latest()}
	r.SaveTo(&at)

	began := time.Now()
	limited, cancel := context.WithTimeout(ctx, sealTimeout)
	defer cancel()
	unread, err := r.cfg.Tables.Unread(limited, at)
	if ctx.Err() != nil {
		return
	}
	if err != nil && limited.Err() == nil && r.retryCensus(time.Since(began)) {
		r.cfg.Log.Warn("cannot find the rows that a gap holds; will retry", zap.Error(err))
		return
	}
	if err != nil {
		r.cfg.Log.Warn("cannot find the rows that a gap holds; all existing rows are kept until `outboxd recover` has examined them", zap.Error(err))
	}

	r.mu.Lock()
	r.censusErrors = 0
	r.takeStartsLocked()
	current := r.starts == starts // otherwise a later gap may have rows that the census has not seen
	if current && err == nil {
		r.state.ledger.SealGaps(unread)
		for name, found := range unread {
			if found.Replaced { // the witness is about to move on, after which nothing else would show it
				r.tally.restart(name)
			}
		}
		r.refreshLocked()
	}
	if took := time.Since(began); took > quickCensus {
		r.nextCensus = time.Now().Add(censusRest * took)
	}
	failed := current && r.unsealedGaps
	if failed {
		r.state.ledger.GiveUpComparison()
		r.refreshLocked()
		r.nextCensus = time.Now().Add(sealRetryInterval)
	}
	r.mu.Unlock()

	for name, found := range unread {
		if !found.Rows.Empty() && !found.Certain {
			r.cfg.Log.Warn("cannot tell whether the log contained all of the table's rows; those in doubt are neither purged nor marked", zap.String("table", name),
				zap.String("fix", "Run `outboxd verify`. To publish any that Kafka lacks and resume purging, stop outboxd and run `outboxd recover`."))
		}
	}
	if failed {
		r.Seal(ctx)
	}
}

// retryCensus schedules the next census after an error, such as a terminated session, unless there were too many.
func (r *Recorder) retryCensus(took time.Duration) (scheduled bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.censusErrors == censusRetries {
		return false
	}
	r.nextCensus = time.Now().Add(max(time.Second<<r.censusErrors, censusRest*took))
	r.censusErrors++
	return true
}

// findWitnesses chooses a row among those that each table's start has left out. While it exists, their ids cannot have
// been used again.
func (r *Recorder) findWitnesses(ctx context.Context) {
	if r.cfg.Tables == nil {
		return
	}
	r.mu.Lock()
	highest := r.state.ledger.HighestLeftOut()
	maps.DeleteFunc(highest, func(name string, _ int64) bool { return r.state.tally.LeftOut[name].Witness != tally.Witness{} })
	r.mu.Unlock()
	for names := range slices.Chunk(slices.Sorted(maps.Keys(highest)), witnessTables) {
		if err := r.baseline.wait(ctx); err != nil {
			return
		}
		ids := map[string]int64{}
		for _, name := range names {
			ids[name] = highest[name]
		}
		limited, cancel := context.WithTimeout(ctx, witnessTimeout)
		found, err := r.cfg.Tables.Witnesses(limited, ids)
		cancel()
		if err != nil {
			r.cfg.Log.Debug("cannot read a row that was left out", zap.Strings("tables", names), zap.Error(err))
			continue
		}
		r.mu.Lock()
		for name, id := range ids {
			rows := r.state.tally.LeftOut[name]
			rows.Witness = found[name]
			rows.Witness.ID = id // also if the row is gone, so that it is not looked for again
			r.state.tally.LeftOut = tally.SetLeftOut(r.state.tally.LeftOut, name, rows)
		}
		r.mu.Unlock()
	}
}
