package postgres

import (
	"cmp"
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/login"
	"github.com/outboxd/outboxd/source/postgres/internal/admin"
	"github.com/outboxd/outboxd/source/postgres/internal/bypass"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/hidden"
	"github.com/outboxd/outboxd/source/postgres/internal/leftout"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/postgres/internal/provision"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/rows"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/stream"
)

// Source implements database.Source for PostgreSQL.
type Source struct {
	// What the parts below share.
	dialer    *session.Dialer
	tables    *session.Tables
	snapshots *pgsnapshot.Snapshotter
	inspector *prereq.Inspector
	positions *resume.Positions
	provision provision.Factory

	// The parts that the methods delegate to.
	streamer   *stream.Streamer
	reader     *rows.Reader
	checker    *admin.Checker
	setup      *admin.Setup
	locator    *admin.Locator
	restarter  *admin.Restarter
	maintainer *admin.Maintainer
	ownership  *admin.OwnerCheck
	teardown   *admin.Teardown
}

var (
	_ database.Source            = (*Source)(nil)
	_ database.PositionValidator = (*Source)(nil)
	_ database.Snapshotter       = (*Source)(nil)
	_ database.RetentionQuerier  = (*Source)(nil)
	_ database.Sampler           = (*Source)(nil)
	_ database.Lister            = (*Source)(nil)
	_ database.LogScanner        = (*Source)(nil)
	_ database.Restarter         = (*Source)(nil)
	_ database.StartReporter     = (*Source)(nil)
	_ database.Maintainer        = (*Source)(nil)
)

// New validates cfg and returns a Source. It does not connect.
func New(cfg Config, log *zap.Logger) (*Source, error) {
	if len(cfg.Tables) == 0 && cfg.MessagePrefix == "" {
		return nil, fault.Config(fault.CodeConfig, "Set OUTBOXD_TABLES.", nil, "no outbox table is configured")
	}
	named, tenants := cfg.splitTables()
	d := cfg.dialer(tenants, log)
	if err := d.Client.Validate(); err != nil {
		return nil, err
	}

	var (
		settings     = cfg.settings()
		tables       = session.NewTables(cfg.Name, named)
		roster       = follow.NewRoster(cfg.Validate, cfg.Columns, log)
		leftOut      = leftout.Describer{Columns: cfg.Columns, Log: log}
		snapshots    = pgsnapshot.New(cfg.Snapshot.settings(), leftOut, log)
		inspector    = prereq.NewInspector(settings, d, tables, roster, log)
		positions    = resume.NewPositions(d, tables, log)
		provisioners = provision.Factory{Dialer: d, Tables: tables, AutoSetup: cfg.AutoSetup, Log: log}
		bypasses     = bypass.NewWatch(named, snapshots.Progress(), log)
	)
	s := &Source{dialer: d, tables: tables, snapshots: snapshots, inspector: inspector, positions: positions, provision: provisioners}
	s.streamer = stream.New(stream.Parts{
		Config:    settings,
		Dialer:    d,
		Tables:    tables,
		Inspector: inspector,
		Positions: positions,
		Provision: provisioners,
		Snapshots: snapshots,
		LeftOut:   leftOut,
		Roster:    roster,
		Bypasses:  bypasses,
		Log:       log,
	})
	s.reader = rows.NewReader(rows.Parts{
		Config:    settings,
		Order:     cfg.Snapshot.settings(),
		Dialer:    d,
		Tables:    tables,
		Positions: positions,
		LeftOut:   leftOut,
		Bypasses:  bypasses,
		Admit:     stream.AdmitToScan,
		Log:       log,
	})

	parts := admin.Parts{Dialer: d, Tables: tables, Inspector: inspector, Positions: positions, Provision: provisioners}
	s.checker = &admin.Checker{Parts: parts, Config: settings, Snapshots: snapshots, Bypasses: bypasses}
	s.restarter = &admin.Restarter{
		Parts:          parts,
		Reader:         s.reader,
		CloseView:      snapshots.CloseView,
		AwaitSlotStart: s.streamer.AwaitSlotStart,
	}
	s.setup = &admin.Setup{Parts: parts}
	s.locator = &admin.Locator{Parts: parts}
	s.maintainer = &admin.Maintainer{Config: settings, Aggregate: cfg.Snapshot.Aggregate, Dialer: d, Tables: tables}
	s.ownership = &admin.OwnerCheck{Name: cfg.Name, Dialer: d, Tables: tables}
	s.teardown = &admin.Teardown{Parts: parts, Name: cfg.Name, Locator: s.locator, Log: log}
	return s, nil
}

// Acquire implements database.Source. If the URL lists several hosts, all later connections go to the one that holds the
// lease, which is the first primary among them.
func (s *Source) Acquire(ctx context.Context, waiting func(holder string)) (database.Lease, error) {
	held, err := s.streamer.Acquire(ctx, waiting)
	if err != nil {
		return nil, err // a nil *lease.Lease would be a non-nil database.Lease
	}
	return held, nil
}

// Begin implements database.Source. It runs all checks, then creates the publication, then the slot.
func (s *Source) Begin(ctx context.Context, first database.First) (source.Position, error) {
	return s.streamer.Begin(ctx, first)
}

// Open implements database.Source.
func (s *Source) Open(ctx context.Context, from source.Position) (database.Stream, error) {
	return s.streamer.Open(ctx, from)
}

// Judge implements database.PositionValidator: it returns an error if a stream cannot continue from the position. It
// needs no lease, and accepts a position that a running instance has passed.
func (s *Source) Judge(ctx context.Context, from source.Position) error {
	return s.streamer.Validate(ctx, from)
}

// Snapshot implements database.Snapshotter.
func (s *Source) Snapshot() *database.Snapshot {
	return s.snapshots.Progress().Load()
}

// Kept implements database.RetentionQuerier: it measures the WAL that the slot retains. That grows even while no stream
// is open, so the engine calls Kept then.
func (s *Source) Kept(ctx context.Context, _ source.Position) (database.Retention, error) {
	return s.streamer.Retention(ctx)
}

// Starts implements database.StartReporter.
func (s *Source) Starts() []database.TableStart {
	return s.streamer.TakeStarts()
}

// List implements database.Lister. It reads all tables in one read-only transaction.
func (s *Source) List(ctx context.Context, listing database.Listing, emit func([]database.Listed) error) error {
	return s.reader.List(ctx, listing, emit)
}

// Mark implements database.Lister: it returns the current end of the WAL. That is the end of what is inserted rather than
// flushed, because an asynchronous commit is visible before it is flushed.
func (s *Source) Mark(ctx context.Context) (string, error) {
	return s.reader.LogEnd(ctx)
}

// Passed implements database.Lister: it reports whether at has reached a result of Mark.
func (s *Source) Passed(at source.Position, mark string) (bool, error) {
	return s.reader.HasPassed(at, mark)
}

// Horizon returns the id before which every transaction has ended, and the OIDs of the outbox tables and their
// partitions. If a row becomes visible in one of those relations later, its xmin is not before xid.
func (s *Source) Horizon(ctx context.Context) (xid uint32, relations []uint32, err error) {
	return s.reader.Horizon(ctx)
}

// Covered implements database.LogScanner.
func (s *Source) Covered(ctx context.Context, at source.Position) ([]string, error) {
	return s.reader.CoveredTables(ctx, at)
}

// Unread implements database.LogScanner: it passes the log's rows to take, starting at from and up to at least mark. It
// reads a temporary copy of the slot. If the server cannot create one, it reads the slot itself, provided that the slot
// is inactive; an instance that starts meanwhile waits for the slot.
func (s *Source) Unread(ctx context.Context, from source.Position, mark string, take func([]source.Row) error) error {
	return s.reader.ScanLog(ctx, from, mark, take)
}

// Newest implements database.Sampler. It returns the row with the highest key, which the index finds without scanning the
// table, or an arbitrary row if the table has no key.
func (s *Source) Newest(ctx context.Context) ([]source.Row, error) {
	return s.reader.NewestRows(ctx)
}

// CurrentRows implements database.StartReporter.
func (s *Source) CurrentRows(ctx context.Context) (map[string]source.RowSet, error) {
	return s.reader.CurrentRows(ctx)
}

// CreationZones returns the time zone of each table's creation time column, by source.Table.String. A zone that is only
// assumed is logged, and all possible zones follow it in the list. CreationZones needs Config.Columns.
func (s *Source) CreationZones(ctx context.Context) (map[string][]*time.Location, error) {
	return s.reader.CreationZones(ctx)
}

// Check tests everything that a run needs. It changes nothing and does not take the lease, so it is safe to call while
// another instance is running.
func (s *Source) Check(ctx context.Context) []preflight.Result {
	return s.checker.Check(ctx)
}

// CheckFirst tests the conditions of a first start, in the same order as Begin. Like Check, it changes nothing.
func (s *Source) CheckFirst(ctx context.Context, first database.First) []preflight.Result {
	return s.checker.CheckFirst(ctx, first)
}

// Statements returns the SQL that Setup runs. It does not connect, so bare table names stay unqualified.
func (s *Source) Statements() []string {
	return s.setup.Statements()
}

// Setup creates the publication if it does not exist, and reports whether it did. The slot is left to the first start,
// because a slot retains WAL from the moment it is created.
func (s *Source) Setup(ctx context.Context) (created bool, err error) {
	return s.setup.Run(ctx)
}

// Locate converts text to a position and validates it as Open would, without reading from the slot. stored is the
// current checkpoint, or "". The caller must hold the lease. text is one of:
//
//   - a position as `checkpoint show` prints it;
//   - an LSN on this server, combined with the current state of the publication;
//   - "slot", the slot's confirmed LSN, regardless of which client confirmed it;
//   - "slot:LSN", the same, but an error if the slot is past LSN;
//   - "current", the LSN of stored.
//
// If stored is inside the initial snapshot, the result keeps its remaining rows.
func (s *Source) Locate(ctx context.Context, text string, stored source.Position) (source.Position, error) {
	return s.locator.Locate(ctx, text, stored)
}

// Behind returns how many bytes of WAL the slot's confirmed position lags behind lsn, or 0 if it is past lsn. Like
// Locate, it first waits up to 10 seconds for another program to stop reading the slot.
func (s *Source) Behind(ctx context.Context, lsn uint64) (int64, error) {
	return s.locator.Behind(ctx, lsn)
}

// PlanRestart implements database.Restarter. It reads the log from the position that it proposes, because the catalog
// does not show whether a slot can decode it. If Restart would be refused, the plan is returned with that fault.
func (s *Source) PlanRestart(ctx context.Context, lost source.Position, useLog bool) (database.Restart, error) {
	plan, err := s.restarter.Plan(ctx, lost, useLog)
	return plan.Restart, err
}

// Restart implements database.Restarter, even if Config.AutoSetup is false. It repairs the publication before it drops
// the slot, so a missing privilege leaves the slot as it was.
func (s *Source) Restart(ctx context.Context) (source.Position, error) {
	return s.restarter.Restart(ctx)
}

// RepairPublication does the part of Restart that needs the tables' owner: it creates the publication, or alters it to
// publish the inserts into all outbox tables. It needs neither the lease nor the replication privilege. Call it only
// before Restart, because an existing slot may be unusable afterwards.
func (s *Source) RepairPublication(ctx context.Context) error {
	return s.restarter.RepairPublication(ctx)
}

// embedsSource is a *Source, or a type that embeds one.
type embedsSource interface{ self() *Source }

func (s *Source) self() *Source { return s }

// Maintain implements database.Maintainer.
func (s *Source) Maintain(ctx context.Context, reader database.Source) (database.Maintenance, error) {
	if reader == nil {
		return s.maintainer.Open(ctx)
	}
	var readerDialer *session.Dialer // stays nil for another kind of source
	if r, ok := reader.(embedsSource); ok {
		readerDialer = r.self().dialer
	}
	return s.maintainer.OpenBeside(ctx, readerDialer)
}

// CheckMaintenanceURL connects once, and returns a fault if the server rejects a parameter of the URL, which no retry
// can fix. It leaves other errors to Maintain.
func (s *Source) CheckMaintenanceURL(ctx context.Context) error {
	return s.maintainer.CheckURL(ctx)
}

// DescribePosition returns the LSN of p in PostgreSQL's notation, such as 0/2D9DE80, with a note if a snapshot is in
// progress. It returns "" if p is not a PostgreSQL position.
func DescribePosition(p source.Position) string { return resume.Describe(p) }

// Coordinates returns the LSN from which another reader of the slot can continue: everything committed before it has
// been published. It fails for a position that an LSN alone cannot represent.
func Coordinates(pos source.Position) (lsn uint64, err error) { return resume.Coordinates(pos) }

// Capabilities returns what outboxd itself uses beyond the exported methods. The result is an internal type, which may
// change in any release.
func (s *Source) Capabilities() database.Capabilities {
	return database.Capabilities{
		Init: func(account *login.Account, session *login.Kept, o database.StreamOptions) {
			s.dialer.Client.Account = account
			s.dialer.Kept = cmp.Or(session, s.dialer.Kept)
			s.dialer.Awaited = o.Awaited
			s.dialer.Amending = o.Amending
			s.streamer.SetOptions(o)
			s.snapshots.SetOptions(o)
		},
		ConnectionLimit:  s.dialer.ConnectionLimit,
		ReuseConnections: s.dialer.Kept.Keep,

		Capture:     s.streamer.Capture(),
		Tenants:     s.streamer.Tenants(),
		Ownership:   s.ownership,
		HeldLabels:  s.streamer.HeldLabels,
		SortKeys:    s.reader.SortKeys(),
		CheckResume: s.checker.CheckResume,
		Horizon:     s.Horizon,

		ServerChanged: s.positions.ServerChanged,
		PlanRestart:   s.restarter.Plan,
		SpaceFix:      client.SpaceFix,

		ListSkimming:  s.reader.ListSkimming,
		ListFirst:     s.reader.ListFirst,
		EstimateRows:  s.reader.EstimateRows,
		Reread:        s.reader.Reread,
		HiddenUpdates: hidden.Updates{Dialer: s.dialer},
		SampleRows:    s.reader.SampleRows,
		IDCounters:    s.reader.IDCounters,
		SnapshotLoss:  s.reader.SnapshotLoss,
		Definition:    s.reader.Definition,
		ServerZones:   s.reader.ServerZones,

		CountLargeObjects: s.reader.CountLargeObjects,
		FindLargeObjects:  s.reader.FindLargeObjects,
	}
}
