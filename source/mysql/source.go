package mysql

import (
	"cmp"
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/admin"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
	"github.com/outboxd/outboxd/source/mysql/internal/replconn"
	"github.com/outboxd/outboxd/source/mysql/internal/rows"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/stream"
	"github.com/outboxd/outboxd/source/tenant"
)

// Source is the database.Database of MySQL and MariaDB.
type Source struct {
	// These parts supply their methods directly. ScanLog is wrapped below.
	*rows.Reader   // TableReader, LogReader, CoveredTables, CurrentRows
	*admin.Checker // Check, CheckFirst, CheckResume, Setup, CheckCurrent and GrantUnreadable
	admin.OwnerCheck
	database.Capture

	cfg        database.Config
	client     *client.Client
	streamer   *stream.Streamer
	snapshots  *mysnapshot.Snapshotter
	locator    *admin.Locator
	restarter  *admin.Restarter
	maintainer *admin.Maintainer
	tenants    tenant.Source // nil without patterns
}

var (
	_ database.Database = (*Source)(nil)
	_ database.MySQL    = (*Source)(nil)
)

// New validates cfg without connecting.
func New(cfg Config, log *zap.Logger) (*Source, error) {
	if len(cfg.Tables) == 0 {
		return nil, fault.Config(fault.CodeConfig, "Set OUTBOXD_TABLES.", nil, "no outbox table is configured")
	}
	c, err := client.New(cfg.client(), log)
	if err != nil {
		return nil, err
	}

	tables := session.NewTables(cfg.tables(), c, follow.NewRoster(cfg.Validate, cfg.Columns, log))
	binlog := replconn.Reader{
		Client:   c,
		Log:      log,
		Decoding: cfg.decoder(log),
		Silence:  cmp.Or(cfg.Silence, client.ReadTimeout),
		Unlogged: new(replconn.UnloggedTables),
	}
	snapshots := mysnapshot.New(mysnapshot.Config(cfg.Snapshot), tables, binlog, cfg.Columns)
	inspector := &prereq.Inspector{
		Client:            c,
		Tables:            tables,
		Connector:         cfg.Name,
		Validate:          cfg.Validate,
		Snapshot:          mysnapshot.Config(cfg.Snapshot),
		UsedTopic:         cfg.UsedTopic,
		WaitForVisibility: cfg.WaitForVisibility,
		Log:               log,
	}
	streamer := stream.New(stream.Parts{
		Config:    cfg.Config,
		Log:       log,
		Client:    c,
		Tables:    tables,
		Reader:    binlog,
		Snapshots: snapshots,
		Inspector: inspector,
	})
	validator := streamer.Validator()

	s := &Source{Capture: streamer.Capture(), cfg: cfg.Config, client: c, streamer: streamer, snapshots: snapshots}
	s.Reader = rows.NewReader(rows.Parts{
		Client:    c,
		Tables:    tables,
		Binlog:    binlog,
		Validator: validator,
		Order:     mysnapshot.Config(cfg.Snapshot.ForListings()),
		Columns:   cfg.Columns,
		TimeZone:  cfg.ZoneOf,
		Log:       log,
	})
	parts := admin.Parts{Client: c, Tables: tables, Inspector: inspector, Validator: validator, Snapshots: snapshots}
	s.Checker = &admin.Checker{Parts: parts, New: cfg.New}
	s.locator = &admin.Locator{Parts: parts}
	s.restarter = &admin.Restarter{Parts: parts}
	s.maintainer = &admin.Maintainer{Client: c, Tables: tables, Columns: cfg.Columns, TimeZone: cfg.ZoneOf}
	s.OwnerCheck = admin.OwnerCheck{Validator: validator, Connector: cfg.Name}
	if tables.Tenants != nil {
		s.tenants = admin.Tenants{Roster: tables.Roster, Client: c, Outbox: tables, Inspector: inspector}
	}
	return s, nil
}

// Acquire implements database.Source.
func (s *Source) Acquire(ctx context.Context, waiting func(holder string)) (database.Lease, error) {
	return s.streamer.Acquire(ctx, waiting)
}

// Begin implements database.Source. The server stores nothing about its readers, so source.StartResume always fails.
func (s *Source) Begin(ctx context.Context, first database.First) (source.Position, error) {
	return s.streamer.Begin(ctx, first)
}

// Open implements database.Source.
func (s *Source) Open(ctx context.Context, from source.Position) (database.Stream, error) {
	return s.streamer.Open(ctx, from)
}

// ValidatePosition implements database.Positions. It also runs the checks that Open leaves to the stream's first events.
func (s *Source) ValidatePosition(ctx context.Context, from source.Position) error {
	return s.streamer.Validator().ValidateCheckpoint(ctx, from)
}

// ServerChanged implements database.Positions.
func (s *Source) ServerChanged(at source.Position) bool {
	return position.ServerChanged(at, &s.client.Server)
}

// Tenants implements database.Positions.
func (s *Source) Tenants() tenant.Source { return s.tenants }

// Retention implements database.Positions.
func (s *Source) Retention(ctx context.Context, from source.Position) (database.Retention, error) {
	return s.streamer.Retention(ctx, from)
}

// SnapshotProgress implements database.Positions.
func (s *Source) SnapshotProgress() *database.Snapshot {
	return s.snapshots.Progress.Load()
}

// TakeStarts implements database.Positions.
func (s *Source) TakeStarts() []database.TableStart {
	return s.streamer.TakeStarts()
}

// ScanLog implements database.LogReader. Updates are ignored, whatever Config.OnUpdate says.
func (s *Source) ScanLog(ctx context.Context, from source.Position, logEnd string, take func([]source.Row) error) error {
	return s.Reader.ScanLog(ctx, from, logEnd, s.cfg.WithNewColumns(ctx, take))
}

// ConnectionLimit implements database.Checker.
func (s *Source) ConnectionLimit(context.Context) (database.ConnectionLimit, error) {
	return s.client.Server.ConnectionLimit(), nil
}

// HeldLabels implements database.Checker.
func (s *Source) HeldLabels(ctx context.Context, labels []string) ([]string, error) {
	return s.streamer.HeldLabels(ctx, labels)
}

// SetupStatements returns the SQL that Setup runs, which is none.
func (s *Source) SetupStatements() []string { return nil }

// Locate returns the position that text names: the encoded position printed by `outboxd checkpoint show`, a GTID set
// (MySQL), FILE:OFFSET (MySQL without GTIDs, MariaDB), "oldest", or "current", which is stored in the format that a
// first start would now use. It validates the position as Open would. stored is the current checkpoint. The lease must
// be held.
func (s *Source) Locate(ctx context.Context, text string, stored source.Position) (source.Position, error) {
	return s.locator.Locate(ctx, text, stored)
}

// PlanRestart implements database.Admin. The server has no objects to replace, so the plan always has a position.
// Only the first events after it are checked; ScanLog finds what lies further on.
func (s *Source) PlanRestart(ctx context.Context, lost source.Position, useLog bool) (database.Restart, error) {
	return s.restarter.Plan(ctx, lost, useLog)
}

// Restart implements database.Admin. It changes nothing.
func (s *Source) Restart(ctx context.Context) (source.Position, error) {
	return s.restarter.Restart(ctx)
}

// Maintain implements database.Maintainer.
func (s *Source) Maintain(ctx context.Context, reader database.Maintainer) (database.Maintenance, error) {
	if reader == nil {
		return s.maintainer.Open(ctx, nil)
	}
	other, ok := reader.(*Source)
	if !ok {
		return nil, maintain.OtherDatabaseError()
	}
	return s.maintainer.Open(ctx, other.maintainer)
}

// ReuseConnections implements database.Database.
func (s *Source) ReuseConnections() (stop func()) { return s.client.ReuseSessions() }

// Standstill implements database.MySQL.
func (s *Source) Standstill() *database.Standstill { return s.streamer.Standstill() }

// CounterMayBeReset implements database.MySQL.
func (*Source) CounterMayBeReset(at source.Position, t *source.Table) bool {
	return position.CounterMayBeReset(at, t)
}
