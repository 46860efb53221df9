package oldkafka

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/harness"
)

// setUnsuitableDefaults changes the broker's topic defaults until the test ends. No test in this package is parallel.
func setUnsuitableDefaults(t *testing.T) {
	t.Helper()
	probe := harness.Unique("probe-")
	harness.CreateTopics(t, 1, probe)
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	alter := func(op kadm.IncrementalOp) {
		var changes []kadm.AlterConfig
		for name, value := range map[string]string{
			"log.cleanup.policy": "compact,delete", "log.retention.bytes": "2097152", "log.retention.ms": "3600000", "message.max.bytes": "20000",
		} {
			changes = append(changes, kadm.AlterConfig{Op: op, Name: name, Value: &value})
		}
		if result, err := kadm.NewClient(client).AlterBrokerConfigs(context.Background(), changes); err != nil || result[0].Err != nil {
			t.Fatalf("alter the broker's defaults: %v, %v", result, err)
		}
	}
	t.Cleanup(func() { alter(kadm.DeleteConfig) })
	alter(kadm.SetConfig)
	harness.Eventually(t, "the defaults apply", func() bool { return topicSettings(t, probe)["max.message.bytes"] == "20000" })
}

// topicSettings waits for the topic and returns its effective settings.
func topicSettings(t *testing.T, topic string) map[string]string {
	t.Helper()
	settings := map[string]string{}
	harness.Eventually(t, topic+" exists", func() bool {
		withClient(t, func(ctx context.Context, client *kgo.Client) error {
			found, err := kadm.NewClient(client).DescribeTopicConfigs(ctx, topic)
			for _, resource := range found {
				for _, c := range resource.Configs {
					settings[c.Key] = c.MaybeValue()
				}
			}
			return err
		})
		return len(settings) > 0
	})
	return settings
}

func TestCreatedTopicsOverrideBrokerDefaults(t *testing.T) {
	setUnsuitableDefaults(t)
	for _, creator := range []string{"run", "setup", "printed commands"} {
		t.Run(creator, func(t *testing.T) {
			o := harness.NewOutbox(t, "postgres", 1)
			events, dead := harness.Unique("events-"), harness.Unique("dead-letter-")
			harness.DeleteTopicsLater(t, events, dead)
			o.Env["OUTBOXD_TOPIC"], o.Env["OUTBOXD_DEAD_LETTER_TOPIC"], o.Env["OUTBOXD_ON_REJECT"] = events, dead, "dead-letter"
			o.Env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"], o.Env["OUTBOXD_KAFKA_COMPRESSION"] = "2MiB", "none"
			switch creator {
			case "run":
				o.Env["OUTBOXD_KAFKA_CREATE_TOPICS"] = "true"
			case "setup":
				o.Run(t, 0, "setup", "--yes", "--topics", events)
			default:
				commands := regexp.MustCompile(`kafka-topics\.sh .*`).FindAllString(o.Run(t, 0, "setup", "--dry-run", "--topics", events), -1)
				if len(commands) != 3 {
					t.Fatalf("commands %q, want three", commands)
				}
				harness.RunKafkaCommand(t, strings.Join(commands, " && "))
			}
			p := harness.Start(t, harness.Command{Env: o.Env})
			p.WaitActive(t)
			o.DB.(*harness.Postgres).Exec(t, "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', '1', 'created', jsonb_build_object('fill', repeat('x', 2097000)))")
			for topic, want := range map[string]string{
				events: "cleanup.policy=delete retention.ms=3600000",
				dead:   "cleanup.policy=delete retention.ms=-1 retention.bytes=-1 message.timestamp.type=LogAppendTime",
				strings.TrimPrefix(o.Env["OUTBOXD_CHECKPOINT"], "kafka:"): "cleanup.policy=compact max.message.bytes=1048576",
			} {
				got := topicSettings(t, topic)
				for setting := range strings.FieldsSeq(want) {
					if name, value, _ := strings.Cut(setting, "="); got[name] != value {
						t.Errorf("topic %s has %s=%s, want %s", topic, name, got[name], value)
					}
				}
			}
			if !t.Failed() {
				harness.NewTail(t, events).WaitEvents(t, 1)
			}
			p.Stop(t)
		})
	}
}

// This broker has auto.create.topics.enable=true.
func TestOnlyCheckMentionsBrokerAutoCreation(t *testing.T) {
	const setting = "auto.create.topics.enable"
	o := harness.NewOutbox(t, "postgres", 1)
	for create, want := range map[string]bool{"false": true, "true": false} {
		o.Env["OUTBOXD_KAFKA_CREATE_TOPICS"] = create
		out := o.Run(t, 0, "check")
		if got := strings.Contains(out, setting) && strings.Contains(out, "OUTBOXD_KAFKA_CREATE_TOPICS=true"); got != want {
			t.Errorf("OUTBOXD_KAFKA_CREATE_TOPICS=%s: warning %t, want %t\n%s", create, got, want, out)
		}
	}

	// A recovery waits for the warnings that an instance logs in the background.
	o.Env["OUTBOXD_KAFKA_CREATE_TOPICS"] = "false"
	p := harness.Start(t, harness.Command{Env: o.Env})
	p.WaitActive(t)
	p.Stop(t)
	o.DB.LosePosition(t)
	if out := p.Log() + o.Run(t, 0, "recover", "--yes", "--accept-gap", "test"); strings.Contains(out, setting) {
		t.Errorf("the instance or the recovery mentions %s:\n%s", setting, out)
	}
}
