package stream

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
	"github.com/outboxd/outboxd/source/tenant"
)

// catalogInterval is how often a stream looks for tenants that the binlog does not show.
const catalogInterval = time.Minute

// tenantWatch lets a running stream pick up new tenants and drop old ones. The decoder reports those changes to it
// through txn.TenantObserver.
//
// A new tenant starts in one of two ways:
//
//   - It joins if it needs no snapshot. The stream then publishes its inserts at once.
//   - It waits if it has rows that the stream cannot deliver. The stream ignores its inserts until a snapshot adds it.
//
// run examines the waiting tenants while the stream goes on. When one is ready for its snapshot, or when a tenant is
// gone, the watch asks the engine to open a new stream, which applies the change.
type tenantWatch struct {
	examiner prereq.Examiner
	roster   *follow.Roster
	selector *tenant.Selector
	adding   []sqltext.TableName    // tables that are being added, which another stream reads
	starts   *follow.Starts         // tells the engine which tables have started
	capture  *follow.CaptureTracker // tells the engine which tables have yet to start
	log      *zap.Logger

	mu      sync.Mutex
	waiting []sqltext.TableName // without those in adding
	started int                 // the number of tenants that have started or are in adding

	reopen   atomic.Bool // asks the stream to end with database.ErrReopen
	listedAt time.Time   // of the last compareWithCatalog; used only by the stream's goroutine
}

// watchTenants returns nil without patterns. adding are the tables that another stream reads.
func (s *Streamer) watchTenants(adding []sqltext.TableName) *tenantWatch {
	if s.Tables.Tenants == nil {
		return nil
	}
	return &tenantWatch{
		examiner: s.Inspector.Examiner(),
		roster:   s.Tables.Roster,
		selector: s.Tables.Selector(),
		adding:   adding,
		starts:   s.Snapshots.Starts,
		capture:  s.capture.CaptureTracker,
		log:      s.Log,
	}
}

// Validate returns a fault if a table's columns do not suit the configuration.
func (w *tenantWatch) Validate(t *source.Table) error { return w.roster.Validate(t) }

// Joined starts a new tenant that needs no snapshot. hasRows means that it has rows that were read under another name.
func (w *tenantWatch) Joined(t sqltext.TableName, hasRows bool) {
	w.roster.NoteStarted(t)
	w.starts.Add(database.TableStart{Table: session.PublicName(t), Unknown: hasRows})
	w.log.Info(follow.MsgJoined, zap.Stringer("table", t))
	if hasRows { // the engine records a table's existing rows when it opens a stream
		w.reopen.Store(true)
	}
}

// Left handles a tenant that was dropped, or renamed to another tenant.
func (w *tenantWatch) Left(t sqltext.TableName) {
	w.log.Info(follow.MsgLeft, zap.Stringer("table", t))
	w.reopen.Store(true)
}

// Waiting replaces the list of waiting tenants. The decoder's list includes those in w.adding, which count as started
// here because their snapshot has begun. streamed is the number of tenants that do not wait.
func (w *tenantWatch) Waiting(waiting []sqltext.TableName, streamed int) {
	w.capture.AwaitTenants(follow.Names(waiting))
	w.mu.Lock()
	defer w.mu.Unlock()
	w.waiting = session.Except(waiting, w.adding)
	w.started = streamed + len(w.adding)
}

// Ignored notes that the stream has ignored an insert into a waiting tenant, so that only the table has that row.
func (w *tenantWatch) Ignored(t sqltext.TableName) { w.roster.NoteIgnoredRows(t) }

// Removed handles rows that were deleted from a waiting tenant, or dropped with it. It reports a loss if the stream has
// ignored rows of that tenant.
func (w *tenantWatch) Removed(t sqltext.TableName) {
	if w.roster.HasIgnoredRows(t) {
		w.roster.ReportLost(t)
	}
}

func (w *tenantWatch) state() (waiting []sqltext.TableName, started int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.waiting, w.started
}

// run examines the waiting tenants until one can be added, and then asks for a new stream. It also returns if ctx ends.
func (w *tenantWatch) run(ctx context.Context) {
	found := w.roster.Await(ctx, func(ctx context.Context) (bool, error) {
		waiting, started := w.state()
		ready, err := w.examiner.ExamineWaiting(ctx, waiting, started)
		return len(ready) > 0, err
	})
	if found {
		w.reopen.Store(true)
	}
}

// compareWithCatalog calls noteCatalog once per catalogInterval. It leaves a failure to the next time.
func (w *tenantWatch) compareWithCatalog(ctx context.Context, catalog client.Catalog, dec *txn.Decoder) {
	if time.Since(w.listedAt) < catalogInterval {
		return
	}
	w.listedAt = time.Now()
	if err := w.noteCatalog(ctx, catalog, dec); err != nil {
		w.log.Debug("cannot look for new tables in the catalog", zap.Error(err))
	}
}

// noteCatalog tells the decoder which tenants the catalog lists, and which of the waiting ones are known to be gone.
func (w *tenantWatch) noteCatalog(ctx context.Context, catalog client.Catalog, dec *txn.Decoder) error {
	listed, err := catalog.ListTenants(ctx, w.selector)
	if err != nil {
		return err
	}
	waiting, _ := w.state()
	var gone []sqltext.TableName
	// The catalog also omits a table for which the user has no privilege.
	for _, t := range session.Except(waiting, listed) {
		exists, err := catalog.TableExists(ctx, t)
		if err == nil && !exists {
			gone = append(gone, t)
		}
	}
	return dec.NoteTenants(listed, gone)
}
