package postgres

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// fetchRows is the number of rows requested per FETCH. They are processed as they arrive.
const fetchRows = 5000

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
		if keyColumns, err = late.tables[name].keyColumns(table); err != nil {
			return err
		}
	}
	w.Begin(table, keyColumns, pgoutput.DecodeText)

	order, width := expressionList(t.Order), len(table.Columns)
	_, err = queryText(ctx, db, fmt.Sprintf("CLOSE ALL; DECLARE outboxd NO SCROLL CURSOR FOR SELECT %s FROM %s WHERE %s ORDER BY %s",
		strings.Join(append(quotedColumns(table), order), ", "), from, unreadRows(t, where), order))
	for more := true; more && err == nil; {
		more = false
		err = forEachRow(ctx, db, fmt.Sprintf("FETCH %d FROM outboxd", fetchRows), func(row [][]byte) error {
			more = true
			return w.Add(row[:width], toStrings(row[width:]))
		})
	}
	if err == nil || errors.Is(err, snapshot.ErrClosed) {
		return err
	}
	return r.cfg.explain(db, name, err)
}

func (*viewReader) TableName(t snapshot.Table) string { return tableOf(t).String() }

// Interrupt lets the current FETCH finish. After a second (a long sort, or a dead server) it gives up
// the view: when the context is canceled, pgx cancels the statement and closes the connection.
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
