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
)

// Topic is what a topic is set to, as far as a record is concerned.
type Topic struct {
	Partitions int32 // 0: it does not exist
	// Retention is how old a record's timestamp may be before the record is
	// deleted; 0: it is kept, or not known, or the broker's clock counts and not the record's.
	Retention time.Duration
	Bounded   bool // older records are deleted where a partition grows too large, too
	Compacted bool // of records with one key the last alone is kept
	MaxBytes  int  // of a batch of records; 0: not known
	// RetentionLimits is the topic's limits by size and by age, as NAME=VALUE, whichever clock it uses. Empty: none, or unknown.
	RetentionLimits string
	Replicas        int // of the first partition
	Brokers         int // live brokers in the cluster
}

// Inspect looks at a topic and makes nothing. It needs the right to Describe it; without that to
// describe its settings they are not known.
func Inspect(ctx context.Context, cfg Config, name string) (Topic, error) {
	cfg = cfg.withDefaults()
	if wrong := badTopic(name); wrong != "" {
		return Topic{}, fmt.Errorf("topic %.300q %s", name, wrong)
	}
	client, err := sarama.NewClient(cfg.Brokers, cfg.lookup(ctx))
	if err != nil {
		return Topic{}, fmt.Errorf("look at topic %q: %w", name, err)
	}
	defer client.Close() //nolint:errcheck // nothing is pending
	ids, err := client.Partitions(name)
	if errors.Is(err, sarama.ErrUnknownTopicOrPartition) {
		return Topic{}, nil
	}
	if err != nil {
		return Topic{}, fmt.Errorf("look at topic %q: %w", name, err)
	}
	replicas, _ := client.Replicas(name, 0) // also returned when one of them is down
	t := Topic{Partitions: int32(len(ids)), Replicas: len(replicas), Brokers: len(client.Brokers())}
	settings := settings(client, name)
	t.RetentionLimits = retentionLimits(settings)
	t.MaxBytes, _ = strconv.Atoi(settings["max.message.bytes"])
	size, _ := strconv.ParseInt(settings["retention.bytes"], 10, 64)
	t.Bounded = size > 0
	t.Compacted = strings.Contains(settings["cleanup.policy"], "compact")
	if ms, err := strconv.ParseInt(settings["retention.ms"], 10, 64); err == nil && ms > 0 &&
		settings["cleanup.policy"] != "compact" && settings["message.timestamp.type"] != "LogAppendTime" {
		t.Retention = time.Duration(ms) * time.Millisecond
		if t.Retention/time.Millisecond != time.Duration(ms) { // beyond what a Duration holds
			t.Retention = 0
		}
	}
	return t, nil
}

// settings gives a topic's settings by name, none where they can't be had.
func settings(client sarama.Client, topic string) map[string]string {
	b := client.LeastLoadedBroker()
	if b == nil {
		return nil
	}
	return describeConfigs(b, client.Config(), &sarama.ConfigResource{
		Type: sarama.TopicResource, Name: topic, ConfigNames: []string{"retention.ms", "retention.bytes", "cleanup.policy", "message.timestamp.type", "max.message.bytes"},
	})
}

func retentionLimits(settings map[string]string) string {
	var limits []string
	for _, name := range []string{"retention.bytes", "retention.ms"} {
		if n, err := strconv.ParseInt(settings[name], 10, 64); err == nil && n >= 0 && n < math.MaxInt64 {
			limits = append(limits, name+"="+settings[name])
		}
	}
	return strings.Join(limits, ", ")
}

// describeConfigs returns a resource's settings by name, or none if they cannot be read.
func describeConfigs(b *sarama.Broker, conf *sarama.Config, resource *sarama.ConfigResource) map[string]string {
	if err := b.Open(conf); err != nil && !errors.Is(err, sarama.ErrAlreadyConnected) {
		return nil
	}
	answer, err := b.DescribeConfigs(&sarama.DescribeConfigsRequest{Version: 2, Resources: []*sarama.ConfigResource{resource}})
	if err != nil {
		return nil
	}
	found := map[string]string{}
	for _, r := range answer.Resources {
		for _, c := range r.Configs {
			found[c.Name] = c.Value
		}
	}
	return found
}
