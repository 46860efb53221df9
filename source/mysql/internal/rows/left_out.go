package rows

import (
	"context"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/leftout"
)

// CurrentRows describes all the rows that each table has now, committed or not.
func (r *Reader) CurrentRows(ctx context.Context) (map[string]source.RowSet, error) {
	q, err := r.Client.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	tables, err := r.Tables.Current(ctx, q)
	if err != nil {
		return nil, err
	}
	describer := leftout.Describer{Columns: r.Columns, Log: r.Log}
	return describer.Describe(ctx, q, tables, leftout.Selection{WithUncommitted: true})
}
