package app

import (
	"errors"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/ops"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source/database"
)

// A store that is not bound with Under saves unfenced, and nothing else would show that.

type lostLease struct{ database.Lease }

func (lostLease) Valid() bool      { return false }
func (lostLease) LossCause() error { return nil }

func TestEngineSavesAreFenced(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	store := wiring.New(c).NewStore(zap.NewNop())
	cfg, _, err := EngineConfig(wiring.New(c), store, Options{Log: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}

	err = cfg.Store.Under(lostLease{}).Save(t.Context(), checkpoint.Checkpoint{Name: c.Name, Position: "here"})
	if !errors.Is(err, checkpoint.ErrLeaseLost) {
		t.Errorf("save: error = %v, want %v", err, checkpoint.ErrLeaseLost)
	}
	if _, err := store.Load(t.Context()); !errors.Is(err, checkpoint.ErrNone) {
		t.Errorf("load afterwards: error = %v, want %v", err, checkpoint.ErrNone)
	}
}

func TestWorkersPurgeNoteIsFenced(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t)
	w := &workers{parts: wiring.New(c)}
	purging, _ := ops.PurgeConnector(w.maintenance(zap.NewNop()), nil) // as in newWorkers, before there is a lease
	var lease database.Lease = lostLease{}
	w.lease.Store(&lease)

	if err := purging.Announce(t.Context(), time.Now()); !errors.Is(err, checkpoint.ErrLeaseLost) {
		t.Errorf("save: error = %v, want %v", err, checkpoint.ErrLeaseLost)
	}
	note, err := wiring.New(c).NewStore(zap.NewNop()).LoadPurgeNote(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if !note.At.IsZero() {
		t.Errorf("stored note = %+v, want none", note)
	}
}
