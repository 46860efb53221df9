package cluster

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A leader is frozen, and its successor acknowledges more records. Then the other two brokers are frozen and the first is
// thawed, so nothing can tell it that it was replaced. It has also missed the creation of a topic.
func TestStaleLeaderShowsNoBreak(t *testing.T) {
	const stale = 1
	cfg, proxies := proxiedConfig(t)
	older, newer := harness.Unique("older-"), harness.Unique("newer-")
	harness.CreateTopics(t, 1, older)
	reassign(t, older, stale, 2, 3)
	harness.Produce(t, older, "key", []byte("before"))

	thawStale := freeze(t, member(stale))
	healthy := harness.Brokers(t)[stale:]
	harness.Setenv(t, "OUTBOXD_TEST_KAFKA", strings.Join(healthy, ","))
	waitForPartitions(t, older, "another broker leads", func(p kadm.PartitionDetail) bool { return p.Leader > stale && len(p.ISR) == 2 })
	harness.Produce(t, older, "key", []byte("after"))
	harness.DeleteTopicsLater(t, newer)
	harness.Eventually(t, "the newer topic exists", func() bool { // a broker may forward the request to the frozen controller
		err := tryAdmin(t, func(ctx context.Context, c *kadm.Client) error {
			_, err := c.CreateTopic(ctx, 1, 2, nil, newer)
			return err
		})
		return err == nil || errors.Is(err, kerr.TopicAlreadyExists)
	})
	waitInSync(t, newer)
	harness.Produce(t, newer, "key", []byte("after"))
	ends := map[string]int64{older: 2, newer: 1}

	thawOthers := []func(){freeze(t, member(2)), freeze(t, member(3))}
	others := proxies[stale:]
	for _, proxy := range others {
		proxy.Refuse() // sooner than a timeout
	}
	thawStale()
	expect.Equal(t, "the stale leader's watermark", watermarkAt(t, cfg.Brokers[0], older), 1)

	search := func(topic string) ([]sink.Shortfall, error) {
		cluster := kafkaconn.Cluster{Brokers: cfg.Brokers[:stale]}
		return cluster.ShortTopics(t.Context(), map[string][]int64{topic: {ends[topic]}}, func(string) bool { return true })
	}
	var searches sync.WaitGroup
	for topic := range ends {
		searches.Go(func() {
			if short, err := search(topic); err == nil {
				t.Errorf("the search of %s has believed the stale broker, and found %+v", topic, short)
			}
		})
	}
	searches.Wait()
	expect.AtLeast(t, "attempts to ask the other brokers", countConnections(others), len(others))

	for i, thaw := range thawOthers {
		thaw()
		others[i].Heal()
	}
	for topic := range ends {
		harness.Eventually(t, "the search of "+topic+" succeeds", func() bool {
			short, err := search(topic)
			if len(short) > 0 {
				t.Fatalf("a false break: %+v", short)
			}
			return err == nil
		})
	}
	waitInSync(t, older)
}

// watermarkAt returns the high watermark of partition 0 according to one broker, which must believe that it leads it.
func watermarkAt(t *testing.T, broker, topic string) int64 {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(broker))
	require.NoError(t, "create a client", err)
	defer client.Close()
	partition := kmsg.NewListOffsetsRequestTopicPartition()
	partition.Timestamp = -1 // the latest offset
	request := kmsg.NewPtrListOffsetsRequest()
	request.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{partition}}}
	response, err := request.RequestWith(t.Context(), client.SeedBrokers()[0])
	require.NoError(t, "list the offsets", err)
	listed := response.Topics[0].Partitions[0]
	require.NoError(t, "the broker's answer", kerr.ErrorForCode(listed.ErrorCode))
	return listed.Offset
}
