package stream

import (
	"context"
	"fmt"

	"github.com/jackc/pglogrepl"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/provision"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/snapshot"
)

// noLogEnd is the logEnd argument of snapshot.Merge for a WAL stream, which reports by itself that it has caught up.
const noLogEnd source.Position = ""

// addTables starts reading the tables in added. Finding their boundary and publishing their rows can both take long, so
// the known tables go on meanwhile:
//
//  1. The publication is altered, and the WAL is streamed for the known tables.
//  2. A temporary slot is created. That waits for all open transactions, so every transaction that commits after the
//     slot's LSN began with the tables in the publication. The slot also exports a snapshot at that LSN, the boundary.
//  3. The rows in that snapshot are published alongside the stream (snapshot.Merge).
//  4. A new session reads the WAL again from the boundary (snapshot.CatchUp). Before 15.13, 16.9 and 17.5, an existing
//     session does not reliably see a table that is added to its publication.
//
// Until step 4 is done, the checkpoint holds a pair. The connector's slot is confirmed only up to the earlier of its
// two positions, so each step can be repeated.
func (o *opener) addTables(ctx context.Context, known position.Position, added []pgsql.Table) (database.Stream, error) {
	// If a tenant appears under a pattern that the connector already follows, all its rows are published, whatever
	// OUTBOXD_START and the snapshot filter say. Such tenants are never added together with tables that are new in the
	// configuration, so the first table speaks for all.
	start := o.Config.New
	areNewTenants := o.DB.Tenants.Within(known.Patterns).Has(added[0])
	if areNewTenants {
		start = source.StartSnapshot
	}
	o.Snapshots.SetFiltered(!areNewTenants)
	plan, err := o.Snapshots.PlanAddedTables(ctx, o.DB, added, start)
	if err != nil {
		return nil, err
	}

	if err := o.provisioner.AddToPublication(ctx, added); err != nil {
		return nil, err
	}
	o.Snapshots.CloseView()
	wal, err := o.openLog(ctx, known, known.LSN)
	if err != nil {
		return nil, err
	}
	o.Log.Info(snapshot.MsgAddingTables, zap.Stringers("tables", added), zap.String("start", string(plan.Mode)))

	finder := boundaryFinder{
		gates:     o.gates,
		plan:      plan,
		dialer:    o.dialer,
		snapshots: o.Snapshots,
		starts:    o.starts,
		log:       o.Log,
	}
	retryable := func(err error) bool { return fault.As(err) == nil || client.NoFreeWalsender(err) }
	find := finder.find
	if areNewTenants {
		find = o.tenants.withRosterUpdates(added, find)
	}
	boundary := snapshot.RetryBoundary(find, retryable, o.Log)
	return snapshot.Merge(snapshot.Pair{Known: known.Encode()}, wal, boundary, position.AtOrAfter, noLogEnd), nil
}

// resumeAddingTables continues with step 3 or 4 of addTables.
func (o *opener) resumeAddingTables(ctx context.Context, pair snapshot.Pair) (database.Stream, error) {
	// Each half of a pair lists its own tables.
	known, _, err := o.loadRestricted(ctx, pair.Known)
	if err != nil {
		return nil, err
	}
	added, _, err := o.loadRestricted(ctx, pair.New)
	if err != nil {
		return nil, err
	}
	if len(session.ListedTables(added)) == 0 { // they have all been removed again
		return o.open(ctx, known.Encode())
	}

	known, err = o.validateAndClaim(ctx, known)
	if err != nil {
		return nil, err
	}
	added, err = o.validateAndClaim(ctx, added)
	if err != nil {
		return nil, err
	}
	// Step 3 goes on until the snapshot is done and the known tables have reached the boundary.
	if added.Snapshot == nil && known.LSN >= added.LSN {
		return o.catchUp(ctx, known, added)
	}

	confirmed := min(known.LSN, added.LSN)
	var rows database.Stream
	if added.Snapshot != nil {
		if err := o.resumeSnapshot(ctx, added, confirmed); err != nil {
			return nil, err
		}
		rows = snapshot.Start(o.Snapshots.StreamConfig(ctx, o.DB, added))
	}
	wal, err := o.openLog(ctx, known, confirmed)
	if err != nil {
		if rows != nil {
			_ = rows.Close(ctx)
		}
		return nil, err
	}
	from := snapshot.Pair{Known: known.Encode(), New: added.Encode()}
	storedBoundary := func(context.Context) (source.Position, database.Stream, error) { return from.New, rows, nil }
	return snapshot.Merge(from, wal, storedBoundary, position.AtOrAfter, noLogEnd), nil
}

// catchUp performs step 4 of addTables. Suppose that the added tables start at LSN 100, and the known tables have been
// published up to 150. One stream then reads all tables from 100, and omits the known tables' rows that committed
// before 150.
func (o *opener) catchUp(ctx context.Context, known, added position.Position) (database.Stream, error) {
	addedTables := pgsql.Set(pgsql.Except(session.ListedTables(added), session.ListedTables(known)))
	all := added.Including(known)
	o.Snapshots.CloseView()
	wal, err := o.openLog(ctx, all, all.LSN)
	if err != nil {
		return nil, err
	}

	// delivered reports whether a row is one of those to omit. It parses the commit LSN only once for each transaction.
	var lastTx *source.Tx
	var beforeKnown bool // lastTx committed before known.LSN
	delivered := func(r *source.Row) bool {
		if r.Tx != lastTx {
			commit, err := pglogrepl.ParseLSN(r.Tx.ID) // a transaction's ID is its commit LSN
			lastTx = r.Tx
			beforeKnown = err == nil && commit < known.LSN
		}
		return beforeKnown && !addedTables[pgsql.Table(r.Table.TableName)]
	}
	from := snapshot.Pair{Known: known.Encode(), New: all.Encode()}
	return snapshot.CatchUp(from, wal, position.AtOrAfter, delivered), nil
}

// boundaryFinder performs step 2 of addTables, on the merged stream's goroutine.
type boundaryFinder struct {
	gates     gates
	plan      pgsnapshot.Plan
	dialer    session.Dialer
	snapshots *pgsnapshot.Snapshotter
	starts    *follow.Starts
	log       *zap.Logger
}

// find is a snapshot.Boundary. It returns the position at which the added tables start, and a stream of the rows that
// they have there, or nil if none are to be published.
func (f boundaryFinder) find(ctx context.Context) (source.Position, database.Stream, error) {
	c, err := f.dialer.ConnectBoth(ctx)
	if err != nil {
		return "", nil, err
	}
	defer c.Close()
	pos, err := f.locate(ctx, c)
	if err != nil {
		return "", nil, err
	}
	f.log.Info(snapshot.MsgTablesAdded, zap.Stringers("tables", f.plan.Tables), zap.Stringer("lsn", pos.LSN),
		zap.Bool("rows_to_publish", pos.Snapshot != nil))
	if pos.Snapshot == nil {
		return pos.Encode(), nil, nil
	}
	return pos.Encode(), snapshot.Start(f.snapshots.StreamConfig(ctx, c.DB, pos)), nil
}

// locate creates the temporary slot, and returns the position at which the added tables start.
func (f boundaryFinder) locate(ctx context.Context, c session.Conns) (pos position.Position, err error) {
	pub, err := c.DB.ReadPublication(ctx, f.plan.Tables)
	if err != nil {
		return pos, err
	}
	if pub == nil || pub.Missing(f.plan.Tables) != "" {
		return pos, fmt.Errorf("publication %q was altered while tables were being added", c.DB.Publication)
	}

	f.terminateStaleWalsender(ctx, c)
	stopLogging := provision.LogBlockers(ctx, c.DB, c.Repl.PID(), f.log)
	slot, err := c.Repl.CreateTemporarySlot(ctx)
	stopLogging()
	if err != nil {
		return pos, client.Wrap(err, "find the start position of the new tables")
	}
	if err := f.gates.awaitSlotStart(ctx, slot); err != nil {
		return pos, err
	}

	pos, err = resume.ValidatedPosition(ctx, c.DB, c.Repl.Identity, pub, f.plan.Tables)
	if err != nil {
		return pos, err
	}
	pos.LSN = slot.Start
	var starts []database.TableStart
	pos.Snapshot, starts, err = f.plan.Apply(ctx, f.dialer, c.DB, slot)
	if err != nil {
		return pos, err
	}
	f.starts.Add(starts...)
	return pos, nil
}

// terminateStaleWalsender cleans up after a process that was killed while it created its temporary slot. The walsender
// of that process is still waiting for open transactions to end.
func (f boundaryFinder) terminateStaleWalsender(ctx context.Context, c session.Conns) {
	_, err := c.DB.Exec(ctx, `SELECT pg_terminate_backend(s.active_pid)
		FROM pg_replication_slots s JOIN pg_stat_activity a ON a.pid = s.active_pid
		WHERE s.temporary AND s.slot_name LIKE 'outboxd\_new\_%' AND a.application_name = $1 AND a.pid <> $2`,
		f.dialer.Client.Application, c.Repl.PID())
	if err != nil {
		f.log.Debug("cannot terminate the walsender of a previous session", zap.Error(err))
	}
}
