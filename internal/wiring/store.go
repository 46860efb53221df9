package wiring

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/file"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/internal/routing"
)

// NewStore returns the configured checkpoint store, under no lease. The instance that holds the lease saves through the
// result of its Under.
//
// Code that only reads the checkpoint while the engine runs must not use Under. The first load under a lease fences all
// earlier writers, and would thus lock out the engine.
func (p *Parts) NewStore(log *zap.Logger) checkpoint.Store {
	if p.Checkpoint.Topic == "" {
		return file.New(p.Checkpoint.Path, p.Name)
	}
	return topic.Open(p.CheckpointTopic(), log.Named("checkpoint"))
}

// RecallColumns makes a command use the columns that the checkpoint remembers. It must precede the first look at a table.
// It ignores errors, because a command that needs the checkpoint loads it again.
func (p *Parts) RecallColumns(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, command.LoadTimeout)
	defer cancel()
	store := p.NewStore(zap.NewNop())
	defer store.Close() //nolint:errcheck // it was only read
	if saved, err := command.LoadCommitted(ctx, store); err == nil {
		routing.Recall(p.Config, saved)
	}
}

// CheckpointTopic returns the settings of the checkpoint topic.
func (p *Parts) CheckpointTopic() topic.Config {
	return topic.Config{
		Conn:        p.Cluster(),
		Topic:       p.Checkpoint.Topic,
		Name:        p.Name,
		CreateTopic: p.AutoSetup,
		Replication: int16(p.Kafka.TopicReplication),
	}
}
