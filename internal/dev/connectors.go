package dev

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/source/database"
)

// rejectCheckpoints keeps `outboxd dev` away from an outbox that a real connector publishes. It returns a fault if a
// stored checkpoint can be continued on this MySQL server, and covers one of the configured tables. It has to search
// the checkpoints because MySQL, unlike Postgres, has no record of a stopped connector, or of the tables that a running
// one reads.
func rejectCheckpoints(ctx context.Context, p *wiring.Parts) error {
	stored, err := readCheckpoints(ctx, p)
	// After a fault, such as a missing ACL, the store is ignored. Any other error may pass.
	if err != nil && fault.As(err) == nil {
		return fmt.Errorf("look for the checkpoints of connectors: %w", err)
	}
	for _, saved := range stored {
		db, err := p.NewDatabase(nil, zap.NewNop()) // nil: the columns are not validated
		if err != nil {
			return err
		}
		err = db.ValidatePosition(ctx, saved.Position)
		if fault.ExitCode(err) == fault.ExitPosition { // another server's, or of no use any more
			continue
		}
		if err != nil {
			return err
		}

		// Added lists the configured tables that the position does not cover.
		notCovered := db.CompareTables(saved.Position).Added
		if len(notCovered) < len(p.Tables) {
			return database.Published(fmt.Sprintf("%q has a checkpoint in %s", saved.Name, p.Checkpoint))
		}
	}
	return nil
}

// readCheckpoints returns what is stored where `outboxd run` would keep its checkpoint. It writes nothing. A fault
// means that the store is unreadable, or not for this user to read.
func readCheckpoints(ctx context.Context, p *wiring.Parts) ([]checkpoint.Checkpoint, error) {
	if p.Checkpoint.Topic == "" { // a file holds one checkpoint, whereas a topic holds those of many connectors
		store := p.NewStore(zap.NewNop())
		defer func() { _ = store.Close() }() // it was only read
		saved, err := store.Load(ctx)
		if errors.Is(err, checkpoint.ErrNone) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
		return []checkpoint.Checkpoint{saved}, nil
	}

	summaries, err := topic.List(ctx, p.CheckpointTopic().Conn, p.Checkpoint.Topic)
	if errors.Is(err, topic.ErrNoTopic) {
		return nil, nil
	}
	var all []checkpoint.Checkpoint
	for _, s := range summaries {
		all = append(all, s.Checkpoint)
	}
	return all, err
}
