package rows

import (
	"context"
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/listing"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// IDIndex implements database.TableReader.
func (r *Reader) IDIndex(ctx context.Context, query database.IDQuery) (_ database.IDIndex, ok bool, _ error) {
	q, err := r.Client.Refresh(ctx)
	if err != nil {
		return database.IDIndex{}, false, err
	}
	defer q.Disconnect()
	name := sqltext.TableName(query.Table.TableName)
	if omits, err := q.MayOmitReplicated(ctx, name); omits || err != nil {
		return database.IDIndex{}, false, err
	}
	wanted := listing.ColumnsAt(query.Table, query.Columns)
	index, err := indexOn(ctx, q, name, wanted[0].Name)
	if index == "" {
		return database.IDIndex{}, false, err
	}
	columns, err := currentColumns(ctx, q, name, wanted)
	if columns == nil || !columns[0].IsInteger() {
		return database.IDIndex{}, false, err
	}

	id := sqltext.QuoteName(columns[0].Name)
	list := func(ctx context.Context, ranges []database.KeyRange, limit int, visit func(*source.Row, bool)) error {
		q, err := r.Client.Connect(ctx)
		if err != nil {
			return err
		}
		defer q.Disconnect()
		terms := make([]string, len(ranges))
		for i, keys := range ranges {
			// With BETWEEN and a negative bound, the servers scan the whole index of an unsigned column.
			terms[i] = fmt.Sprintf("%s >= %d AND %[1]s <= %[3]d", id, keys.First, keys.Last)
		}
		rest := fmt.Sprintf("%s ORDER BY %s DESC LIMIT %d", strings.Join(terms, " OR "), id, limit)
		take := listing.VisitFunc(query.Table, query.Columns, nil, func(row *source.Row, _ [][]byte) { visit(row, false) })
		return readAlong(ctx, q, name, index, columns, rest, take)
	}
	return database.IDIndex{List: list}, true, nil
}
