package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/postgres/internal/pgoutput"
	"github.com/outboxd/outboxd/source/postgres/internal/table"
)

// keySQL is the expression for source.Candidate.Key, which identifies one version of a row.
const keySQL = "concat_ws(' ', tableoid, ctid, xmin)"

var _ capability.RowReader = (*maintained)(nil)

// ReadRows implements capability.RowReader.
func (t *maintained) ReadRows(
	ctx context.Context,
	rows []source.Candidate,
	columns []string,
	visit func(index int, row *source.Row) error,
) error {
	for first := 0; first < len(rows); first += maintain.RowsPerRead {
		chunk := rows[first:min(first+maintain.RowsPerRead, len(rows))]
		where, err := t.unchangedCondition(chunk)
		if err != nil {
			return err
		}
		indexes := maintain.IndexByKey(chunk)
		err = t.readValues(ctx, []string{keySQL}, columns, where, func(leading [][]byte, row *source.Row) error {
			return visit(first+indexes[string(leading[0])], row)
		})
		if err != nil {
			return t.explain(err, "read", t.Grants())
		}
	}
	return nil
}

// readValues visits the rows that satisfy where, with the values of the leading expressions and of the named columns.
// The arguments of visit are valid until it returns.
func (t *maintained) readValues(
	ctx context.Context,
	leading, columns []string,
	where string,
	visit func(leading [][]byte, row *source.Row) error,
) (err error) {
	selected := strings.Join(slices.Concat(leading, table.QuoteNames(columns)), ", ")
	query := fmt.Sprintf("SELECT %s FROM %s WHERE %s", selected, t.fromItem(), where)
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
