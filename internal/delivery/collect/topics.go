package collect

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/sink/kafka"
)

// Topics is the part of Kafka that a comparison reads. Its first three methods are those of kafkaconn.Cluster.
type Topics interface {
	Topics(ctx context.Context) ([]string, error)
	Extents(ctx context.Context, topics []string, since time.Time) (extents []kafkaconn.Extent, missing []string, err error)
	Read(ctx context.Context, extents []kafkaconn.Extent, visit func(*kafkaconn.Record) error) error
	// Cleanup returns a topic's cleanup policy, as far as its settings may be read.
	Cleanup(ctx context.Context, topic string) compare.Cleanup
}

// ConnectTopics returns the configured cluster. It does not connect.
func ConnectTopics(c *config.Config) Topics {
	return cluster{components.KafkaConn(c), components.Kafka(c)}
}

type cluster struct {
	kafkaconn.Cluster
	sink kafka.Config
}

func (c cluster) Cleanup(ctx context.Context, topic string) compare.Cleanup {
	t, _ := kafka.Inspect(ctx, c.sink, topic) // an error leaves the settings unknown
	switch {
	case t.Compacted:
		return compare.Compacting
	case t.MaxBytes == 0:
		return compare.CleanupUnknown
	}
	return compare.NotCompacting
}
