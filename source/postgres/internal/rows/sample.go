package rows

import (
	"context"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// sampleTimeout limits the search for a row that is only displayed.
const sampleTimeout = "5s"

// NewestRows implements Source.Newest: it returns the newest row of each table, for `outboxd check` to preview.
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
	var rows []source.Row
	emit := func(listed []source.Listed) error {
		rows = append(rows, listed[0].Row)
		return nil
	}
	for _, t := range tables {
		// The tenants, which are the tables that match a pattern, come last. There may be thousands, and a few will do.
		if db.Tenants.Has(t) && len(rows) >= len(r.tables.Configured())+follow.SampledTenants {
			break
		}
		if err := listNewest(ctx, db, t, emit); err != nil {
			return rows, client.Wrap(err, "read the newest row of %s", t)
		}
	}
	return rows, nil
}

// listNewest emits one row, or none if the table is empty.
func listNewest(ctx context.Context, db *catalog.Conn, t pgsql.Table, emit func([]source.Listed) error) error {
	described, _, err := db.Describe(ctx, t)
	if err != nil {
		return err
	}
	_, key, err := db.ColumnsAndKey(ctx, t)
	if err != nil {
		return err
	}
	var quotedKey []string
	for _, c := range key {
		quotedKey = append(quotedKey, pgsql.Quote(c.Name))
	}
	query := snapshot.LastRowQuery(table.QuotedColumns(described), t.String(), quotedKey)

	buf := snapshot.ListBuffer{Table: described, Decode: pgoutput.DecodeText, Emit: emit}
	err = session.ForEachRow(ctx, db, query, func(row [][]byte) error {
		return buf.Add(row, source.Tx{ID: "0/0"}, source.Listed{}) // the commit's LSN is unknown
	})
	if err != nil {
		return err
	}
	return buf.Flush()
}
