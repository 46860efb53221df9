package rows

import (
	"context"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/clause"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// skimRows lets l.skim select the rows to list, and then chooses their order.
func (l *tableList) skimRows(ctx context.Context, r *Reader) error {
	selection, err := l.skim(l.outbox.Table, func(columns []int, take func(*database.Listed) error) error {
		return l.scan(ctx, columns, take)
	})
	if err != nil {
		return err
	}
	l.where = clause.Where(selection.Condition(pgsql.Quote, table.TimeLiteral))
	l.skimmed = l.where != ""
	if l.listing.Ordered {
		return l.chooseOrder(ctx, r.Order)
	}
	return nil
}

// scan implements database.Scan. After an error the session is unusable, as after one of read.
func (l *tableList) scan(ctx context.Context, columns []int, take func(*database.Listed) error) error {
	var selected []string
	for _, i := range columns {
		selected = append(selected, pgsql.Quote(l.outbox.Columns[i].Name))
	}
	created := slices.Index(selected, l.outbox.CreatedSQL())
	if created < 0 {
		created, selected = len(selected), append(selected, l.outbox.CreatedSQL())
	}
	add := listing.ScanFunc(l.outbox.Table, columns, pgoutput.DecodeText, l.clock.Instant, take)
	rows := l.db.PgConn().ExecParams(ctx, "SELECT "+strings.Join(selected, ", ")+" FROM "+l.from, nil, nil, nil, nil)
	for rows.NextRow() {
		values := rows.Values()
		if err := add(values, table.ParseTimestamp(values[created])); err != nil {
			return err
		}
	}
	_, err := rows.Close()
	return l.explain(err)
}

// EstimateRows implements database.TableReader. Like the planner, it assumes that the blocks which were added since
// the last ANALYZE are as full as the others. Before the first, it relies on the counts of inserts and deletes.
func (r *Reader) EstimateRows(ctx context.Context) (map[string]int64, error) {
	db, tables, err := r.open(ctx, r.Dialer.Borrow)
	if err != nil {
		return nil, err
	}
	defer db.Close()
	var rows []int64
	err = db.QueryRow(ctx, `
		SELECT ARRAY(
			SELECT coalesce(sum(CASE WHEN c.relpages > 0 AND c.reltuples > 0
			                         THEN c.reltuples::float8 / c.relpages * pg_relation_size(c.oid) / current_setting('block_size')::int
			                         ELSE pg_stat_get_live_tuples(c.oid) END), 0)::bigint
			FROM unnest($1::text[]) WITH ORDINALITY t (name, n)
			LEFT JOIN pg_partition_tree(t.name::regclass) p ON p.isleaf
			LEFT JOIN pg_class c ON c.oid = coalesce(p.relid, t.name::regclass)
			GROUP BY n ORDER BY n)`, pgsql.Names(tables)).Scan(&rows)
	estimates := map[string]int64{}
	for i, n := range rows {
		estimates[session.EventTableName(tables[i])] = n
	}
	return estimates, client.Wrap(err, "estimate the tables' rows")
}
