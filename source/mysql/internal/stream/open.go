package stream

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Open returns the stream of the binlog from a position, preceded by the rest of the position's snapshot if that is
// unfinished.
//
// The configuration may have changed since the position was saved. Say that the position lists the tables a and b:
//
//   - If only a is configured, the stream just has the engine save a position without b.
//   - If a, b and c are configured, the stream goes on with the known tables, a and b, while it adds c.
//
// Either stream then asks to be reopened. If the position has an unfinished snapshot, that is completed first.
func (s *Streamer) Open(ctx context.Context, from source.Position) (database.Stream, error) {
	defer s.Client.ReuseSessions()() // the session that has validated the position becomes the dump
	if err := s.Tables.Refresh(ctx); err != nil {
		return nil, err
	}
	engines, err := s.Inspector.InspectEngines(ctx)
	if err != nil {
		return nil, err
	}
	for _, warning := range engines.Warnings {
		preflight.Log(s.Log, warning)
	}
	if err := s.checkReplica(ctx); err != nil {
		return nil, err
	}
	if pair, adding := snapshot.ParsePair(from); adding {
		return s.openPair(ctx, pair)
	}

	start, err := s.validator.Validate(ctx, from)
	if err != nil {
		return nil, err
	}
	start.At, err = s.validator.FollowRenames(ctx, start)
	if err != nil {
		return nil, err
	}
	if s.Tables.CanConvertToGTIDs(start.At) {
		preflight.Log(s.Log, prereq.FileCheckpointWarning())
	}

	// Take the tables that are no longer configured, and the dropped tenants, out of the position.
	_, removed := s.Tables.Diff(start.At)
	start.At, err = s.Tables.PruneDroppedTenants(ctx, s.pruneTables(start.At))
	if err != nil {
		return nil, err
	}
	inSnapshot := start.At.Snapshot != nil
	if !inSnapshot { // another process may have finished a snapshot that this one began
		s.Snapshots.Progress.Store(nil)
	}
	s.capture.noteUncaptured(start.At)

	// If the list of tables must change, return a stream that does that.
	known, added := s.Tables.Partition(start.At)
	added = session.Except(added, engines.Unfit) // they wait, once the position has their pattern
	if len(added) == 0 && len(removed) > 0 && !inSnapshot {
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
		return tableAdder{s}.start(ctx, start, added, s.New)
	}

	addsLater := len(added) > 0 // after the snapshot
	return s.streamKnownTables(ctx, from, start, known, addsLater)
}

// streamKnownTables returns the stream of the tables that start lists: the rest of their snapshot, if there is one, and
// then the binlog. from is the position as it was saved. With addsLater, the stream asks to be reopened after the
// snapshot, so that Open can add the new tables.
func (s *Streamer) streamKnownTables(
	ctx context.Context,
	from source.Position,
	start position.Start,
	known []sqltext.TableName,
	addsLater bool,
) (database.Stream, error) {
	view, err := s.Snapshots.EnsureView(ctx, start)
	if err != nil {
		return nil, mysnapshot.WithSnapshotFix(from, err)
	}
	logStart := start
	logStart.At.Snapshot = nil
	logStream, err := s.openLog(ctx, logStart, logOptions{tables: known, adding: addsLater})
	if err != nil {
		return nil, err
	}
	if view == nil { // there is no unfinished snapshot
		return logStream, nil
	}
	return s.Snapshots.Stream(ctx, start.At, view, mysnapshot.After{Log: logStream, Reopen: addsLater}), nil
}

// logOptions says what a stream of the binlog reads.
type logOptions struct {
	tables    []sqltext.TableName
	adding    bool                // tables are being added, so the stream must report its position even without rows
	elsewhere []sqltext.TableName // the tables that a snapshot reads meanwhile, or nil
	delivered *txn.Delivered      // rows to omit, or nil
}

// openLog streams the binlog from a validated start. ctx limits only the opening.
func (s *Streamer) openLog(ctx context.Context, from position.Start, opts logOptions) (database.Stream, error) {
	watch := s.watchTenants(opts.elsewhere)
	c := s.Client.Clone()
	reader := s.Reader.ForTables(opts.tables)
	reader.Client = c
	reader.Decoding.Delivered = opts.delivered
	if watch != nil {
		reader.Decoding.Tenants = txn.TenantConfig{Selector: watch.selector, Observer: watch, Adding: watch.adding}
	}

	streamCtx, cancel := context.WithCancel(context.Background())
	d, err := reader.OpenStream(ctx, streamCtx, from)
	if err != nil {
		cancel()
		return nil, err
	}
	d.Decoder.Lookup.RequireTransactions = s.Inspector.EngineTest(streamCtx, c.Catalog())
	if s.lease != nil {
		d.HoldsLease = s.lease.Valid
	}

	// The producer reads the dump into batches. The monitor queries the server over a connection of its own.
	p := &producer{client: c, dump: d, tenants: watch, adding: opts.adding, idleInterval: s.IdleInterval, awaited: s.Awaited}
	if s.WaitForVisibility {
		p.gate = newVisibilityGate(c, d.Decoder, s.Log)
	}
	m := &monitor{
		client:       c.Clone(),
		lease:        s.lease,
		clock:        &p.clock,
		reached:      &p.reached,
		replica:      s.watchReplica(&p.lastWriter),
		log:          s.Log,
		awaitsMove:   s.isOnFormerPrimary(),
		firstConfirm: make(chan struct{}),
	}
	return startStream(streamCtx, cancel, p, m), nil
}

// openPair is Open for a checkpoint that was saved while tables were being added.
func (s *Streamer) openPair(ctx context.Context, pair snapshot.Pair) (database.Stream, error) {
	known, err := s.validator.Validate(ctx, pair.Known)
	if err != nil {
		return nil, err
	}
	added, err := s.validator.Validate(ctx, pair.New)
	if err != nil {
		return nil, err
	}

	known.At = s.pruneTables(known.At)
	added.At = s.pruneTables(added.At)
	if added.At.Tables == position.NoTables { // they were all removed again
		return s.Open(ctx, known.At.Encode())
	}
	added.At, err = s.Tables.PruneDroppedTenants(ctx, added.At)
	if err != nil {
		return nil, err
	}
	s.capture.noteUncaptured(known.At)
	return tableAdder{s}.resume(ctx, pair, known, added)
}

// openForTenants returns a stream that saves a new pattern or adds waiting tenants. If neither is due, it returns nil,
// and the caller goes on to open a stream itself.
//
// added are the tables that are new in the configuration, rather than in the database. The caller adds them, as
// OUTBOXD_START says, before any waiting tenant is added here.
func (s *Streamer) openForTenants(
	ctx context.Context,
	start position.Start,
	added []sqltext.TableName,
) (database.Stream, error) {
	at := start.At
	selector := s.Tables.Selector()
	switch {
	case selector == nil: // there is no pattern
		return nil, nil
	case s.Tables.IncludesTenant(added): // a new pattern already has tenants, which the caller adds
		return nil, s.Inspector.RequireUsableTenants(ctx)
	case at.Patterns != selector.Encode(): // the patterns have changed but add no tenant, so only save them
		at.Patterns = selector.Encode()
		return follow.MoveTo(at.Encode()), nil
	case len(added) > 0 || at.Snapshot != nil: // the added tables or the unfinished snapshot go first
		return nil, nil
	}

	// Add those of the waiting tenants that can start now.
	waiting := position.DecodeNames(at.Waiting, selector)
	started := position.DecodeNames(at.Tables, selector)
	ready, err := s.Inspector.Examiner().ExamineWaiting(ctx, waiting, len(started))
	if err != nil {
		return nil, err
	}
	if len(ready) == 0 {
		return nil, nil
	}
	return tableAdder{s}.startTenants(ctx, start, ready)
}

// pruneTables returns at without the tables that are no longer configured, and warns about them.
func (s *Streamer) pruneTables(at position.Position) position.Position {
	at, removed := s.Tables.Prune(at)
	for _, name := range removed {
		s.Log.Warn(snapshot.MsgTableRemoved, zap.String("table", name), zap.Stringer("place", at.Coordinates()))
	}
	return at
}
