package snapshot

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/leftout"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/schema"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/snapshot"
)

// ChooseStart decides how the snapshotter's tables start when they are added to a running connector.
func (s *Snapshotter) ChooseStart(ctx context.Context, configured source.Start) (source.Start, error) {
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
	return snapshot.ChooseStart(configured, s.cfg.Where, firstNonEmpty, checkSortOrder)
}

// firstTableWithRows returns "" if all the tables are empty. After an error, it names the table that it could not read.
func (s *Snapshotter) firstTableWithRows(ctx context.Context, q *client.Session) (string, error) {
	for _, t := range s.tables.Names {
		hasRows, err := s.planner().exists(ctx, q, t, "")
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
func (s *Snapshotter) FirstPosition(ctx context.Context, mode source.Start) (at position.Position, err error) {
	q, err := s.client.Refresh(ctx)
	if err != nil {
		return at, err
	}
	defer q.Disconnect()
	q.Unshare()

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
		name := session.PublicName(q.Server().BinlogName(t))
		s.Starts.Add(database.TableStart{Table: name, LeftOut: leftOut[name]})
	}
	return at, nil
}

// locateWithColumns is locateAndDescribe for a locate that may open the snapshot's view.
func (s *Snapshotter) locateWithColumns(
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

// locateAndDescribe calls locate, which finds a new position at the end of the binlog, and adds the tables' column
// lists to that position. The lists name the columns of rows for which the binlog has no names.
//
// It reads the lists before and after locate. A table that was altered meanwhile may have had either list at the
// position, so it then calls locate again. If the tables keep changing, it keeps only the lists that are the same. The
// stream adds any other list once it has caught up.
func locateAndDescribe(
	describe func() (*schema.Set, error),
	locate func() (position.Position, error),
) (position.Position, error) {
	const maxAttempts = 3
	columns := func() *schema.Set {
		set, err := describe()
		if err != nil { // the position is valid without them
			return new(schema.Set)
		}
		return set
	}
	before := columns()
	for attempt := 1; ; attempt++ {
		at, err := locate()
		if err != nil {
			return at, err
		}
		after := columns()
		if attempt == maxAttempts || after.Encode() == before.Encode() {
			after.KeepCommon(before)
			at.Columns = after.Encode()
			return at, nil
		}
		before = after
	}
}

// locateStart returns the position at which the tables start, and the rows that it leaves out.
func (s *Snapshotter) locateStart(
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
		return at, nil, RequireEmpty(ctx, q, s.tables.Names, " LOCK IN SHARE MODE")
	}
	return s.beginNow(ctx, q)
}

// RequireEmpty fails if a table has rows. locking is a locking clause for the query, or "".
func RequireEmpty(ctx context.Context, q *client.Session, tables []sqltext.TableName, locking string) error {
	for _, t := range tables {
		result, err := q.Query(ctx, fmt.Sprintf("SELECT 1 FROM %s LIMIT 1%s", t, locking))
		if err != nil {
			return fmt.Errorf("check whether %s is empty (an open transaction can block this): %w", t, err)
		}
		if result.RowNumber() > 0 {
			return HasRowsError(t)
		}
	}
	return nil
}

// HasRowsError is the fault of a first start that finds rows, although OUTBOXD_START does not say what to do with them.
func HasRowsError(t sqltext.TableName) error {
	return fault.New(fault.CodeStartChoice, fault.ExitConfig, nil, fmt.Sprintf("table %s already has rows, and this is the first start", t),
		position.FixCheckName,
		position.FixRecover("If its checkpoint was lost, run"),
		source.AskForStart("On a first start, set"))
}

// begin starts a snapshot. It opens a view and returns the view's position, which has a cursor if the tables have rows.
// leftOut has the rows that the filter, OUTBOXD_SNAPSHOT_WHERE, omits.
func (s *Snapshotter) begin(
	ctx context.Context,
	q *client.Session,
) (at position.Position, leftOut map[string]source.RowSet, err error) {
	plans, err := s.plan(ctx, q)
	if err != nil {
		return at, nil, err
	}
	v, err := s.openBoundary(ctx, q)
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
		leftOut, err = s.rows.Describe(ctx, v.Session, s.tables.Names, leftout.Selection{ExceptWhere: s.cfg.Where})
		if err != nil {
			v.Disconnect()
			return at, nil, err
		}
	}
	s.keepIfNeeded(v, at.Snapshot)
	return at, leftOut, nil
}

// newCursor records the last sort key of each table in the view. It returns nil if they are all empty.
// Reading a table locks its metadata, so TRUNCATE and ALTER TABLE then wait until the view ends or gives way (I10).
func (s *Snapshotter) newCursor(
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
		query := clause.LastKeyQuery(plan.name.String(), cursor.Where, plan.order.By)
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
	if s.cfg.BestEffort {
		return cursor, nil
	}
	return cursor, cursor.Count(ctx, s.cfg.Counter(view))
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

// boundaryLimit bounds the search for an exact boundary, which source.StartNow can do without.
const boundaryLimit = 10 * time.Second

// beginNow returns a position at the end of the binlog, and the rows before it, which source.StartNow leaves out.
//
// It prefers a boundary, which gives exactly those rows. If it gets none, it takes the position first and reads the
// tables afterwards. The result may then also have rows that follow the position. That errs on the safe side, because
// it can only make a delivered row count as unpublished.
func (s *Snapshotter) beginNow(
	ctx context.Context,
	q *client.Session,
) (position.Position, map[string]source.RowSet, error) {
	if s.rows.Columns != nil { // otherwise no row can be listed, so a boundary would be of no use
		v, err := s.tryBoundary(ctx)
		if err == nil {
			defer v.Disconnect()
			sets, err := s.rows.Describe(ctx, v.Session, s.tables.Names, leftout.Selection{})
			return v.at, sets, err
		}
		s.log.Debug("cannot match the existing rows exactly to a binlog position", zap.Error(err))
	}

	at, err := s.tables.Locator().Current(ctx, q)
	if err != nil {
		return at, nil, err
	}
	// Every transaction before a position with MySQL's GTIDs is visible. With a file and offset, one may be in the
	// binlog and not visible yet, so uncommitted rows must be included.
	sets, err := s.rows.Describe(ctx, q, s.tables.Names, leftout.Selection{WithUncommitted: !at.UsesMySQLGTIDs()})
	return at, sets, err
}

// tryBoundary is openBoundary with a time limit. It uses its own session, which a timeout leaves unusable.
func (s *Snapshotter) tryBoundary(ctx context.Context) (*View, error) {
	ctx, cancel := context.WithTimeout(ctx, boundaryLimit)
	defer cancel()
	q, err := s.client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	return s.openBoundary(ctx, q)
}

// FirstPositionWithoutKey is for a snapshot that FirstPosition has refused, because a table has no usable key.
func (s *Snapshotter) FirstPositionWithoutKey(ctx context.Context, q *client.Session) (position.Position, error) {
	return s.locateWithColumns(ctx, func() (position.Position, error) { return s.beginWithoutKey(ctx, q) })
}

// beginWithoutKey begins a snapshot of tables whose rows cannot be matched with the binlog. It first takes the binlog's
// position, and then opens the view. A row that is committed in between is in both, and is published twice.
func (s *Snapshotter) beginWithoutKey(ctx context.Context, q *client.Session) (at position.Position, err error) {
	plans, err := s.plan(ctx, q)
	if err != nil {
		return at, err
	}
	at, err = s.tables.Locator().Current(ctx, q)
	if err != nil {
		return at, err
	}

	// A row that precedes the position may not be visible yet. It stays locked until then, so a locking read waits.
	for _, t := range s.tables.Names {
		if _, err := q.Query(ctx, fmt.Sprintf("SELECT COUNT(*) FROM %s LOCK IN SHARE MODE", t)); err != nil {
			return at, s.cfg.queryError(q, t, err)
		}
	}

	viewSession, err := OpenView(ctx, s.client, s.tables.Names...)
	if err != nil {
		return at, err
	}
	v := &View{Session: viewSession, at: at}
	at.Snapshot, err = s.newCursor(ctx, v.Session, plans)
	if err != nil {
		v.Disconnect()
		return at, err
	}
	s.keepIfNeeded(v, at.Snapshot)
	return at, nil
}

// RequireStartable returns the fault that would keep the initial snapshot from starting.
func (s *Snapshotter) RequireStartable(ctx context.Context, q *client.Session) error {
	if _, err := s.plan(ctx, q); err != nil {
		return err
	}
	return s.RequireBoundary(ctx, q)
}

// RequireBoundary fails if the server's settings make it impossible to find a snapshot's boundary.
func (s *Snapshotter) RequireBoundary(ctx context.Context, q *client.Session) error {
	if q.Server().MariaDB { // only MySQL has an obstacle: binlog_order_commits=OFF without GTIDs
		return nil
	}
	at, err := s.tables.Locator().Template(q)
	if err != nil {
		return err
	}
	_, err = commitsInOrder(ctx, q, at)
	return err
}

// plan chooses and verifies the sort order of each table.
func (s *Snapshotter) plan(ctx context.Context, q *client.Session) ([]tablePlan, error) {
	return s.planner().plan(ctx, q, s.tables.Names)
}

func (s *Snapshotter) planner() planner { return planner{cfg: s.cfg, log: s.log} }

// keepIfNeeded makes v the view of the snapshot in progress. If cursor is nil, there are no rows to read, and it
// disconnects v instead.
func (s *Snapshotter) keepIfNeeded(v *View, cursor *snapshot.Cursor) {
	if cursor == nil {
		v.Disconnect()
		return
	}
	s.view = v
}
