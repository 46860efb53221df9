// Package leftout describes the rows that a table's start leaves out, so that commands such as purge do not take them
// for delivered.
//
// A row that precedes the checkpoint normally counts as delivered. But source.StartNow publishes none of the existing
// rows, and a snapshot only those that its filter selects. If a table has rows 1 to 100 at a StartNow, they precede
// every checkpoint, although Kafka has none of them. The description reaches the engine in a database.TableStart, and
// becomes an entry of the ledger.
package leftout

import (
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Describer turns the rows of a table into a source.RowSet.
type Describer struct {
	Columns table.Chooser // names a table's id and creation time columns; may be nil
	Log     *zap.Logger
}

// Selection says which rows of a table to describe. The zero value means all that are visible.
type Selection struct {
	// ExceptWhere is an SQL condition for the rows that are published, and so not described. It may be "".
	ExceptWhere string
	// WithUncommitted adds the rows that are not visible yet, without waiting for them. The session must not be a view.
	WithUncommitted bool
}

// Describe returns the selected rows of each table, by session.PublicName.
func (d Describer) Describe(
	ctx context.Context,
	q *client.Session,
	tables []sqltext.TableName,
	which Selection,
) (map[string]source.RowSet, error) {
	sets := map[string]source.RowSet{}
	for _, t := range tables {
		sets[session.PublicName(q.Server().BinlogName(t))] = d.describe(ctx, idReader{session: q, name: t}, which)
	}
	return sets, requireSession(ctx, q)
}

// OnResume returns the reports of a snapshot that resumes in a newer view; see follow.LeftOutOnResume.
func (d Describer) OnResume(ctx context.Context, view *client.Session, cursor *snapshot.Cursor) ([]database.TableStart, error) {
	return follow.LeftOutOnResume(cursor, func(t snapshot.Table) (string, source.RowSet, error) {
		remaining := idReader{session: view, name: session.CursorName(t), scope: table.Remaining(t, "")}
		rows := d.describe(ctx, remaining, Selection{ExceptWhere: cursor.Where})
		return session.PublicName(view.Server().BinlogName(remaining.name)), rows, requireSession(ctx, view)
	})
}

// describe returns the selected rows of r's table. If it cannot read the ids, the result may contain any row.
func (d Describer) describe(ctx context.Context, r idReader, which Selection) source.RowSet {
	if d.Columns == nil {
		return follow.UnboundedRows()
	}
	name := session.PublicName(r.name)
	if err := r.prepare(ctx, d.Columns, which.WithUncommitted); err != nil {
		d.Log.Warn("cannot read the ids of the table's existing rows; none of its rows can be proven delivered",
			zap.String("table", name), zap.Error(err))
		return follow.UnboundedRows()
	}
	return follow.DescribeRows(ctx, r, name, which.ExceptWhere, d.Log)
}

// requireSession fails if the session has ended. It follows Describer.describe, which returns an imprecise set
// instead of an error if a query fails. That set would stay in the ledger for good, so after a lost connection it is
// better to try again.
func requireSession(ctx context.Context, q *client.Session) error {
	if _, err := q.Query(ctx, "DO 0"); err != nil {
		return fmt.Errorf("list the existing rows: %w", err)
	}
	return context.Cause(ctx)
}
