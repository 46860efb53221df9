package checkpointtest

import (
	"context"

	"github.com/outboxd/outboxd/checkpoint"
)

type notes struct {
	purge        checkpoint.PurgeNote
	attach, loss string
}

func setNote[T any](m *Memory, note *T, value T) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	*note = value
	return nil
}

func getNote[T any](m *Memory, note *T) (T, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return *note, nil
}

// SavePurgeNote implements checkpoint.Notes.
func (m *Memory) SavePurgeNote(_ context.Context, note checkpoint.PurgeNote) error {
	return setNote(m, &m.notes.purge, note)
}

// LoadPurgeNote implements checkpoint.Notes.
func (m *Memory) LoadPurgeNote(context.Context) (checkpoint.PurgeNote, error) {
	return getNote(m, &m.notes.purge)
}

// SaveAttachNote implements checkpoint.Notes.
func (m *Memory) SaveAttachNote(_ context.Context, note string) error {
	return setNote(m, &m.notes.attach, note)
}

// LoadAttachNote implements checkpoint.Notes.
func (m *Memory) LoadAttachNote(context.Context) (string, error) { return getNote(m, &m.notes.attach) }

// SaveLossNote implements checkpoint.Notes.
func (m *Memory) SaveLossNote(_ context.Context, note string) error {
	return setNote(m, &m.notes.loss, note)
}

// LoadLossNote implements checkpoint.Notes.
func (m *Memory) LoadLossNote(context.Context) (string, error) { return getNote(m, &m.notes.loss) }
