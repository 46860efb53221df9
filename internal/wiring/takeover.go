package wiring

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// A Takeover opens the connector's Kafka sinks. With exactly-once delivery, that ends the previous producer's last
// transaction, and may write its markers again. A marker can take the offset of a lost event, so the Takeover first stores
// a break for each of those partitions that is below its end. It uses the loss note, because no checkpoint can be committed
// before the markers.
type Takeover struct {
	Parts *Parts
	// Store is read while a sink is opened.
	Store checkpoint.Store
	// IgnoreOffsets means that a topic which has lost records is not noticed.
	IgnoreOffsets bool

	losses atomic.Pointer[evidence.Losses]
}

// Open opens a sink. The caller must hold the lease.
func (t *Takeover) Open(ctx context.Context, cfg kafka.Config, log *zap.Logger) (*kafka.Sink, error) {
	t.losses.Store(nil)
	if cfg.TransactionalID != "" {
		cfg.Checkpoints = t.Store.(kafka.CheckpointReader) // exactly-once delivery always has a checkpoint topic
	}
	if !t.IgnoreOffsets {
		cfg.NoteLosses = func(ctx context.Context, partitions map[string][]int32) error {
			return t.noteLosses(ctx, partitions, log)
		}
	}
	return kafka.Open(ctx, cfg, log)
}

// Losses returns the loss note, or nil if the last Open has not read it.
func (t *Takeover) Losses() *evidence.Losses { return t.losses.Load() }

// noteLosses implements kafka.Config.NoteLosses.
func (t *Takeover) noteLosses(ctx context.Context, partitions map[string][]int32, log *zap.Logger) error {
	store := t.Parts.NewStore(log) // t.Store may be under a lease, where a load fences
	defer store.Close()            //nolint:errcheck // a save is durable when it returns
	saved, err := store.Load(ctx)
	switch {
	case errors.Is(err, checkpoint.ErrOpen):
		return kafka.ErrCheckpointOpen
	case errors.Is(err, checkpoint.ErrNone), isUnusable(err):
		return nil // there are no ends, and the caller reports a checkpoint that is lost
	case err != nil:
		return fmt.Errorf("load checkpoint: %w", err)
	}
	state, _ := evidence.Load(saved) // it has the ends even if the ledger cannot be parsed
	all := state.Ends(ctx, t.Parts.Today())
	ends := kafkaconn.EndsOf(partitions, func(topic string, partition int32) int64 {
		if int(partition) >= len(all[topic]) {
			return 0
		}
		return all[topic][partition]
	})
	short, err := t.Parts.Cluster().ShortTopics(ctx, ends, func(string) bool { return false }) // a deleted topic gets no marker
	if err != nil {
		return err
	}

	// The note is needed even if nothing is short: a predecessor may have died between its markers and its first commit.
	text, err := store.LoadLossNote(ctx)
	if err != nil && fault.As(err) == nil {
		return fmt.Errorf("load the note of missing rows: %w", err)
	}
	losses, parseErr := evidence.ParseLosses(text)
	changed := state.NoteShort(losses, short)
	// A damaged note must neither stop publishing nor be replaced. Purging deletes nothing while it is there.
	if changed && err == nil && parseErr == nil {
		if err := store.SaveLossNote(ctx, losses.Encode()); err != nil {
			return fmt.Errorf("save the note of missing rows: %w", err)
		}
	}
	t.losses.Store(losses)
	return nil
}

// isUnusable reports whether an error of Load means that the checkpoint is lost, damaged or another connector's.
func isUnusable(err error) bool { return fault.ExitCode(err) == fault.ExitPosition }
