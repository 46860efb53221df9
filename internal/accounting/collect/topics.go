package collect

import (
	"context"
	"slices"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/client/schemaregistry"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// Topics is the part of Kafka that is read to compare rows with records. Its first four methods are those of
// kafkaconn.Cluster.
type Topics interface {
	Topics(ctx context.Context) ([]string, error)
	Extents(ctx context.Context, topics []string, since time.Time) (_ []kafkaconn.Extent, missing []string, _ error)
	ReadRetained(ctx context.Context, extents []kafkaconn.Extent, visit func(*kafkaconn.Record) error, expired func(kafkaconn.Extent)) error
	ShortTopics(ctx context.Context, ends map[string][]int64, ifDeleted func(topic string) bool) ([]sink.Shortfall, error)
	// Cleanup returns a topic's cleanup policy, as far as its settings may be read.
	Cleanup(ctx context.Context, topic string) compare.Cleanup
	// EncodeFunc returns the function that encodes a payload with the schema of its record.
	EncodeFunc(ctx context.Context) compare.EncodeFunc
}

// NewTopics returns the topics in a sink's cluster. resources are the names for ACLs on them. It does not connect.
func NewTopics(sink kafka.Config, registry func() *schemaregistry.Client, resources []string) Topics {
	return cluster{sink.Cluster(), sink, registry, resources}
}

// OffsetsAt returns the offset of each partition's first record that is not older than at, or else its end.
func OffsetsAt(ctx context.Context, brokers Topics, topics []string, at time.Time) (map[kafkaconn.PartitionID]int64, error) {
	extents, _, err := brokers.Extents(ctx, topics, time.UnixMilli(max(1, at.UnixMilli()))) // Kafka gives negative ones other meanings
	offsets := map[kafkaconn.PartitionID]int64{}
	for _, e := range extents {
		offsets[e.PartitionID()] = e.Stable - e.Records()
	}
	return offsets, err
}

// cluster implements Topics.
type cluster struct {
	kafkaconn.Cluster
	sink      kafka.Config
	registry  func() *schemaregistry.Client
	resources []string
}

func (c cluster) Extents(ctx context.Context, topics []string, since time.Time) ([]kafkaconn.Extent, []string, error) {
	extents, missing, err := c.Cluster.Extents(ctx, topics, since)
	return extents, missing, c.completeGrant(err, topics)
}

func (c cluster) ReadRetained(
	ctx context.Context,
	extents []kafkaconn.Extent,
	visit func(*kafkaconn.Record) error,
	expired func(kafkaconn.Extent),
) error {
	var topics []string
	for _, e := range extents {
		topics = append(topics, e.Topic)
	}
	return c.completeGrant(c.Cluster.ReadRetained(ctx, extents, visit, expired), topics)
}

// completeGrant rewrites the fix of an error that names one denied topic, so that one command grants every ACL that the
// comparison needs on all the topics. Other errors are returned unchanged.
func (c cluster) completeGrant(err error, topics []string) error {
	denial := fault.As(err)
	if denial == nil || !kafkaconn.Denied(err) {
		return err
	}
	var names []string
	for _, topic := range topics {
		name := topic // or the prefix that covers it, if one is configured
		for _, resource := range c.resources {
			if resource != kafkaconn.AnyTopic && kafkaconn.Covers(resource, topic) {
				name = resource
			}
		}
		names = append(names, name)
	}
	slices.Sort(names)
	denial.SetFix(c.GrantFix(routing.ComparisonACLs, kafkaconn.Topic, slices.Compact(names)...))
	return denial
}

func (c cluster) Cleanup(ctx context.Context, topic string) compare.Cleanup {
	t, _ := kafka.Inspect(ctx, c.sink, topic) // an error leaves the settings unknown
	switch {
	case t.Compacted:
		return compare.Compacting
	case t.MaxBytes == 0: // every topic has max.message.bytes, so the settings could not be read
		return compare.CleanupUnknown
	}
	return compare.NotCompacting
}

func (c cluster) EncodeFunc(ctx context.Context) compare.EncodeFunc {
	schemas := schemaregistry.NewByID(c.registry())
	return func(subject string, id int, payload []byte) ([]byte, string, error) {
		return schemas.Encode(ctx, subject, id, payload)
	}
}
