package topicstore

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// count returns the number of requests of a kind that the fake brokers have received since the call.
func (p *fixture) count(key kmsg.Key) func() int {
	return p.fake.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Observe: true, Count: -1}).Hits
}

func TestUndisturbedTakeoverReadsTheLogOnce(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	former := p.holder(t)
	former.must(former.Save(former.context(), at("A")))

	listings, fetches, writes := p.count(kmsg.ListOffsets), p.count(kmsg.Fetch), p.count(kmsg.Produce)
	expect(t, p.holder(t), at("A"))
	require.Equal(t, "ListOffsets requests", listings(), 1)
	require.Equal(t, "Fetch requests", fetches(), 1)
	require.Equal(t, "Produce requests", writes(), 1)
}

func TestTakeoverFindsSaveBetweenScanAndFence(t *testing.T) {
	t.Parallel()
	p := onFake(t)
	former := p.holder(t)
	former.must(former.Save(former.context(), at("A")))

	var held atomic.Bool
	p.fake.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		p.fake.KeepControl()
		if held.CompareAndSwap(false, true) { // the fence
			p.fake.SleepControl(func() {
				if err := former.Save(former.context(), at("B")); err != nil {
					t.Error(err)
				}
			})
		}
		return nil, nil, false
	})
	expect(t, p.holder(t), at("B"))
}

func TestScanEndsAtTheStartOfTheLog(t *testing.T) {
	t.Parallel()
	eachBroker(t, func(t *testing.T, p *fixture) {
		p.create(t, 1, map[string]string{"cleanup.policy": "delete"}) // Kafka deletes no records of a compacted topic
		p.foreign(t, 1000)
		var start kadm.Offsets
		start.AddOffset(p.topic, 0, 990, -1)
		deleted, err := p.admin.DeleteRecords(testContext(t), start)
		require.NoError(t, "delete records", err)
		require.NoError(t, "delete records", deleted.Error())
		p.set(t, "cleanup.policy", "compact")

		expectNone(t, p.open(t, name))
		save(t, p.open(t, name), at("1"))
		p.foreign(t, 10)
		expect(t, p.open(t, name), at("1"))
	})
}

func TestExtentsAsksEachLeaderAboutAllItsPartitions(t *testing.T) {
	t.Parallel()
	const brokers, partitions = 3, 12
	p := onFake(t, kfake.SeedTopics(partitions, "a", "b"))
	written := &kgo.Record{Topic: "b", Value: []byte("v")}
	require.NoError(t, "produce", p.client.ProduceSync(testContext(t), written).FirstErr())

	listings := p.count(kmsg.ListOffsets)
	extents, _, err := kafkaconn.Cluster{Brokers: p.brokers}.Extents(testContext(t), []string{"a", "b"}, time.Time{})
	require.NoError(t, "Extents", err)
	require.Equal(t, "extents", len(extents), 2*partitions)
	for _, e := range extents {
		hasRecord := e.Topic == written.Topic && e.Partition == written.Partition
		if (e.Records() == 1) != hasRecord {
			t.Errorf("wrong offsets: %+v", e)
		}
	}
	if listings() > 3*brokers {
		t.Errorf("%d ListOffsets requests, want at most 3 for each broker", listings())
	}
}
