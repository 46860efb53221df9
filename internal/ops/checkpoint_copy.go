package ops

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
)

// CopyCheckpoint copies a connector's checkpoint to another store and leaves the original. No instance may be active.
// A different checkpoint in the target is overwritten only if replace is set. copied is false if the target already has
// this checkpoint. reason goes to the audit log.
func CopyCheckpoint(ctx context.Context, from, to *config.Config, replace bool, reason string, log *zap.Logger) (saved checkpoint.Checkpoint, copied bool, err error) {
	db, err := components.NewSource(from, from.Source.Login, nil, log)
	if err != nil {
		return saved, false, err
	}
	c := checkpointCopy{from: from, to: to, replace: replace, reason: reason, log: log}
	err = c.run(ctx, db)
	return c.original.checkpoint, c.copied, err
}

// checkpointCopy is one run of CopyCheckpoint.
type checkpointCopy struct {
	from, to *config.Config
	replace  bool
	reason   string
	log      *zap.Logger

	original storeContents
	copied   bool
}

func (c *checkpointCopy) run(ctx context.Context, db source.Source) error {
	if c.from.Checkpoint.String() == c.to.Checkpoint.String() {
		return fault.Config(fault.CodeConfig, "Pass a different store to --to.", nil, "%s is already the store in OUTBOXD_CHECKPOINT", c.to.Checkpoint)
	}
	return withLease(ctx, db, func(ctx context.Context) (err error) {
		old, s := components.NewStore(c.from, c.log), components.NewStore(c.to, c.log)
		defer func() { err = errors.Join(err, old.Close(), s.Close()) }()
		if c.original.checkpoint, err = loadCheckpoint(ctx, old, c.from); errors.Is(err, checkpoint.ErrNone) {
			return fault.Config(fault.CodeConfig, "Set OUTBOXD_CHECKPOINT to the store that holds the checkpoint.", nil, "there is no checkpoint in %s", c.from.Checkpoint)
		} else if err != nil {
			return err
		}
		c.original.saved = true
		current, err := inspectStore(ctx, s, c.to)
		if err != nil || current.saved && current.checkpoint.Equal(c.original.checkpoint) {
			return err
		}
		if err := c.saveTo(ctx, s, current); err != nil {
			return err
		}
		c.copied = true
		audit(c.log, "checkpoint copy", fmt.Sprintf("%s from %s to %s", c.from.Name, c.from.Checkpoint, c.to.Checkpoint), current.String(), c.original.String(), c.reason)
		return nil
	})
}

// saveTo saves the original in s. An intent has no position, so it can be overwritten without confirmation.
func (c *checkpointCopy) saveTo(ctx context.Context, s components.Store, current storeContents) error {
	free := current.damage == "" && (current.checkpoint.Intent() || current.checkpoint.Position == c.original.checkpoint.Position)
	if !free && !c.replace {
		return fault.Config(fault.CodeConfig, "Nothing was copied. Check which checkpoint is correct; --yes overwrites the target.", nil, "%s already holds a different checkpoint: %s", c.to.Checkpoint, current)
	}
	if current.damage != "" {
		if err := s.Delete(ctx); err != nil {
			return err
		}
	}
	return s.Save(ctx, c.original.checkpoint)
}
