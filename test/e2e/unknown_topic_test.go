package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// Events for a missing topic wait, and are delivered in order once it is created. Other topics are not delayed. With
// exactly-once delivery the events wait in the dead-letter topic.
func TestUnknownTopicLetsOthersPass(t *testing.T) {
	t.Parallel()
	for _, at := range []variant{{"postgres", inTopic, harness.Plain}, on("mysql")} {
		for _, once := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/exactly once %t", at.service, once), func(t *testing.T) {
				t.Parallel()
				s := newFixture(t, at)
				if once {
					s.exactlyOnce().parking()
					s.env["OUTBOXD_ON_REJECT"] = "stop"
				}
				harness.CreateTopics(t, partitions, s.topics[1])
				p := s.startActive()
				s.event("first", 10)
				s.commit(300)
				theirs := 0
				for _, e := range s.committedEvents() {
					if e.Topic == s.topics[1] {
						theirs++
					}
				}
				harness.NewTailAt(t, s.level, s.topics[1]).WaitEvents(t, theirs)
				harness.Eventually(t, "the status names the topic", func() bool {
					if once {
						return s.parkedList()[s.topics[0]] == len(s.committedEvents())-theirs
					}
					return strings.Contains(fmt.Sprint(p.Status()), "topic does not exist, waiting for it: \""+s.topics[0])
				})
				harness.CreateTopics(t, partitions, s.topics[0])
				s.tail = harness.NewTailAt(t, s.level, s.topics...)
				s.commit(100)
				s.finish(p, "a topic created late", 0)
			})
		}
	}
}

// With exactly-once delivery, a topic that stays missing stops the connector after events for other topics were
// delivered. Once the topic exists, the next run delivers the waiting events.
func TestTopicThatStaysAway(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"postgres", inTopic, harness.Plain}).exactlyOnce()
	s.parking()
	s.env["OUTBOXD_ON_REJECT"] = "stop"
	harness.CreateTopics(t, partitions, s.topics[1])
	s.env["OUTBOXD_REJECT_AFTER"] = "15s"
	p := s.startActive()
	s.event("first", 10)
	first := s.committedEvents()[0]
	s.commit(300)
	theirs := 0
	for _, e := range s.committedEvents() {
		if e.Topic == s.topics[1] {
			theirs++
		}
	}
	harness.NewTailAt(t, s.level, s.topics[1]).WaitEvents(t, theirs)
	requireExit(t, p, 4, "event_refused", "unknown_topic", `event \"`+string(first.ID)+`\" of table`, "--create --if-not-exists --topic "+s.topics[0], "wait in the dead-letter topic")
	harness.CreateTopics(t, partitions, s.topics[0])
	s.tail = harness.NewTailAt(t, s.level, s.topics...)
	p = s.startActive()
	s.commit(50)
	s.finish(p, "a topic created after a stop", 0)
}

// A topic that stays missing is a rejection. The connector either exits and prints the command that creates the topic,
// or parks the events until they are released.
func TestUnknownTopicIsRefused(t *testing.T) {
	t.Parallel()
	for _, once := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", once), func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, variant{"postgres", inTopic, harness.Plain})
			if once {
				s.exactlyOnce()
			}
			s.parking()
			s.env["OUTBOXD_ON_REJECT"] = "stop"
			harness.CreateTopics(t, partitions, s.topics[1])
			s.env["OUTBOXD_REJECT_AFTER"] = "1s"
			p := s.startActive()
			s.event("first", 10)
			first := s.committedEvents()[0]
			s.commit(200)
			create := "kafka-topics.sh --bootstrap-server " + s.env["OUTBOXD_KAFKA_BROKERS"] + " --create --if-not-exists --topic " + s.topics[0]
			requireExit(t, p, 4, "event_refused", "unknown_topic", `event \"`+string(first.ID)+`\" of table`, s.topics[0], create)
			s.env["OUTBOXD_ON_REJECT"] = "dead-letter"
			p = s.startActive()
			theirs := 0
			for _, e := range s.committedEvents() {
				if e.Topic == s.topics[1] {
					theirs++
				}
			}
			harness.NewTailAt(t, s.level, s.topics[1]).WaitEvents(t, theirs)
			rest := len(s.committedEvents()) - theirs
			harness.Eventually(t, "the topic is parked as one entry", func() bool {
				list := s.parkedList()
				return len(list) == 1 && list[s.topics[0]] >= rest
			})
			if n, _ := p.Metric("outboxd_events_rejected_total", `reason="unknown_topic"`); n != 1 && !once { // with exactly-once delivery, the previous run parked it
				t.Errorf("%v events rejected, want only the first", n)
			}
			harness.CreateTopics(t, partitions, s.topics[0])
			s.tail = harness.NewTailAt(t, s.level, s.topics...)
			s.run(0, "parked", "release", s.topics[0], "--yes")
			s.commit(50)
			// Events that were delivered after the rejected one are duplicated.
			s.finish(p, "a missing topic parked and released", 2*200+maxDuplicates)
		})
	}
}
