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

// SkipEvent decides, while nobody is active, that the event the stream stopped at
// is left out at the next start. reason is for the audit line and the checkpoint.
func SkipEvent(ctx context.Context, c *config.Config, id, reason string, log *zap.Logger) (checkpoint.Refused, error) {
	db, err := components.NewSource(c, c.Source.Login, nil, log)
	if err != nil {
		return checkpoint.Refused{}, err
	}
	return skipEvent(ctx, db, c, id, reason, log)
}

func skipEvent(ctx context.Context, db source.Source, c *config.Config, id, reason string, log *zap.Logger) (refused checkpoint.Refused, err error) {
	err = alone(ctx, db, func(ctx context.Context) (err error) {
		s := components.NewStore(c, log)
		defer func() { err = errors.Join(err, s.Close()) }()
		place, err := load(ctx, s, c)
		switch {
		case errors.Is(err, checkpoint.ErrNone), err == nil && place.Refused == nil:
			return fault.Config(fault.CodeConfig, "Start it: if an event is refused, the last log line names it.", nil, "the connector %q did not stop at an event", c.Name)
		case err != nil:
			return err
		case !cmdline.SameEvent(place.Refused.ID, id):
			return fault.Config(fault.CodeConfig, "Give the id that outboxd checkpoint show names.", nil, "the stream stopped at event %q, not at %.64q", cmdline.EventID(place.Refused.ID), id)
		}
		decided := *place.Refused
		decided.Skip, decided.Why = true, reason
		place.Refused, place.SavedAt = &decided, time.Now().UTC()
		if decided.Behind != "" {
			place.Position, place.Done, place.Refused = decided.Behind, checkpoint.Done{}, nil
		}
		if err := s.Save(ctx, place); err != nil {
			return fmt.Errorf("save the decision: %w", err)
		}
		audit(log, "skip", fmt.Sprintf("event %q of %s in %s", id, decided.Table, c.Name), "refused: "+decided.Reason, "skip", reason)
		refused = decided
		return nil
	})
	return refused, err
}
