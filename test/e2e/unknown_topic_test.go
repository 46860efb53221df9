package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// An unknown topic's events wait, from the very first one on, and are delivered in order
// when it is made; those of other topics are not held up. Exactly once they wait in the dead-letter topic.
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
				s.finish(p, "a topic that was made late", 0)
			})
		}
	}
}

// Exactly once a topic that stays away ends the run when others have passed. The next one sends all that waited when it is there.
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
	s.finish(p, "a topic that was made after a stop", 0)
}

// A topic that stays away counts as refused: the run ends and names it with the command
// that makes it, or, parked, it waits aside, and is released when it is there.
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
			harness.Eventually(t, "the topic is parked as one", func() bool {
				list := s.parkedList()
				return len(list) == 1 && list[s.topics[0]] >= rest
			})
			if n, _ := p.Metric("outboxd_events_rejected_total", `reason="unknown_topic"`); n != 1 && !once { // which was parked before
				t.Errorf("%v events rejected, want the first alone", n)
			}
			harness.CreateTopics(t, partitions, s.topics[0])
			s.tail = harness.NewTailAt(t, s.level, s.topics...)
			s.run(0, "parked", "release", s.topics[0], "--yes")
			s.commit(50)
			// What had passed the event that was refused came once more.
			s.finish(p, "a topic that was refused and released", 2*200+maxDuplicates)
		})
	}
}
