package cluster

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/outboxd/outboxd/test/support/harness"
)

// The brokers default to three replicas and min.insync.replicas=2.
func TestCreatedTopicsUseConfiguredReplicationFactor(t *testing.T) {
	for _, replicas := range []int{1, 2} {
		t.Run(strconv.Itoa(replicas), func(t *testing.T) {
			o := harness.NewOutbox(t, "postgres", 1)
			dead := harness.Unique("dead-letter-")
			harness.DeleteTopicsLater(t, dead)
			o.Env["OUTBOXD_ON_REJECT"], o.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = "dead-letter", dead
			o.Env["OUTBOXD_KAFKA_TOPIC_REPLICATION"] = strconv.Itoa(replicas)
			out := o.Run(t, 0, "setup", "--dry-run")
			if n := strings.Count(out, "--replication-factor "+strconv.Itoa(replicas)); n < 2 || n != strings.Count(out, " --create ") {
				t.Errorf("a printed command lacks the replication factor:\n%s", out)
			}
			p := harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			o.Commit(t, 10)
			o.Finish(t, p, "replication set", 0)
			for _, topic := range []string{dead, strings.TrimPrefix(o.Env["OUTBOXD_CHECKPOINT"], "kafka:")} {
				if got := len(describe(t, topic).Partitions[0].Replicas); got != replicas {
					t.Fatalf("topic %s has %d replicas, want %d", topic, got, replicas)
				}
				harness.Eventually(t, "check warns if and only if there is one replica", func() bool {
					return strings.Contains(o.Run(t, 0, "check"), strconv.Quote(topic)+" has one replica") == (replicas == 1)
				})
			}
		})
	}
}

// A cluster of three has Kafka's own defaults, one replica of which one must be in sync. Then it loses a broker.
func TestCreatedTopicsAreDurableDespiteKafkasDefaults(t *testing.T) {
	restartWithDefaults := func(settings, inSync string) {
		harness.Setenv(t, "OUTBOXD_TEST_KAFKA_SETTINGS", settings)
		harness.Ctl(t, "stop", "kafka3")
		harness.Ctl(t, "start", "kafka3")
		harness.RunKafkaCommand(t, "kafka-configs.sh --bootstrap-server "+harness.Brokers(t)[0]+" --alter --entity-type brokers --entity-default --add-config min.insync.replicas="+inSync)
	}
	defer restartWithDefaults("", "2")
	restartWithDefaults("default.replication.factor=1", "1")

	publish := func(live int, wantInSync string) {
		harness.Eventually(t, "the live brokers are known", func() bool {
			var brokers kadm.BrokerDetails
			_ = tryAdmin(t, func(ctx context.Context, c *kadm.Client) (err error) { brokers, err = c.ListBrokers(ctx); return err })
			return len(brokers) == live
		})
		o := harness.NewOutbox(t, "postgres", 1)
		events, dead := harness.Unique("events-"), harness.Unique("dead-letter-")
		harness.DeleteTopicsLater(t, events, dead)
		o.Env["OUTBOXD_TOPIC"], o.Env["OUTBOXD_KAFKA_CREATE_TOPICS"] = events, "true"
		o.Env["OUTBOXD_ON_REJECT"], o.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = "dead-letter", dead
		p := harness.Start(t, harness.Command{Env: o.Env})
		p.WaitActive(t)
		o.Commit(t, 10)
		harness.Eventually(t, "the events are delivered", func() bool { n, _ := p.Metric("outboxd_events_delivered_total"); return n >= 10 })
		p.Stop(t)
		for _, topic := range []string{events, dead, strings.TrimPrefix(o.Env["OUTBOXD_CHECKPOINT"], "kafka:")} {
			if got := len(describe(t, topic).Partitions[0].Replicas); got != live {
				t.Errorf("topic %s has %d replicas on %d live brokers", topic, got, live)
			}
			admin(t, func(ctx context.Context, c *kadm.Client) error {
				configs, err := c.DescribeTopicConfigs(ctx, topic)
				if err == nil && !slices.ContainsFunc(configs[0].Configs, func(c kadm.Config) bool { return c.Key+"="+c.MaybeValue() == wantInSync }) {
					t.Errorf("topic %s lacks %s", topic, wantInSync)
				}
				return err
			})
		}
	}
	publish(3, "min.insync.replicas=2")
	harness.Ctl(t, "stop", "kafka3-3")
	publish(2, "min.insync.replicas=1")
}

// From Kafka 4.1, a cluster stores a default of its own, which overrides the brokers' files.
func TestPrintedDefaultProtectsNewTopics(t *testing.T) {
	setDefault := "kafka-configs.sh --bootstrap-server " + harness.Brokers(t)[0] + " --alter --entity-type brokers --entity-default --add-config min.insync.replicas="
	harness.RunKafkaCommand(t, setDefault+"1")
	defer harness.RunKafkaCommand(t, setDefault+"2")
	o := harness.NewOutbox(t, "postgres", 1)
	checkNewTopic := func(wantWarning bool) (out string) {
		topic := harness.Unique("new-")
		harness.DeleteTopicsLater(t, topic)
		o.Env["OUTBOXD_TOPIC"] = topic
		admin(t, func(ctx context.Context, c *kadm.Client) error {
			_, err := c.CreateTopic(ctx, 1, 3, nil, topic)
			return err
		})
		waitInSync(t, topic)
		harness.Eventually(t, "check warns only before the fix", func() bool {
			out = o.Run(t, 0, "check")
			return strings.Contains(out, "min.insync.replicas=1") == wantWarning
		})
		return out
	}
	for _, command := range harness.KafkaCommands(checkNewTopic(true)) {
		harness.RunKafkaCommand(t, command)
	}
	checkNewTopic(false)
}
