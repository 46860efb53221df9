package mysql

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/lease"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// streamer is the part of a Source that holds the lease, validates positions and opens streams.
//
// The lease is a lock on the server, which elects the one instance that publishes. A position names a place in the
// binlog, and lists the tables that are published from there on. A tenant is a table that matches a pattern of
// OUTBOXD_TABLES.
type streamer struct {
	*shared
	capture   captureSource
	lease     *heldLease       // the most recent one, or nil
	retention retentionTracker // used while no stream is open
}

// acquire implements Source.Acquire. While the lease is held, the client is pinned to the address that granted it.
func (s *streamer) acquire(ctx context.Context, waiting func(holder string)) (source.Lease, error) {
	s.client.Pinned = ""
	s.lease = nil
	q, err := s.client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	s.client.Pinned = q.Addr

	checkCtx, cancel := context.WithTimeout(ctx, lease.CheckTimeout)
	defer cancel()
	if err := s.requireStartable(checkCtx, q); err != nil {
		q.Disconnect()
		s.client.Pinned = ""
		return nil, err
	}

	s.lease, err = acquireLease(ctx, s.newLockSession(q), waiting)
	if err != nil {
		s.client.Pinned = ""
		return nil, err
	}
	return s.lease, nil
}

// requireStartable returns an error if the server or a table rules out streaming, and logs lesser problems.
func (s *streamer) requireStartable(ctx context.Context, q *client.Session) error {
	for _, warning := range append(checkProxy(ctx, q), checkEngines(ctx, q, s.named)...) {
		s.log.Warn(warning.Found, zap.Strings("fix", warning.Fix))
	}
	if err := s.checker().requireAll(ctx, q); err != nil {
		return err
	}
	if err := s.validateTenantColumns(ctx, q); err != nil {
		return err
	}
	return s.requireVisibility(ctx, q)
}

// begin implements Source.Begin. It returns the position for a start without a checkpoint.
func (s *streamer) begin(ctx context.Context, first source.First) (source.Position, error) {
	if first.Mode == source.StartResume {
		return "", nothingToResumeError()
	}
	if err := s.requireLogged(ctx); err != nil {
		return "", err
	}
	if err := s.requireUsableTenants(ctx); err != nil {
		return "", err
	}
	at, err := s.snapshots.firstPosition(ctx, first.Mode)
	if err != nil {
		return "", err
	}
	return at.Encode(), nil
}

// open implements Source.Open. It returns the stream of the binlog from a position, preceded by the rest of the
// position's snapshot if that is unfinished.
//
// The configuration may have changed since the position was saved. Say that the position lists the tables a and b:
//
//   - If only a is configured, the stream just has the engine save a position without b.
//   - If a, b and c are configured, the stream goes on with the known tables, a and b, while it adds c.
//
// Either stream then asks to be reopened. If the position has an unfinished snapshot, that is completed first.
func (s *streamer) open(ctx context.Context, from source.Position) (source.Stream, error) {
	if err := s.refreshTables(ctx); err != nil {
		return nil, err
	}
	if pair, adding := snapshot.ParsePair(from); adding {
		return s.openPair(ctx, pair)
	}

	start, err := s.validate(ctx, from)
	if err != nil {
		return nil, err
	}
	start.At, err = s.renames().followRenames(ctx, start)
	if err != nil {
		return nil, err
	}
	if s.canConvertToGTIDs(start.At) {
		warning := fileCheckpointWarning()
		s.log.Warn(warning.Found, zap.String("fix", warning.Fix[0]))
	}

	// Take the tables that are no longer configured, and the dropped tenants, out of the position.
	_, removed := s.tables.Diff(start.At)
	start.At, err = s.pruneDroppedTenants(ctx, s.pruneTables(start.At))
	if err != nil {
		return nil, err
	}
	inSnapshot := start.At.Snapshot != nil
	if !inSnapshot { // another process may have finished a snapshot that this one began
		s.snapshots.progress.Store(nil)
	}
	s.capture.noteUncaptured(start.At) // records which configured tables the position still lacks

	// If the list of tables must change, return a stream that does that.
	known, added := s.tables.Partition(start.At)
	onlyRemoves := len(added) == 0 && len(removed) > 0
	if onlyRemoves && !inSnapshot {
		// Have the shorter list saved at once. Until it is, standbys and commands conclude from the checkpoint that the
		// removed tables are still being published.
		return follow.MoveTo(start.At.Encode()), nil
	}
	tenantStream, err := s.openForTenants(ctx, start, added)
	if err != nil {
		return nil, err
	}
	if tenantStream != nil { // it saves a new pattern, or adds tenants
		return tenantStream, nil
	}
	if len(added) > 0 && !inSnapshot {
		return s.adder().start(ctx, start, added, s.cfg.New)
	}

	addsLater := len(added) > 0 // after the snapshot
	return s.streamKnownTables(ctx, from, start, known, addsLater)
}

// streamKnownTables returns the stream of the tables that start lists: the rest of their snapshot, if there is one, and
// then the binlog. from is the position as it was saved. With addsLater, the stream asks to be reopened after the
// snapshot, so that open can add the new tables.
func (s *streamer) streamKnownTables(
	ctx context.Context,
	from source.Position,
	start position.Start,
	known []sqltext.TableName,
	addsLater bool,
) (source.Stream, error) {
	// view is the transaction that reads the rest of the snapshot, or nil if there is none.
	view, err := s.snapshots.ensureView(ctx, start)
	if err != nil {
		return nil, withSnapshotFix(from, err)
	}
	logStart := start
	logStart.At.Snapshot = nil
	options := streamOptions{lease: s.lease, adding: addsLater, tenants: s.watchTenants(nil)}
	logStream, err := s.reader.forTables(known).openStream(ctx, logStart, options)
	if err != nil {
		return nil, err
	}
	if view == nil {
		return logStream, nil
	}
	return s.snapshots.stream(ctx, start.At, view, afterSnapshot{log: logStream, reopen: addsLater}), nil
}

// openPair is open for a checkpoint that was saved while tables were being added. It has two positions: one for the
// known tables, and one for the added ones.
func (s *streamer) openPair(ctx context.Context, pair snapshot.Pair) (source.Stream, error) {
	known, err := s.validate(ctx, pair.Known)
	if err != nil {
		return nil, err
	}
	added, err := s.validate(ctx, pair.New)
	if err != nil {
		return nil, err
	}

	known.At = s.pruneTables(known.At)
	added.At = s.pruneTables(added.At)
	if added.At.Tables == position.NoTables { // they were all removed again
		return s.open(ctx, known.At.Encode())
	}
	added.At, err = s.pruneDroppedTenants(ctx, added.At)
	if err != nil {
		return nil, err
	}
	s.capture.noteUncaptured(known.At)
	return s.adder().resume(ctx, pair, known, added)
}

// pruneTables returns at without the tables that are no longer configured, and warns about them.
func (s *streamer) pruneTables(at position.Position) position.Position {
	at, removed := s.tables.Prune(at)
	for _, name := range removed {
		s.log.Warn(snapshot.MsgTableRemoved, zap.String("table", name), zap.Stringer("place", at.Coordinates()))
	}
	return at
}

// snapshotProgress implements Source.Snapshot.
func (s *streamer) snapshotProgress() *source.Snapshot { return s.snapshots.progress.Load() }

// queryRetention implements Source.Kept.
func (s *streamer) queryRetention(ctx context.Context, from source.Position) (source.Retention, error) {
	q, err := s.client.Connect(ctx)
	if err != nil {
		return source.Retention{}, err
	}
	defer q.Disconnect()
	return s.retention.update(ctx, q, from)
}
