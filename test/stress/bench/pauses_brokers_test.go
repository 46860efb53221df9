package main

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/outboxd/outboxd/test/support/harness"
)

// stockTimers restores the defaults that the test cluster shortens. Leaders move only when the benchmark elects them.
const stockTimers = `broker.session.timeout.ms=9000
broker.heartbeat.interval.ms=2000
replica.lag.time.max.ms=30000
controller.quorum.election.timeout.ms=1000
controller.quorum.fetch.timeout.ms=2000
controller.quorum.election.backoff.max.ms=1000
auto.leader.rebalance.enable=false`

// clusterMembers has the services of brokers 0, 1 and 2.
var clusterMembers = []string{"kafka3-1", "kafka3-2", "kafka3-3"}

// brokerScene is a cluster of three brokers, to which all programs publish one Postgres outbox.
type brokerScene struct {
	all lanes
	// onBrokerZero has the topics that broker 0 leads before each event, which makes its loss the worst case.
	onBrokerZero []string
}

func benchmarkBrokerPauses(b *testing.B) {
	startCluster(b)
	steady := newStream(b, newSerialOutbox(b, "postgres"))
	connectors := steady.startConnectors(nil)
	s := &brokerScene{all: steady.lanes(connectors...), onBrokerZero: []string{"__transaction_state"}}
	for _, c := range connectors {
		s.onBrokerZero = append(s.onBrokerZero, c.checkpointTopic())
	}
	if !*skipDebezium {
		s.all = append(s.all, steady.startDebezium().lane)
	}
	b.Run("frozen", func(b *testing.B) { s.repeat(b, s.freeze) })
	b.Run("killed", func(b *testing.B) {
		probed := s.startOnBrokerZero(b)
		s.repeat(b, func(b *testing.B, round int) []Sample { return s.kill(b, round, probed) })
	})
	b.Run("rolling", func(b *testing.B) { s.repeat(b, s.restartEach) })
	b.Run("return", func(b *testing.B) { s.repeat(b, s.killAll) })
}

func (s *brokerScene) repeat(b *testing.B, measure func(b *testing.B, round int) []Sample) {
	for round := range *rounds {
		s.electLeaders(b)
		recordPauses(b, round, measure(b, round))
	}
}

// startOnBrokerZero starts another stream, all of whose partitions broker 0 leads. Its programs have no request to the
// other brokers that a first event could queue behind. They deliver at least once, because a transaction would make
// that event wait for the others.
func (s *brokerScene) startOnBrokerZero(b *testing.B) lanes {
	b.Helper()
	other := newStream(b, newSerialOutbox(b, "postgres"))
	all := other.lanes()
	for _, bd := range builds(b) {
		if bd.delivery == "at-least-once" {
			c := other.startConnector(bd, nil)
			all = append(all, c.lane)
			s.onBrokerZero = append(s.onBrokerZero, c.checkpointTopic())
		}
	}
	for _, l := range all {
		s.onBrokerZero = append(s.onBrokerZero, l.prefix+backlogType)
	}
	return all
}

// startCluster starts three new brokers, and points b at them.
func startCluster(b *testing.B) {
	b.Helper()
	b.Setenv("OUTBOXD_TEST_KAFKA_FIRST_ID", "0")
	b.Setenv("OUTBOXD_TEST_KAFKA_SETTINGS", stockTimers)
	b.Setenv("OUTBOXD_TEST_KAFKA_JAVA", "") // the options for a fast start, because the brokers restart often
	harness.Ctl(b, "wipe", "kafka3")        // fails if somebody else's cluster is running
	b.Cleanup(func() { harness.Ctl(b, "discard", "kafka3") })
	harness.Ctl(b, "start", "kafka3")
	harness.Setenv(b, "OUTBOXD_TEST_KAFKA", harness.RequireEnv(b, "OUTBOXD_TEST_KAFKA3"))
}

func (s *brokerScene) freeze(b *testing.B, _ int) []Sample {
	return s.all.measure(b, event{
		workload: brokerPauses, name: named(frozenBroker), calm: serverCalm,
		cause:  func() { harness.Ctl(b, "freeze", clusterMembers[0]) },
		repair: func() { harness.Ctl(b, "thaw", clusterMembers[0]) },
	})
}

// kill kills broker 0. Before the cluster has noticed, the probed lanes get the first event of a topic that has no
// replica there.
func (s *brokerScene) kill(b *testing.B, round int, probed lanes) []Sample {
	other := probed[0].stream
	aggregateType := fmt.Sprint("first-", round)
	var probes lanes
	for _, l := range probed {
		probe := &lane{program: l.program, prefix: l.prefix, stream: other, arrived: make(map[int]time.Time)}
		createOffBrokerZero(b, l.prefix+aggregateType)
		probe.watch(b, aggregateType)
		probes = append(probes, probe)
	}
	var n int
	samples := s.all.measure(b, event{
		workload: brokerPauses, name: named(killedBroker), calm: serverCalm,
		cause: func() {
			harness.Ctl(b, "kill", clusterMembers[0])
			time.Sleep(3*time.Second + stagger(round%3))
			n = other.upcoming()
			time.Sleep(time.Until(other.due(n)))
			execf(b, other.db, "%s", insertTicks(aggregateType, n, n+1))
			other.produce(b.Context(), aggregateType, n)
		},
		repair: func() { harness.Ctl(b, "start", clusterMembers[0]) },
	})
	var reference float64
	for _, probe := range probes {
		first := probe.since(mark{next: n}, other.due(n+1))
		first.Workload, first.Case, first.Reference = brokerPauses, firstEvent, reference
		if probe.program == byReference {
			reference = first.Pause
		}
		samples = append(samples, first)
	}
	return samples
}

func (s *brokerScene) restartEach(b *testing.B, _ int) []Sample {
	return s.all.measure(b, event{
		workload: brokerPauses, name: named(brokerRestarts), calm: serverCalm,
		cause: func() {
			for _, member := range clusterMembers {
				harness.Ctl(b, "stop", member)
				harness.Ctl(b, "start", member)
				awaitPartitions(b, "all replicas are in sync", isInSync)
			}
		},
	})
}

func (s *brokerScene) killAll(b *testing.B, round int) []Sample {
	return s.all.measure(b, event{
		workload: brokerPauses, name: named(kafkaReturns), calm: serverCalm, extra: time.Minute,
		cause: func() {
			harness.Ctl(b, "kill", "kafka3")
			time.Sleep(45*time.Second + stagger(round)) // the brokers' start takes the rest of the minute
			harness.Ctl(b, "start", "kafka3")
		},
	})
}

// electLeaders gives every partition its preferred leader, which is broker 0 for the topics onBrokerZero.
func (s *brokerScene) electLeaders(b *testing.B) {
	b.Helper()
	awaitPartitions(b, "all replicas are in sync", isInSync)
	client := newClient(b)
	defer client.Close()
	admin := kadm.NewClient(client)
	isPlaced := func(p kadm.PartitionDetail) bool {
		return p.Leader == p.Replicas[0] && (p.Leader == 0 || !slices.Contains(s.onBrokerZero, p.Topic))
	}
	awaitPartitions(b, "the preferred replicas lead", func(p kadm.PartitionDetail) bool {
		if isPlaced(p) {
			return true
		}
		// A request that fails is repeated, because its partition stays misplaced.
		if slices.Contains(s.onBrokerZero, p.Topic) {
			_, _ = admin.AlterPartitionAssignments(b.Context(), kadm.AlterPartitionAssignmentsReq{p.Topic: {p.Partition: {0, 1, 2}}})
		}
		_, _ = admin.ElectLeaders(b.Context(), kadm.ElectPreferredReplica, kadm.TopicsSet{p.Topic: {p.Partition: {}}})
		return false
	})
}

func isInSync(p kadm.PartitionDetail) bool { return p.Leader >= 0 && len(p.ISR) == len(p.Replicas) }

// awaitPartitions calls ok for every partition of the cluster, until it is true for all.
func awaitPartitions(b *testing.B, what string, ok func(kadm.PartitionDetail) bool) {
	b.Helper()
	harness.Eventually(b, what, func() bool {
		client := newClient(b) // a new one has no cached metadata
		defer client.Close()
		ctx, cancel := context.WithTimeout(b.Context(), 10*time.Second)
		defer cancel()
		topics, err := kadm.NewClient(client).ListTopicsWithInternal(ctx)
		all := err == nil && len(topics) > 0 && topics.Error() == nil
		topics.EachPartition(func(p kadm.PartitionDetail) {
			if !ok(p) {
				all = false
			}
		})
		return all
	})
}

func createOffBrokerZero(b *testing.B, topic string) {
	b.Helper()
	client := newClient(b)
	defer client.Close()
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{{
		Topic: topic, NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{1, 2}}},
	}}
	response, err := request.RequestWith(b.Context(), client)
	if err != nil || response.Topics[0].ErrorCode != 0 {
		b.Fatalf("create %s: %+v, %v", topic, response, err)
	}
}
