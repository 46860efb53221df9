package components

import (
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint/file"
	"github.com/outboxd/outboxd/checkpoint/topic"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/fence"
	"github.com/outboxd/outboxd/sink/kafka/connection"
)

// Store is the configured checkpoint store. The instance that holds the lease saves through the result of Under.
//
// Code that only reads the checkpoint while the engine runs must not use Under. The first load under a lease fences all
// earlier writers, and would thus lock out the engine.
type Store struct {
	capability.Store
	// Topic is the same store if it is a topic, and otherwise nil. Exactly-once delivery needs its records.
	Topic *topic.Store
}

// NewStore returns the configured checkpoint store, under no lease.
func NewStore(c *config.Config, log *zap.Logger) Store {
	if c.Checkpoint.Topic == "" {
		return Store{Store: file.New(c.Checkpoint.Path, c.Name).Capabilities()}
	}
	inTopic := topic.Open(CheckpointTopic(c), log.Named("checkpoint"))
	return Store{Store: inTopic.Capabilities(), Topic: inTopic}
}

// Under returns the same store, tied to lease: once the lease is lost, a save fails with
// fence.ErrLeaseLost. See capability.Store.Under.
func (s Store) Under(lease fence.Lease) Store {
	return Store{Store: s.Store.Under(lease), Topic: s.Topic}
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
