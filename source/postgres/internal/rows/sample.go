package rows

import (
	"context"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// sampleTimeout limits the search for a row that is only displayed.
const sampleTimeout = "5s"

// NewestRows returns the newest row of each table that has one.
func (r *Reader) NewestRows(ctx context.Context) ([]source.Row, error) {
	db, err := r.dialer.Connect(ctx, map[string]string{"statement_timeout": sampleTimeout})
	if err != nil {
		return nil, err
	}
	defer db.Close()
	tables, err := r.tables.Resolve(ctx, db)
	if err != nil {
		return nil, err
	}
	return listing.Sample(tables, len(r.tables.Configured()), func(t pgsql.Table) (source.Row, error) {
		row, err := newestRow(ctx, db, t)
		return row, client.Wrap(err, "read the newest row of %s", t)
	})
}

// newestRow returns the row with the greatest key, or any row if the table has no key.
func newestRow(ctx context.Context, db *catalog.Conn, t pgsql.Table) (newest source.Row, _ error) {
	described, _, err := db.Describe(ctx, t)
	if err != nil {
		return source.Row{}, err
	}
	_, key, err := db.ColumnsAndKey(ctx, t)
	if err != nil {
		return source.Row{}, err
	}
	var quotedKey []string
	for _, c := range key {
		quotedKey = append(quotedKey, pgsql.Quote(c.Name))
	}
	query := listing.LastRowQuery(table.QuotedColumns(described), t.String(), quotedKey)

	buf := listing.Buffer{Table: described, Decode: pgoutput.DecodeText, Emit: func(rows []source.Listed) error {
		newest = rows[0].Row
		return nil
	}}
	err = session.ForEachRow(ctx, db, query, func(row [][]byte) error {
		return buf.Add(row, source.Tx{ID: "0/0"}, source.Listed{}) // the commit's LSN is unknown
	})
	if err != nil {
		return source.Row{}, err
	}
	err = buf.Flush()
	return newest, err
}
