package stream

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/source/internal/visibility"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/replconn"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// gates makes the gates that the settings ask for. It has a copy of the dialer, so any goroutine can use it.
type gates struct {
	cfg    *session.Config
	dialer session.Dialer
	log    *zap.Logger
}

func (s *Streamer) gates() gates { return gates{cfg: s.Config, dialer: *s.Dialer, log: s.Log} }

// AwaitSlotStart waits until the rows in a new slot's snapshot would pass the gates.
func (s *Streamer) AwaitSlotStart(ctx context.Context, slot replconn.CreatedSlot) error {
	return s.gates().awaitSlotStart(ctx, slot)
}

// newVisibilityGate returns nil unless the settings require that gate.
func (gs gates) newVisibilityGate() *visibilityGate {
	if !gs.cfg.WaitForVisibility {
		return nil
	}
	return &visibilityGate{Waiter: visibility.Waiter{Fix: standbyFix, Log: gs.log}, dialer: gs.dialer}
}

// newStandbyGate returns nil unless the settings require that gate. stream may be nil.
func (gs gates) newStandbyGate(stream *replconn.Stream) *standbyGate {
	if !gs.cfg.WaitForStandby {
		return nil
	}
	return &standbyGate{stream: stream, dialer: gs.dialer, log: gs.log}
}

// awaitSlotStart waits until the rows in a new slot's snapshot may be published. That snapshot can include commits that
// other sessions cannot see yet, or that the standbys do not have yet.
func (gs gates) awaitSlotStart(ctx context.Context, slot replconn.CreatedSlot) error {
	if err := gs.awaitSlotSnapshot(ctx, slot); err != nil {
		return err
	}
	g := gs.newStandbyGate(nil)
	if g == nil {
		return nil
	}
	defer g.close()
	return g.await(ctx, slot.Start)
}

// awaitSlotSnapshot waits until other sessions can see everything in a new slot's snapshot. The server builds that
// snapshot from the WAL, so it includes commits that are not visible yet.
func (gs gates) awaitSlotSnapshot(ctx context.Context, slot replconn.CreatedSlot) error {
	g := gs.newVisibilityGate()
	if g == nil {
		return nil
	}
	defer g.close()
	if err := g.connect(ctx); err != nil {
		return err
	}
	current, err := g.db.ReadSnapshot(ctx)
	if err != nil {
		return err
	}
	if err := session.ImportSnapshot(ctx, g.db, slot.Snapshot); err != nil {
		return err
	}
	exported, err := g.db.ReadSnapshot(ctx)
	if err != nil {
		return err
	}
	if _, err := g.db.Exec(ctx, "COMMIT"); err != nil {
		return client.Wrap(err, "leave the slot's snapshot")
	}
	g.pending = exported.Ahead(current) // the transactions that the slot's snapshot sees, but other sessions did not
	return g.Await(ctx, g.probe)
}
