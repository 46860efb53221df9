package ops

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/source"
)

// commandTimeout bounds every command except run and verify.
const commandTimeout = 30 * time.Second

// A broker that has just started briefly has no partition leaders, so a command retries for loadTimeout.
const (
	loadTimeout  = 10 * time.Second
	pollInterval = 250 * time.Millisecond
)

// unreachable turns a temporary error, which run would retry indefinitely, into a command's final error.
// It returns a *fault.Error or a cancellation unchanged.
func unreachable(err error, found, fix string) error {
	if err == nil || fault.As(err) != nil || errors.Is(err, context.Canceled) {
		return err
	}
	return &fault.Error{Code: fault.CodeNotReached, Exit: fault.ExitFailure, Err: err, Found: found, Fix: fix}
}

// Messages for unreachable.
const (
	databaseUnreachable = "the database did not respond"
	databaseFix         = "Check that the database in OUTBOXD_SOURCE_URL is running and reachable, then try again."
	brokersUnreachable  = "the brokers did not respond"
	brokersFix          = "Check that the brokers in OUTBOXD_KAFKA_BROKERS are running and reachable, then try again."
)

// ShowCheckpoint returns the stored checkpoint, if there is one.
func ShowCheckpoint(ctx context.Context, c *config.Config, log *zap.Logger) (saved checkpoint.Checkpoint, found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	s := components.NewStore(c, log)
	defer func() { err = errors.Join(err, s.Close()) }()
	saved, err = loadCheckpoint(ctx, s, c)
	if errors.Is(err, checkpoint.ErrNone) {
		return saved, false, nil
	}
	return saved, err == nil, err
}

// DeleteCheckpoint deletes the checkpoint, even a corrupt one. No instance may be active.
// If events are parked, it fails unless parked is set. reason goes to the audit log.
func DeleteCheckpoint(ctx context.Context, c *config.Config, parked bool, reason string, log *zap.Logger) error {
	db, err := components.NewSource(c, c.Source.Login, nil, log)
	if err != nil {
		return err
	}
	return deleteCheckpoint(ctx, db, c, parked, reason, log)
}

func deleteCheckpoint(ctx context.Context, db source.Source, c *config.Config, parked bool, reason string, log *zap.Logger) error {
	return withLease(ctx, db, func(ctx context.Context) (err error) {
		s := components.NewStore(c, log)
		defer func() { err = errors.Join(err, s.Close()) }()
		current, err := inspectStore(ctx, s, c)
		if err != nil {
			return err
		}
		if n := len(current.checkpoint.Parked); n > 0 && !parked {
			return parkedEntriesError(c, n)
		}
		if err := s.Delete(ctx); err != nil {
			return err
		}
		audit(log, "checkpoint delete", c.Name+" in "+c.Checkpoint.String(), current.String(), "none", reason)
		return nil
	})
}

// parkedEntriesError explains why a checkpoint with n parked entries is not deleted.
func parkedEntriesError(c *config.Config, n int) error {
	keep := "`outboxd checkpoint set --to slot` while the slot still exists"
	if c.Source.MySQL() {
		keep = "`outboxd checkpoint set --to POSITION`"
	}
	return fault.Config(fault.CodeConfig,
		"Nothing was deleted. To move the position and keep the entries, run "+keep+". To start over, release or drop them first (`outboxd parked list`). `outboxd checkpoint delete --parked` discards them; their events stay in the dead-letter topic.",
		nil, "%d entries are parked; if the checkpoint is deleted, their events will never be published", n)
}
