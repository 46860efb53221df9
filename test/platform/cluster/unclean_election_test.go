package cluster

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The event topics have two replicas, which fail in turn. Events are written while only the first is up.
func TestLossInKafkaIsForecastReportedAndPrevented(t *testing.T) {
	for name, applyFixes := range map[string]bool{"as found": false, "with the printed fixes": true} {
		t.Run(name, func(t *testing.T) {
			restartBrokersOnCleanup(t)
			o := harness.NewOutboxWithoutTopics(t, "postgres")
			topic := o.Topics[0]
			admin(t, func(ctx context.Context, c *kadm.Client) error {
				settings := map[string]*string{"min.insync.replicas": new("1"), "unclean.leader.election.enable": new("true")}
				_, err := c.CreateTopic(ctx, 1, 2, settings, topic)
				return err
			})
			waitInSync(t, topic)
			o.Env = map[string]string{
				"OUTBOXD_SOURCE_URL":    o.DB.URL("cdc"),
				"OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(t), ","),
				"OUTBOXD_CHECKPOINT":    "file:" + t.TempDir() + "/checkpoint",
				"OUTBOXD_TOPIC":         topic,
				"PGSSLMODE":             harness.PostgresSSLMode,
			}
			out := o.Run(t, 0, "check")
			expect.Contains(t, "check", out, "unclean.leader.election.enable=true", "min.insync.replicas=1")
			if applyFixes {
				for _, command := range harness.KafkaCommands(out) {
					harness.RunKafkaCommand(t, command)
				}
				harness.Eventually(t, "check is content", func() bool { return !strings.Contains(o.Run(t, 0, "check"), "kafka.replication") })
			}

			p := harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			deliver := func(total float64) {
				t.Helper()
				harness.Eventually(t, "the events are acknowledged", func() bool {
					delivered, _ := p.Metric("outboxd_events_delivered_total")
					return delivered >= total
				})
			}
			o.Commit(t, 5)
			deliver(5)

			partition := describe(t, topic).Partitions[0]
			first := partition.Leader
			second := partition.Replicas[1-slices.Index(partition.Replicas, first)]
			harness.Ctl(t, "stop", member(second))
			harness.Eventually(t, "one replica is in sync", func() bool { return len(describe(t, topic).Partitions[0].ISR) == 1 })
			o.Commit(t, 5)
			if applyFixes {
				p.WaitLog(t, "min.insync.replicas", 0)
			} else {
				deliver(10)
				harness.AllowLoss(topic)
			}
			harness.Ctl(t, "kill", member(first))
			harness.Ctl(t, "start", member(second))
			if !applyFixes {
				harness.Eventually(t, "the stale replica leads", func() bool { return describe(t, topic).Partitions[0].Leader == second })
			}
			harness.Ctl(t, "start", member(first))
			o.Commit(t, 5)
			deliver(15)
			p.Stop(t)

			if applyFixes {
				o.Run(t, 0, "verify", "--wait")
				expect.Lacks(t, "the log", p.Log(), "may have lost")
				return
			}
			expect.Contains(t, "the log", p.Log(), "Kafka may have lost events that it had acknowledged", harness.BreakMessage, "outboxd verify")
			expect.Contains(t, "verify", o.Run(t, 1, "verify", "--wait"), "missing")
		})
	}
}

// Each connector's first topic has two replicas. The second misses some events of every partition, and then leads.
func TestUncleanElectionBreaksTheTopic(t *testing.T) {
	const first, second = 1, 2
	restartBrokersOnCleanup(t)
	pairs := []*pair{startPair(t, atLeastOnce), startPair(t, exactlyOnce)}
	waitUntilEach := func(what string, holds func(kadm.PartitionDetail) bool) {
		t.Helper()
		for _, c := range pairs {
			waitForPartitions(t, c.Topics[0], what, holds)
		}
	}
	for _, c := range pairs {
		harness.SetTopicConfig(t, c.Topics[0], "min.insync.replicas", "1")
		harness.SetTopicConfig(t, c.Topics[0], "unclean.leader.election.enable", "true")
		reassign(t, c.Topics[0], first, second)
		c.deliver(20)
		c.Tail.WaitEvents(t, 40) // both replicas have the commit markers too
	}

	harness.Ctl(t, "stop", member(second))
	waitUntilEach("one replica is in sync", func(p kadm.PartitionDetail) bool { return len(p.ISR) == 1 })
	for _, c := range pairs {
		c.deliver(100)
		c.Tail.WaitEvents(t, 240)
		harness.AllowLoss(c.Topics[0])
	}
	harness.Ctl(t, "kill", member(first))
	harness.Ctl(t, "start", member(second))
	waitUntilEach("the stale replica leads", func(p kadm.PartitionDetail) bool { return p.Leader == second })
	harness.Ctl(t, "start", member(first))
	waitUntilEach("both replicas are in sync", func(p kadm.PartitionDetail) bool { return len(p.ISR) == 2 })

	pairs[0].requireLastingAlarm()
	pairs[0].recoverAsPrinted()
	pairs[1].requireLastingAlarm()
	pairs[1].giveUpAsPrinted()
}
