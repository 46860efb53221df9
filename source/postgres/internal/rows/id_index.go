package rows

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// idListSettings continue rereadSettings. With outdated statistics, the planner would sort a range for each page. The
// timeout ends the scan that would follow a DROP INDEX.
const idListSettings = "SET LOCAL enable_sort = off; SET LOCAL jit = off; SET LOCAL statement_timeout = 5000; "

// idListSQL searches the index once for each range. Given a condition with OR, the planner might walk all of it instead.
const idListSQL = `SELECT outboxd_row.* FROM unnest(%[1]s::int8[], %[2]s::int8[]) outboxd_range(outboxd_first, outboxd_last), LATERAL (
	SELECT %[3]s FROM %[4]s WHERE %[5]s BETWEEN outboxd_first AND outboxd_last ORDER BY 1 DESC LIMIT %[6]d) outboxd_row LIMIT %[6]d`

// IDIndex implements database.TableReader.
func (r *Reader) IDIndex(ctx context.Context, query database.IDQuery) (_ database.IDIndex, ok bool, _ error) {
	t := query.Table
	if t.Columns[query.Columns[0]].Kind != source.Number {
		return database.IDIndex{}, false, nil
	}
	db, err := r.Dialer.Borrow(ctx)
	if err != nil {
		return database.IDIndex{}, false, err
	}
	defer db.Close()
	own, err := db.OwnRows(ctx, pgsql.Table(t.TableName))
	if err != nil {
		return database.IDIndex{}, false, err
	}

	names := columnNames(listing.ColumnsAt(t, query.Columns))
	selected := table.QuoteNames(names)
	if own.Filter != "" {
		if !dependsOnlyOn(own.Filter, t, query.Fixed) { // an update can move a row into the filter
			return database.IDIndex{}, false, nil
		}
		selected = append(selected, "("+own.Filter+")")
		names = append(names, slices.DeleteFunc(slices.Clone(query.Fixed), func(name string) bool {
			return slices.Contains(names, name) || !maintain.Postgres.Mentions(own.Filter, name)
		})...)
	}
	access, err := lookUpAccess(ctx, db, t, names)
	if errors.Is(err, pgx.ErrNoRows) {
		return database.IDIndex{}, false, nil
	}
	if err != nil || !access.ordered {
		return database.IDIndex{}, false, err
	}

	list := func(ctx context.Context, ranges []database.KeyRange, limit int, visit func(*source.Row, bool)) error {
		db, err := r.Dialer.Borrow(ctx)
		if err != nil {
			return err
		}
		defer db.Close()
		var firsts, lasts []string
		for _, keys := range ranges {
			firsts, lasts = append(firsts, strconv.FormatInt(keys.First, 10)), append(lasts, strconv.FormatInt(keys.Last, 10))
		}
		statement := fmt.Sprintf(idListSQL, table.ArrayLiteral(firsts), table.ArrayLiteral(lasts), strings.Join(selected, ", "), own.From, selected[0], limit)
		take := listing.VisitFunc(t, query.Columns, pgoutput.DecodeText, func(row *source.Row, values [][]byte) {
			visit(row, own.Filter != "" && string(values[len(query.Columns)]) != "t")
		})
		results := db.PgConn().Exec(ctx, rereadSettings+idListSettings+statement)
		for err == nil && results.NextResult() {
			for rows := results.ResultReader(); err == nil && rows.NextRow(); {
				err = take(rows.Values())
			}
		}
		return client.Wrap(errors.Join(err, results.Close()), "list the ids of %s", t)
	}
	return database.IDIndex{Filtered: own.Filter != "", List: list}, true, nil
}

// dependsOnlyOn reports whether an expression mentions none of a table's columns but the named ones.
func dependsOnlyOn(expression string, t *source.Table, names []string) bool {
	all := columnNames(t.Columns)
	for _, c := range t.Unsent {
		all = append(all, c.Name)
	}
	return !slices.ContainsFunc(all, func(name string) bool {
		return !slices.Contains(names, name) && maintain.Postgres.Mentions(expression, name)
	})
}
