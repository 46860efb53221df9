package snapshot

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/replconn"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// boundaryFinder finds where a snapshot of the outbox tables ends and the binlog stream begins. Each transaction with
// outbox rows must be in exactly one of them, or its events would be lost or published twice. The finder locks no
// tables and needs no privileges beyond those for streaming.
//
// MySQL reports no binlog position for a view, and a commit is not instantaneous. It is first written to the binlog,
// then becomes visible to new views, and last is added to gtid_executed. So the finder takes these steps:
//
//  1. It reads gtid_executed. This is the lower bound: its transactions are visible, so the view will have them.
//  2. It opens the view.
//  3. It reads the end of the binlog. The view has no transaction that is logged after that.
//  4. It reads the few transactions between the lower bound and the end, and looks their rows up in the view. The
//     position is the lower bound plus the transactions that the view has.
//
// Say that the lower bound has the transactions 1 to 10, and the binlog ends with 13. The view has a row of 12, but
// none of 13. With binlog_order_commits (the default), commits become visible in binlog order. So the view has 11 too,
// and the stream begins with 13.
//
// The view may also lack the rows of 13 because they were deleted again, which looks the same as not being visible yet.
// Leaving 13 to the stream is safe even then: its rows existed in step 1, and the view has no later event of its
// aggregates.
//
// The steps vary with the server:
//
//   - With binlog_order_commits=OFF, finding 12 says nothing about 11, so each transaction is classified by its own
//     rows. One whose rows were all deleted between steps 1 and 2 is published, at worst after a later event of its
//     aggregate.
//   - Without GTIDs, step 1 reads the end of the binlog instead, and waits until everything before it is visible
//     (awaitVisible).
//   - MariaDB does report a position for a view (Binlog_snapshot_position), but it can be past a commit that the view
//     lacks; see loggedCommits. So step 1 is as without GTIDs, except that the server's status shows when the
//     wait is over (mariaDBLowerBound). Also, an XA COMMIT can become visible after a later transaction. No position
//     matches such a view, so the finder starts again.
type boundaryFinder struct {
	tables  []sqltext.TableName
	locator position.Locator
	reader  replconn.Reader
	log     *zap.Logger
	keys    map[sqltext.TableName][]binlog.ColumnDefinition // each table's key columns, by its name in the binlog
}

var errViewOutOfOrder = errors.New("the view lacks a transaction that precedes one that it has")

// boundaryFinder returns a finder for the snapshotter's tables. Rows are looked up in the view by their table's key.
// MariaDB often needs no lookup, so there the keys are loaded, and required, only when one is due.
func (s *Snapshotter) boundaryFinder(ctx context.Context, q *client.Session) (boundaryFinder, error) {
	f := boundaryFinder{
		tables:  s.tables.Names,
		locator: s.tables.Locator(),
		reader:  s.reader.ForTables(s.tables.Names),
		log:     s.log,
		keys:    map[sqltext.TableName][]binlog.ColumnDefinition{},
	}
	if q.Server().MariaDB {
		return f, nil
	}
	return f, f.loadKeys(ctx, q)
}

// loadKeys adds the keys that f.keys lacks.
func (f boundaryFinder) loadKeys(ctx context.Context, q *client.Session) error {
	for _, t := range f.tables {
		name := q.Server().BinlogName(t)
		if f.keys[name] != nil {
			continue
		}
		schema, err := loadSchema(ctx, q, t)
		if err != nil {
			return err
		}
		f.keys[name] = schema.key
	}
	return nil
}

// openBoundary opens a view that has exactly the rows before its position.
func (s *Snapshotter) openBoundary(ctx context.Context, q *client.Session) (*View, error) {
	f, err := s.boundaryFinder(ctx, q)
	if err != nil {
		return nil, err
	}
	for {
		v, err := f.openView(ctx, q)
		if !errors.Is(err, errViewOutOfOrder) {
			return v, err
		}
	}
}

// openView makes one attempt at the four steps that are described at boundaryFinder.
func (f boundaryFinder) openView(ctx context.Context, q *client.Session) (*View, error) {
	lowerBound, ordered, err := f.lowerBound(ctx, q)
	if err != nil {
		return nil, err
	}
	viewSession, err := OpenView(ctx, f.reader.Client, f.tables...)
	if err != nil {
		return nil, err
	}
	v := &View{Session: viewSession}
	v.at, err = f.advanceOverVisible(ctx, q, v.Session, lowerBound, ordered)
	if err != nil {
		v.Disconnect()
		return nil, err
	}
	return v, nil
}

// lowerBound returns a position before which everything is visible, and whether commits become visible in binlog order.
func (f boundaryFinder) lowerBound(
	ctx context.Context,
	q *client.Session,
) (at position.Position, ordered bool, err error) {
	if q.Server().MariaDB {
		at, err = f.mariaDBLowerBound(ctx, q)
		return at, true, err
	}
	at, err = f.locator.Current(ctx, q)
	if err != nil {
		return at, false, err
	}
	ordered, err = commitsInOrder(ctx, q, at)
	if err != nil {
		return at, false, err
	}
	if at.ByGTID { // executed GTIDs are visible
		return at, ordered, nil
	}
	return at, ordered, f.awaitVisible(ctx, q, at)
}

// commitsInOrder reports whether MySQL's commits become visible in binlog order. It fails if a position of at's kind
// needs that.
func commitsInOrder(ctx context.Context, q *client.Session, at position.Position) (bool, error) {
	setting, err := q.QueryValue(ctx, "SELECT @@global.binlog_order_commits")
	if err != nil {
		return false, fmt.Errorf("query binlog_order_commits: %w", err)
	}
	ordered := setting == "1"
	if !ordered && !at.ByGTID {
		return false, fault.New(fault.CodeServerSetting, fault.ExitConfig, nil,
			"binlog_order_commits is OFF and GTIDs are not in use, so a snapshot cannot be matched to a binlog position",
			q.Server().SetVariable("binlog_order_commits", "ON"),
			fault.Do("Or set gtid_mode to ON, or set OUTBOXD_START=%s to skip the existing rows.", source.StartNow.Dated()))
	}
	return ordered, nil
}

// advanceOverVisible returns the view's position. It reads the binlog from the lower bound to the end, and advances
// over the transactions with outbox rows that the view contains. ordered is the result of commitsInOrder.
func (f boundaryFinder) advanceOverVisible(
	ctx context.Context,
	q, view *client.Session,
	from position.Position,
	ordered bool,
) (position.Position, error) {
	at := from
	end, err := q.BinlogStatus(ctx)
	if err != nil {
		return at, err
	}
	if from.MariaDB && from.Coordinates() == end.Coordinates { // nothing was logged in between
		return at, nil
	}

	if from.UsesMySQLGTIDs() { // start by GTIDs alone: a transaction that from's set lacks may precede from's offset
		from.File = ""
		from.Offset = 0
	}
	gtids, err := from.GTIDSet()
	if err != nil {
		return at, err
	}
	start := position.StartExactly(from)
	if from.MariaDB { // starting by GTID would make the server search the file for it
		start = position.StartAtOffset(from)
	}

	walk := &viewWalk{finder: f, session: q, view: view, ordered: ordered, mariaDB: from.MariaDB, at: at, gtids: gtids}
	visit := func(rows []source.Row, after source.Position) error { return walk.visit(ctx, rows, after) }
	if err := f.reader.ForEachTransaction(ctx, start, end.Coordinates, visit); err != nil {
		return walk.at, fmt.Errorf("find the snapshot's position in the binlog: %w", err)
	}

	at = walk.at
	if !ordered {
		at.GTIDs = walk.gtids.String()
	}
	f.log.Debug("found the snapshot's position",
		zap.String("position", string(at.Encode())),
		zap.Int("transactions_in_view", walk.inView),
		zap.Int("transactions_left_to_the_log", walk.notInView))
	return at, nil
}

// viewWalk is the state of step 4, which looks up the binlog's transactions in the view, one after the other.
type viewWalk struct {
	finder  boundaryFinder
	view    *client.Session
	session *client.Session // outside the view
	ordered bool            // commits become visible in binlog order
	mariaDB bool

	// The result. Both begin as the lower bound, and only one of them advances.
	at    position.Position // if ordered: after the last transaction that was found in the view
	gtids mysql.GTIDSet     // otherwise: includes each transaction that was found

	found             bool         // the view has a row of the current transaction
	absent            []source.Row // on MariaDB, the rows since the last transaction that was found
	inView, notInView int          // numbers of transactions, for the log
}

// visit receives each transaction's rows, in one or more calls. Only the last call has after, the position that
// follows the transaction. If the view has any of the rows, the result moves past the transaction.
func (w *viewWalk) visit(ctx context.Context, rows []source.Row, after source.Position) (err error) {
	if err := w.finder.loadKeys(ctx, w.session); err != nil {
		return err
	}
	if !w.found {
		w.found, err = w.finder.containsAny(ctx, w.view, rows)
		if err != nil {
			return err
		}
	}
	if !w.found && w.mariaDB {
		w.absent = append(w.absent, rows...)
	}
	if after == "" { // more rows of this transaction follow
		return nil
	}
	if !w.found {
		w.notInView++
		return nil
	}

	// The position is about to pass the absent rows too. That is safe only if they were deleted.
	if err := w.finder.requireDeleted(ctx, w.session, w.absent); err != nil {
		return err
	}
	w.found = false
	w.absent = nil
	w.inView++
	if !w.ordered { // the view may lack earlier transactions, so add only this one
		return w.gtids.Update(rows[0].Tx.ID)
	}
	w.at, err = position.Parse(after)
	return err
}

// containsAny reports whether q sees any of the rows.
func (f boundaryFinder) containsAny(ctx context.Context, q *client.Session, rows []source.Row) (bool, error) {
	return f.selectsAny(ctx, q, rows, "")
}

// containsAnyOnceCommitted is containsAny after waiting for the transactions that wrote the rows. q must not be a view.
func (f boundaryFinder) containsAnyOnceCommitted(
	ctx context.Context,
	q *client.Session,
	rows []source.Row,
) (bool, error) {
	// READ COMMITTED takes no gap locks, which would block inserts.
	if _, err := q.Query(ctx, "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"); err != nil {
		return false, err
	}
	return f.selectsAny(ctx, q, rows, " LOCK IN SHARE MODE")
}

// selectsAny looks the rows up by their keys, in queries for one table each. locking is a locking clause, or "".
func (f boundaryFinder) selectsAny(
	ctx context.Context,
	q *client.Session,
	rows []source.Row,
	locking string,
) (bool, error) {
	const rowsPerQuery = 500
	for len(rows) > 0 {
		limit := min(len(rows), rowsPerQuery)
		n := 1
		for n < limit && rows[n].Table == rows[0].Table {
			n++
		}

		query, err := f.selectRows(rows[:n])
		if err != nil {
			return false, err
		}
		found, err := q.Query(ctx, query+" LIMIT 1"+locking)
		if err != nil {
			return false, fmt.Errorf("look up binlog rows in the snapshot: %w", err)
		}
		if found.RowNumber() > 0 {
			return true, nil
		}
		rows = rows[n:]
	}
	return false, nil
}

// selectRows returns a query that finds rows of one table by their keys.
func (f boundaryFinder) selectRows(rows []source.Row) (string, error) {
	name := session.NameOf(rows[0].Table)
	columns := f.keys[name]
	anyRow := make([]string, len(rows))
	for i, row := range rows {
		key, err := keyOf(row, columns)
		if err != nil {
			return "", err
		}
		equal := make([]string, len(columns))
		for j, c := range columns {
			equal[j] = sqltext.QuoteName(c.Name) + " = " + table.Literal(c, key[j])
		}
		anyRow[i] = "(" + strings.Join(equal, " AND ") + ")"
	}
	return fmt.Sprintf("SELECT 1 FROM %s WHERE %s", name, strings.Join(anyRow, " OR ")), nil
}

// awaitVisible waits until everything before at is visible. MySQL needs it without GTIDs.
//
// Commits become visible in binlog order, so it is enough to wait for the last outbox row before at. Only at's file is
// searched for that row, because the server rotates only when all commits in older files are visible
// (m_atomic_prep_xids). If a plain read does not show the row, a locking read waits for its commit, and releases the
// lock at once.
func (f boundaryFinder) awaitVisible(ctx context.Context, q *client.Session, at position.Position) error {
	last, err := f.lastRow(ctx, at, binlog.FirstOffset)
	if fault.Is(err, fault.CodeSchemaUnknown) {
		last, err = f.lastRowAfterDDL(ctx, q, at)
	}
	if err != nil {
		return fmt.Errorf("find the last row before the snapshot in the binlog: %w", err)
	}
	if last == nil {
		return nil
	}

	if visible, err := f.containsAny(ctx, q, last); visible || err != nil {
		return err
	}
	// The row is either uncommitted or deleted. After the locking read, its transaction has committed in both cases.
	if _, err := f.containsAnyOnceCommitted(ctx, q, last); err != nil {
		return fmt.Errorf("wait for the last row before the snapshot to commit: %w", err)
	}
	return nil
}

// lastRow searches at's file from offset up to at. It returns the last outbox row as a slice of one, or nil.
func (f boundaryFinder) lastRow(ctx context.Context, at position.Position, offset uint64) ([]source.Row, error) {
	from := at
	from.Offset = offset
	var last []source.Row
	keepLast := func(rows []source.Row, _ source.Position) error {
		last = rows[len(rows)-1:]
		return nil
	}
	err := f.reader.ForEachTransaction(ctx, position.StartExactly(from), at.Coordinates(), keepLast)
	return last, err
}

// lastRowAfterDDL is lastRow for a file whose older rows cannot be decoded, because a table was altered since. It
// searches only after the last DDL on the tables. The older rows are visible once that DDL has finished. The DDL keeps
// its table locked until then, so a query on each table (TouchTable) waits for it.
func (f boundaryFinder) lastRowAfterDDL(
	ctx context.Context,
	q *client.Session,
	at position.Position,
) ([]source.Row, error) {
	afterDDL, err := f.reader.AfterLastDDL(ctx, at)
	if err != nil {
		return nil, err
	}
	for t := range f.keys {
		if err := q.TouchTable(ctx, t); err != nil {
			return nil, err
		}
	}
	return f.lastRow(ctx, at, afterDDL.Offset)
}
