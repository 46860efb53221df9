package wiring

import (
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/file"
	"github.com/outboxd/outboxd/checkpoint/topic"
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
