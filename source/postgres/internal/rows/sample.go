package rows

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// NewestRows returns the newest row of each table that has one.
func (r *Reader) NewestRows(ctx context.Context) (rows []source.Row, err error) {
	err = r.sample(ctx, func(tables []pgsql.Table, open sampleOpener) error {
		rows, err = listing.Newest(tables, len(r.Tables.Configured()), open)
		return err
	})
	return rows, err
}

// SampleRows implements database.TableReader.
func (r *Reader) SampleRows(ctx context.Context, sortBy func(*source.Table) string) (samples []database.RowSample, err error) {
	err = r.sample(ctx, func(tables []pgsql.Table, open sampleOpener) error {
		samples, err = listing.SampleRows(tables, sortBy, open)
		return err
	})
	return samples, err
}

type sampleOpener = func(pgsql.Table) (listing.Sampled, error)

func (r *Reader) sample(ctx context.Context, read func([]pgsql.Table, sampleOpener) error) error {
	db, tables, err := r.open(ctx, r.connectWith(map[string]string{"statement_timeout": listing.SampleTimeout.String()}))
	if err != nil {
		return err
	}
	defer db.Close()
	return read(tables, func(t pgsql.Table) (listing.Sampled, error) { return r.openSampled(ctx, db, t) })
}

func (r *Reader) openSampled(ctx context.Context, db *catalog.Conn, t pgsql.Table) (s listing.Sampled, _ error) {
	wrap := func(err error) error { return client.Wrap(err, "read the newest row of %s", t) }
	described, err := db.Describe(ctx, t)
	if err != nil {
		return s, wrap(err)
	}
	_, key, err := db.ColumnsAndKey(ctx, t)
	if err != nil {
		return s, wrap(err)
	}
	s = listing.Sampled{Table: described, From: t.String(), Columns: table.QuotedColumns(described), Quote: pgsql.Quote, Timestamp: r.Order.Timestamp}
	for _, c := range key {
		s.Key = append(s.Key, c.Name)
	}
	s.Read = func(query string, visit func(source.Row)) error {
		return wrap(session.ForEachRow(ctx, db, "SELECT "+query, func(values [][]byte) error {
			rows, err := listing.Rows(described, pgoutput.DecodeText, [][][]byte{values})
			if err == nil {
				rows[0].Tx.ID = "0/0" // the commit's LSN is unknown
				visit(rows[0])
			}
			return err
		}))
	}
	s.IsIndexed = func(column string) (indexed bool, err error) {
		err = db.QueryRow(ctx, `SELECT EXISTS (
			SELECT FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[0]
			JOIN pg_class index ON index.oid = indexrelid JOIN pg_am am ON am.oid = index.relam
			WHERE indrelid = $1::text::regclass AND attname = $2 AND amname = 'btree' AND indisvalid AND indpred IS NULL)`,
			t.String(), column).Scan(&indexed)
		return indexed, err
	}
	s.Defaults = func() (map[string]string, error) {
		defaults := map[string]string{}
		var name, sql string
		rows, _ := db.Query(ctx, `SELECT attname, pg_get_expr(adbin, adrelid)
			FROM pg_attrdef JOIN pg_attribute ON attrelid = adrelid AND attnum = adnum
			WHERE adrelid = $1::text::regclass`, t.String()) // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&name, &sql}, func() error {
			defaults[name] = sql
			return nil
		})
		return defaults, wrap(err)
	}
	return s, nil
}
