package mysql

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// A row that precedes the checkpoint normally counts as delivered, and may be purged. But a table's start can leave
// rows out: source.StartNow publishes none of the existing rows, and a snapshot only those that its filter selects. If
// a table has rows 1 to 100 at a StartNow, they precede every checkpoint, although Kafka has none of them.
//
// This file describes such rows, in reports of type source.TableStart. The engine adds each report to the checkpoint's
// list of unpublished rows, which is called the ledger.
//
// A view is a session with a consistent snapshot of the tables. A boundary is a view together with a binlog position,
// where the view has exactly the rows that were committed before the position.

// TakeStarts returns the queued reports of tables' starts and of rows that may have bypassed the binlog, and empties the
// queues.
func (s *streamer) TakeStarts() []source.TableStart {
	return append(s.snapshots.Starts.Take(), s.reader.Unlogged.Take()...)
}

// unloggedTables queues reports of a second kind: that rows of a table may have bypassed the binlog. A write in
// statement format, a table swap, or an imported partition or tablespace can cause that.
//
// It does not share the snapshotter's queue, where such a report would replace a waiting report of the table's start.
type unloggedTables struct{ starts follow.Starts }

// Take returns the queued reports, and empties the queue.
func (u *unloggedTables) Take() []source.TableStart { return u.starts.Take() }

// Add queues a report for t.
func (u *unloggedTables) Add(t sqltext.TableName) {
	// Unknown and Supplement together mean "rows may have bypassed the log".
	u.starts.Add(source.TableStart{Table: publicName(t), Unknown: true, Supplement: true})
}

// CurrentRows describes all the rows that each table has now, committed or not.
func (r *tableReader) CurrentRows(ctx context.Context) (map[string]source.RowSet, error) {
	q, err := r.client.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	tables, err := r.tables.Current(ctx, q)
	if err != nil {
		return nil, err
	}
	return rowDescriber{Columns: r.columns, Log: r.log}.Describe(ctx, q, tables, rowSelection{WithUncommitted: true})
}

// boundaryLimit bounds the search for an exact boundary, which source.StartNow can do without.
const boundaryLimit = 10 * time.Second

// beginNow returns a position at the end of the binlog, and the rows before it, which source.StartNow leaves out.
//
// It prefers a boundary, which gives exactly those rows. If it gets none, it takes the position first and reads the
// tables afterwards. The result may then also have rows that follow the position. That errs on the safe side, because
// it can only make a delivered row count as unpublished.
func (s *snapshotter) beginNow(
	ctx context.Context,
	q *client.Session,
) (position.Position, map[string]source.RowSet, error) {
	knowsIDColumns := s.rows.Columns != nil
	if knowsIDColumns { // otherwise no row can be listed, so a boundary would be of no use
		v, err := s.tryBoundary(ctx)
		if err == nil {
			defer v.Disconnect()
			sets, err := s.rows.Describe(ctx, v.Session, s.tables.Names, rowSelection{})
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
	sets, err := s.rows.Describe(ctx, q, s.tables.Names, rowSelection{WithUncommitted: !at.UsesMySQLGTIDs()})
	return at, sets, err
}

// rowSelection says which rows of a table to describe. The zero value means all that are visible.
type rowSelection struct {
	// ExceptWhere is an SQL condition for the rows that are published, and so not described. It may be "".
	ExceptWhere string
	// WithUncommitted adds the rows that are not visible yet, without waiting for them. The session must not be a view.
	WithUncommitted bool
}

// tryBoundary is openBoundary with a time limit. It uses its own session, which a timeout leaves unusable.
func (s *snapshotter) tryBoundary(ctx context.Context) (*view, error) {
	ctx, cancel := context.WithTimeout(ctx, boundaryLimit)
	defer cancel()
	q, err := s.client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	return s.openBoundary(ctx, q)
}

// Describe returns the selected rows of each table, by publicName.
func (d rowDescriber) Describe(
	ctx context.Context,
	q *client.Session,
	tables []sqltext.TableName,
	which rowSelection,
) (map[string]source.RowSet, error) {
	sets := map[string]source.RowSet{}
	for _, t := range tables {
		sets[publicName(q.Server().BinlogName(t))] = d.describe(ctx, idReader{session: q, name: t}, which)
	}
	return sets, requireSession(ctx, q)
}

// requireSession fails if the session has ended. It follows rowDescriber.describe, which returns an imprecise set
// instead of an error if a query fails. That set would stay in the ledger for good, so after a lost connection it is
// better to try again.
func requireSession(ctx context.Context, q *client.Session) error {
	if _, err := q.Query(ctx, "DO 0"); err != nil {
		return fmt.Errorf("list the existing rows: %w", err)
	}
	return context.Cause(ctx)
}

// reportLeftOutOnResume reports the rows that a resumed snapshot leaves out, which may be more than at its start.
//
// Say that the filter is status = 'new'. Row 70 matches at the start, so it is not in the first report. The snapshot is
// interrupted after row 50, and row 70 is updated to 'done'. The snapshot continues in a newer view, and omits row 70.
func (s *snapshotter) reportLeftOutOnResume(ctx context.Context, view *client.Session, cursor *snapshot.Cursor) {
	if !cursor.Reported { // there was no first report to add to
		return
	}
	for _, t := range cursor.Tables {
		omitted, err := s.rows.DescribeRemaining(ctx, view, t, cursor.Where)
		if err != nil {
			continue // omitted is unreliable; the caller's next query in this session reports the failure
		}
		name := publicName(view.Server().BinlogName(cursorTableName(t)))
		s.Starts.Add(source.TableStart{Table: name, LeftOut: omitted, Supplement: true})
	}
}

// DescribeRemaining returns the rows of t that a snapshot has yet to pass, and that its filter does not select.
func (d rowDescriber) DescribeRemaining(
	ctx context.Context,
	view *client.Session,
	t snapshot.Table,
	filter string,
) (source.RowSet, error) {
	const noFilter = ""
	remaining := idReader{session: view, name: cursorTableName(t), scope: table.Remaining(t, noFilter)}
	omitted := d.describe(ctx, remaining, rowSelection{ExceptWhere: filter})
	return omitted, requireSession(ctx, view)
}
