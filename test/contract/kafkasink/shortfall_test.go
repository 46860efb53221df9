package kafkasink

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	staleBroker = 0
	watermark   = 3 // of the topic's last partition, in a staleCluster
)

// staleCluster is a cluster in which broker 1 has taken the topic's last partition over from staleBroker, and has then
// acknowledged some records.
type staleCluster struct {
	*kfake.Cluster
	t         *testing.T
	partition int32
	before    kmsg.MetadataResponse // from when staleBroker led
	answers   atomic.Int32          // the stale ones so far
}

func newStaleCluster(t *testing.T) *staleCluster {
	c := &staleCluster{Cluster: fake(t), t: t, partition: 11}
	client, err := kgo.NewClient(kgo.SeedBrokers(c.ListenAddrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	require.NoError(t, "create a client", err)
	defer client.Close()

	require.NoError(t, "elect the first leader", c.MoveTopicPartition(topic, c.partition, staleBroker))
	before, err := kmsg.NewPtrMetadataRequest().RequestWith(testContext(t), client)
	require.NoError(t, "request the metadata", err)
	c.before = *before
	require.NoError(t, "elect the second leader", c.MoveTopicPartition(topic, c.partition, 1))
	for range watermark {
		require.NoError(t, "produce", client.ProduceSync(testContext(t), &kgo.Record{Topic: topic, Partition: c.partition}).FirstErr())
	}
	return c
}

// keepOldMetadata makes staleBroker answer with c.before.
func (c *staleCluster) keepOldMetadata() {
	c.ControlKey(kmsg.Metadata.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		if c.CurrentNode() != staleBroker {
			return nil, nil, false
		}
		c.answers.Add(1)
		response := c.before
		response.Version = request.GetVersion()
		return &response, nil, true
	})
}

// answerLow makes a broker list an empty partition with the first leader's epoch, so many times.
func (c *staleCluster) answerLow(broker int32, times int) {
	epoch := c.PartitionInfo(topic, c.partition).Epoch - 1
	c.ControlKey(kmsg.ListOffsets.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		if c.CurrentNode() != broker || times == 0 {
			return nil, nil, false
		}
		times--
		c.answers.Add(1)
		response := request.ResponseKind().(*kmsg.ListOffsetsResponse)
		listed := kmsg.ListOffsetsResponseTopicPartition{Partition: c.partition, LeaderEpoch: epoch}
		response.Topics = []kmsg.ListOffsetsResponseTopic{{Topic: topic, Partitions: []kmsg.ListOffsetsResponseTopicPartition{listed}}}
		return response, nil, true
	})
}

// cutOffOthers makes the other brokers drop their first requests for metadata.
func (c *staleCluster) cutOffOthers() {
	dropped := 0
	c.ControlKey(kmsg.Metadata.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		if c.CurrentNode() == staleBroker || dropped == 4 {
			return nil, nil, false
		}
		dropped++
		return nil, errors.New("unreachable"), true
	})
}

// shortTopics holds the partition against an end. It knows only the address of staleBroker.
func (c *staleCluster) shortTopics(end int64) []sink.Shortfall {
	ends := make([]int64, c.partition+1)
	ends[c.partition] = end
	cluster := kafkaconn.Cluster{Brokers: c.ListenAddrs()[:1]}
	short, err := cluster.ShortTopics(testContext(c.t), map[string][]int64{topic: ends}, func(string) bool { return true })
	require.NoError(c.t, "ShortTopics", err)
	return short
}

func TestStaleBrokerNeitherShowsNorHidesALoss(t *testing.T) {
	t.Parallel()
	const always = -1
	for name, mislead := range map[string]func(*staleCluster){
		"it believes that it leads": func(c *staleCluster) {
			c.keepOldMetadata()
			c.answerLow(staleBroker, always)
		},
		"it believes that it leads, and the others are cut off": func(c *staleCluster) {
			c.keepOldMetadata()
			c.answerLow(staleBroker, always)
			c.cutOffOthers()
		},
		"the leader answers for an earlier epoch": func(c *staleCluster) { c.answerLow(1, 3) },
		"it lacks the topic, and the others are cut off": func(c *staleCluster) {
			c.before.Topics = []kmsg.MetadataResponseTopic{{Topic: new(topic), ErrorCode: kerr.UnknownTopicOrPartition.Code}}
			c.keepOldMetadata()
			c.cutOffOthers()
		},
		"it lacks the partition, and the others are cut off": func(c *staleCluster) {
			known := &c.before.Topics[0].Partitions
			*known = slices.DeleteFunc(*known, func(p kmsg.MetadataResponseTopicPartition) bool { return p.Partition == c.partition })
			c.keepOldMetadata()
			c.cutOffOthers()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newStaleCluster(t)
			mislead(c)
			if short := c.shortTopics(watermark); len(short) > 0 {
				t.Errorf("a false break: %+v", short)
			}
			expect.AtLeast(t, "stale answers", c.answers.Load(), 1)

			want := []sink.Shortfall{{Topic: topic, Watermarks: map[int32]int64{c.partition: watermark}}}
			expect.Equal(t, "the shortfall of a higher end", fmt.Sprint(c.shortTopics(watermark+1)), fmt.Sprint(want))
		})
	}
}
