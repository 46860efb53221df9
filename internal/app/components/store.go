package components

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/file"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/sink/kafka/connection"
)

// Store is a checkpoint store with the methods that operator commands need. It also has a purgenote.Holder.
type Store interface {
	checkpoint.Store
	Check(ctx context.Context) error
	// Salvage returns the parked entries stored with a lost or corrupt checkpoint, and allows the next Save to replace it.
	Salvage(ctx context.Context) ([]checkpoint.Parked, error)
}

// NewStore returns the configured checkpoint store.
func NewStore(c *config.Config, log *zap.Logger) Store {
	if c.Checkpoint.Topic != "" {
		return topic.Open(CheckpointTopic(c), log.Named("checkpoint"))
	}
	return file.New(c.Checkpoint.Path, c.Name)
}

// CheckpointTopic returns the settings of the checkpoint topic.
func CheckpointTopic(c *config.Config) topic.Config {
	return topic.Config{
		Conn: connection.Config(KafkaConn(c)), Topic: c.Checkpoint.Topic, Name: c.Name, CreateTopic: c.AutoSetup, Replication: int16(c.Kafka.TopicReplication),
	}
}
