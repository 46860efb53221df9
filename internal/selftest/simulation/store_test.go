package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/checkpoint"
)

// storedCheckpoint is the state of the checkpoint store.
type storedCheckpoint struct {
	current   checkpoint.Checkpoint
	exists    bool
	takeovers int // each one fences the writers that have a claim
}

// save needs the lock.
func (w *world) save(p *process, c checkpoint.Checkpoint) {
	w.store.current, w.store.exists = c, true
	w.note(p.name, "saved %v", lazyText(func() string { return describe(c) }))
}

func describe(c checkpoint.Checkpoint) string {
	text := fmt.Sprintf("%q", c.Position)
	if c.Done.Rows > 0 {
		text += fmt.Sprintf(" and %d rows", c.Done.Rows)
	}
	if c.Refused != nil {
		text += fmt.Sprintf(", stopped at #%s (skip: %t)", c.Refused.ID, c.Refused.Skip)
	}
	if c.Paused != nil {
		text += ", paused"
	}
	for _, e := range c.Parked {
		text += fmt.Sprintf(", parked %s: %d in [%d, %d)", e.ID, e.Events, e.Next, e.Last)
	}
	return text
}

// modelStore is a process's client of the store. It follows checkpoint/topic.
type modelStore struct {
	p     *process
	saves int

	fencedFor checkpoint.Lease // the lease under which it has fenced the earlier writers
	claimed   bool
	epoch     int // the takeovers before its claim
}

var errSuperseded = errors.New("a later save has been appended")

// leasedStore is a modelStore under a lease, which may be nil.
type leasedStore struct {
	*modelStore
	unmodelled
	lease checkpoint.Lease
}

// unmodelled completes a checkpoint.Store with methods that panic.
type unmodelled struct{ checkpoint.Store }

func (leasedStore) LedgerLimit() int { return 0 }

func (s leasedStore) Under(lease checkpoint.Lease) checkpoint.Store { return s.under(lease) }

func newModelStore(p *process) leasedStore { return leasedStore{modelStore: &modelStore{p: p}} }

func (s leasedStore) under(lease checkpoint.Lease) leasedStore {
	return leasedStore{modelStore: s.modelStore, lease: lease}
}

// takeOver fences the earlier writers under a new lease, or after this client was fenced itself.
func (s leasedStore) takeOver(ctx context.Context, loading bool) error {
	w, lease := s.p.w, s.lease
	needed := false
	w.locked(func() { needed = lease != nil && (lease != s.fencedFor || loading && s.isFenced()) })
	if !needed {
		return nil
	}
	if err := checkpoint.CheckLease(s.lease); err != nil {
		return err
	}
	return s.p.call(ctx, opLoad, func() error {
		if w.db.lastHolder == s.p { // a late request names only writers that are fenced already
			w.store.takeovers++
		}
		s.fencedFor, s.claimed = lease, false
		return nil
	})
}

// isFenced needs the lock.
func (s *modelStore) isFenced() bool { return s.claimed && s.epoch != s.p.w.store.takeovers }

// write makes a change that may arrive after it has returned an error, but not after this client's next one. Only the
// lease keeps it from arriving after a successor's.
func (s leasedStore) write(ctx context.Context, change func()) error {
	if err := s.takeOver(ctx, false); err != nil {
		return err
	}
	w := s.p.w
	var number, epoch int
	w.locked(func() {
		if !s.claimed {
			s.claimed, s.epoch = true, w.store.takeovers
		}
		s.saves++
		number, epoch = s.saves, s.epoch
	})
	if err := checkpoint.CheckLease(s.lease); err != nil {
		return err
	}
	return s.p.callOrAbandon(ctx, opSave, func() error {
		if number != s.saves {
			return errSuperseded
		}
		if s.lease != nil && epoch != w.store.takeovers {
			w.counts[staleSave]++
			return checkpoint.ErrLeaseLost
		}
		change()
		return nil
	}, true)
}

func (s leasedStore) Load(ctx context.Context) (c checkpoint.Checkpoint, err error) {
	if err := s.takeOver(ctx, true); err != nil {
		return checkpoint.Checkpoint{}, err
	}
	w := s.p.w
	err = s.p.call(ctx, opLoad, func() error {
		switch txn := w.kafka.open; {
		case txn != nil && txn.checkpoint != nil:
			return checkpoint.ErrOpen
		case !w.store.exists:
			return checkpoint.ErrNone
		}
		c = w.store.current
		c.Parked = slices.Clone(c.Parked)
		return nil
	})
	if err != nil {
		return checkpoint.Checkpoint{}, err
	}
	if s.lease != nil {
		w.locked(func() { s.p.standby = false })
	}
	return c, nil
}

func (s leasedStore) Save(ctx context.Context, c checkpoint.Checkpoint) error {
	return s.write(ctx, func() { s.p.w.save(s.p, c) })
}

func (s leasedStore) Delete(ctx context.Context) error {
	return s.write(ctx, func() {
		s.p.w.store.current, s.p.w.store.exists = checkpoint.Checkpoint{}, false
		s.p.w.note(s.p.name, "deleted the checkpoint")
	})
}

func (*modelStore) Close() error { return nil }
