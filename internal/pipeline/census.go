package pipeline

import (
	"context"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/delivery/tally"
)

const (
	// A census that takes longer than quickCensus is followed by a pause of censusRest times its duration, so that frequent
	// gaps cannot keep the engine from publishing.
	quickCensus = 250 * time.Millisecond
	censusRest  = 20
	// censusRetries is how often a census is repeated after an error. The delays double from a second, to four minutes in all.
	censusRetries = 8
	// quietTime without a batch means that the stream has caught up.
	quietTime = 500 * time.Millisecond
	// witnessTimeout limits the queries for one row in each of witnessTables tables.
	witnessTimeout = 5 * time.Second
	witnessTables  = 25
)

// censusDue reports whether a gap needs narrowing, and from when that may be done.
func (r *ledgerRecorder) censusDue() (at time.Time, needed bool) {
	if r.tables == nil {
		return at, false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.encodeLocked() // takes the source's reports
	return r.nextCensus, r.unsealedGaps
}

// narrowGaps limits the gaps whose rows are unknown to the rows that the connector has not read. After an online schema
// change there are none, and purging continues.
// Only the supervisor between sessions and the reader during one may call it.
func (r *ledgerRecorder) narrowGaps(ctx context.Context) {
	if _, needed := r.censusDue(); !needed {
		return
	}
	if err := r.baseline.wait(ctx); err != nil {
		return
	}
	r.mu.Lock()
	at, starts := checkpoint.Checkpoint{Ledger: r.encodeLocked()}, r.starts
	r.mu.Unlock()
	at.Position = r.tally.latest()
	at.Tally = r.tally.encode(at.Position, at.Ledger)

	began := time.Now()
	limited, cancel := context.WithTimeout(ctx, sealTimeout)
	defer cancel()
	unread, err := r.tables.Unread(limited, at)
	if ctx.Err() != nil {
		return
	}
	if err != nil && limited.Err() == nil && r.retryCensus(time.Since(began)) {
		r.log.Warn("cannot find the rows that a gap holds; will retry", zap.Error(err))
		return
	}
	if err != nil {
		r.log.Warn("cannot find the rows that a gap holds; all existing rows are kept until `outboxd recover` has examined them", zap.Error(err))
	}

	r.mu.Lock()
	r.censusErrors = 0
	r.takeStartsLocked()
	current := r.starts == starts // otherwise a later gap may have rows that the census has not seen
	if current && err == nil {
		r.ledger.SealGaps(unread)
		r.refreshLocked()
	}
	if took := time.Since(began); took > quickCensus {
		r.nextCensus = time.Now().Add(censusRest * took)
	}
	failed := current && r.unsealedGaps
	if failed {
		r.ledger.GiveUpComparison()
		r.refreshLocked()
		r.nextCensus = time.Now().Add(sealRetryInterval)
	}
	r.mu.Unlock()

	for name, found := range unread {
		if !found.Rows.Empty() && !found.Certain {
			r.log.Warn("cannot tell whether the log contained all of the table's rows; those in doubt are neither purged nor marked", zap.String("table", name),
				zap.String("fix", "Run `outboxd verify`. To publish any that Kafka lacks and resume purging, stop outboxd and run `outboxd recover`."))
		}
	}
	if failed {
		r.Seal(ctx)
	}
}

// retryCensus schedules the next census after an error, such as a terminated session, unless there were too many.
func (r *ledgerRecorder) retryCensus(took time.Duration) (scheduled bool) {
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
func (r *ledgerRecorder) findWitnesses(ctx context.Context) {
	if r.tables == nil {
		return
	}
	r.mu.Lock()
	highest := r.ledger.HighestLeftOut()
	r.mu.Unlock()
	for names := range slices.Chunk(slices.DeleteFunc(slices.Sorted(maps.Keys(highest)), r.tally.hasWitness), witnessTables) {
		if err := r.baseline.wait(ctx); err != nil {
			return
		}
		ids := map[string]int64{}
		for _, name := range names {
			ids[name] = highest[name]
		}
		limited, cancel := context.WithTimeout(ctx, witnessTimeout)
		found, err := r.tables.Witnesses(limited, ids)
		cancel()
		if err != nil {
			r.log.Debug("cannot read a row that was left out", zap.Strings("tables", names), zap.Error(err))
			continue
		}
		for name, id := range ids {
			w := found[name]
			w.ID = id // also if the row is gone, so that it is not looked for again
			r.tally.updateLeftOut(name, func(l *tally.LeftOut) { l.Witness = w })
		}
	}
}
