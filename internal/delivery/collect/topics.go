package collect

import (
	"context"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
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
	return cluster{components.KafkaConn(c), components.Kafka(c), components.EventResources(c)}
}

type cluster struct {
	kafkaconn.Cluster
	sink      kafka.Config
	resources []string // the names for ACLs on the event topics
}

func (c cluster) Extents(ctx context.Context, topics []string, since time.Time) (extents []kafkaconn.Extent, missing []string, err error) {
	extents, missing, err = c.Cluster.Extents(ctx, topics, since)
	return extents, missing, c.completeGrant(err, topics)
}

func (c cluster) Read(ctx context.Context, extents []kafkaconn.Extent, visit func(*kafkaconn.Record) error) error {
	var topics []string
	for _, e := range extents {
		topics = append(topics, e.Topic)
	}
	return c.completeGrant(c.Cluster.Read(ctx, extents, visit), topics)
}

// completeGrant widens the fix for one denied topic to all that the comparison needs, so that one command suffices.
// Other errors are returned unchanged.
func (c cluster) completeGrant(err error, topics []string) error {
	denial := fault.As(err)
	if denial == nil || !kafkaconn.Denied(err) {
		return err
	}
	var names []string
	for _, topic := range topics {
		name := topic
		for _, resource := range c.resources {
			if resource != "*" && kafkaconn.Covers(resource, topic) {
				name = resource
			}
		}
		names = append(names, name)
	}
	slices.Sort(names)
	denial.Fix = c.GrantFix(components.ComparisonACLs, kafkaconn.Topic, slices.Compact(names)...)
	return denial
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
