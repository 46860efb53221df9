package cluster

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// If the cluster can elect leaders again after a fault, the sink recovers without being
// reopened, and every event is in the topic once and in order.
func TestSinkSurvivesBrokerFaults(t *testing.T) {
	for _, c := range []struct {
		name   string
		inject func(t *testing.T, f *feed)
	}{
		{"leader killed", func(t *testing.T, f *feed) {
			victim := leader(t, f.topic)
			harness.Ctl(t, "kill", victim)
			f.waitAcked(50)
			harness.Ctl(t, "start", victim)
		}},
		{"rolling restart", func(t *testing.T, f *feed) {
			for _, m := range members {
				harness.Ctl(t, "stop", m)
				f.waitAcked(20)
				harness.Ctl(t, "start", m)
				waitInSync(t, f.topic)
			}
		}},
		{"leaders moved", func(t *testing.T, f *feed) {
			for range 3 {
				moveLeaders(t, f.topic)
				f.waitAcked(10)
			}
		}},
		{"too few in-sync replicas", func(t *testing.T, f *feed) {
			harness.SetTopicConfig(t, f.topic, "min.insync.replicas", "3")
			victim := leader(t, f.topic)
			harness.Ctl(t, "kill", victim)
			f.waitStalled()
			harness.Ctl(t, "start", victim)
		}},
		{"two of three killed", func(t *testing.T, f *feed) {
			harness.Ctl(t, "kill", "kafka3-1")
			harness.Ctl(t, "kill", "kafka3-2")
			f.waitStalled()
			harness.Ctl(t, "start", "kafka3-2")
			f.waitAcked(20)
			harness.Ctl(t, "start", "kafka3-1")
		}},
		{"all killed", func(t *testing.T, f *feed) {
			harness.Ctl(t, "kill", "kafka3")
			f.waitStalled()
			harness.Ctl(t, "start", "kafka3")
		}},
		{"broker addresses change", func(t *testing.T, f *feed) {
			for _, m := range members[:harness.Repetitions(2, 3)] { // one at a time, so that clients can find the new address
				for range 2 { // to the other port and back
					harness.Ctl(t, "move", m)
					waitInSync(t, f.topic)
					f.waitAcked(20)
				}
			}
		}},
		{"throttled", func(t *testing.T, f *feed) {
			throttle(t, 20_000)
			f.waitAcked(50)
			throttle(t, 0)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			restartBrokersOnCleanup(t)
			f := startFeed(t, directConfig(t))
			f.waitAcked(20)
			c.inject(t, f)
			f.waitAcked(50)
			f.finish(c.name, 0)
		})
	}
}

// moveLeaders moves the leadership of each partition to another replica.
func moveLeaders(t *testing.T, topic string) {
	t.Helper()
	var moves kadm.AlterPartitionAssignmentsReq
	var partitionSet kadm.TopicsSet
	for _, p := range describe(t, topic).Partitions {
		moves.Assign(topic, p.Partition, append(p.Replicas[1:len(p.Replicas):len(p.Replicas)], p.Replicas[0]))
		partitionSet.Add(topic, p.Partition)
	}
	admin(t, func(ctx context.Context, c *kadm.Client) error {
		_, err := c.AlterPartitionAssignments(ctx, moves)
		return err
	})
	waitInSync(t, topic)
	admin(t, func(ctx context.Context, c *kadm.Client) error {
		_, err := c.ElectLeaders(ctx, kadm.ElectPreferredReplica, partitionSet)
		return err
	})
}

// throttle sets outboxd's produce quota per broker, in bytes per second. Zero removes the quota.
func throttle(t *testing.T, bytes float64) {
	t.Helper()
	id := "outboxd"
	admin(t, func(ctx context.Context, c *kadm.Client) error {
		responses, err := c.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{
			Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: &id}},
			Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: bytes, Remove: bytes == 0}},
		}})
		for _, a := range responses {
			if err == nil {
				err = a.Err
			}
		}
		return err
	})
}

// Connections are cut in the middle of a request or a response, so the sink cannot know
// whether the broker appended the batch.
func TestSinkSurvivesCutConnections(t *testing.T) {
	for _, c := range []struct {
		name      string
		direction faultproxy.Direction
	}{
		{"requests lost", faultproxy.ToServer},
		{"responses lost", faultproxy.ToClient},
	} {
		t.Run(c.name, func(t *testing.T) {
			cfg, proxies := proxiedConfig(t)
			f := startFeed(t, cfg)
			f.waitAcked(20)
			for i := range harness.Repetitions(20, 200) {
				before := countConnections(proxies)
				for _, p := range proxies {
					p.CutAfter(c.direction, int64(1+211*i%1999)) // within a request or response
				}
				harness.Eventually(t, "the sink reconnects", func() bool { return countConnections(proxies) > before })
				f.waitAcked(2)
			}
			f.finish(c.name, 0)
		})
	}
}

func countConnections(proxies []*faultproxy.Proxy) (n int) {
	for _, p := range proxies {
		n += p.Connects()
	}
	return n
}

// The brokers append batches, but their responses never arrive. They must deduplicate the retries.
func TestSinkSurvivesUnresponsiveBrokers(t *testing.T) {
	cfg, proxies := proxiedConfig(t)
	f := startFeed(t, cfg)
	f.waitAcked(20)
	for _, p := range proxies {
		p.Stall(faultproxy.ToClient)
	}
	f.waitStalled()
	for _, p := range proxies {
		p.Cut()
		p.Heal()
	}
	f.waitAcked(20)
	f.finish("responses stalled, connections cut", 0)
}

func TestSinkWaitsForBrokersAtStartup(t *testing.T) {
	restartBrokersOnCleanup(t)
	topic := harness.Unique("cluster-")
	harness.CreateTopics(t, partitions, topic)
	waitInSync(t, topic)
	harness.Ctl(t, "stop", "kafka3")
	f := startFeedTo(t, directConfig(t), topic)
	harness.Never(t, "a sink opens without a broker", func() bool { n, _ := f.sinks(); return n > 0 })
	harness.Ctl(t, "start", "kafka3")
	f.waitAcked(20)
	f.finish("brokers down at start", 0)
}

func TestSinkWaitsForMissingTopic(t *testing.T) {
	topic := harness.Unique("cluster-")
	f := startFeedTo(t, directConfig(t), topic)
	f.waitStalled() // the sink holds the in-flight batches until the topic exists
	harness.CreateTopics(t, partitions, topic)
	f.waitAcked(20)
	f.finish("topic appears later", 0)
}
