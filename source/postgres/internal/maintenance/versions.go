package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// keySQL is the expression for database.Candidate.Key, which identifies one version of a row.
const keySQL = "concat_ws(' ', tableoid, ctid, xmin)"

// locatedCondition returns the condition for the rows at the locations of some candidates, in any leaf.
func (t *maintained) locatedCondition(rows []database.Candidate) (string, error) {
	tids := make([]string, len(rows))
	for i := range rows {
		_, rest, _ := strings.Cut(rows[i].Key, " ") // a Key consists of the columns before colID
		tid, _, ok := strings.Cut(rest, " ")
		if !ok {
			return "", fmt.Errorf("a row of %s was not listed by this source", t.name)
		}
		tids[i] = tid
	}
	return "ctid = ANY (" + table.ArrayLiteral(tids) + ")", nil
}

// unchangedCondition returns the condition for those of rows that are still as they were listed. Besides the Key, the
// fingerprint of the id must match, because rewriting a table reassigns the locations.
func (t *maintained) unchangedCondition(rows []database.Candidate) (string, error) {
	located, err := t.locatedCondition(rows)
	if err != nil {
		return "", err
	}
	identities := make([]string, len(rows))
	for i := range rows {
		identities[i] = rows[i].Key + " " + strconv.FormatInt(int64(rows[i].Fingerprint), 10)
	}
	// IS TRUE makes the subquery a hash lookup for each row, instead of a join whose plan depends on estimates.
	const condition = "%s AND (concat_ws(' ', tableoid, ctid, xmin, %s) IN (SELECT unnest(%s::text[]))) IS TRUE"
	return fmt.Sprintf(condition, located, t.fingerprint(), table.ArrayLiteral(identities)), nil
}

// ReadRows implements database.MaintainedTable. It tests the Key and the fingerprint itself, which costs the server less.
// Only a partitioned table needs the server's test too, or it would send a row of every leaf for each location.
func (t *maintained) ReadRows(ctx context.Context, rows []database.Candidate, columns []string, visit func(index int, row *source.Row) error) error {
	condition := t.locatedCondition
	if t.partitioned {
		condition = t.unchangedCondition
	}
	for first := 0; first < len(rows); first += maintain.RowsPerRead {
		chunk := rows[first:min(first+maintain.RowsPerRead, len(rows))]
		where, err := condition(chunk)
		if err != nil {
			return err
		}
		indexes := maintain.IndexByKey(chunk)
		err = t.readValues(ctx, []string{keySQL, t.fingerprint()}, columns, where, func(leading [][]byte, row *source.Row) error {
			i, ok := indexes[string(leading[0])]
			if !ok || chunk[i].Fingerprint != parseFingerprint(leading[1]) {
				return nil
			}
			return visit(first+i, row)
		})
		if err != nil {
			return t.explain(err, "read", t.Grants())
		}
	}
	return nil
}

// readValues visits the rows that satisfy where, with the values of the leading expressions and of those named columns
// that the role may read. The arguments of visit are valid until it returns.
func (t *maintained) readValues(
	ctx context.Context,
	leading, columns []string,
	where string,
	visit func(leading [][]byte, row *source.Row) error,
) (err error) {
	columns = t.hidden.Readable(columns)
	selected := strings.Join(slices.Concat(leading, table.QuoteNames(columns)), ", ")
	query := fmt.Sprintf("SELECT %s FROM %s WHERE %s", selected, t.from, where)
	builder := maintain.NewRowBuilder(t.Table(), columns, pgoutput.DecodeText)

	result := t.db.PgConn().ExecParams(ctx, query, nil, nil, nil, nil)
	for err == nil && result.NextRow() {
		values := result.Values()
		err = builder.Set(values[len(leading):])
		if err == nil {
			err = visit(values[:len(leading)], &builder.Row)
		}
	}
	if _, closeErr := result.Close(); err == nil {
		err = closeErr
	}
	return err
}
