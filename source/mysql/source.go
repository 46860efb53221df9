package mysql

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
)

// Source implements source.Source and its optional interfaces. Its methods delegate to three parts: the streamer, the
// table reader and the administration.
type Source struct {
	shared      *shared
	streamer    *streamer
	tableReader *tableReader
	admin       *admin
}

var (
	_ source.Source            = (*Source)(nil)
	_ source.PositionValidator = (*Source)(nil)
	_ source.Snapshotter       = (*Source)(nil)
	_ source.RetentionQuerier  = (*Source)(nil)
	_ source.Sampler           = (*Source)(nil)
	_ source.Lister            = (*Source)(nil)
	_ source.LogScanner        = (*Source)(nil)
	_ source.StartReporter     = (*Source)(nil)
	_ source.Restarter         = (*Source)(nil)
	_ source.Maintainer        = (*Source)(nil)
)

// New validates cfg without connecting.
func New(cfg Config, log *zap.Logger) (*Source, error) {
	if len(cfg.Tables) == 0 {
		return nil, fault.Config(fault.CodeConfig, "set OUTBOXD_TABLES", nil, "no outbox table is configured")
	}
	c, err := client.New(cfg.client(), log)
	if err != nil {
		return nil, err
	}

	common := newShared(cfg, c, log)
	streams := &streamer{
		shared:  common,
		capture: captureSource{CaptureTracker: follow.NewCaptureTracker(contentsOf), shared: common},
	}
	return &Source{
		shared:      common,
		streamer:    streams,
		tableReader: &tableReader{shared: common, streamer: streams},
		admin:       &admin{shared: common, streamer: streams},
	}, nil
}

// Acquire implements source.Source.
func (s *Source) Acquire(ctx context.Context, waiting func(holder string)) (source.Lease, error) {
	return s.streamer.acquire(ctx, waiting)
}

// Begin implements source.Source. The server stores nothing about its readers, so source.StartResume always fails.
func (s *Source) Begin(ctx context.Context, first source.First) (source.Position, error) {
	return s.streamer.begin(ctx, first)
}

// Open implements source.Source.
func (s *Source) Open(ctx context.Context, from source.Position) (source.Stream, error) {
	return s.streamer.open(ctx, from)
}

// Judge implements source.PositionValidator. It also runs the checks that Open leaves to the stream's first events.
func (s *Source) Judge(ctx context.Context, from source.Position) error {
	return s.streamer.validateCheckpoint(ctx, from)
}

// Snapshot implements source.Snapshotter.
func (s *Source) Snapshot() *source.Snapshot {
	return s.streamer.snapshotProgress()
}

// Kept implements source.RetentionQuerier.
func (s *Source) Kept(ctx context.Context, from source.Position) (source.Retention, error) {
	return s.streamer.queryRetention(ctx, from)
}

// List implements source.Lister. All tables are read in one consistent snapshot. Its transaction is read-only and its
// session accepts one statement at a time, so source.Listing.Where cannot change anything.
func (s *Source) List(ctx context.Context, what source.Listing, emit func([]source.Listed) error) error {
	return s.tableReader.list(ctx, what, emit)
}

// Newest implements source.Sampler. The newest row is the last by primary key, which needs no table scan.
// Without a primary key it is any row.
func (s *Source) Newest(ctx context.Context) ([]source.Row, error) {
	return s.tableReader.newestRows(ctx)
}

// Mark implements source.Lister: it returns the current end of the log. Without GTIDs it needs a replication
// privilege, and fails if the user lacks it.
func (s *Source) Mark(ctx context.Context) (string, error) {
	return s.tableReader.logEnd(ctx)
}

// Passed implements source.Lister: it reports whether at has reached logEnd, a result of Mark. It is false during a
// snapshot, while tables are added, and if the two are from different Galera nodes. With MySQL's GTIDs it is also false
// while an earlier XA transaction is undecided.
func (s *Source) Passed(at source.Position, logEnd string) (bool, error) {
	return s.tableReader.passed(at, logEnd)
}

// Covered implements source.LogScanner. A renamed table is covered once a stream has saved its new name.
func (s *Source) Covered(ctx context.Context, at source.Position) ([]string, error) {
	return s.tableReader.coveredTables(ctx, at)
}

// Unread implements source.LogScanner. Updates are ignored, whatever Config.OnUpdate says.
func (s *Source) Unread(ctx context.Context, from source.Position, logEnd string, take func([]source.Row) error) error {
	return s.tableReader.scanLog(ctx, from, logEnd, take)
}

// Starts implements source.StartReporter.
func (s *Source) Starts() []source.TableStart {
	return s.tableReader.takeStarts()
}

// CurrentRows implements source.StartReporter. The sets include the rows of open transactions.
func (s *Source) CurrentRows(ctx context.Context) (map[string]source.RowSet, error) {
	return s.tableReader.currentRows(ctx)
}

// CreationZones returns the time zone of each table's creation time, by source.Table.String. A zone that is only
// assumed is logged, and the list then continues with all possible zones. It needs Config.Columns.
func (s *Source) CreationZones(ctx context.Context) (map[string][]*time.Location, error) {
	return s.tableReader.creationZones(ctx)
}

// Check runs the preflight checks. It changes nothing and does not touch the lease, so it is safe beside a running
// instance.
func (s *Source) Check(ctx context.Context) []preflight.Result {
	return s.admin.check(ctx)
}

// CheckFirst checks whether a first start would succeed. Like Check, it changes nothing.
func (s *Source) CheckFirst(ctx context.Context, first source.First) []preflight.Result {
	return s.admin.checkFirstStart(ctx, first)
}

// Statements returns the SQL that Setup runs, which is none.
func (s *Source) Statements() []string { return nil }

// Setup only checks the server, because reading the binlog needs no database objects.
func (s *Source) Setup(ctx context.Context) (bool, error) {
	return s.admin.setup(ctx)
}

// Locate returns the position that text names: the encoded position printed by `outboxd checkpoint show`, a GTID set
// (MySQL), FILE:OFFSET (MySQL without GTIDs, MariaDB), "oldest", or "current", which is stored in the format that a
// first start would now use. It validates the position as Open would. stored is the current checkpoint. The lease must
// be held.
func (s *Source) Locate(ctx context.Context, text string, stored source.Position) (source.Position, error) {
	return s.admin.locate(ctx, text, stored)
}

// PlanRestart implements source.Restarter. The server has no objects to replace, so the plan always has a position.
// Only the first events after it are checked; source.LogScanner.Unread finds what lies further on.
func (s *Source) PlanRestart(ctx context.Context, lost source.Position, useLog bool) (source.Restart, error) {
	plan, err := s.admin.planRestart(ctx, lost, useLog)
	plan.From = s.shared.withOmittedWaiting(plan.From)
	return plan, err
}

// Restart implements source.Restarter. It changes nothing.
func (s *Source) Restart(ctx context.Context) (source.Position, error) {
	at, err := s.admin.restart(ctx)
	return s.shared.withOmittedWaiting(at), err
}

// Maintain implements source.Maintainer.
func (s *Source) Maintain(ctx context.Context, reader source.Source) (source.Maintenance, error) {
	return s.admin.maintain(ctx, reader)
}
