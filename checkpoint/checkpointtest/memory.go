package checkpointtest

import (
	"context"
	"sync"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
)

// Memory is an in-memory checkpoint.Store. It keeps its contents after Close, so a test can reuse it across restarts.
// The zero value is an empty store. It is safe for concurrent use.
type Memory struct {
	// Name is the connector that owns the store. If it is empty, the first Save sets it.
	Name string
	// Deaf makes a held Save ignore its context, like a hung disk.
	Deaf bool

	mu      sync.Mutex
	stored  *checkpoint.Checkpoint
	notes   notes
	corrupt bool
	saves   []checkpoint.Checkpoint
	loadErr error
	saveErr error
	gate    chan struct{} // non-nil while saves are held
	changed chan struct{} // closed by the next save; nil unless Wait has asked for it
}

// Load returns the stored checkpoint, or the error set by FailLoad.
func (m *Memory) Load(context.Context) (checkpoint.Checkpoint, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case m.loadErr != nil:
		return checkpoint.Checkpoint{}, m.loadErr
	case m.corrupt:
		return checkpoint.Checkpoint{}, unreadable()
	case m.stored == nil:
		return checkpoint.Checkpoint{}, checkpoint.ErrNone
	case m.holdsForeign():
		return checkpoint.Checkpoint{}, m.foreign(m.stored.Name)
	}
	return *m.stored, nil
}

// Save stores c, or returns the error set by FailSave. After HoldSaves it first waits for ReleaseSaves.
func (m *Memory) Save(ctx context.Context, c checkpoint.Checkpoint) error {
	if err := m.waitWhileHeld(ctx); err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if m.saveErr != nil {
		return m.saveErr
	}
	if m.Name == "" {
		m.Name = c.Name
	}
	if c.Name != m.Name {
		return m.foreign(c.Name)
	}
	if m.corrupt {
		return unreadable()
	}
	if m.stored != nil && m.stored.Name != m.Name {
		return m.foreign(m.stored.Name)
	}

	m.stored = &c
	m.saves = append(m.saves, c)
	if m.changed != nil {
		close(m.changed)
		m.changed = nil
	}
	return nil
}

func (m *Memory) waitWhileHeld(ctx context.Context) error {
	m.mu.Lock()
	gate := m.gate
	m.mu.Unlock()
	if gate == nil {
		return nil
	}

	canceled := ctx.Done()
	if m.Deaf {
		canceled = nil
	}
	select {
	case <-gate:
		return nil
	case <-canceled:
		return ctx.Err()
	}
}

// Delete removes the checkpoint.
func (m *Memory) Delete(context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.holdsForeign() {
		return m.foreign(m.stored.Name)
	}
	m.stored = nil
	m.notes = notes{}
	m.corrupt = false
	return nil
}

// Salvage returns the parked entries, and lets the next Save replace a corrupt checkpoint.
func (m *Memory) Salvage(context.Context) ([]checkpoint.Parked, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.corrupt || m.stored == nil {
		m.stored, m.corrupt = nil, false
		return nil, nil
	}
	return m.stored.Parked, nil
}

// Check finds no problem.
func (m *Memory) Check(context.Context) error { return nil }

// LedgerLimit returns 0.
func (m *Memory) LedgerLimit() int { return 0 }

// Under returns m, which fences nothing.
func (m *Memory) Under(checkpoint.Lease) checkpoint.Store { return m }

// Close does nothing: the same value may be used again.
func (m *Memory) Close() error { return nil }

// Put stores c directly, as another process would.
func (m *Memory) Put(c checkpoint.Checkpoint) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stored = &c
}

// Corrupt makes the checkpoint unreadable until Delete.
func (m *Memory) Corrupt() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.corrupt = true
}

// FailLoad makes every Load fail with err until FailLoad(nil).
func (m *Memory) FailLoad(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.loadErr = err
}

// FailSave makes every Save fail with err until FailSave(nil).
func (m *Memory) FailSave(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.saveErr = err
}

// HoldSaves makes Save block until ReleaseSaves.
func (m *Memory) HoldSaves() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.gate == nil {
		m.gate = make(chan struct{})
	}
}

// ReleaseSaves ends HoldSaves.
func (m *Memory) ReleaseSaves() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.gate != nil {
		close(m.gate)
		m.gate = nil
	}
}

// Saves returns every successful save, in order.
func (m *Memory) Saves() []checkpoint.Checkpoint {
	m.mu.Lock()
	defer m.mu.Unlock()
	return append([]checkpoint.Checkpoint(nil), m.saves...)
}

// Wait blocks until n saves have succeeded or ctx is done.
func (m *Memory) Wait(ctx context.Context, n int) error {
	for {
		m.mu.Lock()
		if len(m.saves) >= n {
			m.mu.Unlock()
			return nil
		}
		if m.changed == nil {
			m.changed = make(chan struct{})
		}
		changed := m.changed
		m.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// holdsForeign reports whether the stored checkpoint is another connector's. The caller holds m.mu.
func (m *Memory) holdsForeign() bool {
	return m.stored != nil && m.Name != "" && m.stored.Name != m.Name
}

func (m *Memory) foreign(name string) error {
	return fault.Position(fault.CodeForeign, "use the checkpoint store of this connector", nil,
		"checkpoint of connector %q, not of %q", name, m.Name)
}

func unreadable() error {
	return fault.Position(fault.CodeCheckpointUnreadable, "delete the checkpoint", nil, "damaged checkpoint")
}
