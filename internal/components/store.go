package components

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/checkpoint/file"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/internal/config"
)

// Store is a checkpoint store that can be tried before it is needed.
type Store interface {
	checkpoint.Store
	Check(ctx context.Context) error
	// Salvage gives what is parked beside a checkpoint that is lost or damaged, and lets the next Save replace that.
	Salvage(ctx context.Context) ([]checkpoint.Parked, error)
}

func NewStore(c *config.Config, log *zap.Logger) Store {
	if c.Checkpoint.Topic != "" {
		return topic.Open(CheckpointTopic(c), log.Named("checkpoint"))
	}
	return file.New(c.Checkpoint.Path, c.Name)
}

func CheckpointTopic(c *config.Config) topic.Config {
	return topic.Config{
		Conn: KafkaConn(c), Topic: c.Checkpoint.Topic, Name: c.Name, CreateTopic: c.AutoSetup, Replication: int16(c.Kafka.TopicReplication),
	}
}
