package wiring

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source/database"
)

// IDCounter looks up the counter of a column.
func (p *Parts) IDCounter(ctx context.Context, column database.IDColumn) (database.IDCounter, error) {
	db, err := p.NewDatabase(nil, zap.NewNop())
	if err != nil {
		return database.IDCounter{}, err
	}
	counters, err := db.IDCounters(ctx, []database.IDColumn{column})
	if err != nil {
		return database.IDCounter{}, err
	}
	return counters[0], nil
}
