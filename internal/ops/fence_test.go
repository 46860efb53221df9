package ops

import (
	"context"
	"errors"
	"path/filepath"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// A store that is not bound with Under saves unfenced, and nothing else would show that.

func TestEditorSavesAreFenced(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	save(t, c, "here")
	db := sourcetest.NewFake()

	loseLeaseAndSave := func(ctx context.Context, _ database.Database, store checkpoint.Store) error {
		db.LoseLease(true)
		return store.Save(ctx, checkpoint.Checkpoint{Name: c.Name, Position: "there"})
	}
	err := editor(db, c, "", zap.NewNop()).WithStore(t.Context(), loseLeaseAndSave)
	if !errors.Is(err, checkpoint.ErrLeaseLost) {
		t.Errorf("error = %v, want %v", err, checkpoint.ErrLeaseLost)
	}
	assertPosition(t, c, "here")
}

// leaseLostAtWrite is valid until a save has created its temporary file beside path.
type leaseLostAtWrite struct {
	database.Lease
	path string
}

func (l leaseLostAtWrite) Valid() bool {
	written, _ := filepath.Glob(l.path + "*")
	return len(written) == 0
}

func (leaseLostAtWrite) LossCause() error { return nil }

func (leaseLostAtWrite) Release(context.Context) error { return nil }

// leasedDatabase always grants the same lease.
type leasedDatabase struct {
	fakeDatabase
	lease database.Lease
}

func (d leasedDatabase) Acquire(context.Context, func(string)) (database.Lease, error) {
	return d.lease, nil
}

// The lease outlasts the load of the original, so that only the target can notice its loss.
func TestTargetOfCopyIsFenced(t *testing.T) {
	t.Parallel()
	from, to := twoStores(t)
	save(t, from, "here")
	db := leasedDatabase{lease: leaseLostAtWrite{path: to.Checkpoint.Path}}

	saved, copied, err := Editor{Parts: wiring.New(from), Log: zap.NewNop(), db: db}.CopyCheckpoint(t.Context(), wiring.New(to), false)
	if !errors.Is(err, checkpoint.ErrLeaseLost) {
		t.Errorf("error = %v, want %v", err, checkpoint.ErrLeaseLost)
	}
	expect.Equal(t, "loaded position", saved.Position, "here")
	expect.Equal(t, "copied", copied, false)
	_, found := show(t, to)
	expect.Equal(t, "the target has a checkpoint", found, false)
}
