package ops

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/reusedids"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/source/database"
)

// SkipEvent skips what publishing has stopped at, which the checkpoint has in Refused. There are two cases:
//
//   - A rejected event is only flagged. The next start skips it when it reads it again.
//   - An entry of the log that cannot be read is passed at once: the position moves to its end. Its rows are unknown,
//     so the ledger records a gap.
func (e Editor) SkipEvent(ctx context.Context, id string) (skipped checkpoint.Refused, err error) {
	p := e.Parts
	e.mappings = &routing.Mappings{}
	err = e.WithStore(ctx, func(ctx context.Context, db database.Database, s checkpoint.Store) error {
		saved, err := command.LoadCheckpoint(ctx, s, p.Config)
		switch {
		case errors.Is(err, checkpoint.ErrNone), err == nil && saved.Refused == nil:
			const fix = "Start the connector. If it rejects an event, its last log line names that event."
			return fault.Config(fault.CodeConfig, fix, nil, "connector %q did not stop at a rejected event", p.Name)
		case err != nil:
			return err
		case saved.Refused.HasReusedID():
			return fault.New(fault.CodeConfig, fault.ExitConfig, nil, "an event with a reused id cannot be skipped, because the next ones have published ids too", reusedids.NewIDsFix, reusedids.PublishFix)
		case !cmdline.SameEvent(saved.Refused.ID, id):
			return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
				fmt.Sprintf("publishing stopped at event %q, not at %.64q", cmdline.EventID(saved.Refused.ID), id),
				fault.Run("To skip that event, run:", cmdline.SkipCommand(saved.Refused.ID)))
		}

		skipped = *saved.Refused
		skipped.Skip = true
		skipped.Why = e.Reason
		saved.Refused = &skipped
		saved.SavedAt = time.Now().UTC()
		if skipped.Behind != "" { // a log entry that cannot be read, rather than a rejected event
			saved.Position = skipped.Behind // the position after the entry
			saved.Done = checkpoint.Done{}
			saved.Refused = nil
			e.recordInLedger(ctx, db, s, &saved, func([]string) evidence.Fact {
				return evidence.SkippedLogEntry{Entry: &skipped, Why: e.Reason}
			})
		}

		if err := s.Save(ctx, saved); err != nil {
			return fmt.Errorf("save the checkpoint: %w", err)
		}
		object := fmt.Sprintf("event %q of %s in %s", id, skipped.Table, p.Name)
		command.Audit(e.Log, "skip", object, "refused: "+skipped.Reason, "skip", e.Reason)
		return nil
	})
	return skipped, err
}
