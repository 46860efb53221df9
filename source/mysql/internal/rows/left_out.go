package rows

import (
	"context"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/leftout"
)

// CurrentRows describes all the rows that each table has now, committed or not.
func (r *Reader) CurrentRows(ctx context.Context) (map[string]source.RowSet, error) {
	q, tables, err := r.Tables.Connect(ctx, r.Client.Refresh)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	describer := leftout.Describer{Columns: r.Columns, Log: r.Log}
	return describer.Describe(ctx, q, tables, leftout.Selection{WithUncommitted: true})
}
