package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

var alterTopicCommand = regexp.MustCompile("kafka-configs\\.sh [^`\"\n]*")

func TestBoundedDeadLetterTopicIsFlagged(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string]map[string]string{
		"retention.bytes=2097152": {"retention.ms": "-1", "retention.bytes": "2097152"},
		"retention.ms=3600000":    {"retention.ms": "3600000", "message.timestamp.type": "LogAppendTime"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newFixture(t, on("postgres"))
			harness.CreateTopic(t, s.parking(), 1, settings)
			p := s.startActive()
			p.Stop(t)
			out := s.run(0, "check")
			if !strings.Contains(out, "WARN kafka.dead_letter_topic") || !strings.Contains(out, name) || !strings.Contains(p.Log(), name) {
				t.Fatalf("check and run must both warn:\n%s%s", out, p.Log())
			}
			harness.RunKafkaCommand(t, alterTopicCommand.FindString(out))
			harness.Eventually(t, "the warning is gone", func() bool { return !strings.Contains(s.run(0, "check"), "WARN kafka.") })
		})
	}
}

// Compaction would keep only the last parked event of an aggregate.
func TestNothingIsParkedInACompactedTopic(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	dead := s.parking()
	harness.CreateTopic(t, dead, 1, map[string]string{"cleanup.policy": "compact"})
	p := s.startActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=16KiB")
	s.event("healthy", 10)
	s.tail.WaitEvents(t, 1)
	s.event("poison", 30000)
	s.event("poison", 10)
	harness.Eventually(t, "the connector refuses to park", func() bool {
		if len(harness.Records(t, dead)) > 0 {
			t.Fatal("an event was parked in a compacted topic")
		}
		return strings.Contains(p.Log(), "cannot park")
	})
	line, _ := p.WaitLog(t, "cannot park", 0)
	harness.RunKafkaCommand(t, alterTopicCommand.FindString(line.Text))
	harness.Eventually(t, "both events are parked", func() bool { n, _ := p.Metric("outboxd_parked_events"); return n == 2 })
	p.Stop(t)
	p = s.startActive()
	s.run(0, "parked", "release", "--all", "--yes")
	s.finish(p, "compacted dead-letter topic", 0)
}

func TestMistypedDeadLetterTopic(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	dead := s.parking()
	s.limited()
	p := s.startActive()
	s.event("poison", 30000)
	harness.Eventually(t, "the event is parked", func() bool { return s.parkedList()[s.topics[0]+"/poison"] == 1 })
	p.Stop(t)

	s.env["OUTBOXD_DEAD_LETTER_TOPIC"] = dead + "-typo"
	harness.DeleteTopicsLater(t, dead+"-typo")
	check := s.run(0, "check")
	p = s.startActive()
	for _, out := range []string{check, p.Log(), s.ended(2, "parked", "release", "--all", "--yes").Log()} {
		if !strings.Contains(out, "Check OUTBOXD_DEAD_LETTER_TOPIC") {
			t.Errorf("the setting is not named:\n%s", out)
		}
	}
	p.Stop(t)

	s.env["OUTBOXD_DEAD_LETTER_TOPIC"] = dead
	p = s.startActive()
	fix := alterTopicCommand.FindString(s.ended(4, "parked", "release", "--all", "--yes").Log())
	if fix == "" {
		t.Fatal("no command raises the topic's limit")
	}
	harness.RunKafkaCommand(t, fix)
	harness.Eventually(t, "the release succeeds", func() bool {
		return harness.Start(t, s.commandOf("parked", "release", "--all", "--yes")).Wait(t) == 0
	})
	s.finish(p, "mistyped dead-letter topic", 0)
}

func TestImpossibleReplicationExits(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	s.env["OUTBOXD_KAFKA_TOPIC_REPLICATION"] = "3"
	for _, command := range []string{"check", "run"} {
		if p := s.ended(2, command); !strings.Contains(p.Stdout()+p.Log(), "OUTBOXD_KAFKA_TOPIC_REPLICATION") {
			t.Fatalf("%s does not name the setting:\n%s%s", command, p.Stdout(), p.Log())
		}
	}
}
