package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// withDeadLetter makes the connector park rejected events in a new dead-letter topic, and returns the topic's name.
func (s *fixture) parking() string {
	s.t.Helper()
	topic := harness.Unique("dead-letter-")
	harness.DeleteTopicsLater(s.t, topic)
	s.steerable()
	s.env["OUTBOXD_ON_REJECT"], s.env["OUTBOXD_DEAD_LETTER_TOPIC"] = "dead-letter", topic
	return topic
}

// commitEvent commits one event for an aggregate, with a payload of about the given size.
func (s *fixture) event(aggregate string, bytes int) {
	s.t.Helper()
	s.nextSeq++
	object := "jsonb_build_object"
	if !s.isPostgres() {
		object = "JSON_OBJECT"
	}
	payload := fmt.Sprintf("%s('seq', %d, 'fill', repeat('x', %d))", object, s.nextSeq, bytes)
	s.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + s.types[0] + "', '" + aggregate + "', 'made', " + payload + ")")
}

// parkedList returns the number of parked events for each entry that the running instance lists.
func (s *fixture) parkedList() map[string]int {
	s.t.Helper()
	var list []struct {
		ID     string `json:"id"`
		Events int    `json:"events"`
	}
	if err := json.Unmarshal([]byte(s.run(0, "parked", "list", "--json")), &list); err != nil {
		s.t.Fatal(err)
	}
	parked := map[string]int{}
	for _, e := range list {
		parked[e.ID] = e.Events
	}
	return parked
}

// setSizeLimit sets max.message.bytes on the event topics.
func (s *fixture) raise(bytes string) {
	s.t.Helper()
	for _, topic := range s.topics {
		harness.SetTopicConfig(s.t, topic, "max.message.bytes", bytes)
	}
}

// Kafka rejects the very first event. It is parked in the dead-letter topic, followed by the later events of its
// aggregate, while other aggregates continue. The parked state survives a kill and a takeover, and the release
// publishes everything in order.
func TestParkedAndReleased(t *testing.T) {
	t.Parallel()
	for _, at := range []variant{{"postgres", inTopic, harness.Plain}, on("postgres"), {"mysql", inTopic, harness.Plain}} {
		for _, once := range []bool{false, true} {
			if once && at.store == inFile {
				continue
			}
			t.Run(fmt.Sprintf("%s/%s/exactly once %t", at.service, at.store, once), func(t *testing.T) {
				t.Parallel()
				s := newFixture(t, at).smallWindow()
				if once {
					s.exactlyOnce()
				}
				dead := s.parking()
				s.limited()
				p := s.startActive()
				s.event("poison", 30000)
				s.event("poison", 10)
				s.commit(200)
				s.tail.WaitEvents(t, 200)
				entry := s.topics[0] + "/poison"
				harness.Eventually(t, "both events are parked", func() bool { return s.parkedList()[entry] == 2 })
				for name, want := range map[string]float64{"outboxd_parked_events": 2, "outboxd_parked_aggregates": 1, "outboxd_events_dead_lettered_total": 2, "outboxd_events_rejected_total": 1} {
					if n, _ := p.Metric(name); n != want {
						t.Errorf("%s is %v, want %v", name, n, want)
					}
				}
				p.Kill()
				p = s.startActive()
				s.event("poison", 20)
				s.commit(100)
				s.tail.WaitEvents(t, 300)
				harness.Eventually(t, "the later event is parked too", func() bool { return s.parkedList()[entry] >= 3 })
				if out := s.run(0, "parked", "show", entry); !strings.Contains(out, "too_large") || !strings.Contains(out, "waits behind") || strings.Contains(out, "xxxx") {
					t.Errorf("parked show: %s", out)
				}
				if status := p.Status(); status["parked"] == nil {
					t.Errorf("status %v", status)
				}
				s.run(4, "parked", "release", entry, "--yes") // the topic still rejects the event
				p.WaitActive(t)
				s.raise("1000000")
				other := s.start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
				s.inState(other, "standby")
				p.Kill()
				other.WaitActive(t)
				s.env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(other.HTTP, "http://")
				if out := s.run(0, "parked", "release", "--all", "--yes", "--reason", "limit raised"); !strings.Contains(out, "3 events sent") && !strings.Contains(out, "4 events sent") && !strings.Contains(out, "5 events sent") {
					t.Errorf("release: %s", out)
				}
				s.event("poison", 30)
				if n, _ := other.Metric("outboxd_parked_events"); n != 0 || len(s.parkedList()) != 0 {
					t.Errorf("parked: %v events, %v", n, s.parkedList())
				}
				s.finish(other, "parked and released", maxDuplicates)
				for _, r := range harness.RecordsAt(t, s.level, dead) {
					if r.Partition != 0 {
						t.Errorf("a dead letter is in partition %d, want 0", r.Partition)
					}
				}
			})
		}
	}
}

// Parked events survive a lost position: checkpoint delete refuses to drop them, and checkpoint set keeps them.
func TestParkedOutlivesALostPlace(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"postgres", inTopic, harness.Plain}).named().smallWindow()
	s.parking()
	s.limited()
	p := s.startActive()
	s.event("poison", 30000)
	s.event("poison", 10)
	s.commit(50)
	s.tail.WaitEvents(t, 50)
	entry := s.topics[0] + "/poison"
	harness.Eventually(t, "both events are parked", func() bool { return s.parkedList()[entry] == 2 })
	p.Stop(t)
	harness.Produce(t, s.checkpointTopic(), s.key("place"), nil)
	requireExit(t, s.start(), 3, "position_lost")
	s.run(2, "checkpoint", "delete", "--yes")
	s.run(0, "checkpoint", "set", "--to", "slot", "--yes")
	s.raise("1000000")
	p = s.startActive()
	s.event("poison", 20)
	harness.Eventually(t, "the later event is parked too", func() bool { return s.parkedList()[entry] >= 3 })
	s.run(0, "parked", "release", "--all", "--yes")
	s.finish(p, "position lost while events were parked", maxDuplicates)
}

// An event far above the topic's or the connector's size limit is parked in chunks and released unchanged.
func TestParkedInParts(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		service  string
		bytes    int
		settings []string
		refusal  string
	}{
		{"postgres", 12 << 20, []string{"OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=64MiB", "OUTBOXD_KAFKA_COMPRESSION=none"}, "the broker takes no record of 12"},
		{"mysql", 50 << 20, nil, "the limit is 1048576"},
	} {
		t.Run(c.service, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, c.service)
			s := newFixture(t, variant{c.service, inTopic, harness.Plain})
			s.parking()
			s.withTopics()
			p := s.startActive(c.settings...)
			s.event("large", c.bytes)
			if line, _ := p.WaitLog(t, "and is parked", 0); !strings.Contains(line.Text, c.refusal) {
				t.Errorf("the rejection does not contain %q: %s", c.refusal, line.Text)
			}
			s.commit(50)
			s.tail.WaitEvents(t, 50)
			entry := s.topics[0] + "/large"
			harness.Eventually(t, "the event is parked", func() bool { return s.parkedList()[entry] == 1 })
			p.Stop(t)
			s.raise("70000000")
			p = s.startActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=64MiB")
			s.run(0, "parked", "release", entry, "--yes")
			s.finish(p, fmt.Sprintf("%d MiB in parts", c.bytes>>20), 0)
		})
	}
}

// Events are rejected at random, between kills and takeovers. Nothing is lost or reordered, and exactly-once delivery
// has no duplicates.
func TestParkedAtRandom(t *testing.T) {
	t.Parallel()
	rounds := harness.Repetitions(2, 40)
	for _, c := range []struct {
		service string
		once    bool
	}{{"postgres", false}, {"mysql", false}, {"postgres", true}, {"mariadb", true}} {
		service, once := c.service, c.once
		t.Run(fmt.Sprintf("%s, exactly once %t", service, once), func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, variant{service, inTopic, harness.Plain}).smallWindow()
			if once {
				s.exactlyOnce()
			}
			s.parking()
			s.limited()
			s.env["OUTBOXD_CHECKPOINT_INTERVAL"] = "200ms"
			p := s.startActive()
			for round := range rounds {
				load := s.startLoad(200)
				for range 5 {
					aggregate := fmt.Sprintf("random-%d", rand.IntN(4))
					s.event(aggregate, 30000*rand.IntN(2)+10)
					s.waitRecords(20)
				}
				if round%2 == 0 { // a standby takes over
					other := s.start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
					s.inState(other, "standby")
					p.Kill()
					other.WaitActive(t)
					p = other
					s.env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(other.HTTP, "http://")
				} else {
					s.raise("1000000")
					list := s.parkedList()
					done := make(chan struct{})
					go func() { // the kill interrupts this release
						defer close(done)
						c := s.command()
						c.Args = []string{"parked", "release", "--all", "--yes"}
						harness.Start(t, c).Wait(t)
					}()
					if len(list) > 0 {
						s.waitRecords(1)
					}
					p.Kill()
					<-done
					s.raise("20000")
					p = s.startActive()
				}
				s.stopLoad(load)
			}
			s.raise("1000000")
			harness.Eventually(t, "every committed event is delivered or parked", func() bool {
				caught, _ := p.Status()["caught_up"].(bool)
				return caught
			})
			s.run(0, "parked", "release", "--all", "--yes")
			s.finish(p, "parked at random", rounds*maxDuplicates)
		})
	}
}

// The connector stops if the dead-letter topic rejects an event or OUTBOXD_PARK_MAX is reached. Dropping an entry loses
// only its parked events.
func TestParkingStops(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	dead := s.parking()
	harness.CreateTopic(t, dead, 1, map[string]string{"max.message.bytes": "1000"})
	s.limited()
	p := s.startActive()
	s.event("poison", 30000)
	requireExit(t, p, 4, "event_refused", "dead-letter topic refuses", "poison")
	harness.SetTopicConfig(t, dead, "max.message.bytes", "1000000")
	p = s.startActive("OUTBOXD_PARK_MAX=1")
	s.event("other", 30000)
	requireExit(t, p, 4, "event_refused", "OUTBOXD_PARK_MAX")
	p = s.startActive()
	s.commit(20)
	s.tail.WaitEvents(t, 20)
	s.run(2, "parked", "drop", s.topics[0]+"/other", "--yes")
	s.run(0, "parked", "drop", s.topics[0]+"/other", "--yes", "--reason", "made by mistake")
	if line, _ := p.WaitLog(t, `"audit"`, 0); !strings.Contains(line.Text, "parked drop") || !strings.Contains(line.Text, "made by mistake") {
		t.Errorf("unexpected audit line: %s", line.Text)
	}
	s.event("other", 10)
	s.tail.WaitEvents(t, 21)
	if list := s.parkedList(); len(list) != 1 || list[s.topics[0]+"/poison"] != 1 {
		t.Errorf("parked: %v", list)
	}
	s.raise("1000000")
	s.run(0, "parked", "release", "--all", "--yes")
	p.Stop(t)
	lost := 0
	for _, e := range s.committedEvents() {
		if string(e.Key) == "other" {
			lost++
		}
	}
	if lost != 2 {
		t.Errorf("the dropped aggregate has %d events, want 2", lost)
	}
	report := checker.Check(s.committedEvents(), harness.RecordsAt(t, s.level, s.topics...))
	if report.Missing.Count != 1 {
		t.Errorf("%s, want only the dropped event to be missing", report.Summary())
	}
}

// An instance that is held at OUTBOXD_PARK_MAX still accepts a release. It writes an audit line and continues.
func TestReleaseWhileHeld(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	s.parking()
	s.limited()
	s.env["OUTBOXD_PARK_MAX"], s.env["OUTBOXD_ON_STOP"] = "1", "hold"
	p := s.startActive()
	s.event("poison", 30000)
	s.event("poison", 10)
	s.event("other", 30000)
	s.commit(50)
	s.inState(p, "held")
	if list := s.parkedList(); len(list) != 1 || list[s.topics[0]+"/poison"] != 2 {
		t.Errorf("parked: %v", list)
	}
	s.run(2, "parked", "release", "orders/nothing", "--yes")
	s.raise("1000000")
	s.run(0, "parked", "release", s.topics[0]+"/poison", "--yes", "--reason", "limit raised")
	line, _ := p.WaitLog(t, `"audit"`, 0)
	for _, part := range []string{"parked release", s.topics[0] + "/poison", "2 events sent", "limit raised"} {
		if !strings.Contains(line.Text, part) {
			t.Errorf("the audit line does not contain %q: %s", part, line.Text)
		}
	}
	p.WaitActive(t)
	s.finish(p, "released while held", 53) // events in flight at the first rejection are duplicated
}

// slowRelease pauses a release for seconds between its batches, so that a late kill still interrupts it.
const slowRelease = "OUTBOXD_KAFKA_LINGER=2s"

// After a kill in the middle of a release, the next process releases the remaining events in order, followed by those
// committed in the meantime. Exactly-once delivery has no duplicates.
func TestKilledInARelease(t *testing.T) {
	t.Parallel()
	const waiting, each = 3000, 100
	for _, once := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", once), func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, variant{"postgres", inTopic, harness.Plain}).smallWindow()
			if once {
				s.exactlyOnce()
			}
			s.parking()
			s.limited()
			p := s.startActive()
			s.event("poison", 30000)
			for range waiting / each {
				s.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) SELECT '" + s.types[0] + "', 'poison', 'made', jsonb_build_object('seq', n) FROM generate_series(" + fmt.Sprint(s.nextSeq+1) + ", " + fmt.Sprint(s.nextSeq+each) + ") n")
				s.nextSeq += each
			}
			entry := s.topics[0] + "/poison"
			harness.Eventually(t, "all events are parked", func() bool { return s.parkedList()[entry] == waiting+1 })
			s.raise("1000000")
			p.Stop(t)
			p = s.startActive(slowRelease)
			c := s.command()
			c.Args = []string{"parked", "release", entry, "--yes"}
			release := harness.Start(t, c)
			s.tail.WaitEvents(t, 2) // the first event is sent alone, so the second shows that a batch is in flight
			p.Kill()
			if code := release.Wait(t); code == 0 {
				t.Error("an interrupted release exited with code 0")
			}
			p = s.startActive()
			if left := s.parkedList()[entry]; left == 0 || once && left > waiting { // with at-least-once delivery, no progress may have been saved yet
				t.Errorf("%d of %d events are still parked: the kill missed the release", left, waiting+1)
			}
			release = harness.Start(t, c)
			harness.Eventually(t, "the release finishes while new events arrive", func() bool {
				s.event("poison", 10)
				return !release.Running()
			})
			if code := release.Wait(t); code != 0 {
				t.Errorf("the second release exited with code %d", code)
			}
			s.finish(p, "killed in a release", 500+maxDuplicates) // plus one release batch
		})
	}
}

// An event with a timestamp that its topic rejects can still be parked. An event that can never be published can be
// skipped during the release, and the rest of its aggregate follows.
func TestParkedForItsTimestamp(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withTopics()
	s.parking()
	s.env["OUTBOXD_COLUMN_TIMESTAMP"] = "created_at"
	p := s.startActive()
	at := func(aggregate, when string) {
		s.nextSeq++
		s.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('" + s.types[0] + "', '" + aggregate + "', 'made', jsonb_build_object('seq', " + fmt.Sprint(s.nextSeq) + "), " + when + ")")
	}
	entry, early := s.topics[0]+"/odd", s.topics[0]+"/early"
	at("odd", "'2500-01-01'") // no topic accepts this
	at("odd", "now()")
	first := s.committedEvents()[0]
	harness.Eventually(t, "both events are parked", func() bool { return s.parkedList()[entry] == 2 })
	at("early", "now() + interval '3 days'") // the broker rejects timestamps more than an hour ahead
	if line, _ := p.WaitLog(t, early, 0); !strings.Contains(line.Text, "bad_timestamp") || !strings.Contains(line.Text, "kafka server") {
		t.Errorf("the event was not parked because of the broker's response: %s", line.Text)
	}
	s.commit(20)
	s.tail.WaitEvents(t, 20)
	for _, topic := range s.topics {
		harness.SetTopicConfig(t, topic, "message.timestamp.after.max.ms", "604800000")
	}
	s.run(4, "parked", "release", entry, "--yes")
	s.run(2, "parked", "release", entry, "--yes", "--skip", string(first.ID))
	s.run(0, "parked", "release", entry, "--yes", "--skip", string(first.ID), "--reason", "a typo")
	if line, _ := p.WaitLog(t, `"audit"`, 0); !strings.Contains(line.Text, "1 events sent") || !strings.Contains(line.Text, "left out") {
		t.Errorf("unexpected audit line: %s", line.Text)
	}
	s.run(0, "parked", "release", early, "--yes")
	at("odd", "now()")
	s.tail.WaitEvents(t, 23)
	p.Stop(t)
	s.requireDelivered("parked for its timestamp", without(s.committedEvents(), []checker.Event{first}), 0)
}

// Many oversized events, compressed or not, do not delay the others. After the first rejection each is sent alone, so
// it does not restart the session.
func TestManyTooLarge(t *testing.T) {
	t.Parallel()
	const many = 40
	for _, once := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", once), func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, variant{"postgres", inTopic, harness.Plain})
			if once {
				s.exactlyOnce()
			}
			s.parking()
			s.limited()
			if once {
				s.env["OUTBOXD_KAFKA_COMPRESSION"] = "lz4"
			}
			p := s.startActive()
			small := 0
			for left := many; left > 0; {
				n := min(left, 1+rand.IntN(10))
				s.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) SELECT '" + s.types[0] + "', 'large-' || n, 'made'," +
					" jsonb_build_object('seq', n, 'fill', (SELECT string_agg(md5(random()::text || n || i), '') FROM generate_series(1, 1500) i))" +
					fmt.Sprintf(" FROM generate_series(%d, %d) n", left-n+1, left))
				s.commit(25)
				left, small = left-n, small+25
			}
			s.tail.WaitEvents(t, small)
			harness.Eventually(t, "all oversized events are parked", func() bool { return len(s.parkedList()) == many })
			if n, _ := p.Metric("outboxd_restarts_total"); n > 3 {
				t.Errorf("%v restarts, want at most 3", n)
			}
			warned := 0
			for _, line := range p.Lines() {
				if strings.HasPrefix(line.Msg, "an event is near the limit") {
					warned++
				}
			}
			if warned != 1 {
				t.Errorf("%d size warnings for one table, want 1", warned)
			}
			s.raise("1000000")
			s.run(0, "parked", "release", "--all", "--yes")
			s.finish(p, "many oversized events", maxDuplicates)
		})
	}
}

// A missing topic is finally created, but rejects some of the events parked for it. Releasing the topic keeps those
// events and the rest of their aggregates parked, and publishes all others. A kill during the release loses and
// reorders nothing.
func TestReleaseOfATopicThatTakesNotAll(t *testing.T) {
	t.Parallel()
	const waiting, aggregates = 4000, 40
	for _, at := range []variant{{"postgres", inTopic, harness.Plain}, on("mysql")} {
		for _, once := range []bool{false, true} {
			if once && !at.isPostgres() {
				continue
			}
			t.Run(fmt.Sprintf("%s/exactly once %t", at.service, once), func(t *testing.T) {
				t.Parallel()
				s := newFixture(t, at).smallWindow()
				if once {
					s.exactlyOnce()
				}
				s.parking()
				s.env["OUTBOXD_REJECT_AFTER"], s.env["OUTBOXD_KAFKA_COMPRESSION"] = "1s", "none"
				p := s.startActive()
				small := func(n int) {
					values := make([]string, n)
					for i := range values {
						s.nextSeq++
						values[i] = fmt.Sprintf(`('%s', 'a-%d', 'made', '{"seq": %d}')`, s.types[0], s.nextSeq%aggregates, s.nextSeq)
					}
					s.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(values, ", "))
				}
				for range 4 {
					small(waiting / 8)
					s.event("a-1", 30000)
					small(waiting / 8)
					s.event("a-2", 30000)
				}
				topic := s.topics[0]
				harness.Eventually(t, "the topic is parked as one entry", func() bool {
					list := s.parkedList()
					return len(list) == 1 && list[topic] >= s.nextSeq
				})
				p.Stop(t)
				p = s.startActive(slowRelease)
				s.limited()
				c := s.command()
				c.Args = []string{"parked", "release", topic, "--yes"}
				release := harness.Start(t, c)
				s.tail.WaitEvents(t, 2)
				p.Kill()
				if code := release.Wait(t); code != 1 {
					t.Errorf("an interrupted release exited with code %d, want 1", code)
				}
				// Checked before the restart, because an exactly-once connector continues the release by itself.
				if n := len(harness.Records(t, topic)); n >= waiting*(aggregates-2)/aggregates {
					t.Errorf("the kill came after the release: %d records", n)
				}
				p = s.startActive()
				small(aggregates) // every aggregate still has parked events
				requireExit(t, harness.Start(t, c), 4, "event_refused", "too_large", topic+"/a-1", "1 more", "--skip")
				small(aggregates)
				theirs := 0
				for _, e := range s.committedEvents() {
					if key := string(e.Key); key == "a-1" || key == "a-2" {
						theirs++
					}
				}
				harness.Eventually(t, "exactly two aggregates remain parked", func() bool {
					list := s.parkedList()
					return len(list) == 2 && list[topic+"/a-1"] > 0 && list[topic+"/a-2"] > 0
				})
				s.tail.WaitEvents(t, len(s.committedEvents())-theirs)
				s.raise("1000000")
				s.run(0, "parked", "release", "--all", "--yes")
				small(aggregates)
				s.finish(p, "a topic that rejected some released events", 2*(500+maxDuplicates)) // the rejection and the kill can each duplicate a release batch too
			})
		}
	}
}
