package postgres

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// cursorName is the name of the server-side cursor.
const cursorName = "outboxd"

// viewReader implements snapshot.Reader with a server-side cursor.
type viewReader struct {
	view *view
	cfg  Snapshot
}

func (r *viewReader) ReadTable(ctx context.Context, t snapshot.Table, where string, w *snapshot.Writer) error {
	db, name := r.view.db, tableOf(t)
	table, _, err := db.Describe(ctx, name)
	if err != nil {
		return err
	}
	from, err := db.PublishedRows(ctx, name, false)
	if err != nil {
		return err
	}
	var keyColumns []int
	if late := r.view.late; late != nil {
		keyColumns, err = late.tables[name].keyColumns(table)
		if err != nil {
			return err
		}
	}
	w.Begin(table, keyColumns, pgoutput.DecodeText)

	selected, sortIndexes := selectList(table, t.Order)
	_, err = queryText(ctx, db, fmt.Sprintf("CLOSE ALL; DECLARE %s NO SCROLL CURSOR FOR SELECT %s FROM %s WHERE %s ORDER BY %s",
		cursorName, strings.Join(selected, ", "), from, unreadRows(t, where), expressionList(t.Order)))
	if err == nil {
		sortKey := make([][]byte, len(sortIndexes))
		err = readCursor(ctx, db.PgConn(), cursorName, func(row [][]byte) error {
			for i, column := range sortIndexes {
				sortKey[i] = row[column]
			}
			return w.Add(row[:len(table.Columns)], sortKey)
		})
	}
	if err == nil || errors.Is(err, snapshot.ErrClosed) {
		return err
	}
	return r.cfg.explain(db, name, err)
}

// selectList returns the table's columns, followed by the sort expressions that are not among them, and the index of
// each sort expression in that list.
func selectList(table *source.Table, order []string) (list []string, indexes []int) {
	list = quotedColumns(table)
	for _, by := range order {
		i := slices.Index(list, by)
		if i < 0 {
			i, list = len(list), append(list, "("+by+")")
		}
		indexes = append(indexes, i)
	}
	return list, indexes
}

func (*viewReader) TableName(t snapshot.Table) string { return tableOf(t).String() }

// Interrupt lets the requested chunks arrive. After a second (a long sort, or a dead server) it gives up
// the view: canceling the context cancels the statement and closes the connection.
func (*viewReader) Interrupt(_ context.Context, wait func(time.Duration) bool) { wait(time.Second) }

func (r *viewReader) Finish() { r.view.db.Close() }

func tableOf(t snapshot.Table) pgsql.Table { return pgsql.Table{Schema: t.Schema, Name: t.Name} }

// unreadRows returns the condition that selects the remaining rows of t.
func unreadRows(t snapshot.Table, where string) string {
	sortKey := "(" + expressionList(t.Order) + ")"
	condition := sortKey + " <= " + literalRow(t.Through)
	if t.After != nil {
		condition += " AND " + sortKey + " > " + literalRow(t.After)
	}
	if where != "" {
		condition += " AND (" + where + "\n)" // where may end in a line comment
	}
	return condition
}

func expressionList(expressions []string) string {
	return strings.Join(snapshot.Parenthesize(expressions), ", ")
}

// literalRow returns a row of untyped literals, which take the types of what they are compared with.
func literalRow(values []string) string {
	literals := make([]string, len(values))
	for i, v := range values {
		literals[i] = pgsql.Literal(v)
	}
	return "(" + strings.Join(literals, ", ") + ")"
}

func quotedColumns(t *source.Table) []string {
	names := make([]string, len(t.Columns))
	for i, c := range t.Columns {
		names[i] = pgsql.Quote(c.Name)
	}
	return names
}

func toStrings(values [][]byte) []string {
	out := make([]string, len(values))
	for i, v := range values {
		out[i] = string(v)
	}
	return out
}

// queryText runs statements without parameters and returns the last one's rows as text.
func queryText(ctx context.Context, db *catalog.Conn, statements string) ([][][]byte, error) {
	results, err := db.PgConn().Exec(ctx, statements).ReadAll()
	if err != nil {
		return nil, err
	}
	return results[len(results)-1].Rows, nil
}

// forEachRow streams a query's rows as text. Each row is valid only during the call to visit. If visit
// fails, the remaining rows are discarded, which keeps the session usable.
func forEachRow(ctx context.Context, db *catalog.Conn, query string, visit func(row [][]byte) error) error {
	results := db.PgConn().Exec(ctx, query)
	for results.NextResult() {
		for rows := results.ResultReader(); rows.NextRow(); {
			if err := visit(rows.Values()); err != nil {
				_ = results.Close()
				return err
			}
		}
	}
	return results.Close()
}
