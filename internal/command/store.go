package command

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/evidence"
)

// LoadCheckpoint loads from s, the store that c configures. If that is a Kafka topic, it retries temporary errors for
// up to LoadTimeout.
func LoadCheckpoint(ctx context.Context, s checkpoint.Store, c *config.Config) (checkpoint.Checkpoint, error) {
	began := time.Now()
	isTemporary := func(err error) bool {
		return err != nil && !errors.Is(err, checkpoint.ErrNone) && fault.As(err) == nil && c.Checkpoint.Topic != ""
	}
	policy := retry.Policy{Temporary: isTemporary, Patience: LoadTimeout, Delay: PollInterval}
	saved, err := retry.Do(ctx, policy, func() (checkpoint.Checkpoint, error) { return s.Load(ctx) })
	if !isTemporary(err) {
		return saved, err
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return saved, ctx.Err()
	}

	fix := "Check that the brokers in OUTBOXD_KAFKA_BROKERS are reachable and that the topic's partition has a leader, then try again."
	if errors.Is(err, checkpoint.ErrOpen) {
		fix = "Try again. A transaction left open by a killed instance ends at the next start, or after OUTBOXD_TRANSACTION_TIMEOUT."
	}
	found := fmt.Sprintf("could not read the checkpoint in %s within %s", c.Checkpoint, time.Since(began).Round(time.Second))
	return saved, Unreachable(err, found, fix)
}

// OpenTransactionWait is how long a read-only command waits for a running instance to commit or save.
const OpenTransactionWait = 3 * time.Second

// LoadCommitted loads the checkpoint, waiting briefly if it is in an open transaction.
// With exactly-once delivery that happens at every commit.
func LoadCommitted(ctx context.Context, s checkpoint.Store) (checkpoint.Checkpoint, error) {
	policy := retry.Policy{Temporary: retry.Is(checkpoint.ErrOpen), Patience: OpenTransactionWait, Delay: PollInterval}
	return retry.Do(ctx, policy, func() (checkpoint.Checkpoint, error) { return s.Load(ctx) })
}

// WhileUnreachable repeats attempt after a temporary error, for up to LoadTimeout.
func WhileUnreachable[T any](ctx context.Context, attempt func() (T, error)) (T, error) {
	isTemporary := func(err error) bool { return fault.As(err) == nil }
	return retry.Do(ctx, retry.Policy{Temporary: isTemporary, Patience: LoadTimeout, Delay: PollInterval}, attempt)
}

// StoreContents is what a store holds for the connector.
type StoreContents struct {
	Checkpoint checkpoint.Checkpoint // if it is damaged, only Parked is set
	Saved      bool                  // a checkpoint was loaded
	Damage     string                // "unreadable" or "lost" if it cannot be loaded
}

// Empty reports whether the store has no checkpoint, not even a damaged one.
func (h StoreContents) Empty() bool { return !h.Saved && h.Damage == "" }

// String describes the contents for the audit log.
func (h StoreContents) String() string {
	if n := len(h.Checkpoint.Parked); n > 0 {
		return fmt.Sprintf("%s, %d entries parked", h.summary(), n)
	}
	return h.summary()
}

func (h StoreContents) summary() string {
	switch {
	case h.Damage != "":
		return h.Damage
	case !h.Saved:
		return "none"
	case h.Checkpoint.Intent():
		return "intent"
	}
	return string(h.Checkpoint.Position)
}

// InspectStore returns what a store holds, even if the checkpoint is missing or damaged. It fails for another
// connector's checkpoint or an unreachable store.
func InspectStore(ctx context.Context, s checkpoint.Store, c *config.Config) (StoreContents, error) {
	saved, err := LoadCheckpoint(ctx, s, c)
	current := StoreContents{Checkpoint: saved}
	switch {
	case errors.Is(err, checkpoint.ErrNone):
		return StoreContents{}, nil
	case fault.Is(err, fault.CodeCheckpointUnreadable):
		current.Damage = "unreadable"
	case fault.Is(err, fault.CodePositionLost):
		current.Damage = "lost"
	default: // the load has succeeded, or err is not about damage
		current.Saved = true
		return current, err
	}

	// The parked entries may have survived the damage.
	current.Checkpoint.Parked, err = s.Salvage(ctx)
	return current, err
}

// LoadLosses returns the loss note. It is empty after an error.
func LoadLosses(ctx context.Context, store checkpoint.Store) (*evidence.Losses, error) {
	text, err := store.LoadLossNote(ctx)
	if err != nil {
		return &evidence.Losses{}, err
	}
	return evidence.ParseLosses(text)
}
