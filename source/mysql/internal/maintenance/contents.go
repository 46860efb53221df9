package maintenance

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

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
		keys := make([]string, len(chunk))
		for i := range chunk {
			keys[i] = chunk[i].Key
		}
		indexes := maintain.IndexByKey(chunk)
		from := t.withIndex(t.key) + " WHERE " + t.keyIn(keys)
		err := t.readValues(ctx, columns, from, func(found source.Candidate, row *source.Row) error {
			i, ok := indexes[found.Key]
			if !ok || chunk[i].Fingerprint != found.Fingerprint {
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

// readValues visits rows with the values of the named columns. from is the rest of the query after FROM. found has the
// row's ID, Key and Fingerprint. The arguments of visit are valid until it returns.
func (t *maintained) readValues(
	ctx context.Context,
	columns []string,
	from string,
	visit func(found source.Candidate, row *source.Row) error,
) error {
	selected := t.outbox.IDSQL() + ", " + t.fingerprint() + ", " + table.NameList(t.key.Columns)
	for _, c := range t.columnsNamed(columns) {
		selected += ", " + table.SelectList(c.ColumnDefinition)
	}
	key := t.columnsNamed(t.key.Columns)
	builder := maintain.NewRowBuilder(t.Table(), columns, nil)

	query := fmt.Sprintf("SELECT %s FROM %s", selected, from)
	return t.q.QueryRows(ctx, query, func(_ []client.ResultColumn, row [][]byte) error {
		found := source.Candidate{ID: row[0], Fingerprint: parseUint(row[1]), Key: literals(key, row[2:])}
		if err := builder.Set(row[2+len(key):]); err != nil {
			return err
		}
		return visit(found, &builder.Row)
	})
}
