package rows

import (
	"bytes"
	"context"
	"fmt"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// NewestRows returns the newest row of each table that has one.
func (r *Reader) NewestRows(ctx context.Context) ([]source.Row, error) {
	q, err := r.client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	tables, err := r.tables.Current(ctx, q)
	if err != nil {
		return nil, err
	}
	return listing.Sample(tables, len(r.tables.Named), func(t sqltext.TableName) (source.Row, error) {
		row, err := newestRow(ctx, q, t)
		if err != nil {
			err = fmt.Errorf("read the newest row of %s: %w", t, err)
		}
		return row, err
	})
}

// newestRow returns the row with the greatest primary key, or any row if the table has no such key.
func newestRow(ctx context.Context, q *client.Session, t sqltext.TableName) (source.Row, error) {
	columns, err := q.Columns(ctx, t)
	if err != nil {
		return source.Row{}, err
	}
	key, err := q.Query(ctx, `SELECT COLUMN_NAME FROM information_schema.STATISTICS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND INDEX_NAME = 'PRIMARY' ORDER BY SEQ_IN_INDEX`, t.Schema, t.Name)
	if err != nil {
		return source.Row{}, err
	}
	var quotedKey []string
	for i := range key.RowNumber() {
		quotedKey = append(quotedKey, sqltext.QuoteName(key.Text(i, 0)))
	}
	query := listing.LastRowQuery(asText(columns), t.String(), quotedKey)

	// A table does not say which transaction wrote a row, so the ID is a placeholder.
	row := source.Row{Table: session.DeclaredTable(t, columns), Tx: &source.Tx{ID: "0-0-0"}}
	err = q.QueryRows(ctx, query, func(_ []client.ResultColumn, values [][]byte) error {
		for _, v := range values {
			value := source.Value{State: source.Present, Data: bytes.Clone(v)}
			if v == nil {
				value.State = source.Null
			}
			row.Values = append(row.Values, value)
		}
		return nil
	})
	return row, client.Explain(err)
}

// asText returns expressions that yield the columns as text, unless they are binary.
func asText(columns []binlog.ColumnDefinition) []string {
	list := make([]string, len(columns))
	for i, c := range columns {
		list[i] = sqltext.QuoteName(c.Name)
		if c.Kind() != source.Bytes {
			list[i] = "CAST(" + list[i] + " AS CHAR)"
		}
	}
	return list
}
