package mysql

import (
	"cmp"
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/lease"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/txn"
)

// streamer is the part of a Source that holds the lease, validates positions and opens streams.
//
// The lease is a lock on the server, which elects the one instance that publishes. A position names a place in the
// binlog, and lists the tables that are published from there on. A tenant is a table that matches a pattern of
// OUTBOXD_TABLES.
type streamer struct {
	name              string
	newTables         source.Start
	idleInterval      time.Duration
	waitForVisibility bool
	log               *zap.Logger

	client    *client.Client
	tables    *outboxTables
	reader    binlogReader
	snapshots *snapshotter
	require   *checker
	validator *validator
	capture   captureSource

	lease      *heldLease       // the most recent one, or nil
	labelLocks []string         // the user locks that accompany the lease; see leaseLabels
	retention  retentionTracker // used while no stream is open
}

// streamerConfig has a streamer's settings, which the public mysql.Config documents, and the parts that it uses.
type streamerConfig struct {
	Name              string
	New               source.Start
	IdleInterval      time.Duration
	WaitForVisibility bool
	Log               *zap.Logger

	Client    *client.Client
	Tables    *outboxTables
	Reader    binlogReader
	Snapshots *snapshotter
	Require   *checker
}

// newStreamer returns a streamer without connecting.
func newStreamer(cfg streamerConfig) *streamer {
	s := &streamer{
		name:              cfg.Name,
		newTables:         cfg.New,
		idleInterval:      cmp.Or(cfg.IdleInterval, idleInterval),
		waitForVisibility: cfg.WaitForVisibility,
		log:               cfg.Log,
		client:            cfg.Client,
		tables:            cfg.Tables,
		reader:            cfg.Reader,
		snapshots:         cfg.Snapshots,
		require:           cfg.Require,
		capture:           captureSource{CaptureTracker: follow.NewCaptureTracker(contentsOf), tables: cfg.Tables},
	}
	s.validator = &validator{
		Client:     cfg.Client,
		Tables:     cfg.Tables,
		Reader:     cfg.Reader,
		Log:        cfg.Log,
		CheckLease: func() error { return s.lease.cancelIfUnfit(s.client) },
	}
	return s
}

// Validate returns an error if Open could not resume at a position.
func (s *streamer) Validate(ctx context.Context, from source.Position) error {
	return s.validator.ValidateCheckpoint(ctx, from)
}

// Validator returns the validator that Open uses. The commands share it, because it also watches over the lease.
func (s *streamer) Validator() *validator { return s.validator }

// Capture returns what tells the engine which tables are captured.
func (s *streamer) Capture() capability.Capture { return s.capture }

// Labels returns the labels of the lease.
func (s *streamer) Labels() capability.LeaseLabels { return leaseLabels{streamer: s} }

// WatchUpdates gives the streams that are opened from now on a watcher.
func (s *streamer) WatchUpdates(watcher capability.UpdateWatcher) { s.reader.Decoder.Updates = watcher }

// EndAtDrop makes the streams that are opened from now on end when a table is dropped or renamed.
func (s *streamer) EndAtDrop() { s.reader.Decoder.EndsAtDrop = true }

// Acquire waits for the lease. While the lease is held, the client is pinned to the address that granted it.
func (s *streamer) Acquire(ctx context.Context, waiting func(holder string)) (source.Lease, error) {
	s.client.Pinned = ""
	s.lease = nil
	q, err := s.client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	s.client.Pinned = q.Addr

	checkCtx, cancel := context.WithTimeout(ctx, lease.CheckTimeout)
	defer cancel()
	if err := s.require.Startable(checkCtx, q); err != nil {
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

// Begin returns the position for a start without a checkpoint.
func (s *streamer) Begin(ctx context.Context, first source.First) (source.Position, error) {
	if first.Mode == source.StartResume {
		return "", nothingToResumeError()
	}
	if err := s.requireLogged(ctx); err != nil {
		return "", err
	}
	if err := s.require.UsableTenants(ctx); err != nil {
		return "", err
	}
	at, err := s.snapshots.FirstPosition(ctx, first.Mode)
	if err != nil {
		return "", err
	}
	return at.Encode(), nil
}

// Open returns the stream of the binlog from a position, preceded by the rest of the
// position's snapshot if that is unfinished.
//
// The configuration may have changed since the position was saved. Say that the position lists the tables a and b:
//
//   - If only a is configured, the stream just has the engine save a position without b.
//   - If a, b and c are configured, the stream goes on with the known tables, a and b, while it adds c.
//
// Either stream then asks to be reopened. If the position has an unfinished snapshot, that is completed first.
func (s *streamer) Open(ctx context.Context, from source.Position) (source.Stream, error) {
	if err := s.tables.Refresh(ctx); err != nil {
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
	if s.tables.CanConvertToGTIDs(start.At) {
		warning := fileCheckpointWarning()
		s.log.Warn(warning.Found, zap.String("fix", warning.Fix[0]))
	}

	// Take the tables that are no longer configured, and the dropped tenants, out of the position.
	_, removed := s.tables.Diff(start.At)
	start.At, err = s.tables.PruneDroppedTenants(ctx, s.pruneTables(start.At))
	if err != nil {
		return nil, err
	}
	inSnapshot := start.At.Snapshot != nil
	if !inSnapshot { // another process may have finished a snapshot that this one began
		s.snapshots.Progress.Store(nil)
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
		return s.adder().start(ctx, start, added, s.newTables)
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
	view, err := s.snapshots.EnsureView(ctx, start)
	if err != nil {
		return nil, withSnapshotFix(from, err)
	}
	logStart := start
	logStart.At.Snapshot = nil
	logStream, err := s.openLog(ctx, logStart, logOptions{tables: known, adding: addsLater})
	if err != nil {
		return nil, err
	}
	if view == nil {
		return logStream, nil
	}
	return s.snapshots.Stream(ctx, start.At, view, afterSnapshot{Log: logStream, Reopen: addsLater}), nil
}

// openPair is open for a checkpoint that was saved while tables were being added. It has two positions: one for the
// known tables, and one for the added ones.
func (s *streamer) openPair(ctx context.Context, pair snapshot.Pair) (source.Stream, error) {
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
	added.At, err = s.tables.PruneDroppedTenants(ctx, added.At)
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

// Retention measures how much binlog follows a position, and how long the server will keep it.
func (s *streamer) Retention(ctx context.Context, from source.Position) (source.Retention, error) {
	q, err := s.client.Connect(ctx)
	if err != nil {
		return source.Retention{}, err
	}
	defer q.Disconnect()
	return s.retention.update(ctx, q, from)
}

// logOptions says what a stream of the binlog reads.
type logOptions struct {
	tables    []sqltext.TableName
	adding    bool                // tables are being added, so the stream must report its position even without rows
	elsewhere []sqltext.TableName // the tables that a snapshot reads meanwhile, or nil
	delivered *txn.Delivered      // rows to omit, or nil
}

// openLog streams the binlog from a validated start. ctx limits only the opening.
func (s *streamer) openLog(ctx context.Context, from position.Start, opts logOptions) (source.Stream, error) {
	watch := s.watchTenants(opts.elsewhere)
	c := s.client.Clone()
	reader := s.reader.ForTables(opts.tables)
	reader.Client = c
	reader.Decoder.Delivered = opts.delivered
	if watch != nil {
		reader.Decoder.Tenants = txn.TenantConfig{Selector: watch.selector, Observer: watch, Adding: watch.adding}
	}

	streamCtx, cancel := context.WithCancel(context.Background())
	d, err := reader.OpenStream(ctx, streamCtx, from)
	if err != nil {
		cancel()
		return nil, err
	}
	if s.lease != nil {
		d.HoldsLease = s.lease.Valid
	}

	// The producer reads the dump into batches. The monitor queries the server over a connection of its own.
	p := &producer{client: c, dump: d, tenants: watch, adding: opts.adding, idleInterval: s.idleInterval}
	if s.waitForVisibility {
		p.gate = newVisibilityGate(c, d.Decoder, s.log)
	}
	if opts.adding {
		p.idleInterval = time.Second
	}
	m := &monitor{
		client:       c.Clone(),
		lease:        s.lease,
		clock:        &p.clock,
		reached:      &p.reached,
		log:          s.log,
		firstConfirm: make(chan struct{}),
	}
	return startStream(streamCtx, cancel, p, m), nil
}
