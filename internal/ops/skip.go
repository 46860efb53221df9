package ops

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/cmdline"
	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
)

// SkipEvent records in the checkpoint that the next start skips the rejected event. No instance may be active.
// reason goes to the audit log and the checkpoint.
func SkipEvent(ctx context.Context, c *config.Config, id, reason string, log *zap.Logger) (checkpoint.Refused, error) {
	db, err := components.NewSource(c, c.Source.Login, nil, log)
	if err != nil {
		return checkpoint.Refused{}, err
	}
	return skipEvent(ctx, db, c, id, reason, log)
}

func skipEvent(ctx context.Context, db source.Source, c *config.Config, id, reason string, log *zap.Logger) (refused checkpoint.Refused, err error) {
	err = withLease(ctx, db, func(ctx context.Context) (err error) {
		s := components.NewStore(c, log)
		defer func() { err = errors.Join(err, s.Close()) }()
		saved, err := loadCheckpoint(ctx, s, c)
		switch {
		case errors.Is(err, checkpoint.ErrNone), err == nil && saved.Refused == nil:
			return fault.Config(fault.CodeConfig, "Start the connector. If it rejects an event, its last log line names that event.", nil, "connector %q did not stop at a rejected event", c.Name)
		case err != nil:
			return err
		case !cmdline.SameEvent(saved.Refused.ID, id):
			return fault.Config(fault.CodeConfig, "Pass the id that `outboxd checkpoint show` prints.", nil, "publishing stopped at event %q, not at %.64q", cmdline.EventID(saved.Refused.ID), id)
		}
		skipped := *saved.Refused
		skipped.Skip, skipped.Why = true, reason
		saved.Refused, saved.SavedAt = &skipped, time.Now().UTC()
		if skipped.Behind != "" {
			saved.Position, saved.Done, saved.Refused = skipped.Behind, checkpoint.Done{}, nil
		}
		if err := s.Save(ctx, saved); err != nil {
			return fmt.Errorf("save the checkpoint: %w", err)
		}
		audit(log, "skip", fmt.Sprintf("event %q of %s in %s", id, skipped.Table, c.Name), "refused: "+skipped.Reason, "skip", reason)
		refused = skipped
		return nil
	})
	return refused, err
}
