package harness

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/checker"
)

// Brokers returns Kafka's bootstrap addresses.
func Brokers(t testing.TB) []string {
	t.Helper()
	return strings.Split(RequireEnv(t, "OUTBOXD_TEST_KAFKA"), ",")
}

// CreateTopics creates topics and deletes them at the end of the test.
func CreateTopics(t testing.TB, partitions int32, topics ...string) {
	t.Helper()
	DeleteTopicsLater(t, topics...)
	for _, topic := range topics {
		CreateTopic(t, topic, partitions, nil)
	}
}

// CreateTopic creates a topic with the given configs. It does not delete the topic afterwards.
func CreateTopic(t testing.TB, topic string, partitions int32, settings map[string]string) {
	t.Helper()
	values := make(map[string]*string)
	for name, value := range settings {
		values[name] = &value
	}
	withAdmin(t.Context(), t, func(ctx context.Context, admin *kadm.Client) error {
		const defaultReplication = -1
		if _, err := admin.CreateTopic(ctx, partitions, defaultReplication, values, topic); err != nil {
			return err
		}
		// Metadata names the leaders before the logs exist.
		Eventually(t, "the broker has created the logs of "+topic, func() bool {
			ends, err := admin.ListEndOffsets(ctx, topic)
			return err == nil && len(ends[topic]) == int(partitions) && ends.Error() == nil
		})
		return nil
	})
}

// SetTopicConfig changes a topic config and waits until the broker enforces it. An empty value restores the default.
func SetTopicConfig(t testing.TB, topic, name, value string) {
	t.Helper()
	alterTopic(t, topic, name, value)
	// A broker reports a change before it applies it to its logs, but applies it before it reports the next one.
	// So a second change follows, which is harmless and has a new value each time.
	alterTopic(t, topic, "file.delete.delay.ms", strconv.FormatInt(60_000+topicChanges.Add(1), 10))
}

var topicChanges atomic.Int64

// alterTopic changes a topic config and, unless value is empty, waits until the broker reports it.
func alterTopic(t testing.TB, topic, name, value string) {
	t.Helper()
	change := kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: &value}
	if value == "" {
		change = kadm.AlterConfig{Op: kadm.DeleteConfig, Name: name}
	}
	withAdmin(t.Context(), t, func(ctx context.Context, admin *kadm.Client) error {
		resp, err := admin.AlterTopicConfigs(ctx, []kadm.AlterConfig{change}, topic)
		if err != nil {
			return err
		}
		if _, err := resp.On(topic, func(r *kadm.AlterConfigsResponse) error { return r.Err }); err != nil {
			return err
		}
		if value != "" {
			waitTopicConfig(ctx, t, admin, topic, name, value)
		}
		return nil
	})
}

// WaitTopicConfig waits until the broker reports a topic config that something else has changed.
func WaitTopicConfig(t testing.TB, topic, name, value string) {
	t.Helper()
	withAdmin(t.Context(), t, func(ctx context.Context, admin *kadm.Client) error {
		waitTopicConfig(ctx, t, admin, topic, name, value)
		return nil
	})
}

func waitTopicConfig(ctx context.Context, t testing.TB, admin *kadm.Client, topic, name, value string) {
	t.Helper()
	Eventually(t, "the broker reports the new "+name+" of "+topic, func() bool {
		all, err := admin.DescribeTopicConfigs(ctx, topic)
		if err != nil || len(all) == 0 {
			return false
		}
		return slices.ContainsFunc(all[0].Configs, func(c kadm.Config) bool {
			return c.Key == name && c.MaybeValue() == value
		})
	})
}

// DeleteTopic deletes a topic and waits until the broker no longer lists it. The topic may then break.
func DeleteTopic(t testing.TB, topic string) {
	t.Helper()
	AllowLoss(topic)
	withAdmin(t.Context(), t, func(ctx context.Context, admin *kadm.Client) error {
		if _, err := admin.DeleteTopic(ctx, topic); err != nil {
			return err
		}
		Eventually(t, topic+" is deleted", func() bool { return !topicExists(ctx, t, admin, topic) })
		return nil
	})
}

// TopicExists reports whether the broker lists the topic.
func TopicExists(t testing.TB, topic string) (exists bool) {
	t.Helper()
	withAdmin(t.Context(), t, func(ctx context.Context, admin *kadm.Client) error {
		exists = topicExists(ctx, t, admin, topic)
		return nil
	})
	return exists
}

func topicExists(ctx context.Context, t testing.TB, admin *kadm.Client, topic string) bool {
	t.Helper()
	found, err := admin.ListTopics(ctx, topic)
	if err != nil {
		t.Fatalf("list topics: %v", err)
	}
	return found.Has(topic)
}

// DeleteTopicsLater deletes topics at the end of the test, including topics that outboxd created.
func DeleteTopicsLater(t testing.TB, topics ...string) {
	t.Helper()
	t.Cleanup(func() {
		AllowLoss(topics...) // a process that was started earlier still runs
		withAdmin(context.Background(), t, func(ctx context.Context, admin *kadm.Client) error {
			_, err := admin.DeleteTopics(ctx, topics...)
			return err
		})
	})
}

// NewCheckpointTopic names a checkpoint topic, which is deleted after the test. It does not create the topic.
// The name lacks the word "checkpoint", or else every other test's first start would search the topic for earlier
// state.
func NewCheckpointTopic(t testing.TB) string {
	t.Helper()
	name := Unique("positions-")
	DeleteTopicsLater(t, name)
	return name
}

func withAdmin(ctx context.Context, t testing.TB, do func(context.Context, *kadm.Client) error) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(Brokers(t)...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	admin.SetTimeoutMillis(int32(Patience.Milliseconds()))
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	if err := do(ctx, admin); err != nil {
		t.Errorf("Kafka admin request: %v", err)
	}
}

// Produce writes one record. A nil value is a tombstone.
func Produce(t testing.TB, topic, key string, value []byte) {
	t.Helper()
	produce(t, &kgo.Record{Topic: topic, Key: []byte(key), Value: value})
}

// ProduceCopy writes a record's key, value and headers to its topic again.
func ProduceCopy(t testing.TB, r checker.Record) {
	t.Helper()
	record := &kgo.Record{Topic: r.Topic, Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: h.Name, Value: h.Value})
	}
	produce(t, record)
}

func produce(t testing.TB, record *kgo.Record) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(Brokers(t)...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
		t.Fatalf("produce to %s: %v", record.Topic, err)
	}
}

// Records returns all records of the topics, including uncommitted ones.
func Records(t testing.TB, topics ...string) []checker.Record {
	t.Helper()
	return RecordsAt(t, checker.Uncommitted, topics...)
}

// RecordsAt returns the records that a consumer with the given isolation level sees.
func RecordsAt(t testing.TB, level checker.Isolation, topics ...string) []checker.Record {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), Patience)
	defer cancel()
	records, err := checker.ReadTopics(ctx, Brokers(t), level, topics...)
	if err != nil {
		t.Fatal(err)
	}
	return records
}
