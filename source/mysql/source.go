package mysql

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

// Source implements database.Source and its optional interfaces.
type Source struct {
	client    *client.Client
	streamer  *stream.Streamer
	snapshots *mysnapshot.Snapshotter
	rows      *rows.Reader

	checker    *admin.Checker
	locator    *admin.Locator
	restarter  *admin.Restarter
	maintainer *admin.Maintainer
	ownership  admin.OwnerCheck
	tenants    tenant.Source // nil without patterns
}

var (
	_ database.Source            = (*Source)(nil)
	_ database.PositionValidator = (*Source)(nil)
	_ database.Snapshotter       = (*Source)(nil)
	_ database.RetentionQuerier  = (*Source)(nil)
	_ database.Sampler           = (*Source)(nil)
	_ database.Lister            = (*Source)(nil)
	_ database.LogScanner        = (*Source)(nil)
	_ database.StartReporter     = (*Source)(nil)
	_ database.Restarter         = (*Source)(nil)
	_ database.Maintainer        = (*Source)(nil)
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
	snapshots := mysnapshot.New(cfg.snapshot(), tables, binlog, cfg.Columns)
	inspector := &prereq.Inspector{
		Client:            c,
		Tables:            tables,
		Connector:         cfg.Name,
		Validate:          cfg.Validate,
		Snapshot:          cfg.snapshot(),
		WaitForVisibility: cfg.WaitForVisibility,
		Log:               log,
	}
	streamer := stream.New(stream.Parts{
		Name:              cfg.Name,
		New:               cfg.New,
		IdleInterval:      cfg.IdleInterval,
		WaitForVisibility: cfg.WaitForVisibility,
		Log:               log,
		Client:            c,
		Tables:            tables,
		Reader:            binlog,
		Snapshots:         snapshots,
		Inspector:         inspector,
	})
	validator := streamer.Validator()

	s := &Source{client: c, streamer: streamer, snapshots: snapshots}
	s.rows = rows.NewReader(rows.Parts{
		Client:    c,
		Tables:    tables,
		Binlog:    binlog,
		Validator: validator,
		Order:     cfg.snapshot(),
		Columns:   cfg.Columns,
		TimeZone:  cfg.timeZone,
		Log:       log,
	})
	parts := admin.Parts{Client: c, Tables: tables, Inspector: inspector, Validator: validator, Snapshots: snapshots}
	s.checker = &admin.Checker{Parts: parts, New: cfg.New}
	s.locator = &admin.Locator{Parts: parts}
	s.restarter = &admin.Restarter{Parts: parts}
	s.maintainer = &admin.Maintainer{Client: c, Tables: tables, Columns: cfg.Columns, TimeZone: cfg.timeZone}
	s.ownership = admin.OwnerCheck{Validator: validator, Connector: cfg.Name}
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

// Judge implements database.PositionValidator. It also runs the checks that Open leaves to the stream's first events.
func (s *Source) Judge(ctx context.Context, from source.Position) error {
	return s.streamer.Validator().ValidateCheckpoint(ctx, from)
}

// Snapshot implements database.Snapshotter.
func (s *Source) Snapshot() *database.Snapshot {
	return s.snapshots.Progress.Load()
}

// Kept implements database.RetentionQuerier.
func (s *Source) Kept(ctx context.Context, from source.Position) (database.Retention, error) {
	return s.streamer.Retention(ctx, from)
}

// List implements database.Lister. All tables are read in one consistent snapshot. Its transaction is read-only and its
// session accepts one statement at a time, so database.Listing.Where cannot change anything.
func (s *Source) List(ctx context.Context, what database.Listing, emit func([]database.Listed) error) error {
	return s.rows.ListSkimming(ctx, what, nil, emit)
}

// Newest implements database.Sampler. The newest row is the last by primary key, which needs no table scan.
// Without a primary key it is any row.
func (s *Source) Newest(ctx context.Context) ([]source.Row, error) {
	return s.rows.NewestRows(ctx)
}

// Mark implements database.Lister: it returns the current end of the log. Without GTIDs it needs a replication
// privilege, and fails if the user lacks it.
func (s *Source) Mark(ctx context.Context) (string, error) {
	return s.rows.LogEnd(ctx)
}

// Passed implements database.Lister: it reports whether at has reached logEnd, a result of Mark. It is false during a
// snapshot, while tables are added, and if the two are from different Galera nodes. With MySQL's GTIDs it is also false
// while an earlier XA transaction is undecided.
func (s *Source) Passed(at source.Position, logEnd string) (bool, error) {
	return s.rows.HasPassed(at, logEnd)
}

// Covered implements database.LogScanner. A renamed table is covered once a stream has saved its new name.
func (s *Source) Covered(ctx context.Context, at source.Position) ([]string, error) {
	return s.rows.CoveredTables(ctx, at)
}

// Unread implements database.LogScanner. Updates are ignored, whatever Config.OnUpdate says.
func (s *Source) Unread(ctx context.Context, from source.Position, logEnd string, take func([]source.Row) error) error {
	return s.rows.ScanLog(ctx, from, logEnd, take)
}

// Starts implements database.StartReporter.
func (s *Source) Starts() []database.TableStart {
	return s.streamer.TakeStarts()
}

// CurrentRows implements database.StartReporter. The sets include the rows of open transactions.
func (s *Source) CurrentRows(ctx context.Context) (map[string]source.RowSet, error) {
	return s.rows.CurrentRows(ctx)
}

// CreationZones returns the time zone of each table's creation time, by source.Table.String. A zone that is only
// assumed is logged, and the list then continues with all possible zones. It needs Config.Columns.
func (s *Source) CreationZones(ctx context.Context) (map[string][]*time.Location, error) {
	return s.rows.CreationZones(ctx)
}

// Check runs the preflight checks. It changes nothing and does not touch the lease, so it is safe beside a running
// instance.
func (s *Source) Check(ctx context.Context) []preflight.Result {
	return s.checker.Check(ctx)
}

// CheckFirst checks whether a first start would succeed. Like Check, it changes nothing.
func (s *Source) CheckFirst(ctx context.Context, first database.First) []preflight.Result {
	return s.checker.CheckFirst(ctx, first)
}

// Statements returns the SQL that Setup runs, which is none.
func (s *Source) Statements() []string { return nil }

// Setup only checks the server, because reading the binlog needs no database objects.
func (s *Source) Setup(ctx context.Context) (bool, error) {
	return s.checker.Setup(ctx)
}

// Locate returns the position that text names: the encoded position printed by `outboxd checkpoint show`, a GTID set
// (MySQL), FILE:OFFSET (MySQL without GTIDs, MariaDB), "oldest", or "current", which is stored in the format that a
// first start would now use. It validates the position as Open would. stored is the current checkpoint. The lease must
// be held.
func (s *Source) Locate(ctx context.Context, text string, stored source.Position) (source.Position, error) {
	return s.locator.Locate(ctx, text, stored)
}

// PlanRestart implements database.Restarter. The server has no objects to replace, so the plan always has a position.
// Only the first events after it are checked; database.LogScanner.Unread finds what lies further on.
func (s *Source) PlanRestart(ctx context.Context, lost source.Position, useLog bool) (database.Restart, error) {
	return s.restarter.Plan(ctx, lost, useLog)
}

// Restart implements database.Restarter. It changes nothing.
func (s *Source) Restart(ctx context.Context) (source.Position, error) {
	return s.restarter.Restart(ctx)
}

// embedsSource is a *Source, or a type that embeds one.
type embedsSource interface{ self() *Source }

func (s *Source) self() *Source { return s }

// Maintain implements database.Maintainer.
func (s *Source) Maintain(ctx context.Context, reader database.Source) (database.Maintenance, error) {
	if other, ok := reader.(embedsSource); ok {
		return s.maintainer.Open(ctx, other.self().maintainer)
	}
	return s.maintainer.Open(ctx, reader) // nil, or another kind of source, which Open refuses
}

// Capabilities returns what outboxd itself uses beyond the exported methods. The result is an internal type, which
// may change in any release.
func (s *Source) Capabilities() database.Capabilities {
	return database.Capabilities{
		Init: func(account *login.Account, session *login.Kept, o database.StreamOptions) {
			s.client.UseAccount(account)
			s.client.ShareSession(session)
			s.streamer.SetOptions(o)
			s.snapshots.SetOptions(o)
			s.checker.Inspector.Snapshot.HostIDs = o.HostIDs
			s.checker.Inspector.UsedTopic = o.UsedTopic
			s.checker.Inspector.Snapshot.Aggregates = o.Aggregates
		},
		ConnectionLimit: func(context.Context) (database.ConnectionLimit, error) {
			return s.client.Server.ConnectionLimit(), nil
		},
		ReuseConnections: s.client.ReuseSessions,

		Capture:           s.streamer.Capture(),
		Ownership:         s.ownership,
		HeldLabels:        s.streamer.HeldLabels,
		Tenants:           s.tenants,
		SortKeys:          s.rows.SortKeys(),
		CheckResume:       s.checker.CheckResume,
		CheckCurrent:      s.checker.CheckCurrent,
		Standstill:        s.streamer.Standstill,
		GrantUnreadable:   s.checker.GrantUnreadable,
		ServerChanged:     func(at source.Position) bool { return position.ServerChanged(at, &s.client.Server) },
		CounterMayBeReset: position.CounterMayBeReset,
		SpaceFix:          client.SpaceFix,
		PlanRestart: func(ctx context.Context, lost source.Position, useLog bool) (database.RestartPlan, error) {
			plan, err := s.PlanRestart(ctx, lost, useLog)
			return database.RestartPlan{Restart: plan}, err
		},

		ListSkimming: s.rows.ListSkimming,
		ListFirst:    s.rows.ListFirst,
		EstimateRows: s.rows.EstimateRows,
		Reread:       s.rows.Reread,
		SampleRows:   s.rows.SampleRows,
		IDCounters:   s.rows.IDCounters,
		SnapshotLoss: s.rows.SnapshotLoss,
		Definition:   s.rows.Definition,
		ServerZones:  s.rows.ServerZones,
	}
}
