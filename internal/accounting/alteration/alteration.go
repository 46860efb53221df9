// Package alteration notices updates that change a published column of an outbox row after its event was written.
// Consumers never receive such a change. An application makes them if it fills in the payload after the commit, or
// upserts onto an existing id.
//
// MySQL's binlog has each updated row before and after, and the stream passes the changed ones to the [Watcher].
// Postgres does not log the earlier values, so a [Sampler] reads a few recent rows again. The Watcher warns, and has the
// rows recorded in the ledger, which keeps them from being purged or marked.
//
// A publication of inserts also hides an update in the inserting transaction, which is part of writing the event. If the
// Sampler can tell that it has found one, it stops publishing; see [database.HiddenUpdates].
package alteration

import (
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// warningInterval limits how often the warning is repeated.
const warningInterval = time.Minute

// Watcher receives the altered rows. It is safe for concurrent use.
type Watcher struct {
	// RowID returns a table's id column and creation time column, as database.Listing.Columns does.
	RowID     func(*source.Table) (id, created string, err error)
	Published evidence.PublishedFunc
	// Record is evidence.Recorder.Alter.
	Record func(table string, ids [][]byte)
	Log    *zap.Logger

	mu       sync.Mutex
	warnedAt time.Time
}

var _ database.UpdateWatcher = (*Watcher)(nil)

// Columns implements database.UpdateWatcher.
func (w *Watcher) Columns(t *source.Table) (id string, published []string) {
	id, _, _ = w.RowID(t) // validation reports an unusable table
	published, _ = w.Published(t)
	return id, published
}

// Altered implements database.UpdateWatcher.
func (w *Watcher) Altered(table string, ids [][]byte) { w.warn(table, ids, false) }

// warn records altered rows, and warns of them. insertsOnly is that of their source.Table.
func (w *Watcher) warn(table string, ids [][]byte, insertsOnly bool) {
	w.Record(table, ids)

	w.mu.Lock()
	defer w.mu.Unlock()
	if time.Since(w.warnedAt) < warningInterval {
		return
	}
	w.warnedAt = time.Now()
	fix := "Make the application insert each event complete, as a new row. `outboxd verify` lists the altered rows, and `outboxd replay --id ID` publishes one as it is now. If the updates are intended, set OUTBOXD_ON_UPDATE=ignore."
	if insertsOnly {
		fix = "The publication has no updates, so it also hides those before the commit: `outboxd check` prints the steps that add them, if they are safe for the table. " + fix
	}
	w.Log.Warn("a published column was updated after its row's insert; updates are never published, so consumers have the old value, and the row is not purged",
		zap.String("table", table), zap.String("id", cmdline.EventID(ids[0])), zap.String("fix", fix))
}
