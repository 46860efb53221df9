package parking

import (
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
)

// Drop returns the operation that removes an entry without publishing its events, and records them as skipped.
// Its letters stay in the dead-letter topic.
func (p *Parker) Drop(id string) Operation {
	return func(ctx context.Context, pub Publisher) (int, error) {
		e := p.registry.byID[id]
		if e == nil {
			return 0, notParked(id)
		}
		// A store may write only the difference from its last successful save. If the save that added
		// the entry is in doubt, its removal would not be written. This also makes the latest letters readable.
		if err := pub.WaitSaved(ctx); err != nil {
			return 0, err
		}
		if err := p.recordDrop(ctx, e); err != nil {
			return 0, err
		}
		return e.Events, p.removeAndSave(ctx, pub, e)
	}
}

// recordDrop adds the events of e to the ledger. If some cannot be identified, any row of any table may be one of them.
func (p *Parker) recordDrop(ctx context.Context, e *Entry) error {
	var dropped evidence.Dropped // separate, so that a failed drop excludes nothing
	incomplete, err := p.cfg.Log.ParkedEvents(ctx, []checkpoint.Parked{e.Parked}, dropped.Add)
	if err != nil && !fault.Is(err, fault.CodeGrantMissing) {
		return fmt.Errorf("read the dead letters of %q, which stays parked: %w", e.ID, err)
	}
	facts := []evidence.Fact{&dropped}
	if err != nil || len(incomplete) > 0 {
		p.cfg.Logger.Warn("cannot identify all dropped events, so the rows that exist now no longer count as delivered", zap.String("entry", e.ID), zap.Error(err))
		p.cfg.Recorder.Forget()
		facts = append(facts, evidence.Gap{Reason: "dropped parked events that could not be identified", Tables: []string{e.Table}})
	}
	p.cfg.Recorder.Apply(facts...)
	p.cfg.Recorder.Seal(ctx)
	return nil
}
