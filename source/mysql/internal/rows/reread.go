package rows

import (
	"context"
	"fmt"
	"slices"
	"strings"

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
	indexes, err := q.Indexes(ctx, name)
	if err != nil {
		return nil, err
	}
	index := slices.IndexFunc(indexes, func(i client.Index) bool { return i.WholeColumns && i.Columns[0] == t.Columns[0].Name })
	if index < 0 {
		return nil, &database.UnindexedError{CreateIndex: fmt.Sprintf("CREATE INDEX by_event_id ON %s (%s);", name, sqltext.QuoteName(t.Columns[0].Name))}
	}
	if len(ids) == 0 {
		return nil, nil
	}
	current, err := q.Columns(ctx, name)
	if err != nil {
		return nil, err
	}
	var columns []binlog.ColumnDefinition
	for _, c := range t.Columns {
		i := slices.IndexFunc(current, func(d binlog.ColumnDefinition) bool { return d.Name == c.Name && d.Kind() == c.Kind })
		if i < 0 {
			return nil, nil
		}
		columns = append(columns, current[i])
	}

	// Unlike QueryRows, Query leaves the session reusable. MariaDB ignores the hint.
	result, err := q.Query(ctx, fmt.Sprintf("SELECT /*+ SET_VAR(lock_wait_timeout = 1) */ %s FROM %s FORCE INDEX (%s) WHERE %s LIMIT %d",
		strings.Join(asText(columns), ", "), name, sqltext.QuoteName(indexes[index].Name), table.Outbox{ID: columns[0]}.IDIn(ids), len(ids)))
	if err != nil {
		return nil, fmt.Errorf("read rows of %s: %w", t, err)
	}
	values := make([][][]byte, result.RowNumber())
	for i := range values {
		values[i] = make([][]byte, len(columns))
		for j := range columns {
			if null, _ := result.IsNull(i, j); !null {
				values[i][j] = []byte(result.Text(i, j))
			}
		}
	}
	return listing.Rows(t, nil, values)
}
