package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Events for a missing topic wait, and are delivered in order once it is created. Other topics are not delayed. With
// exactly-once delivery the events wait in the dead-letter topic.
func TestMissingTopicDoesNotBlockOtherTopics(t *testing.T) {
	t.Parallel()
	for _, v := range []variant{{"postgres", inTopic, harness.Plain}, on("mysql")} {
		for _, exactlyOnce := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/exactly once %t", v.service, exactlyOnce), func(t *testing.T) {
				t.Parallel()
				f := newFixture(t, v)
				if exactlyOnce {
					f.exactlyOnce().withDeadLetter()
					f.env["OUTBOXD_ON_REJECT"] = "stop"
				}
				harness.CreateTopics(t, partitions, f.topics[1])
				p := f.startActive()
				f.commitEvent("first", 10)
				f.commit(300)
				otherEvents := 0
				for _, e := range f.committedEvents() {
					if e.Topic == f.topics[1] {
						otherEvents++
					}
				}
				harness.NewTailAt(t, f.level, f.topics[1]).WaitEvents(t, otherEvents)
				harness.Eventually(t, "the status names the topic", func() bool {
					if exactlyOnce {
						return f.parkedList()[f.topics[0]] == len(f.committedEvents())-otherEvents
					}
					return strings.Contains(fmt.Sprint(p.Status()), "topic does not exist, waiting for it: \""+f.topics[0])
				})
				harness.CreateTopics(t, partitions, f.topics[0])
				f.tail = harness.NewTailAt(t, f.level, f.topics...)
				f.commit(100)
				f.finish(p, "a topic created late", 0)
			})
		}
	}
}

// With exactly-once delivery, a topic that stays missing stops the connector after events for other topics were
// delivered. Once the topic exists, the next run delivers the waiting events.
func TestExactlyOnceStopsIfTopicStaysMissing(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain}).exactlyOnce()
	f.withDeadLetter()
	f.env["OUTBOXD_ON_REJECT"] = "stop"
	harness.CreateTopics(t, partitions, f.topics[1])
	f.env["OUTBOXD_REJECT_AFTER"] = "15s"
	p := f.startActive()
	f.commitEvent("first", 10)
	first := f.committedEvents()[0]
	f.commit(300)
	otherEvents := 0
	for _, e := range f.committedEvents() {
		if e.Topic == f.topics[1] {
			otherEvents++
		}
	}
	harness.NewTailAt(t, f.level, f.topics[1]).WaitEvents(t, otherEvents)
	requireExit(t, p, 4, "event_refused", "unknown_topic", `event \"`+string(first.ID)+`\" in public.outbox`, "--create --if-not-exists --topic "+f.topics[0], "events stay parked")
	harness.CreateTopics(t, partitions, f.topics[0])
	f.tail = harness.NewTailAt(t, f.level, f.topics...)
	p = f.startActive()
	f.commit(50)
	f.finish(p, "a topic created after a stop", 0)
}

// A topic that stays missing is a rejection. The connector either exits and prints the command that creates the topic,
// or parks the events until they are released.
func TestMissingTopicIsRejectedAfterTimeout(t *testing.T) {
	t.Parallel()
	for _, exactlyOnce := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", exactlyOnce), func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
			if exactlyOnce {
				f.exactlyOnce()
			}
			f.withDeadLetter()
			f.env["OUTBOXD_ON_REJECT"] = "stop"
			harness.CreateTopics(t, partitions, f.topics[1])
			f.env["OUTBOXD_REJECT_AFTER"] = "1s"
			p := f.startActive()
			f.commitEvent("first", 10)
			first := f.committedEvents()[0]
			f.commit(200)
			create := "kafka-topics.sh --bootstrap-server " + f.env["OUTBOXD_KAFKA_BROKERS"] + " --create --if-not-exists --topic " + f.topics[0]
			requireExit(t, p, 4, "event_refused", "unknown_topic", `event \"`+string(first.ID)+`\" in public.outbox`, f.topics[0], create)
			f.env["OUTBOXD_ON_REJECT"] = "dead-letter"
			p = f.startActive()
			otherEvents := 0
			for _, e := range f.committedEvents() {
				if e.Topic == f.topics[1] {
					otherEvents++
				}
			}
			harness.NewTailAt(t, f.level, f.topics[1]).WaitEvents(t, otherEvents)
			rest := len(f.committedEvents()) - otherEvents
			harness.Eventually(t, "the topic is parked as one entry", func() bool {
				list := f.parkedList()
				return len(list) == 1 && list[f.topics[0]] >= rest
			})
			if n, _ := p.Metric("outboxd_events_rejected_total", `reason="unknown_topic"`); n != 1 && !exactlyOnce { // with exactly-once delivery, the previous run parked it
				t.Errorf("%v events rejected, want only the first", n)
			}
			harness.CreateTopics(t, partitions, f.topics[0])
			f.tail = harness.NewTailAt(t, f.level, f.topics...)
			f.run(0, "parked", "release", f.topics[0], "--yes")
			f.commit(50)
			// Events that were delivered after the rejected one are duplicated.
			f.finish(p, "a missing topic parked and released", 2*200+maxDuplicates)
		})
	}
}

// A missing topic is named in the log and the status, and delivery continues once it is created.
func TestMissingTopicIsReported(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inFile, harness.Debezium})
	p := f.startActive()
	f.commit(20)
	// The first batch may contain events for only one of the topics.
	if line, _ := p.WaitLog(t, "topic does not exist", 0); !strings.Contains(line.Text, f.topics[0]) && !strings.Contains(line.Text, f.topics[1]) {
		t.Errorf("logged: %s", line.Text)
	}
	harness.Eventually(t, "/status names the topic and the fix, and /readyz names the topic", func() bool {
		summary, _ := p.Status()["sentence"].(string)
		_, ready := p.Get("/readyz")
		named := func(text string) bool {
			return strings.Contains(text, f.topics[0]) || strings.Contains(text, f.topics[1])
		}
		return named(summary) && strings.Contains(summary, "outboxd setup --topics") && strings.Contains(summary, "To do:") && named(ready)
	})
	if !p.Running() {
		t.Fatal("the connector exited")
	}
	f.withTopics()
	f.waitDelivered()
	p.Stop(t)
	checker.Require(t, f.report("topic created late"), 40)
}

// With OUTBOXD_KAFKA_CREATE_TOPICS, the connector creates topics with the configured number of partitions.
func TestCreatesMissingTopics(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Debezium})
	p := f.startActive("OUTBOXD_KAFKA_CREATE_TOPICS=true", "OUTBOXD_KAFKA_TOPIC_PARTITIONS=5") // the broker's default is 6
	f.commit(200)
	harness.DeleteTopicsLater(t, f.topics...)
	harness.Eventually(t, "200 events are delivered", func() bool {
		n, _ := p.Metric("outboxd_events_delivered_total")
		return n >= 200
	})
	p.Stop(t)
	checker.Require(t, f.report("topics created by the connector"), 0)
	for _, r := range harness.Records(t, f.topics...) {
		if r.Partitions != 5 {
			t.Fatalf("topic %s has %d partitions", r.Topic, r.Partitions)
		}
	}
}

func TestCheckFailsIfTheStartWillStopAtAMissingTopic(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres"))
	harness.DeleteTopicsLater(t, f.topics...)
	f.commitEvent("existing", 1)
	f.env["OUTBOXD_START"] = "now"
	f.run(0, "check")

	f.env["OUTBOXD_START"] = "snapshot"
	f.run(2, "check")
	requireExit(t, f.start("OUTBOXD_REJECT_AFTER=1s"), 4, "event_refused")
	f.env["OUTBOXD_START"] = "resume"
	fix := regexp.MustCompile(`(?m)^ +outboxd (setup .*)$`).FindStringSubmatch(f.run(2, "check"))
	if fix == nil {
		t.Fatal("check prints no command that creates the topic")
	}
	f.runInShell(fix[1])
	f.run(0, "check")
	f.startActive()
	f.waitKey("existing")
}
