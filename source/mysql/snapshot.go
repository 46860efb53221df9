package mysql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// An outbox table may already have rows when outboxd begins to follow it, and the binlog will not deliver those.
// OUTBOXD_START says what becomes of them:
//
//	snapshot  they are read from the table and published first
//	now       they are left out: never published, and recorded as such
//	auto      at a first start there must be none; for a table that is added later, see ChooseStart
//
// A snapshot is read in a view, a transaction that sees the tables as of one moment. Its cursor (snapshot.Cursor) says
// which rows remain. The cursor is saved as part of the position, so that another process can resume.
//
// Package snapshot drives the reading; the SQL is here. See docs/development/adr/0009-first-snapshot.md.

// snapshotConfig says which rows a snapshot publishes, and in which order. The public mysql.Snapshot documents it.
type snapshotConfig struct {
	Where     string
	OrderBy   string
	Aggregate func(*source.Table) (columns []string, known bool)
	Timestamp func(*source.Table) string

	GuessesOrder bool // an unknown commit order is no error, as in `outboxd dev`
}

// snapshotter finds the binlog position at which its tables start, and takes or resumes their snapshot.
type snapshotter struct {
	Starts   *follow.Starts    // tells the engine where each table has started, and which of its rows were left out
	Progress snapshot.Progress // of the snapshot that is being read

	cfg    snapshotConfig
	log    *zap.Logger
	client *client.Client
	tables *outboxTables
	reader binlogReader
	rows   rowDescriber // describes the rows that a start leaves out
	view   *view        // of the snapshot in progress, if this process has one
}

// newSnapshotter returns a snapshotter for all the tables. It uses reader's client and logger. columns may be nil.
func newSnapshotter(cfg snapshotConfig, tables *outboxTables, reader binlogReader, columns table.Chooser) *snapshotter {
	return &snapshotter{
		Starts: new(follow.Starts),
		cfg:    cfg,
		log:    reader.Log,
		client: reader.Client,
		tables: tables,
		reader: reader,
		rows:   rowDescriber{Columns: columns, Log: reader.Log},
	}
}

// ForTables returns a snapshotter for other tables. It has a separate client, so another goroutine can use it.
func (s *snapshotter) ForTables(tables []sqltext.TableName) *snapshotter {
	c := s.client.Clone()
	reader := s.reader
	reader.Client = c
	return &snapshotter{
		Starts: s.Starts,
		cfg:    s.cfg,
		log:    s.log,
		client: c,
		tables: s.tables.Only(tables, c),
		reader: reader,
		rows:   s.rows,
	}
}

// ForTenants is ForTables for tenants that have appeared. All their rows are published, whatever the filter says.
func (s *snapshotter) ForTenants(tenants []sqltext.TableName) *snapshotter {
	added := s.ForTables(tenants)
	added.cfg.Where = ""
	return added
}

// Tables returns the tables that the snapshotter reads.
func (s *snapshotter) Tables() []sqltext.TableName { return s.tables.Names }

// plan chooses and verifies the sort order of each table.
func (s *snapshotter) plan(ctx context.Context, q *client.Session) ([]tablePlan, error) {
	return s.planner().plan(ctx, q, s.tables.Names)
}

func (s *snapshotter) planner() planner { return planner{cfg: s.cfg, log: s.log} }

// AdoptView takes over the view of added, a result of ForTables, and returns it. It may be nil.
func (s *snapshotter) AdoptView(added *snapshotter) *view {
	s.view = added.view
	return s.view
}

// view is a session with a consistent snapshot: an open transaction that sees the tables as of one moment. It stays
// open when a stream is closed and reopened, because no new transaction can see that moment again.
type view struct {
	*client.Session
	at   position.Position  // the snapshot's position; the view sees every transaction before it
	late *snapshot.LateRows // the rows after at that the view sees too; set only by openNewerView
}

// openView starts a consistent snapshot in a session that the server does not time out while Kafka is stalled. It
// gives way to DDL on the tables while it is idle (I10).
func openView(ctx context.Context, c *client.Client, tables ...sqltext.TableName) (*client.Session, error) {
	q, err := c.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if err := startSnapshot(ctx, c, q); err != nil {
		q.Disconnect()
		return nil, fmt.Errorf("start a snapshot: %w", err)
	}
	q.Guard(tables)
	return q, nil
}

func startSnapshot(ctx context.Context, c *client.Client, q *client.Session) error {
	if err := c.Server.RequireSame(ctx, q); err != nil {
		return err
	}
	// The timeout is a year, the server's maximum.
	settings := fmt.Sprintf("SET wait_timeout = 31536000, max_sort_length = %d", client.MaxSortLength)
	if _, err := q.Query(ctx, settings); err != nil {
		return err
	}
	_, err := q.Query(ctx, "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
	return err
}

// keepIfNeeded makes v the view of the snapshot in progress. If cursor is nil, there are no rows to read, and it
// disconnects v instead.
func (s *snapshotter) keepIfNeeded(v *view, cursor *snapshot.Cursor) {
	if cursor == nil {
		v.Disconnect()
		return
	}
	s.view = v
}

// CloseView closes the view, if any. A standby must not keep one, because it prevents the server from purging old row
// versions.
func (s *snapshotter) CloseView() {
	if s.view != nil {
		_ = s.view.Close()
		s.view = nil
	}
}

// ChooseStart decides how the snapshotter's tables start when they are added to a running connector.
func (s *snapshotter) ChooseStart(ctx context.Context, configured source.Start) (source.Start, error) {
	if configured == source.StartNow {
		return configured, nil
	}
	q, err := s.client.Connect(ctx)
	if err != nil {
		return "", err
	}
	defer q.Disconnect()
	firstNonEmpty := func() (string, error) { return s.firstTableWithRows(ctx, q) }
	checkSortOrder := func() error {
		_, err := s.plan(ctx, q)
		return err
	}
	return snapshot.ChooseStart(configured, firstNonEmpty, checkSortOrder)
}

// firstTableWithRows returns "" if all the tables are empty. After an error, it names the table that it could not read.
func (s *snapshotter) firstTableWithRows(ctx context.Context, q *client.Session) (string, error) {
	const anyRow = ""
	for _, t := range s.tables.Names {
		hasRows, err := s.planner().exists(ctx, q, t, anyRow)
		if err != nil {
			return t.String(), err
		}
		if hasRows {
			return t.String(), nil
		}
	}
	return "", nil
}

// FirstPosition returns the position at which the tables start in the given mode. It reports to s.Starts which rows of
// each table are left out.
func (s *snapshotter) FirstPosition(ctx context.Context, mode source.Start) (at position.Position, err error) {
	q, err := s.client.Refresh(ctx)
	if err != nil {
		return at, err
	}
	defer q.Disconnect()

	var leftOut map[string]source.RowSet
	at, err = s.locateWithColumns(ctx, func() (at position.Position, err error) {
		at, leftOut, err = s.locateStart(ctx, q, mode)
		return at, err
	})
	if err != nil {
		return at, err
	}
	if err := context.Cause(ctx); err != nil {
		return at, err
	}

	for _, t := range s.tables.Names {
		name := publicName(q.Server().BinlogName(t))
		s.Starts.Add(source.TableStart{Table: name, LeftOut: leftOut[name]})
	}
	return at, nil
}

// locateWithColumns is locateAndDescribe for a locate that may open the snapshot's view.
func (s *snapshotter) locateWithColumns(
	ctx context.Context,
	locate func() (position.Position, error),
) (position.Position, error) {
	describe := func() (*schema.Set, error) {
		if s.view != nil {
			return s.view.DescribeLocked(ctx, s.tables.Names)
		}
		return s.client.Catalog().Describe(ctx, s.tables.Names)
	}
	s.CloseView()
	at, err := locateAndDescribe(describe, func() (position.Position, error) {
		s.CloseView() // of the previous attempt
		return locate()
	})
	if s.view != nil { // hasLiveView compares whole positions
		s.view.at.Columns = at.Columns
	}
	return at, err
}

// locateStart returns the position at which the tables start, and the rows that it leaves out.
func (s *snapshotter) locateStart(
	ctx context.Context,
	q *client.Session,
	mode source.Start,
) (position.Position, map[string]source.RowSet, error) {
	switch mode {
	case source.StartSnapshot:
		return s.begin(ctx, q)
	case source.StartAuto:
		at, err := s.tables.Locator().Current(ctx, q)
		if err != nil {
			return at, nil, err
		}
		// This mode requires empty tables. A row that precedes the position may not be visible yet. It stays locked
		// until it is, so a locking read cannot miss it.
		return at, nil, requireEmpty(ctx, q, s.tables.Names, " LOCK IN SHARE MODE")
	}
	return s.beginNow(ctx, q)
}

// begin starts a snapshot. It opens a view and returns the view's position, which has a cursor if the tables have rows.
// leftOut has the rows that the filter, OUTBOXD_SNAPSHOT_WHERE, omits.
func (s *snapshotter) begin(
	ctx context.Context,
	q *client.Session,
) (at position.Position, leftOut map[string]source.RowSet, err error) {
	plans, err := s.plan(ctx, q)
	if err != nil {
		return at, nil, err
	}
	v, err := s.openBoundary(ctx, q) // a view that has exactly the rows before v.at
	if err != nil {
		return at, nil, err
	}

	at = v.at
	at.Snapshot, err = s.newCursor(ctx, v.Session, plans)
	if err != nil {
		v.Disconnect()
		return at, nil, err
	}
	if s.cfg.Where != "" {
		leftOut, err = s.rows.Describe(ctx, v.Session, s.tables.Names, rowSelection{ExceptWhere: s.cfg.Where})
		if err != nil {
			v.Disconnect()
			return at, nil, err
		}
	}
	s.keepIfNeeded(v, at.Snapshot)
	return at, leftOut, nil
}

// freezeClock makes NOW() in the filter mean the time of the snapshot, so that all its queries select the same rows.
// MariaDB may refuse that (secure_timestamp), which must not prevent the snapshot.
func freezeClock(ctx context.Context, view *client.Session, c *snapshot.Cursor) {
	if c.Where != "" {
		_, _ = view.Query(ctx, fmt.Sprintf("SET timestamp = %d.%06d", c.At.Unix(), c.At.Nanosecond()/1000))
	}
}

// newCursor records the last sort key of each table in the view. It returns nil if they are all empty.
// Reading a table locks its metadata, so TRUNCATE and ALTER TABLE then wait until the view ends or gives way (I10).
func (s *snapshotter) newCursor(
	ctx context.Context,
	view *client.Session,
	plans []tablePlan,
) (*snapshot.Cursor, error) {
	now, err := serverTime(ctx, view)
	if err != nil {
		return nil, fmt.Errorf("query the server's time: %w", err)
	}
	reportsOmittedRows := s.cfg.Where != "" && s.rows.Columns != nil // describing rows needs their id columns
	cursor := &snapshot.Cursor{At: now, Where: s.cfg.Where, Reported: reportsOmittedRows}
	freezeClock(ctx, view, cursor)

	for _, plan := range plans {
		if err := s.planner().verifyAndAdjustOrder(ctx, view, plan); err != nil {
			return nil, err
		}
		var lastKey []string
		query := snapshot.LastKeyQuery(plan.name.String(), cursor.Where, plan.order.By)
		err := view.QueryRows(ctx, query, func(columns []client.ResultColumn, row [][]byte) (err error) {
			lastKey, err = sortKey(plan.name, plan.order.By, columns, row)
			return err
		})
		if err != nil {
			return nil, s.cfg.queryError(view, plan.name, err)
		}
		if lastKey != nil {
			t := snapshot.Table{Schema: plan.name.Schema, Name: plan.name.Name, Order: plan.order.By, Through: lastKey}
			cursor.Tables = append(cursor.Tables, t)
		}
	}
	if len(cursor.Tables) == 0 {
		return nil, nil
	}
	return cursor, nil
}

// serverTime returns the server's time, to the millisecond.
func serverTime(ctx context.Context, q *client.Session) (time.Time, error) {
	text, err := q.QueryValue(ctx, "SELECT FLOOR(UNIX_TIMESTAMP(NOW(3)) * 1000)")
	if err != nil {
		return time.Time{}, err
	}
	var millis int64
	if _, err := fmt.Sscan(text, &millis); err != nil {
		return time.Time{}, err
	}
	return time.UnixMilli(millis).UTC(), nil
}

// EnsureView returns a view from which to read the rest of the start position's snapshot, or nil if it has none.
// It reuses this process's view if it can, and otherwise opens a newer one.
func (s *snapshotter) EnsureView(ctx context.Context, start position.Start) (*view, error) {
	cursor := start.At.Snapshot
	if cursor == nil {
		s.CloseView()
		return nil, nil
	}
	start.At.Snapshot = nil // a view's position has no cursor
	if err := s.RequireConfigured(cursor); err != nil {
		return nil, err
	}
	if s.hasLiveView(ctx, start.At) {
		return s.view, nil
	}

	s.CloseView()
	v, err := s.openNewerView(ctx, start, cursor)
	if err != nil {
		return nil, err
	}
	s.view = v
	return v, nil
}

// openNewerView replaces the lost view of the snapshot at start, for example after a restart.
//
// Say that the snapshot began at offset 100, and the binlog now ends at 150. A new view also sees the rows that were
// committed between the two. The binlog will deliver these late rows, so the snapshot must skip them. openNewerView
// reads the binlog from 100 to 150 to find them.
func (s *snapshotter) openNewerView(ctx context.Context, start position.Start, cursor *snapshot.Cursor) (*view, error) {
	q, err := openView(ctx, s.client, s.tables.Names...)
	if err != nil {
		return nil, err
	}
	v := &view{Session: q}
	freezeClock(ctx, v.Session, cursor)
	s.reportLeftOutOnResume(ctx, v.Session, cursor)
	end, err := v.BinlogStatus(ctx) // everything in the view is in the binlog by now
	if err != nil {
		v.Disconnect()
		return nil, err
	}
	v.late, err = findLateRows(ctx, s.reader.ForTables(s.tables.Names), cursor, start, end.Coordinates)
	if err != nil {
		v.Disconnect()
		return nil, err
	}

	v.late.LogResume(s.log, cursor)
	v.at = start.At
	return v, nil
}

// hasLiveView reports whether s.view belongs to at and still answers. It must also be on the server where this instance
// holds the lease, the lock that makes it the active one.
func (s *snapshotter) hasLiveView(ctx context.Context, at position.Position) bool {
	if s.view == nil {
		return false
	}
	onLeaseServer := s.view.Addr == s.client.Pinned
	if !onLeaseServer || s.view.at.Encode() != at.Encode() {
		return false
	}
	answer, err := s.view.QueryValue(ctx, "SELECT 1")
	return err == nil && answer == "1"
}

// RequireConfigured fails if an unfinished snapshot has a table that is no longer configured.
func (s *snapshotter) RequireConfigured(cursor *snapshot.Cursor) error {
	return cursor.CheckConfig(s.cfg.Where, func(t snapshot.Table) (string, bool) {
		return cursorTableName(t).String(), slices.Contains(s.tables.Names, cursorTableName(t))
	}, s.log)
}

// Stream reads the rest of at's snapshot from v.
func (s *snapshotter) Stream(ctx context.Context, at position.Position, v *view, then afterSnapshot) source.Stream {
	return snapshot.Start(snapshot.Config{
		Reader:   viewReader{view: v.Session, client: s.client.Clone(), queryError: s.cfg.queryError},
		Cursor:   at.Snapshot,
		Position: func(c *snapshot.Cursor) source.Position { return at.WithSnapshot(c).Encode() },
		TxID:     at.Coordinates().String() + "/snapshot",
		Late:     v.late,
		Estimate: estimateRows(ctx, v.Session, at.Snapshot),
		Progress: &s.Progress,
		Logger:   s.log,
		Log:      then.Log,
		Reopen:   then.Reopen,
	})
}

// afterSnapshot says what follows the last row of a snapshot. With the zero value nothing does. That is for the
// snapshot of an added table, which runs beside the stream of the other tables.
type afterSnapshot struct {
	Log    source.Stream // the binlog from the snapshot's position
	Reopen bool          // end with source.ErrReopen instead, because there are tables to add
}

// estimateRows returns the number of rows left to read, according to the server's statistics.
func estimateRows(ctx context.Context, q *client.Session, cursor *snapshot.Cursor) (rows int64) {
	for i, t := range cursor.Tables {
		text, err := q.TableProperty(ctx, cursorTableName(t), "TABLE_ROWS")
		if err != nil {
			return 0
		}
		n, _ := strconv.ParseInt(text, 10, 64)
		rows += n
		partlyRead := i == 0 && t.After != nil
		if partlyRead {
			rows = max(0, rows-cursor.Done)
		}
	}
	return rows
}

// queryError explains a failed snapshot query.
func (cfg snapshotConfig) queryError(q *client.Session, t sqltext.TableName, err error) error {
	hasCustomSQL := cfg.Where != "" || cfg.OrderBy != ""
	switch {
	case client.IsSelectDenied(err):
		return selectDeniedError(q, t, err, ", which OUTBOXD_START=snapshot needs")
	case client.IsInvalidSQL(err) && hasCustomSQL:
		const fix = "correct OUTBOXD_SNAPSHOT_WHERE or OUTBOXD_SNAPSHOT_ORDER_BY"
		return fault.Config(fault.CodeConfig, fix, client.ServerCause(err),
			"the server rejects the condition or the order for the snapshot of %s", t)
	case fault.As(err) != nil:
		return err
	}
	return fmt.Errorf("read the rows of %s: %w", t, client.Explain(err))
}

// withSnapshotFix replaces the fix of an error that tells the operator to skip a transaction, if from has an unfinished
// snapshot. The skip would lose the rest of the snapshot too. Any other error is returned unchanged.
func withSnapshotFix(from source.Position, err error) error {
	f := fault.As(err)
	offersSkip := f != nil && errors.As(err, new(*source.SkippableError))
	if !offersSkip || !hasUnfinishedSnapshot(from) {
		return err
	}
	const fix = "the initial snapshot is unfinished, so the transaction cannot be skipped: " + position.FixRecover
	return &fault.Error{Code: f.Code, Exit: f.Exit, Found: f.Found, Fix: fix}
}
