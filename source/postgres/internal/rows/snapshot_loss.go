package rows

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	"github.com/outboxd/outboxd/source/snapshot"
)

// SnapshotLoss implements database.TableReader.
func (r *Reader) SnapshotLoss(ctx context.Context, at source.Position) (string, error) {
	if pair, ok := snapshot.ParsePair(at); ok {
		at = pair.New
	}
	pos, _ := position.Parse(at) // a position that cannot be parsed has no snapshot
	if loss := pos.Snapshot.Loss(); loss != "" {
		return loss, nil
	}
	cursor := pos.Snapshot.Without(func(t snapshot.Table) bool { return !slices.Contains(r.Tables.All(), session.TableOf(t)) })
	if cursor == nil {
		return "", nil
	}

	db, err := r.Dialer.ConnectForReading(ctx)
	if err != nil {
		return "", err
	}
	defer db.Close()
	cursor, err = cursor.Recount(ctx, r.Order.Counter(db))
	return cursor.Loss(), err
}
