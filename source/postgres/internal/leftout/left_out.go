package leftout

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Describer builds a source.RowSet in a transaction that the caller has begun.
type Describer struct {
	Columns table.Chooser // selects the id and creation time columns; if it is nil, no rows can be listed
	Log     *zap.Logger
}

// ByFilter returns the rows that a snapshot with the condition where does not publish, including those outside
// the publication's row filter. scope is as for describe.
func (d Describer) ByFilter(
	ctx context.Context,
	db *catalog.Conn,
	t pgsql.Table,
	scope, where string,
) (source.RowSet, error) {
	rows, err := db.OwnRows(ctx, t)
	if err != nil {
		return source.RowSet{}, err
	}
	if rows.Filter == "" && where == "" {
		return source.RowSet{}, nil
	}
	published := "(" + cmp.Or(rows.Filter, "true") + ") AND " + clause.Enclose(cmp.Or(where, "true"))
	return d.describe(ctx, db, t, scope, published)
}

// OnResume returns the reports of a snapshot that resumes in a newer view; see follow.LeftOutOnResume.
func (d Describer) OnResume(ctx context.Context, view *catalog.Conn, cursor *snapshot.Cursor) ([]database.TableStart, error) {
	return follow.LeftOutOnResume(cursor, func(t snapshot.Table) (string, source.RowSet, error) {
		name := session.TableOf(t)
		rows, err := d.ByFilter(ctx, view, name, table.Remaining(t, ""), cursor.Where)
		return session.EventTableName(name), rows, err
	})
}

// All describes every row of t.
func (d Describer) All(ctx context.Context, db *catalog.Conn, t pgsql.Table) (source.RowSet, error) {
	return d.describe(ctx, db, t, "", "")
}

// describe returns the set of the rows of t that satisfy the SQL condition scope, except for those that satisfy filter.
// An empty scope means all rows, and an empty filter excepts none. If the rows cannot be listed, the set has only
// bounds, or is unbounded and so may contain any row. describe fails only if the transaction is lost.
func (d Describer) describe(
	ctx context.Context,
	db *catalog.Conn,
	t pgsql.Table,
	scope, filter string,
) (source.RowSet, error) {
	if d.Columns == nil {
		return follow.UnboundedRows(), nil
	}
	rows, err := db.OwnRows(ctx, t)
	if err != nil {
		return source.RowSet{}, err
	}
	if scope != "" { // the alias is for expressions that name the table
		rows.From = fmt.Sprintf("(SELECT * FROM %s WHERE %s) %s", rows.From, scope, pgsql.Quote(t.Name))
	}
	set := follow.UnboundedRows()
	if outbox, err := table.Describe(ctx, db, t, d.Columns); err == nil {
		reader := idReader{db: db, name: t, from: rows.From, outbox: outbox}
		set = follow.DescribeRows(ctx, reader, session.EventTableName(t), filter, d.Log)
	}
	// The steps above ignore their errors. An empty query shows whether the transaction has survived them.
	_, err = session.QueryText(ctx, db, "SELECT")
	return set, client.Wrap(err, "list the existing rows of %s", t)
}

// emptyCheckTime limits the check whether a table is empty when a slot is adopted.
const emptyCheckTime = 5 * time.Second

// AdoptedStarts describes the tables of a connector that starts from an existing slot. Nobody knows whether the rows
// from before the slot's position were published, so a table's start is Unknown unless the table is found to be empty.
func AdoptedStarts(ctx context.Context, db *catalog.Conn, tables []pgsql.Table) ([]database.TableStart, error) {
	if _, err := session.QueryText(ctx, db, "BEGIN READ ONLY"); err != nil {
		return nil, client.Wrap(err, "begin a transaction")
	}
	starts := make([]database.TableStart, len(tables))
	for i, t := range tables {
		hasRows := false
		err := session.TryQuery(ctx, db, t, fmt.Sprintf("SELECT FROM %s LIMIT 1", t), emptyCheckTime, func([][]byte) error {
			hasRows = true
			return nil
		})
		starts[i] = database.TableStart{Table: session.EventTableName(t), Unknown: hasRows || err != nil}
	}
	_, err := session.QueryText(ctx, db, "ROLLBACK")
	return starts, client.Wrap(err, "check whether the tables are empty")
}
