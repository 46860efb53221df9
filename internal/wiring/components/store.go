package components

import (
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint/file"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/sink/kafka/connection"
)

// NewStore returns the configured checkpoint store, under no lease. The instance that holds the lease saves through the
// result of its Under.
//
// Code that only reads the checkpoint while the engine runs must not use Under. The first load under a lease fences all
// earlier writers, and would thus lock out the engine.
func NewStore(c *config.Config, log *zap.Logger) capability.Store {
	if c.Checkpoint.Topic == "" {
		return file.New(c.Checkpoint.Path, c.Name).Capabilities()
	}
	return topic.Open(CheckpointTopic(c), log.Named("checkpoint")).Capabilities()
}

// CheckpointTopic returns the settings of the checkpoint topic.
func CheckpointTopic(c *config.Config) topic.Config {
	return topic.Config{
		Conn:        connection.Config(KafkaConn(c)),
		Topic:       c.Checkpoint.Topic,
		Name:        c.Name,
		CreateTopic: c.AutoSetup,
		Replication: int16(c.Kafka.TopicReplication),
	}
}
