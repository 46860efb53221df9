package stream

import (
	"context"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/visibility"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// snapshotLifetime is how long visibilityGate.known is used. It is far too short for transaction IDs to wrap around,
// which would make new ones look old.
const snapshotLifetime = time.Minute

// visibilityGate holds back each batch until other sessions can see its transactions. A commit is in the WAL before it
// is visible, so a consumer could otherwise get an event and not find its data. Commits do not become visible in the
// order of the WAL, so the gate tests every one.
type visibilityGate struct {
	visibility.Waiter
	xids   pgoutput.XIDQueue
	dialer session.Dialer
	db     *catalog.Conn // opened on demand

	heldBatch source.Batch // valid while pending is not empty; it outlives a canceled call to next
	pending   []uint32     // the transactions of heldBatch that may not be visible yet

	// known is the server's MVCC snapshot from the last query. The transactions that it sees need no further query.
	// While the stream works through a backlog, that is all of them.
	known   catalog.Snapshot
	knownAt time.Time
}

// queue returns where the decoder must put transaction IDs. It is nil if g is.
func (g *visibilityGate) queue() *pgoutput.XIDQueue {
	if g == nil {
		return nil
	}
	return &g.xids
}

// next returns the next batch from read, once it is visible.
func (g *visibilityGate) next(ctx context.Context, read func(context.Context) (source.Batch, error)) (source.Batch, error) {
	if len(g.pending) == 0 {
		b, err := read(ctx)
		if err != nil {
			return source.Batch{}, err
		}
		g.heldBatch = b
		g.pending = g.xids.Take(b)
		if time.Since(g.knownAt) < snapshotLifetime {
			g.pending = slices.DeleteFunc(g.pending, g.known.Sees)
		}
	}
	if len(g.pending) > 0 {
		if err := g.Await(ctx, g.probe); err != nil {
			return source.Batch{}, err
		}
	}
	b := g.heldBatch
	g.heldBatch = source.Batch{}
	g.pending = nil
	return b, nil
}

// probe reports whether all pending transactions are visible.
func (g *visibilityGate) probe(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, visibility.QueryTimeout)
	defer cancel()
	if err := g.connect(ctx); err != nil {
		return false, err
	}
	result, err := g.db.AwaitVisible(ctx, g.pending)
	if err != nil {
		return false, err
	}
	g.known = result.Before
	g.knownAt = time.Now()
	if result.Visible {
		return true, nil
	}
	// The settings may have changed, so that the server counts outboxd as a synchronous standby. The commit then waits
	// for this stream, which waits for the commit. Ending the stream with an error lets a real standby take its place.
	return false, prereq.RequireVisibilitySettings(ctx, g.db, g.dialer.Client.Application)
}

func (g *visibilityGate) connect(ctx context.Context) (err error) {
	if g.db == nil || g.db.IsClosed() { // canceling a query closes it
		// Planning the query each time would cost more than running it.
		g.db, err = g.dialer.Connect(ctx, map[string]string{"plan_cache_mode": "force_generic_plan"})
	}
	return err
}

func (g *visibilityGate) close() {
	if g != nil && g.db != nil {
		g.db.Close()
	}
}
