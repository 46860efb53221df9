package pipeline

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
	"github.com/outboxd/outboxd/internal/delivery/tally"
	"github.com/outboxd/outboxd/source"
)

const (
	// sealTimeout limits how long publishing waits for the tables' current rows.
	sealTimeout = time.Minute
	// sealRetryInterval keeps a table that cannot be described from being scanned at every reconnect.
	sealRetryInterval = 10 * time.Minute
)

// ledgerRecorder maintains the ledger. A caller records an exclusion before it lets the position or the parked entries pass
// the rows, and a checkpoint reads the ledger after those two. So the checkpoint that passes a row also excludes it.
// An exclusion may be saved earlier than necessary, which only keeps a row from being proven delivered.
//
// It is safe for concurrent use, but only the supervisor between sessions and the reader during one may call Seal.
type ledgerRecorder struct {
	source   sourceCapabilities
	tables   Tables // may be nil
	tally    *tallyKeeper
	store    checkpoint.Store
	mappings func() map[string]ledger.Mapping // may be nil
	log      *zap.Logger

	baseline *baselineCount // the last one, or nil; the supervisor sets it while no reader runs

	unpublished atomic.Pointer[ledger.Unpublished] // of the ledger that text encodes; the status reads it without mu

	mu      sync.Mutex
	ledger  *ledger.Ledger
	text    string              // the encoded ledger, unless it is stale
	stale   bool                // the ledger has changed since it was encoded
	unsaved []source.TableStart // the source reports a start only once
	starts  int                 // number of starts ever taken

	unsealedGaps bool      // of the ledger that text encodes
	nextCensus   time.Time // no gap is narrowed before this
	censusErrors int       // in a row

	// The last attempt to seal.
	sealedAt time.Time
	unsealed []string // the tables that it left unsealed
	hopeless bool     // none of those is configured
}

var _ parking.Recorder = (*ledgerRecorder)(nil)

// reset empties the ledger for a first start. It discards the starts of an attempt that did not finish.
func (r *ledgerRecorder) reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeStartsLocked()
	r.ledger, r.text, r.stale, r.unsaved = &ledger.Ledger{}, "", false, nil
	r.examineLocked()
	r.tally.reset("", tally.Tally{})
}

// load replaces the ledger with that of a checkpoint. Unsaved skips are forgotten, because their events are read again.
// own means that no other process has saved since this one did.
func (r *ledgerRecorder) load(text string, own bool) {
	l, err := ledger.Parse(text)
	if err != nil {
		r.log.Warn("discarding the checkpoint's ledger, which a later version may have saved; publishing is not affected, but existing rows can no longer be proven delivered", zap.Error(err))
		l, text = &ledger.Ledger{}, ""
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeStartsLocked()
	r.ledger, r.text, r.stale = l, text, len(r.unsaved) > 0
	r.examineLocked()
	for _, start := range r.unsaved {
		recorded := l.Table(start.Table).Recorded
		l.Start(start)
		if !own { // another process may have started the table later, leaving out more
			l.Table(start.Table).Recorded = recorded
		}
	}
	if !own {
		r.unsaved = nil
	}
}

// encode returns the ledger for a checkpoint whose position and parked entries are already determined.
func (r *ledgerRecorder) encode() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.encodeLocked()
}

func (r *ledgerRecorder) encodeLocked() string {
	r.takeStartsLocked()
	if r.stale {
		if r.mappings != nil {
			r.ledger.FillMappings(r.mappings())
		}
		r.refreshLocked()
	}
	return r.text
}

// refreshLocked encodes the ledger, which may widen a set.
func (r *ledgerRecorder) refreshLocked() {
	r.text, r.stale = r.ledger.EncodeFor(r.store), false
	r.examineLocked()
}

// examineLocked updates the fields that are derived from the ledger, and logs a known loss when it appears.
func (r *ledgerRecorder) examineLocked() {
	r.unsealedGaps = r.ledger.UnsealedGaps()
	before, now := r.knownUnpublished(), r.ledger.Unpublished()
	r.unpublished.Store(&now)
	if len(now.Tables) > 0 && !slices.Equal(now.Tables, before.Tables) {
		r.log.Error("not ready: rows reached a table without passing through the log; they are not published, purged or marked",
			zap.Strings("tables", now.Tables), zap.String("fix", "Stop outboxd and run `outboxd recover`, which publishes them."))
	}
	if len(now.Children) > 0 && !slices.Equal(now.Children, before.Children) {
		r.log.Error("not ready: rows in a child table or foreign partition are not published",
			zap.Strings("tables", now.Children), zap.String("fix", "Do not delete the rows. Follow the fix that `outboxd check` prints."))
	}
}

// knownUnpublished returns the ledger's known losses. It does not block.
func (r *ledgerRecorder) knownUnpublished() ledger.Unpublished {
	if u := r.unpublished.Load(); u != nil {
		return *u
	}
	return ledger.Unpublished{}
}

func (r *ledgerRecorder) takeStartsLocked() {
	if r.source.starts == nil {
		return
	}
	for _, start := range r.source.starts.Starts() {
		r.ledger.Start(start)
		if !start.LeftOut.Empty() && !start.Unknown {
			r.tally.updateLeftOut(start.Table, func(l *tally.LeftOut) { l.Add(start.LeftOut) })
		}
		r.unsaved, r.starts, r.stale = append(r.unsaved, start), r.starts+1, true
	}
}

// saved notes that a checkpoint with that ledger is stored.
func (r *ledgerRecorder) saved(text string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.stale && text == r.text {
		r.unsaved = nil
	}
}

// Skip implements parking.Recorder.
func (r *ledgerRecorder) Skip(table string, id []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stale = r.ledger.Skip(table, id) || r.stale
}

// Update implements parking.Recorder.
func (r *ledgerRecorder) Update(change func(*ledger.Ledger)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeStartsLocked()
	change(r.ledger)
	r.stale = true
}

// Forget implements parking.Recorder.
func (r *ledgerRecorder) Forget() { r.tally.forget() }

// adopt starts the record of each table that has none and whose rows at accounts for. Any other table is still being
// added, or its snapshot is unfinished.
func (r *ledgerRecorder) adopt(ctx context.Context, at source.Position) {
	if r.source.scanner == nil || r.source.starts == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, sealTimeout)
	defer cancel()
	tables, err := r.source.scanner.Covered(ctx, at)
	if err != nil {
		r.log.Warn("cannot start the ledger of the tables that have none; their rows are neither purged nor marked until the next reconnect", zap.Error(err))
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeStartsLocked()
	for _, name := range tables {
		if !r.ledger.Table(name).Recorded {
			r.ledger.Start(source.TableStart{Table: name, Unknown: true})
			r.stale = true
			r.log.Info("starting the table's ledger; its existing rows are older than the ledger and count as unverified", zap.String("table", name))
		}
	}
}

// remap records the current mappings. It must be saved before any row is read with them.
func (r *ledgerRecorder) remap(parked bool) {
	if r.mappings == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.takeStartsLocked()
	r.stale = true
	if tables := r.ledger.Remap(r.mappings(), parked); len(tables) > 0 {
		r.log.Warn("the row filter was removed or the row id column changed, so the existing rows can no longer be proven delivered and are neither purged nor marked; publishing is not affected",
			zap.Strings("tables", tables))
	}
}

// Seal implements parking.Recorder.
func (r *ledgerRecorder) Seal(ctx context.Context) {
	starts, due := r.sealDue()
	if !due {
		return
	}
	limited, cancel := context.WithTimeout(ctx, sealTimeout)
	defer cancel()
	current, err := r.source.starts.CurrentRows(limited)
	r.mu.Lock()
	defer r.mu.Unlock()
	if ctx.Err() != nil || r.starts != starts { // a save took a start that may be later than current
		return
	}
	if err == nil {
		r.ledger.Seal(current)
		r.refreshLocked()
	}
	r.sealedAt, r.unsealed = time.Now(), r.ledger.Unsealed()
	configured := slices.DeleteFunc(slices.Clone(r.unsealed), func(name string) bool {
		_, ok := current[name]
		return !ok && err == nil // a table that was removed, or the prefix of logical messages
	})
	r.hopeless = len(configured) == 0
	if !r.hopeless {
		r.log.Warn("cannot determine which rows precede an exclusion, so no row of these tables counts as delivered yet; publishing is not affected",
			zap.Strings("tables", configured), zap.Error(err), zap.String("fix", "Grant SELECT on the tables. A large table needs an integer id or a creation time column. Then restart."))
	}
}

// sealDue reports whether an attempt to seal could succeed where the last one did not, and returns r.starts.
func (r *ledgerRecorder) sealDue() (starts int, due bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.encodeLocked() // takes the starts, and may widen a set
	tables := r.ledger.Unsealed()
	if r.source.starts == nil || len(tables) == 0 {
		return r.starts, false
	}
	retryDue := !r.hopeless && time.Since(r.sealedAt) >= sealRetryInterval
	return r.starts, !slices.Equal(tables, r.unsealed) || retryDue
}
