package pipeline

import (
	"context"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/source/database"
)

// leasedStore is the checkpoint store under one lease. Its writes are fenced: they have no effect once the next holder
// of the lease has loaded the checkpoint (I9).
//
// A background save is given a copy of this value. If the save hangs until the engine holds another lease, it is thus
// still fenced by the one under which it began.
type leasedStore struct {
	store checkpoint.Store
	lease database.Lease
	feed  *Feed // tells background workers about each save; may be nil
}

func newLeasedStore(c *Config, lease database.Lease) leasedStore {
	return leasedStore{store: c.Store.Under(lease), lease: lease, feed: c.feed}
}

// save stores c and reports it to the feed.
func (s leasedStore) save(ctx context.Context, c checkpoint.Checkpoint) error {
	if err := s.store.Save(ctx, c); err != nil {
		return err
	}
	if s.feed != nil {
		s.feed.saved(c)
	}
	return nil
}
