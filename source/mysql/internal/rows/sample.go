package rows

import (
	"bytes"
	"context"
	"fmt"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// NewestRows returns the newest row of each table that has one.
func (r *Reader) NewestRows(ctx context.Context) (rows []source.Row, err error) {
	err = r.sample(ctx, func(tables []sqltext.TableName, open sampleOpener) error {
		rows, err = listing.Newest(tables, len(r.Tables.Named), open)
		return err
	})
	return rows, err
}

// SampleRows implements database.TableReader.
func (r *Reader) SampleRows(ctx context.Context, sortBy func(*source.Table) string) (samples []database.RowSample, err error) {
	err = r.sample(ctx, func(tables []sqltext.TableName, open sampleOpener) error {
		samples, err = listing.SampleRows(tables, sortBy, open)
		return err
	})
	return samples, err
}

type sampleOpener = func(sqltext.TableName) (listing.Sampled, error)

func (r *Reader) sample(ctx context.Context, read func([]sqltext.TableName, sampleOpener) error) error {
	q, tables, err := r.Tables.Connect(ctx, r.Client.Connect)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	return read(tables, func(t sqltext.TableName) (listing.Sampled, error) { return r.openSampled(ctx, q, t) })
}

func (r *Reader) openSampled(ctx context.Context, q *client.Session, t sqltext.TableName) (s listing.Sampled, _ error) {
	wrap := func(err error) error { return fmt.Errorf("read the newest row of %s: %w", t, err) }
	columns, err := q.Columns(ctx, t)
	if err != nil {
		return s, wrap(err)
	}
	key, err := q.Query(ctx, `SELECT COLUMN_NAME FROM information_schema.STATISTICS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND INDEX_NAME = 'PRIMARY' ORDER BY SEQ_IN_INDEX`, t.Schema, t.Name)
	if err != nil {
		return s, wrap(err)
	}
	declared := session.DeclaredTable(t, columns)
	s = listing.Sampled{Table: declared, From: t.String(), Columns: asText(columns), Quote: sqltext.QuoteName, Timestamp: r.Order.Timestamp}
	for i := range key.RowNumber() {
		s.Key = append(s.Key, key.Text(i, 0))
	}
	s.Read = func(query string, visit func(source.Row)) error {
		err := q.QuerySorted(ctx, q.Server().SelectWithin(listing.SampleTimeout)+query, func(_ []client.ResultColumn, values [][]byte) error {
			visit(sampledRow(declared, values))
			return nil
		})
		if err != nil {
			return wrap(client.Explain(err))
		}
		return nil
	}
	s.IsIndexed = func(column string) (bool, error) {
		indexes, err := q.Query(ctx, `SELECT INDEX_NAME FROM information_schema.STATISTICS
			WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND COLUMN_NAME = ? AND SEQ_IN_INDEX = 1 AND INDEX_TYPE = 'BTREE'`, t.Schema, t.Name, column)
		return err == nil && indexes.RowNumber() > 0, err
	}
	s.Defaults = func() (map[string]string, error) { return columnDefaults(ctx, q, t) }
	return s, nil
}

func sampledRow(t *source.Table, values [][]byte) source.Row {
	// A table does not say which transaction wrote a row, so the ID is a placeholder.
	row := source.Row{Table: t, Tx: &source.Tx{ID: "0-0-0"}}
	for _, v := range values {
		value := source.Value{State: source.Present, Data: bytes.Clone(v)}
		if v == nil {
			value.State = source.Null
		}
		row.Values = append(row.Values, value)
	}
	return row
}

func columnDefaults(ctx context.Context, q *client.Session, t sqltext.TableName) (map[string]string, error) {
	// MariaDB shows the lack of a default as the text NULL.
	result, err := q.Query(ctx, `SELECT COLUMN_NAME, COLUMN_DEFAULT FROM information_schema.COLUMNS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND COLUMN_DEFAULT <> 'NULL'`, t.Schema, t.Name)
	if err != nil {
		return nil, fmt.Errorf("read the defaults of %s: %w", t, err)
	}
	defaults := map[string]string{}
	for i := range result.RowNumber() {
		defaults[result.Text(i, 0)] = result.Text(i, 1)
	}
	return defaults, nil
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
