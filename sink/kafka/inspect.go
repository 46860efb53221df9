package kafka

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// Topic describes the properties of a topic that affect its records.
type Topic struct {
	Partitions int32 // 0: the topic does not exist
	// Retention is the age, by the record's own timestamp, at which a record is deleted.
	// It is 0 if unlimited, unknown, or measured by the broker's clock.
	Retention time.Duration
	Bounded   bool // retention.bytes is set
	Compacted bool
	MaxBytes  int // max.message.bytes; 0: unknown
	// RetentionLimits lists the limits by size and by age as NAME=VALUE, whichever clock applies. Empty: none, or
	// unknown.
	RetentionLimits string
	Replicas        int // of the first partition
	Brokers         int // live brokers in the cluster
}

// Inspect describes a topic without creating it. It requires the Describe ACL.
// Without DescribeConfigs, the fields that depend on the topic's settings are zero.
func Inspect(ctx context.Context, cfg Config, name string) (Topic, error) {
	if err := checkTopicName(name); err != nil {
		return Topic{}, err
	}
	client, err := cfg.Cluster().NewClient(cfg.adminSarama(ctx))
	if err != nil {
		return Topic{}, fmt.Errorf("inspect topic %q: %w", name, err)
	}
	defer client.Close() //nolint:errcheck // no request is pending
	ids, err := client.Partitions(name)
	if errors.Is(err, sarama.ErrUnknownTopicOrPartition) {
		return Topic{}, nil
	}
	if err != nil {
		return Topic{}, fmt.Errorf("inspect topic %q: %w", name, err)
	}

	replicas, _ := client.Replicas(name, 0) // if a replica is down, sarama returns an error but also the list
	t := Topic{Partitions: int32(len(ids)), Replicas: len(replicas), Brokers: len(client.Brokers())}

	// A setting that cannot be read is empty, and parses as 0.
	settings, _ := kafkaconn.TopicSettings(ctx, client, name,
		"retention.ms", "retention.bytes", "cleanup.policy", "message.timestamp.type", "max.message.bytes")
	t.RetentionLimits = retentionLimits(settings)
	t.MaxBytes, _ = strconv.Atoi(settings["max.message.bytes"])
	size, _ := strconv.ParseInt(settings["retention.bytes"], 10, 64)
	t.Bounded = size > 0
	t.Compacted = strings.Contains(settings["cleanup.policy"], "compact")

	ms, _ := strconv.ParseInt(settings["retention.ms"], 10, 64)
	finite := ms > 0 && ms <= math.MaxInt64/int64(time.Millisecond)
	expiresByRecordTime := settings["cleanup.policy"] != "compact" &&
		settings["message.timestamp.type"] != "LogAppendTime"
	if finite && expiresByRecordTime {
		t.Retention = time.Duration(ms) * time.Millisecond
	}
	return t, nil
}

func retentionLimits(settings map[string]string) string {
	var limits []string
	for _, name := range []string{"retention.bytes", "retention.ms"} {
		n, err := strconv.ParseInt(settings[name], 10, 64)
		unlimited := n < 0 || n == math.MaxInt64
		if err == nil && !unlimited {
			limits = append(limits, name+"="+settings[name])
		}
	}
	return strings.Join(limits, ", ")
}

// BrokersAutoCreate reports whether a broker has auto.create.topics.enable=true. It reports false if the setting cannot
// be read, which requires DescribeConfigs on the cluster.
func BrokersAutoCreate(ctx context.Context, cfg Config) bool {
	const name = "auto.create.topics.enable"
	client, err := cfg.Cluster().NewClient(cfg.adminSarama(ctx))
	if err != nil {
		return false
	}
	defer client.Close() //nolint:errcheck // no request is pending
	// The request only discovers the brokers; naming no topic would list them all.
	_ = client.RefreshMetadata(kafkaconn.ProbeTopic)
	b := client.LeastLoadedBroker()
	if b == nil {
		return false
	}
	settings, _ := kafkaconn.DescribeConfigs(b, sarama.BrokerResource, strconv.Itoa(int(b.ID())), name)
	return settings[name] == "true"
}
