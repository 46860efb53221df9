package mysql

import (
	"bytes"
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// List implements source.Lister. All tables are read in one consistent snapshot.
func (s *Source) List(ctx context.Context, what source.Listing, emit func([]source.Listed) error) error {
	q, err := s.client.Refresh(ctx)
	if err != nil {
		return err
	}
	q.Disconnect()
	v, err := openView(ctx, s.client)
	if err != nil {
		return err
	}
	defer func() { _ = v.Close() }()
	s.listedOn = s.client.Server.Identity
	for _, t := range s.tables.Names {
		if err := listTable(ctx, v.Session, t, what, emit); err != nil {
			return err
		}
	}
	return nil
}

func listTable(ctx context.Context, q *client.Session, t sqltext.TableName, what source.Listing, emit func([]source.Listed) error) error {
	columns, err := q.Columns(ctx, t)
	if err != nil {
		return err
	}
	if len(columns) == 0 {
		return fault.Config(fault.CodeTableMissing, "create the table, correct OUTBOXD_TABLES, or grant SELECT on it", nil, "table %s does not exist, or the user has no SELECT privilege on it", t)
	}
	buffer := snapshot.ListBuffer{Table: q.Server().SourceTable(q.Server().BinlogName(t), columns), Emit: emit}
	id, created, err := what.Columns(buffer.Table)
	if err != nil {
		return err
	}
	var timestamps []string
	for _, c := range columns {
		if c.IsTimestamp() {
			timestamps = append(timestamps, c.Name)
		}
	}
	micros := "NULL"
	if created = snapshot.CreationColumn(timestamps, created); created != "" {
		micros = fmt.Sprintf("CAST(TIMESTAMPDIFF(MICROSECOND, TIMESTAMP '1970-01-01 00:00:00', %s) AS CHAR)", sqltext.QuoteName(created))
	} else if !what.Since.IsZero() || !what.Until.IsZero() {
		return fault.Config(fault.CodeConfig, "omit --since and --until, use --from-id and --to-id if IDs increase, or name the column in OUTBOXD_COLUMN_TIMESTAMP", nil,
			"table %s has no creation time column", t)
	}
	query := fmt.Sprintf("SELECT %s, %s FROM %s%s", selectList(columns), micros, t, listCondition(what, id, created))
	err = q.QueryRows(ctx, query, func(_ []client.ResultColumn, row [][]byte) error {
		createdAt, err := buffer.ParseMicros(row[len(columns)])
		if err != nil {
			return err
		}
		return buffer.Add(row[:len(columns)], source.Listed{Row: source.Row{Tx: &source.Tx{CommitAt: createdAt}}, Made: createdAt})
	})
	switch {
	case client.IsSelectDenied(err):
		return selectDeniedError(q, t, err, "")
	case err != nil:
		return fmt.Errorf("read the rows of %s: %w", t, client.Explain(err))
	}
	return buffer.Flush()
}

var unquotedLiteral = regexp.MustCompile(`^(-?[0-9]+|0x([0-9a-fA-F]{2})+)$`)

// listCondition returns the WHERE clause for a listing, or "". The session's time zone is UTC.
func listCondition(what source.Listing, id, created string) string {
	var all []string
	bound := func(column, operator, value string) {
		if value == "" {
			return
		}
		if !unquotedLiteral.MatchString(value) {
			value = sqltext.QuoteString([]byte(value))
		}
		all = append(all, sqltext.QuoteName(column)+" "+operator+" "+value)
	}
	format := func(t time.Time) string {
		if t.IsZero() {
			return ""
		}
		return t.UTC().Format(timestampLayout)
	}
	bound(created, ">=", format(what.Since))
	bound(created, "<", format(what.Until))
	bound(id, ">=", what.FromID)
	bound(id, "<=", what.ToID)
	if len(all) == 0 {
		return ""
	}
	return " WHERE " + strings.Join(all, " AND ")
}

// Newest implements source.Sampler. The newest row is the last by primary key, which needs no table scan.
// Without a primary key it is any row.
func (s *Source) Newest(ctx context.Context) ([]source.Row, error) {
	q, err := s.client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	var rows []source.Row
	for _, t := range s.tables.Names {
		row, err := newestRow(ctx, q, t)
		if err != nil {
			return rows, fmt.Errorf("read the newest row of %s: %w", t, err)
		}
		if row.Values != nil {
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// newestRow returns a row without values if the table is empty.
func newestRow(ctx context.Context, q *client.Session, t sqltext.TableName) (source.Row, error) {
	columns, err := q.Columns(ctx, t)
	if err != nil {
		return source.Row{}, err
	}
	list := make([]string, len(columns))
	for i, c := range columns {
		if list[i] = sqltext.QuoteName(c.Name); c.Kind() != source.Bytes {
			list[i] = "CAST(" + list[i] + " AS CHAR)"
		}
	}
	key, err := q.Query(ctx, `SELECT COLUMN_NAME FROM information_schema.STATISTICS
		WHERE TABLE_SCHEMA = ? AND TABLE_NAME = ? AND INDEX_NAME = 'PRIMARY' ORDER BY SEQ_IN_INDEX`, t.Schema, t.Name)
	if err != nil {
		return source.Row{}, err
	}
	query, separator := fmt.Sprintf("SELECT %s FROM %s", strings.Join(list, ", "), t), " ORDER BY "
	for i := range key.RowNumber() {
		query, separator = query+separator+sqltext.QuoteName(key.Text(i, 0))+" DESC", ", "
	}
	row := source.Row{Table: declaredTable(t, columns), Tx: &source.Tx{ID: "0-0-0"}}
	err = q.QueryRows(ctx, query+" LIMIT 1", func(_ []client.ResultColumn, values [][]byte) error {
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
