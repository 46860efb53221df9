package ops

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
)

// SetCheckpoint stores the position given by text, after the source has validated it. No instance may be active.
// reason goes to the audit log.
func SetCheckpoint(ctx context.Context, c *config.Config, text, reason string, log *zap.Logger) (saved checkpoint.Checkpoint, err error) {
	db, err := components.NewSource(c, c.Source.Login, nil, log)
	if err != nil {
		return saved, err
	}
	return setCheckpoint(ctx, db, c, text, reason, log)
}

// locator is the part of components.Database that setCheckpoint uses.
type locator interface {
	source.Source
	Locate(ctx context.Context, text string, current source.Position) (source.Position, error)
}

func setCheckpoint(ctx context.Context, db locator, c *config.Config, text, reason string, log *zap.Logger) (saved checkpoint.Checkpoint, err error) {
	err = withLease(ctx, db, func(ctx context.Context) (err error) {
		s := components.NewStore(c, log)
		defer func() { err = errors.Join(err, s.Close()) }()
		current, err := inspectStore(ctx, s, c)
		if err != nil {
			return err
		}
		pos, err := db.Locate(ctx, text, current.checkpoint.Position)
		if err != nil {
			return err
		}
		saved = checkpoint.Checkpoint{Name: c.Name, Position: pos, Paused: current.checkpoint.Paused, Parked: current.checkpoint.Parked, Skipped: current.checkpoint.Skipped, SavedAt: time.Now().UTC()}
		if err := s.Save(ctx, saved); err != nil {
			return fmt.Errorf("save the position: %w", err)
		}
		audit(log, "checkpoint set", c.Name+" in "+c.Checkpoint.String(), current.String(), storeContents{checkpoint: saved, saved: true}.String(), reason)
		return nil
	})
	return saved, err
}
