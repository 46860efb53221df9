package postgres

import (
	"context"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// sampleTimeout limits the search for a row that is only displayed.
const sampleTimeout = "5s"

// Newest implements source.Sampler. It returns the row with the highest key, which the index finds
// without scanning the table, or an arbitrary row if the table has no key.
func (s *Source) Newest(ctx context.Context) ([]source.Row, error) {
	db, err := s.dialer.connect(ctx, map[string]string{"statement_timeout": sampleTimeout})
	if err != nil {
		return nil, err
	}
	defer db.Close()
	tables, err := s.resolveTables(ctx, db)
	if err != nil {
		return nil, err
	}
	var rows []source.Row
	for _, t := range tables {
		row, err := newestRow(ctx, db, t)
		if err != nil {
			return rows, client.Wrap(err, "read the newest row of %s", t)
		}
		if row != nil {
			rows = append(rows, *row)
		}
	}
	return rows, nil
}

// newestRow returns nil if the table is empty.
func newestRow(ctx context.Context, db *catalog.Conn, t pgsql.Table) (*source.Row, error) {
	table, _, err := db.Describe(ctx, t)
	if err != nil {
		return nil, err
	}
	_, key, err := db.ColumnsAndKey(ctx, t)
	if err != nil {
		return nil, err
	}
	query, separator := "SELECT "+strings.Join(quotedColumns(table), ", ")+" FROM "+t.String(), " ORDER BY "
	for _, c := range key {
		query, separator = query+separator+pgsql.Quote(c.Name)+" DESC", ", "
	}
	found, err := queryText(ctx, db, query+" LIMIT 1")
	if err != nil || len(found) == 0 {
		return nil, err
	}
	row := &source.Row{Table: table, Tx: &source.Tx{ID: "0/0"}}
	for i, text := range found[0] {
		value := source.Value{State: source.Null}
		if text != nil {
			value.State = source.Present
			if value.Data, err = pgoutput.DecodeText(table.Columns[i], text); err != nil {
				return nil, err
			}
		}
		row.Values = append(row.Values, value)
	}
	return row, nil
}
