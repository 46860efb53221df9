// Package bypass looks in the catalog for signs that an outbox table has rows which the stream does not deliver. The
// server itself gives no sign of that, and commands such as purge must not take those rows for delivered. There are
// four kinds of bypass:
//
//	inChildren  the rows are in a child table or a foreign partition that is not published
//	bySwap      another table, with its rows, was renamed to the outbox table's name
//	byRewrite   the table may have been unlogged for a while
//	byAttach    a table that already had rows was attached as a partition
//
// The last three need to know what has changed. They compare the catalog with a position's validation: the record of
// the tables' OIDs, earlier DDL and attached partitions that was made when the catalog was last checked.
//
// A bypass is not an error. A [Watch] queues a database.TableStart for it, which the engine or a command takes.
package bypass

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/snapshot"
)

// attachProbeTime limits how long one round of the monitor examines attached partitions. The next round continues with
// the rest.
const attachProbeTime = time.Second

// Watch finds the bypasses of one source. It outlives a stream, so that Poll reports each bypass once.
type Watch struct {
	configured []pgsql.Table
	snapshot   *snapshot.Progress
	log        *zap.Logger
	// queue has the reports for the engine. It cannot be the queue of the tables' starts, which has the same type:
	// there, a table's bypass would replace the report that the table has started.
	queue follow.Starts

	mu               sync.Mutex
	reported         map[string]bool      // by bypass.id, under the current lease
	emptyAttachments map[string]bool      // by bypass.id, the attached partitions that brought no rows
	warnedChildren   map[uint32]time.Time // by OID
	warnedDefaults   map[uint32]bool      // default partitions, by OID
}

// NewWatch returns a Watch. configured is the result of session.Tables.Configured, and progress shows whether a
// snapshot is running.
func NewWatch(configured []pgsql.Table, progress *snapshot.Progress, log *zap.Logger) *Watch {
	return &Watch{
		configured:       configured,
		snapshot:         progress,
		log:              log,
		reported:         map[string]bool{},
		emptyAttachments: map[string]bool{},
		warnedChildren:   map[uint32]time.Time{},
		warnedDefaults:   map[uint32]bool{},
	}
}

// LeaseAcquired makes Poll report every bypass again. While this instance was a standby, a recovery may have removed a
// bypass from the ledger.
func (w *Watch) LeaseAcquired() {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.reported)
}

// Round is the result of Poll.
type Round struct {
	Attached string // the attached partitions that have been examined; it belongs in the new validation
	Queued   bool   // there is a new report
	Complete bool   // no further bypass can be found until the catalog changes
}

// Poll queues the bypasses that have appeared between two checks of the catalog: the one recorded in pos, and next.
func (w *Watch) Poll(
	ctx context.Context,
	db *catalog.Conn,
	pos position.Position,
	tables []pgsql.Table,
	next position.Validation,
) (Round, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f := finder{db: db, tables: tables, configured: w.configured, reported: w.reported}
	found, emptyChildren, err := f.inChildren(ctx)
	if err != nil {
		return Round{}, err
	}
	w.warnOfChildren(emptyChildren)

	if next.DDL != pos.DDL { // DDL has changed the catalog between the two checks
		rewritten, err := f.byRewrite(ctx, pos)
		if err != nil {
			return Round{}, err
		}
		for _, b := range rewritten {
			w.log.Warn("a table was rewritten, probably by a change of its columns; if it was unlogged meanwhile, the rows that it no longer has are lost",
				zap.String("table", b.report.Table))
		}
		found = append(found, rewritten...)
	}

	// Swaps and attachments wait until no snapshot is running. During one, the engine cannot tell which rows it has not
	// read.
	round := Round{Attached: pos.Attached}
	if w.snapshot.Load() == nil {
		swapped, err := f.bySwap(ctx, pos)
		if err != nil {
			return Round{}, err
		}
		var attachedWithRows []bypass
		f.emptyAttachments = w.emptyAttachments
		f.deadline = time.Now().Add(attachProbeTime)
		attachedWithRows, round.Attached, err = f.byAttach(ctx, pos)
		found = slices.Concat(found, swapped, attachedWithRows)
		// If there are findings, report them and drop the error. A later round will meet it again.
		if err != nil && len(found) == 0 {
			return Round{}, err
		}
		// An insert into an empty child leaves no trace in the catalog.
		round.Complete = err == nil && time.Now().Before(f.deadline) && len(emptyChildren) == 0
	}

	for _, b := range found {
		w.reported[b.id] = true
		w.queue.Add(b.report)
	}
	round.Queued = len(found) > 0
	return round, nil
}

// QueueForScan queues the bypasses that a stream would report if it were opened at pos. It omits attached partitions:
// purging and marking recognize the rows of those by themselves, whereas a report would put every row of the table in
// doubt.
func (w *Watch) QueueForScan(ctx context.Context, db *catalog.Conn, pos position.Position, tables []pgsql.Table) error {
	f := finder{db: db, tables: tables, configured: w.configured}
	inChildren, _, err := f.inChildren(ctx)
	if err != nil {
		return err
	}
	rewritten, err := f.byRewrite(ctx, pos)
	if err != nil {
		return err
	}
	swapped, err := f.bySwap(ctx, pos)
	for _, b := range slices.Concat(inChildren, rewritten, swapped) {
		w.queue.Add(b.report)
	}
	return err
}

// QueueForCheck queues the bypasses since the validation of pos, for `outboxd check`. It omits unpublished children,
// which that command reports by itself.
func (w *Watch) QueueForCheck(ctx context.Context, db *catalog.Conn, pos position.Position, tables []pgsql.Table) error {
	f := finder{db: db, tables: tables, configured: w.configured}
	swapped, err := f.bySwap(ctx, pos)
	if err != nil {
		return err
	}
	rewritten, err := f.byRewrite(ctx, pos)
	if err != nil {
		return err
	}
	attached, _, err := f.byAttach(ctx, pos) // what it has found is valid even after an error
	for _, b := range slices.Concat(swapped, rewritten, attached) {
		w.queue.Add(b.report)
	}
	return err
}

// Take removes and returns the queued reports.
func (w *Watch) Take() []database.TableStart { return w.queue.Take() }

// WarnOfDefaultPartitions logs each default partition that has rows, once.
func (w *Watch) WarnOfDefaultPartitions(ctx context.Context, db *catalog.Conn, tables []pgsql.Table) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	filled, err := db.FilledDefaultPartitions(ctx, tables, w.warnedDefaults)
	for _, p := range filled {
		w.warnedDefaults[p.OID] = true
		preflight.Log(w.log, prereq.DefaultPartitionWarning(p))
	}
	return err
}

// warnOfChildren warns of unpublished children that are still empty, at most once an hour for each.
func (w *Watch) warnOfChildren(children []catalog.ChildTable) {
	for _, child := range children {
		if now := time.Now(); now.Sub(w.warnedChildren[child.OID]) >= time.Hour {
			w.warnedChildren[child.OID] = now
			problem, fix := child.Explain()
			w.log.Warn("an outbox table has an empty child whose rows would not be published",
				zap.String("found", problem), zap.Stringer("fix", fix))
		}
	}
}
