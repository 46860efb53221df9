package stream

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
	"github.com/outboxd/outboxd/source/snapshot"
)

// tableAdder opens the streams that add tables to a running connector. A position lists the tables whose rows were
// delivered up to it, the known tables. Say that it lists table A, and B is now configured too:
//
//  1. A keeps streaming. Meanwhile B gets a start position, say 100, as on a first start. It also gets a view.
//  2. B's existing rows are published beside A's stream (snapshot.Merge). When they are done, A has reached 150.
//  3. The binlog is read again from 100 to 150, without A's rows (snapshot.CatchUp). Both then share one position.
//
// Until then the checkpoint holds both positions, as a snapshot.Pair: Known is that of A, and New is that of B.
type tableAdder struct{ *Streamer }

// openListed streams, from the binlog, the tables that the position in from lists. adding are the tables that a
// snapshot reads meanwhile, or nil. delivered selects the rows to omit, or is nil.
func (a tableAdder) openListed(
	ctx context.Context,
	from position.Start,
	adding []sqltext.TableName,
	delivered *txn.Delivered,
) (database.Stream, error) {
	tables, _ := a.Tables.Partition(from.At)
	return a.openLog(ctx, from, logOptions{tables: tables, adding: true, elsewhere: adding, delivered: delivered})
}

// start begins adding tables to a connector at from. configured says what happens to their existing rows.
func (a tableAdder) start(
	ctx context.Context,
	from position.Start,
	tables []sqltext.TableName,
	configured source.Start,
) (database.Stream, error) {
	added := a.Snapshots.ForTables(tables)
	mode, err := added.ChooseStart(ctx, configured)
	if err != nil {
		return nil, err
	}
	retryUnlessFault := func(err error) bool { return fault.As(err) == nil }
	return a.merge(ctx, from, added, mode, retryUnlessFault)
}

// startTenants is start for tenants that have appeared. Any failure ends the stream, so that the next stream examines
// the tenants again.
func (a tableAdder) startTenants(
	ctx context.Context,
	from position.Start,
	tenants []sqltext.TableName,
) (database.Stream, error) {
	for _, t := range tenants {
		a.Tables.Roster.NoteStarted(t)
		a.Log.Info(follow.MsgJoined, zap.Stringer("table", t))
	}
	added := a.Snapshots.ForTenants(tenants)
	neverRetry := func(error) bool { return false }
	return a.merge(ctx, from, added, source.StartSnapshot, neverRetry)
}

// merge is steps 1 and 2. It streams the known tables, and beside them finds the start of the added ones and publishes
// their existing rows. The search for that start is repeated while its error is retryable.
func (a tableAdder) merge(
	ctx context.Context,
	from position.Start,
	added *mysnapshot.Snapshotter,
	mode source.Start,
	retryable func(error) bool,
) (database.Stream, error) {
	tables := added.Tables()
	a.Snapshots.CloseView() // of any earlier snapshot
	logStream, err := a.openListed(ctx, from, tables, nil)
	if err != nil {
		return nil, err
	}
	a.Log.Info(snapshot.MsgAddingTables, zap.Stringers("tables", tables), zap.String("start", string(mode)))

	// findStart returns the start position of the added tables, and a stream of their existing rows or nil.
	findStart := func(ctx context.Context) (source.Position, database.Stream, error) {
		at, err := added.FirstPosition(ctx, mode)
		if err != nil {
			return "", nil, err
		}
		a.Log.Info(snapshot.MsgTablesAdded,
			zap.Stringers("tables", tables),
			zap.Stringer("place", at.Coordinates()),
			zap.Bool("rows_to_publish", at.Snapshot != nil))
		// a.Snapshots outlives this stream, so the next one can continue with the view.
		view := a.Snapshots.AdoptView(added)
		if at.Snapshot == nil { // there are no rows to publish
			return at.Encode(), nil, nil
		}
		return at.Encode(), a.Snapshots.Stream(ctx, at, view, mysnapshot.After{}), nil
	}
	boundary := snapshot.RetryBoundary(findStart, retryable, a.Log)
	pair := snapshot.Pair{Known: from.At.Encode()} // New is empty until findStart has returned
	// The log end is unknown, so it is "".
	return snapshot.Merge(pair, logStream, boundary, position.AtOrAfter, ""), nil
}

// resume continues adding tables from a checkpoint that holds pair. known is pair.Known after validation, and added is
// pair.New.
func (a tableAdder) resume(
	ctx context.Context,
	pair snapshot.Pair,
	known, added position.Start,
) (database.Stream, error) {
	// Step 2 is over when the existing rows are published and the known tables have reached the added ones' start.
	if added.At.Snapshot == nil && position.AtOrAfter(pair.Known, pair.New) {
		return a.catchUp(ctx, known.At, added)
	}

	view, err := a.Snapshots.EnsureView(ctx, added)
	if err != nil {
		return nil, err
	}
	// Merge must find out when the stream has caught up. On a busy server that lags or whose clock is off, the stream
	// may never report that, so Merge also gets the current end of the binlog.
	end, err := a.Tables.CurrentPosition(ctx)
	if err != nil {
		return nil, err
	}
	adding, _ := a.Tables.Partition(added.At)
	logStream, err := a.openListed(ctx, known, adding, nil)
	if err != nil {
		return nil, err
	}

	boundary := func(ctx context.Context) (source.Position, database.Stream, error) {
		if view == nil { // no existing rows are left to publish
			return added.At.Encode(), nil, nil
		}
		return added.At.Encode(), a.Snapshots.Stream(ctx, added.At, view, mysnapshot.After{}), nil
	}
	from := snapshot.Pair{Known: known.At.Encode(), New: added.At.Encode()}
	return snapshot.Merge(from, logStream, boundary, position.AtOrAfter, end.Encode()), nil
}

// catchUp is step 3. It reads the binlog from the added tables' position up to that of the known tables.
func (a tableAdder) catchUp(ctx context.Context, known position.Position, added position.Start) (database.Stream, error) {
	a.Snapshots.CloseView()
	added.At = added.At.WithTablesOf(known)

	listed, _ := a.Tables.Partition(known)
	isKnown := map[sqltext.TableName]bool{}
	for _, t := range listed {
		isKnown[a.Tables.Server.BinlogName(t)] = true
	}
	delivered := txn.DeliveredBefore(known, func(t *source.Table) bool { return isKnown[session.NameOf(t)] })

	logStream, err := a.openListed(ctx, added, nil, delivered)
	if err != nil {
		return nil, err
	}
	from := snapshot.Pair{Known: known.Encode(), New: added.At.Encode()}
	// CatchUp needs no filter of its own, because logStream already omits the delivered rows.
	return snapshot.CatchUp(from, logStream, position.AtOrAfter, nil), nil
}
