package snapshot

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/internal/ordering"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
	"github.com/outboxd/outboxd/source/snapshot"
)

// chunkRows is the LIMIT of each query if an index provides the order. Otherwise one query sorts and returns all rows.
const chunkRows = 5000

// viewReader implements snapshot.Reader.
type viewReader struct {
	view   *client.Session
	client *client.Client
	cfg    Config
}

func (r viewReader) TableName(t snapshot.Table) string { return session.CursorName(t).String() }

// ReadTable writes the rows that follow t.After to w, in the table's order.
func (r viewReader) ReadTable(ctx context.Context, t snapshot.Table, where string, w *snapshot.Writer) error {
	name := session.CursorName(t)
	schemaCtx, cancel := context.WithTimeout(ctx, client.ConnectTimeout)
	schema, err := loadSchema(schemaCtx, r.view, name)
	cancel()
	// Reading the rows in the order in which they are stored takes only the columns, which loadSchema still returns.
	needsNoKey := t.Order[0] == storedOrder && lacksUsableKey(err)
	if err != nil && !needsNoKey {
		return err
	}

	described := r.client.Server.SourceTable(r.client.Server.BinlogName(name), schema.columns)
	var key []int
	for _, c := range schema.key {
		key = append(key, described.Column(c.Name))
	}
	w.Begin(described, key, nil) // nil: binary values need no decoding

	// A result row has the table's columns, followed by the values of the sort expressions.
	width := len(described.Columns)
	orderBy := strings.Join(clause.Parenthesize(t.Order), ", ")
	head := fmt.Sprintf("SELECT %s, %s FROM %s", table.SelectList(schema.columns...), orderBy, name)
	tail := " ORDER BY " + orderBy
	index := schema.indexFor(t.Order)
	if index != "" {
		head += fmt.Sprintf(" FORCE INDEX (%s)", sqltext.QuoteName(index))
		tail += fmt.Sprintf(" LIMIT %d", chunkRows)
	}

	// t.After is the sort key of the last row read, as SQL literals. Each row advances it, so the next query continues
	// where this one ends.
	literals := make([][]byte, len(t.Order)) // t.After as bytes; reused for each row
	for {
		rows := 0
		query := head + " WHERE " + table.Remaining(t, where) + tail
		err := r.view.QuerySorted(ctx, query, func(columns []client.ResultColumn, row [][]byte) (err error) {
			rows++
			t.After, err = sortKey(name, t.Order, columns[width:], row[width:])
			if err != nil {
				return err
			}
			for i, literal := range t.After {
				literals[i] = append(literals[i][:0], literal...)
			}
			return w.Add(row[:width], literals)
		})
		switch {
		case w.Closed(): // the snapshot is being stopped, so err may only mean that Interrupt has killed the statement
			return errors.Join(snapshot.ErrClosed, err)
		case client.ErrorCode(err) == mysql.ER_TABLE_DEF_CHANGED:
			// DDL came before the view's first read of the table. Only a newer view can read it.
			_ = r.view.Close()
			return r.cfg.queryError(r.view, name, err)
		case err != nil:
			return r.cfg.queryError(r.view, name, err)
		case index == "" || rows < chunkRows:
			return nil
		}
	}
}

// Interrupt ends ReadTable, if possible without losing the view. It first lets a chunk finish, then kills the
// statement, and only then closes the view. wait reports whether the reading has ended within the given time.
func (r viewReader) Interrupt(ctx context.Context, wait func(time.Duration) bool) {
	if wait(300 * time.Millisecond) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if q, err := r.client.Connect(ctx); err == nil {
		_, _ = q.Query(ctx, fmt.Sprintf("KILL QUERY %d", r.view.GetConnectionID()))
		q.Disconnect()
	}
	if !wait(time.Second) {
		_ = r.view.Close()
	}
}

func (r viewReader) Finish() { r.view.Disconnect() }

// sortKey converts the values of a row's sort expressions to SQL literals.
func sortKey(t sqltext.TableName, orderBy []string, columns []client.ResultColumn, row [][]byte) ([]string, error) {
	literals := make([]string, len(row))
	for i, v := range row {
		if v == nil {
			return nil, ordering.UnknownError(t.String(), orderBy[i]+" is NULL in some of them")
		}
		var err error
		literals[i], err = columns[i].Literal(v)
		if err != nil {
			return nil, ordering.UnknownError(t.String(), fmt.Sprintf("%s: %s", orderBy[i], err))
		}
	}
	return literals, nil
}
