package bypass

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
)

// attachProbeTime limits how long one round of the monitor examines attached partitions. The next round continues with
// the rest.
const attachProbeTime = time.Second

// Watch looks in the catalog for bypasses: signs that an outbox table has rows which the stream does not deliver.
// The monitor calls it periodically. There are four kinds (see bypass.go):
//
//   - The table has a child table whose rows are not published.
//   - The table was rewritten, and may have been unlogged for a while.
//   - Another table was swapped in under the table's name.
//   - A table that already had rows was attached as a partition.
//
// A tableWatch outlives a stream, so that it reports each finding once.
type Watch struct {
	configured []pgsql.Table
	snapshot   *snapshot.Progress
	log        *zap.Logger
	// queue has the reports for the engine. It cannot be shared with streamer.starts, which has the same type:
	// there, a table's bypass would replace the report that the table has started.
	queue follow.Starts

	mu               sync.Mutex
	reported         map[string]bool      // by bypass.id, under the current lease
	emptyAttachments map[string]bool      // by bypass.id, the attached partitions that brought no rows
	warnedChildren   map[uint32]time.Time // by OID
	warnedDefaults   map[uint32]bool      // default partitions, by OID
}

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

// LeaseAcquired makes the watch report every bypass again. While this instance was not the one that publishes, a
// recovery may have removed a bypass from the checkpoint's list of unpublished rows.
func (w *Watch) LeaseAcquired() {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.reported)
}

// Poll queues the bypasses that have appeared between two checks of the catalog: the one recorded in pos, and
// next. The result attached encodes the attached partitions that have been examined. It belongs in next.Attached.
func (w *Watch) Poll(
	ctx context.Context,
	db *catalog.Conn,
	pos position.Position,
	tables []pgsql.Table,
	next position.Validation,
) (attached string, anyQueued bool, _ error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f := finder{db: db, tables: tables, configured: w.configured, reported: w.reported}
	found, emptyChildren, err := f.inChildren(ctx)
	if err != nil {
		return "", false, err
	}
	w.warnOfChildren(emptyChildren)

	if next.DDL != pos.DDL { // DDL has changed the catalog between the two checks
		rewritten, err := f.byRewrite(ctx, pos)
		if err != nil {
			return "", false, err
		}
		w.warnOfRewrittenTables(rewritten)
		found = append(found, rewritten...)
	}

	// Swaps and attachments wait until no snapshot is running. During one, the engine cannot tell which rows it has not
	// read.
	attached = pos.Attached
	if snapshotRunning := w.snapshot.Load() != nil; !snapshotRunning {
		swapped, err := f.bySwap(ctx, pos)
		if err != nil {
			return "", false, err
		}
		var attachedWithRows []finding
		f.emptyAttachments = w.emptyAttachments
		f.deadline = time.Now().Add(attachProbeTime)
		attachedWithRows, attached, err = f.byAttach(ctx, pos)
		found = slices.Concat(found, swapped, attachedWithRows)
		// If there are findings, report them and drop the error. A later round will meet it again.
		if err != nil && len(found) == 0 {
			return "", false, err
		}
	}

	for _, b := range found {
		w.reported[b.id] = true
		w.queue.Add(b.report)
	}
	return attached, len(found) > 0, nil
}

// QueueForScan queues the bypasses that a stream would report if it were opened at pos. It omits attached
// partitions: purging and marking recognize the rows of those by themselves, whereas a report would put every row of
// the table in doubt.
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

// QueueForCheck looks for bypasses, which are ways for rows to reach an outbox table without being in the log:
// another table was swapped in under its name, it was rewritten, or a partition with rows was attached to it. It finds
// those since pos was last checked against the catalog.
//
// A bypass is not returned as an error. Its report is queued, and the caller of checkResume gets it from Source.Starts.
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
func (w *Watch) Take() []source.TableStart { return w.queue.Take() }

// WarnOfDefaultPartitions logs each default partition that has rows, once.
func (w *Watch) WarnOfDefaultPartitions(ctx context.Context, db *catalog.Conn, tables []pgsql.Table) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	filled, err := db.FilledDefaultPartitions(ctx, tables, w.warnedDefaults)
	for _, p := range filled {
		w.warnedDefaults[p.OID] = true
		warning := prereq.DefaultPartitionWarning(p)
		w.log.Warn(warning.Found, zap.String("fix", warning.Fix[0]))
	}
	return err
}

func (w *Watch) warnOfRewrittenTables(rewritten []finding) {
	for _, b := range rewritten {
		w.log.Warn("a table was rewritten, probably by a change of its columns; if it was unlogged meanwhile, the rows that it no longer has are lost",
			zap.String("table", b.report.Table))
	}
}

// warnOfChildren warns of unpublished children that are still empty, at most once an hour for each.
func (w *Watch) warnOfChildren(children []catalog.ChildTable) {
	for _, child := range children {
		if now := time.Now(); now.Sub(w.warnedChildren[child.OID]) >= time.Hour {
			w.warnedChildren[child.OID] = now
			problem, fix := child.Explain()
			w.log.Warn("an outbox table has an empty child whose rows would not be published",
				zap.String("found", problem), zap.String("fix", fix))
		}
	}
}
