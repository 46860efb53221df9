package postgres

import (
	"context"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/visibility"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
)

const (
	// Before minVisibilityVersion, pg_xact_status reports a commit that is not visible yet.
	minVisibilityVersion = 140005
	// snapshotLifetime is how long visibilityGate.known is used. It is far too short for transaction IDs to wrap
	// around, which would make new ones look old.
	snapshotLifetime = time.Minute
)

// visibilityGate holds back each batch until other sessions can see its transactions. A commit is in the WAL before it
// is visible, so a consumer could otherwise get an event and not find its data. Commits do not become visible in the
// order of the WAL, so the gate tests every one.
type visibilityGate struct {
	visibility.Waiter
	xids   pgoutput.XIDQueue
	dialer dialer
	db     *catalog.Conn // opened on demand

	heldBatch source.Batch // valid while pending is not empty; it outlives a canceled call to next
	pending   []uint32     // the transactions of heldBatch that may not be visible yet

	// known is the server's MVCC snapshot from the last query. The transactions that it sees need no further query.
	// While the stream works through a backlog, that is all of them.
	known   catalog.Snapshot
	knownAt time.Time
}

// newVisibilityGate returns nil unless cfg requires a gate.
func (gs gates) newVisibilityGate() *visibilityGate {
	if !gs.cfg.WaitForVisibility {
		return nil
	}
	return &visibilityGate{Waiter: visibility.Waiter{Fix: standbyFix, Log: gs.log}, dialer: gs.dialer}
}

// queue returns where the decoder must put transaction IDs. It is nil if g is.
func (g *visibilityGate) queue() *pgoutput.XIDQueue {
	if g == nil {
		return nil
	}
	return &g.xids
}

// next returns the next batch from read, once it is visible.
func (g *visibilityGate) next(
	ctx context.Context,
	read func(context.Context) (source.Batch, error),
) (source.Batch, error) {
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
	return false, requireVisibilitySettings(ctx, g.db, g.dialer.client.Application)
}

func (g *visibilityGate) connect(ctx context.Context) (err error) {
	if g.db == nil || g.db.IsClosed() { // canceling a query closes it
		// Planning the query each time would cost more than running it.
		g.db, err = g.dialer.connect(ctx, map[string]string{"plan_cache_mode": "force_generic_plan"})
	}
	return err
}

func (g *visibilityGate) close() {
	if g != nil && g.db != nil {
		g.db.Close()
	}
}

// awaitSlotSnapshot returns when other sessions can see everything in a new slot's snapshot, if cfg requires that.
// The server builds that snapshot from the WAL, so it includes commits that are not visible yet.
func (gs gates) awaitSlotSnapshot(ctx context.Context, slot replconn.CreatedSlot) error {
	g := gs.newVisibilityGate()
	if g == nil {
		return nil
	}
	defer g.close()
	if err := g.connect(ctx); err != nil {
		return err
	}
	current, err := g.db.ReadSnapshot(ctx)
	if err != nil {
		return err
	}
	if err := importSnapshot(ctx, g.db, slot.Snapshot); err != nil {
		return err
	}
	exported, err := g.db.ReadSnapshot(ctx)
	if err != nil {
		return err
	}
	if _, err := g.db.Exec(ctx, "COMMIT"); err != nil {
		return client.Wrap(err, "leave the slot's snapshot")
	}
	g.pending = exported.Ahead(current) // the transactions that the slot's snapshot sees, but other sessions did not
	return g.Await(ctx, g.probe)
}

// requireVisibility returns a fault if cfg requires waiting for visibility, but the server does not allow it.
func (in *inspector) requireVisibility(ctx context.Context, db *catalog.Conn) error {
	if !in.cfg.WaitForVisibility {
		return nil
	}
	if err := requireVisibilitySettings(ctx, db, in.dialer.client.Application); err != nil {
		return err
	}
	// Run the gate's query without any transaction, to test the privileges. It calls pg_sleep only when it has to wait,
	// so that function needs a test of its own.
	_, err := db.AwaitVisible(ctx, nil)
	if err == nil {
		_, err = db.Exec(ctx, "SELECT pg_sleep(0)")
	}
	if client.PermissionDenied(err) {
		const functions = "pg_sleep, pg_xact_status, pg_current_snapshot, pg_snapshot_xmax, pg_snapshot_xip, pg_visible_in_snapshot"
		return fault.Config(fault.CodeGrantMissing,
			"GRANT EXECUTE ON FUNCTION "+functions+" TO "+pgsql.Quote(db.Role()), err,
			"OUTBOXD_WAIT_FOR_VISIBILITY is set, but role %q may not call the functions that it needs", db.Role())
	}
	return err
}

// requireVisibilitySettings returns a fault if the server is too old, or counts outboxd as a synchronous standby.
func requireVisibilitySettings(ctx context.Context, db *catalog.Conn, application string) error {
	settings, err := db.ReadSettings(ctx)
	switch {
	case err != nil:
		return err
	case settings.Version < minVisibilityVersion:
		return fault.Config(fault.CodeServerSetting, "upgrade the server to PostgreSQL 14.5 or later", nil,
			"OUTBOXD_WAIT_FOR_VISIBILITY is set, but PostgreSQL 14.%d reports commits before they are visible",
			settings.Version%10000)
	case !settings.CountsAsStandby(application):
		return nil
	}
	match, err := standbyMatchWarning(ctx, db)
	if err != nil {
		return err
	}
	return fault.Config(fault.CodeServerSetting, match.Fix[0], nil,
		"OUTBOXD_WAIT_FOR_VISIBILITY is set, but synchronous_standby_names matches outboxd, so a commit and outboxd could wait for each other forever")
}
