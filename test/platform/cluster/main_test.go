// Package cluster injects faults into a three-broker Kafka cluster while the sink or
// the outboxd binary publishes. Each test reads the topics back, compares them with
// the input, and logs a one-line summary per fault.
package cluster

import (
	"context"
	"os"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) {
	if brokers := os.Getenv("OUTBOXD_TEST_KAFKA3"); brokers != "" {
		_ = os.Setenv("OUTBOXD_TEST_KAFKA", brokers) // point the harness at this cluster
	}
	harness.Main(m)
}

// admin runs an admin request and fails the test on an error.
func admin(t *testing.T, do func(ctx context.Context, c *kadm.Client) error) {
	t.Helper()
	if err := tryAdmin(t, do); err != nil {
		t.Fatal(err)
	}
}

func tryAdmin(t *testing.T, do func(ctx context.Context, c *kadm.Client) error) error {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	return do(ctx, kadm.NewClient(client))
}

// describe returns a topic's metadata, retrying while brokers are down or do not know the topic yet.
func describe(t *testing.T, topic string) (detail kadm.TopicDetail) {
	t.Helper()
	harness.Eventually(t, "topic "+topic+" is known", func() bool {
		return tryAdmin(t, func(ctx context.Context, c *kadm.Client) error {
			found, err := c.ListTopics(ctx, topic)
			if err == nil {
				detail, err = found[topic], found[topic].Err
			}
			return err
		}) == nil
	})
	return detail
}

// waitInSync waits until every partition has a leader and all its replicas are in sync.
func waitInSync(t *testing.T, topic string) {
	t.Helper()
	harness.Eventually(t, "all replicas in sync", func() bool {
		for _, p := range describe(t, topic).Partitions {
			if p.Leader < 0 || len(p.ISR) < len(p.Replicas) {
				return false
			}
		}
		return true
	})
}

// leader returns the ctl service name of the leader of partition 0.
func leader(t *testing.T, topic string) string {
	t.Helper()
	return member(describe(t, topic).Partitions[0].Leader)
}

func member(id int32) string { return members[id-1] }

var members = []string{"kafka3-1", "kafka3-2", "kafka3-3"}

// restartBrokersOnCleanup ensures that all brokers are running after the test.
func restartBrokersOnCleanup(t *testing.T) { harness.RestartOnCleanup(t, "kafka3") }

// directConfig returns a sink configuration that connects to the brokers without proxies.
func directConfig(t *testing.T) kafka.Config { return kafka.Config{Brokers: harness.Brokers(t)} }

// proxiedConfig starts a proxy for each broker and returns a sink configuration that
// connects only through the proxies.
func proxiedConfig(t *testing.T) (kafka.Config, []*faultproxy.Proxy) {
	t.Helper()
	var cfg kafka.Config
	var all []*faultproxy.Proxy
	for pair := range strings.SplitSeq(harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA3_PROXIED"), ",") {
		advertised, upstream, _ := strings.Cut(pair, "=")
		p, err := faultproxy.Listen(advertised, upstream)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Close)
		cfg.Brokers, all = append(cfg.Brokers, advertised), append(all, p)
	}
	return cfg, all
}
