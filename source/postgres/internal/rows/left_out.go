package rows

import (
	"context"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// CurrentRows describes the rows that each table has now, as one transaction sees them.
func (r *Reader) CurrentRows(ctx context.Context) (map[string]source.RowSet, error) {
	db, tables, err := r.open(ctx, r.connectWith(nil))
	if err != nil {
		return nil, err
	}
	defer db.Close()
	if err := db.AwaitCommits(ctx, tables); err != nil {
		return nil, err
	}
	if _, err := session.QueryText(ctx, db, session.BeginView); err != nil {
		return nil, client.Wrap(err, "begin a transaction")
	}
	sets := make(map[string]source.RowSet, len(tables))
	for _, t := range tables {
		sets[session.EventTableName(t)], err = r.LeftOut.All(ctx, db, t)
		if err != nil {
			return nil, err
		}
	}
	return sets, nil
}
