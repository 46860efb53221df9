package postgres

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/admin"
	"github.com/outboxd/outboxd/source/postgres/internal/bypass"
	"github.com/outboxd/outboxd/source/postgres/internal/hidden"
	"github.com/outboxd/outboxd/source/postgres/internal/leftout"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/postgres/internal/provision"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/rows"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/stream"
	"github.com/outboxd/outboxd/source/tenant"
)

// Source is the database.Database of PostgreSQL.
type Source struct {
	// These parts supply their methods directly. ScanLog is wrapped below.
	*rows.Reader   // TableReader, LogReader, CoveredTables, CurrentRows and most of database.Postgres
	*admin.Checker // Check, CheckFirst and CheckResume
	database.Ownership
	database.Capture

	// The parts that the other methods delegate to.
	streamer   *stream.Streamer
	setup      *admin.Setup
	locator    *admin.Locator
	restarter  *admin.Restarter
	maintainer *admin.Maintainer
	teardown   *admin.Teardown

	// What the parts share.
	cfg       database.Config
	dialer    *session.Dialer
	tables    *session.Tables
	snapshots *pgsnapshot.Snapshotter
	inspector *prereq.Inspector
	positions *resume.Positions
	provision provision.Factory
}

var (
	_ database.Database = (*Source)(nil)
	_ database.Postgres = (*Source)(nil)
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
		settings     = &session.Config{Config: cfg.Config, WaitForStandby: cfg.WaitForStandby, AutoSetup: cfg.AutoSetup}
		tables       = session.NewTables(cfg.Name, named)
		roster       = follow.NewRoster(cfg.Validate, cfg.Columns, log)
		leftOut      = leftout.Describer{Columns: cfg.Columns, Log: log}
		snapshots    = pgsnapshot.New(pgsnapshot.Config(cfg.Snapshot), leftOut, log)
		inspector    = prereq.NewInspector(settings, d, tables, roster, log)
		positions    = resume.NewPositions(d, tables, log)
		provisioners = provision.Factory{Dialer: d, Tables: tables, AutoSetup: cfg.AutoSetup, Log: log}
		bypasses     = bypass.NewWatch(named, snapshots.Progress(), log)
	)
	s := &Source{cfg: cfg.Config, dialer: d, tables: tables, snapshots: snapshots, inspector: inspector, positions: positions, provision: provisioners}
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
	s.Capture = s.streamer.Capture()
	s.Reader = rows.NewReader(rows.Parts{
		Config:    settings,
		Order:     pgsnapshot.Config(cfg.Snapshot.ForListings()),
		Dialer:    d,
		Tables:    tables,
		Positions: positions,
		LeftOut:   leftOut,
		Bypasses:  bypasses,
		Admit:     stream.AdmitToScan,
		Log:       log,
	})

	parts := admin.Parts{Dialer: d, Tables: tables, Inspector: inspector, Positions: positions, Provision: provisioners}
	s.Checker = &admin.Checker{Parts: parts, Config: settings, Snapshots: snapshots, Bypasses: bypasses}
	s.restarter = &admin.Restarter{
		Parts:          parts,
		Reader:         s.Reader,
		CloseView:      snapshots.CloseView,
		AwaitSlotStart: s.streamer.AwaitSlotStart,
	}
	s.setup = &admin.Setup{Parts: parts}
	s.locator = &admin.Locator{Parts: parts}
	s.maintainer = &admin.Maintainer{Config: settings, Aggregate: cfg.Snapshot.Aggregate, Dialer: d, Tables: tables}
	s.Ownership = &admin.OwnerCheck{Name: cfg.Name, Dialer: d, Tables: tables}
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

// ValidatePosition implements database.Positions.
func (s *Source) ValidatePosition(ctx context.Context, at source.Position) error {
	return s.positions.Validate(ctx, at)
}

// ServerChanged implements database.Positions.
func (s *Source) ServerChanged(at source.Position) bool { return s.positions.ServerChanged(at) }

// Retention implements database.Positions.
func (s *Source) Retention(ctx context.Context, from source.Position) (database.Retention, error) {
	return s.streamer.Retention(ctx, from)
}

// Tenants implements database.Positions.
func (s *Source) Tenants() tenant.Source { return s.streamer.Tenants() }

// SnapshotProgress implements database.Positions.
func (s *Source) SnapshotProgress() *database.Snapshot { return s.snapshots.Progress().Load() }

// TakeStarts implements database.Positions.
func (s *Source) TakeStarts() []database.TableStart { return s.streamer.TakeStarts() }

// ScanLog implements database.LogReader. It reads a temporary copy of the slot. If the server cannot create one, it reads
// the slot itself, provided that the slot is inactive; an instance that starts meanwhile waits for the slot.
func (s *Source) ScanLog(ctx context.Context, from source.Position, logEnd string, take func([]source.Row) error) error {
	return s.Reader.ScanLog(ctx, from, logEnd, s.cfg.WithNewColumns(ctx, take))
}

// ConnectionLimit implements database.Checker.
func (s *Source) ConnectionLimit(ctx context.Context) (database.ConnectionLimit, error) {
	return s.dialer.ConnectionLimit(ctx)
}

// HeldLabels implements database.Checker.
func (s *Source) HeldLabels(ctx context.Context, labels []string) ([]string, error) {
	return s.streamer.HeldLabels(ctx, labels)
}

// SetupStatements returns the SQL that Setup runs. It does not connect, so bare table names stay unqualified.
func (s *Source) SetupStatements() []string {
	return s.setup.SetupStatements()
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

// PlanRestart implements database.Admin. It reads the log from the position that it proposes, because the catalog
// does not show whether a slot can decode it. If Restart would be refused, the plan is returned with that fault.
func (s *Source) PlanRestart(ctx context.Context, lost source.Position, useLog bool) (database.Restart, error) {
	return s.restarter.Plan(ctx, lost, useLog)
}

// Restart implements database.Admin, even if Config.AutoSetup is false. It repairs the publication before it drops
// the slot, so a missing privilege leaves the slot as it was.
func (s *Source) Restart(ctx context.Context) (source.Position, error) {
	return s.restarter.Restart(ctx)
}

// Maintain implements database.Maintainer.
func (s *Source) Maintain(ctx context.Context, reader database.Maintainer) (database.Maintenance, error) {
	if reader == nil {
		return s.maintainer.Open(ctx)
	}
	other, ok := reader.(*Source)
	if !ok {
		return nil, maintain.OtherDatabaseError()
	}
	return s.maintainer.OpenBeside(ctx, other.dialer)
}

// ReuseConnections implements database.Database.
func (s *Source) ReuseConnections() (stop func()) { return s.dialer.Kept.Keep() }

// HiddenUpdates implements database.Postgres.
func (s *Source) HiddenUpdates() database.HiddenUpdates { return hidden.Updates{Dialer: s.dialer} }

// Behind returns how many bytes of WAL the slot's confirmed position lags behind lsn, or 0 if it is past lsn. Like
// Locate, it first waits up to 10 seconds for another program to stop reading the slot.
func (s *Source) Behind(ctx context.Context, lsn uint64) (int64, error) {
	return s.locator.Behind(ctx, lsn)
}

// RepairPublication does the part of Restart that needs the tables' owner: it creates the publication, or alters it to
// publish the inserts into all outbox tables. It needs neither the lease nor the replication privilege. Call it only
// before Restart, because an existing slot may be unusable afterwards.
func (s *Source) RepairPublication(ctx context.Context) error {
	return s.restarter.RepairPublication(ctx)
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
