package rows

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/snapshot"
)

// SnapshotLoss implements database.TableReader.
func (r *Reader) SnapshotLoss(ctx context.Context, pos source.Position) (string, error) {
	if pair, ok := snapshot.ParsePair(pos); ok {
		pos = pair.New
	}
	at, _ := position.Parse(pos) // a position that cannot be parsed has no snapshot
	if loss := at.Snapshot.Loss(); loss != "" {
		return loss, nil
	}
	cursor := at.Snapshot.Without(func(t snapshot.Table) bool { return !slices.Contains(r.Tables.Names, session.CursorName(t)) })
	if cursor == nil {
		return "", nil
	}

	q, err := r.Client.Connect(ctx)
	if err != nil {
		return "", err
	}
	defer q.Disconnect()
	cursor, err = cursor.Recount(ctx, r.Order.Counter(q))
	return cursor.Loss(), err
}
