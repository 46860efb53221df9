package ops

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/delivery/ledger"
)

// SkipEvent records in the checkpoint that the next start skips the rejected event, and why.
func (e Editor) SkipEvent(ctx context.Context, id string) (skipped checkpoint.Refused, err error) {
	c := e.Config
	e.mappings = &components.Mappings{}
	err = e.withStore(ctx, func(ctx context.Context, db components.Database, s components.Store) error {
		saved, err := command.LoadCheckpoint(ctx, s, c)
		switch {
		case errors.Is(err, checkpoint.ErrNone), err == nil && saved.Refused == nil:
			return fault.Config(fault.CodeConfig, "Start the connector. If it rejects an event, its last log line names that event.", nil, "connector %q did not stop at a rejected event", c.Name)
		case err != nil:
			return err
		case !cmdline.SameEvent(saved.Refused.ID, id):
			return fault.Config(fault.CodeConfig, "Pass the id that `outboxd checkpoint show` prints.", nil, "publishing stopped at event %q, not at %.64q", cmdline.EventID(saved.Refused.ID), id)
		}
		skipped = *saved.Refused
		skipped.Skip, skipped.Why = true, e.Reason
		saved.Refused, saved.SavedAt = &skipped, time.Now().UTC()
		if skipped.Behind != "" {
			saved.Position, saved.Done, saved.Refused = skipped.Behind, checkpoint.Done{}, nil
			e.updateLedger(ctx, db, s, &saved, func(l *ledger.Ledger, _ []string) { l.SkipLogEntry(&skipped, e.Reason) })
		}
		if err := s.Save(ctx, saved); err != nil {
			return fmt.Errorf("save the checkpoint: %w", err)
		}
		command.Audit(e.Log, "skip", fmt.Sprintf("event %q of %s in %s", id, skipped.Table, c.Name), "refused: "+skipped.Reason, "skip", e.Reason)
		return nil
	})
	return skipped, err
}
