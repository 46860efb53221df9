package rows

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
)

// Reread implements database.TableReader.
func (r *Reader) Reread(ctx context.Context, t *source.Table, ids [][]byte) ([]source.Row, error) {
	q, err := r.Client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	name := sqltext.TableName(t.TableName)
	index, err := indexOn(ctx, q, name, t.Columns[0].Name)
	if err != nil {
		return nil, err
	}
	if index == "" {
		return nil, &database.UnindexedError{CreateIndex: fmt.Sprintf("CREATE INDEX by_event_id ON %s (%s);", name, sqltext.QuoteName(t.Columns[0].Name))}
	}
	if len(ids) == 0 {
		return nil, nil
	}
	columns, err := currentColumns(ctx, q, name, t.Columns)
	if columns == nil {
		return nil, err
	}
	var rows []source.Row
	rest := fmt.Sprintf("%s LIMIT %d", table.Outbox{ID: columns[0]}.IDIn(ids), len(ids))
	err = readAlong(ctx, q, name, index, columns, rest, listing.EachRow(t, nil, func(row *source.Row) { rows = append(rows, *row) }))
	return rows, err
}

// indexOn returns the name of an index that begins with a column, or "".
func indexOn(ctx context.Context, q *client.Session, name sqltext.TableName, column string) (string, error) {
	indexes, err := q.Indexes(ctx, name)
	if i := slices.IndexFunc(indexes, func(i client.Index) bool { return i.WholeColumns && i.Columns[0] == column }); i >= 0 {
		return indexes[i].Name, nil
	}
	return "", err
}

// currentColumns returns the definitions of some columns, or nil if one has been removed or converted.
func currentColumns(ctx context.Context, q *client.Session, name sqltext.TableName, wanted []source.Column) (columns []binlog.ColumnDefinition, _ error) {
	current, err := q.Columns(ctx, name)
	if err != nil {
		return nil, err
	}
	for _, c := range wanted {
		i := slices.IndexFunc(current, func(d binlog.ColumnDefinition) bool { return d.Name == c.Name && d.Kind() == c.Kind })
		if i < 0 {
			return nil, nil
		}
		columns = append(columns, current[i])
	}
	return columns, nil
}

// readAlong passes some columns of the rows that an index finds to take, with nil for NULL. rest is the query after WHERE.
func readAlong(
	ctx context.Context,
	q *client.Session,
	name sqltext.TableName,
	index string,
	columns []binlog.ColumnDefinition,
	rest string,
	take func(values [][]byte) error,
) error {
	// Unlike QueryRows, Query leaves the session reusable. MariaDB ignores the hint.
	result, err := q.Query(ctx, fmt.Sprintf("SELECT /*+ SET_VAR(lock_wait_timeout = 1) */ %s FROM %s FORCE INDEX (%s) WHERE %s",
		strings.Join(asText(columns), ", "), name, sqltext.QuoteName(index), rest))
	if err != nil {
		return fmt.Errorf("read rows of %s: %w", name, err)
	}
	values, texts := make([][]byte, len(columns)), make([][]byte, len(columns))
	for i := range texts {
		texts[i] = []byte{} // an empty text is not NULL
	}
	for i := range result.RowNumber() {
		for j := range values {
			values[j] = nil
			if value := &result.Values[i][j]; value.Type != mysql.FieldValueTypeNull {
				values[j] = append(texts[j][:0], value.AsString()...)
				texts[j] = values[j]
			}
		}
		if err := take(values); err != nil {
			return err
		}
	}
	return nil
}
