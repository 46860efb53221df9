package rows

import (
	"context"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

// CountLargeObjects implements capability.Source.CountLargeObjects. A repeated number counts once.
func (r *Reader) CountLargeObjects(ctx context.Context, numbers []uint32) (n int, _ error) {
	db, err := r.Dialer.Borrow(ctx)
	if err != nil {
		return 0, err
	}
	defer db.Close()
	err = db.QueryRow(ctx, "SELECT count(*) FROM pg_largeobject_metadata WHERE oid = ANY ($1::oid[])", numbers).Scan(&n)
	if client.PermissionDenied(err) { // every role may read that catalog, unless an administrator has revoked it
		return 0, nil
	}
	return n, client.Wrap(err, "look up large objects")
}
