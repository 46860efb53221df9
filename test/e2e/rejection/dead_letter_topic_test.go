package rejection

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

var alterTopicCommand = regexp.MustCompile("kafka-configs\\.sh [^`\"\n]*")

func TestBoundedDeadLetterTopicIsFlagged(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string]map[string]string{
		"retention.bytes=2097152": {"retention.ms": "-1", "retention.bytes": "2097152"},
		"retention.ms=3600000":    {"retention.ms": "3600000", "message.timestamp.type": "LogAppendTime"},
	} {
		t.Run(name, func(t *testing.T) {
			f := e2e.NewFixture(t, e2e.On("postgres"))
			harness.CreateTopic(t, f.WithDeadLetter(), 1, settings)
			p := f.StartActive()
			p.WaitLog(t, name, 0)
			p.Stop(t)
			out := f.Run(0, "check")
			if !strings.Contains(out, "WARN kafka.dead_letter_topic") || !strings.Contains(out, name) {
				t.Fatalf("check does not warn:\n%s", out)
			}
			harness.RunKafkaCommand(t, alterTopicCommand.FindString(out))
			harness.Eventually(t, "the warning is gone", func() bool { return !strings.Contains(f.Run(0, "check"), "WARN kafka.dead_letter") })
		})
	}
}

// Compaction would keep only the last parked event of an aggregate.
func TestCompactedDeadLetterTopicBlocksParking(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	deadLetterTopic := f.WithDeadLetter()
	harness.CreateTopic(t, deadLetterTopic, 1, map[string]string{"cleanup.policy": "compact"})
	p := f.StartActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=16KiB")
	f.CommitEvent("healthy", 10)
	f.Tail.WaitEvents(t, 1)
	f.CommitEvent("poison", 30000)
	f.CommitEvent("poison", 10)
	harness.Eventually(t, "the connector refuses to park", func() bool {
		if len(harness.Records(t, deadLetterTopic)) > 0 {
			t.Fatal("an event was parked in a compacted topic")
		}
		return strings.Contains(p.Log(), "cannot park")
	})
	line, _ := p.WaitLog(t, "cannot park", 0)
	harness.RunKafkaCommand(t, alterTopicCommand.FindString(line.Text))
	harness.Eventually(t, "both events are parked", func() bool { n, _ := p.Metric("outboxd_parked_events"); return n == 2 })
	p.Stop(t)
	p = f.StartActive()
	f.Run(0, "parked", "release", "--all", "--yes")
	f.Finish(p, "compacted dead-letter topic", 0)
}

// The right topic has a name that a start does not search. Otherwise it would stop, and name that topic.
func TestMistypedDeadLetterTopicIsReported(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain})
	f.WithDeadLetter()
	deadLetterTopic := strings.ReplaceAll(harness.Unique("unsent-"), "dead", "") // the suffix is hexadecimal
	f.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = deadLetterTopic
	harness.DeleteTopicsLater(t, deadLetterTopic)
	f.WithLimitedTopics()
	p := f.StartActive()
	f.CommitEvent("poison", 30000)
	harness.Eventually(t, "the event is parked", func() bool { return f.ParkedList()[f.Topics[0]+"/poison"] == 1 })
	p.Stop(t)

	f.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = deadLetterTopic + "-typo"
	harness.DeleteTopicsLater(t, deadLetterTopic+"-typo")
	const advice = "Check OUTBOXD_DEAD_LETTER_TOPIC"
	if out := f.Run(0, "check"); !strings.Contains(out, advice) {
		t.Errorf("check does not name the setting:\n%s", out)
	}

	// With this delay, collecting the warnings takes longer than a start waits for them.
	distant, err := kafkaproxy.New(harness.Brokers(t)[0])
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(distant.Close)
	distant.Delay(faultproxy.ToServer, 200*time.Millisecond)
	p = f.StartActive("OUTBOXD_KAFKA_BROKERS=" + distant.Addr())
	distant.Heal()
	p.WaitLog(t, advice, 0)
	if out := f.RunProcess(2, "parked", "release", "--all", "--yes").Log(); !strings.Contains(out, advice) {
		t.Errorf("the release does not name the setting:\n%s", out)
	}
	p.Stop(t)

	f.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = deadLetterTopic
	p = f.StartActive()
	fix := alterTopicCommand.FindString(f.RunProcess(4, "parked", "release", "--all", "--yes").Log())
	if fix == "" {
		t.Fatal("no command raises the topic's limit")
	}
	harness.RunKafkaCommand(t, fix)
	harness.Eventually(t, "the release succeeds", func() bool {
		return harness.Start(t, f.CommandWithArgs("parked", "release", "--all", "--yes")).Wait(t) == 0
	})
	f.Finish(p, "mistyped dead-letter topic", 0)
}
