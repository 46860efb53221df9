package dev

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/outboxd/outboxd/checkpoint"
)

// memoryStore is a checkpoint.Store that lasts for one round.
type memoryStore struct {
	saved atomic.Pointer[checkpoint.Checkpoint]
}

func (m *memoryStore) Load(context.Context) (checkpoint.Checkpoint, error) {
	if c := m.saved.Load(); c != nil {
		return *c, nil
	}
	return checkpoint.Checkpoint{}, checkpoint.ErrNone
}

func (m *memoryStore) Save(_ context.Context, c checkpoint.Checkpoint) error {
	m.saved.Store(&c)
	return nil
}

func (m *memoryStore) Delete(context.Context) error {
	m.saved.Store(nil)
	return nil
}

// No other instance shares the store, and nothing is parked.

func (m *memoryStore) Under(checkpoint.Lease) checkpoint.Store            { return m }
func (*memoryStore) Salvage(context.Context) ([]checkpoint.Parked, error) { return nil, nil }
func (*memoryStore) Check(context.Context) error                          { return nil }
func (*memoryStore) LedgerLimit() int                                     { return 0 }
func (*memoryStore) Close() error                                         { return nil }

// Only purging and marking save notes, and `outboxd dev` does neither.

func (*memoryStore) LoadPurgeNote(context.Context) (note checkpoint.PurgeNote, _ error) {
	return note, nil
}
func (*memoryStore) LoadAttachNote(context.Context) (string, error) { return "", nil }
func (*memoryStore) LoadLossNote(context.Context) (string, error)   { return "", nil }
func (*memoryStore) SavePurgeNote(context.Context, checkpoint.PurgeNote) error {
	return errors.ErrUnsupported
}
func (*memoryStore) SaveAttachNote(context.Context, string) error { return errors.ErrUnsupported }
func (*memoryStore) SaveLossNote(context.Context, string) error   { return errors.ErrUnsupported }
