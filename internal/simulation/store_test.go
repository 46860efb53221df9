package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/simulation/history"
)

// storedCheckpoint is the state of the checkpoint store.
type storedCheckpoint struct {
	current checkpoint.Checkpoint
	exists  bool
}

// save needs the lock.
func (w *world) save(p *process, c checkpoint.Checkpoint) {
	w.store = storedCheckpoint{c, true}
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
}

var errSuperseded = errors.New("a later save has been appended")

func (s *modelStore) Load(ctx context.Context) (c checkpoint.Checkpoint, err error) {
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
	return c, nil
}

// Save may take effect after it has returned an error, but not after this client's next save.
func (s *modelStore) Save(ctx context.Context, c checkpoint.Checkpoint) error {
	w := s.p.w
	var number int
	w.locked(func() {
		s.saves++
		number = s.saves
	})
	return s.p.callOrAbandon(ctx, opSave, func() error {
		stale, firstStart := w.db.lastHolder != s.p, c.Intent() || w.ExactlyOnce && s.p.command == "run"
		if number != s.saves || stale && firstStart { // the latter is a limit in docs/guarantees.md
			return errSuperseded
		}
		if stale {
			w.counts[staleSave]++
			w.record(history.Event{Kind: history.StaleSave, Process: s.p.name})
		}
		w.save(s.p, c)
		return nil
	}, true)
}

func (s *modelStore) Delete(ctx context.Context) error {
	return s.p.call(ctx, opSave, func() error {
		s.p.w.store = storedCheckpoint{}
		s.p.w.note(s.p.name, "deleted the checkpoint")
		return nil
	})
}

func (*modelStore) Close() error { return nil }
