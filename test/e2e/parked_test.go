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

// parking has the connector park what can't be published, in a topic of the scene's own.
func (s *fixture) parking() string {
	s.t.Helper()
	topic := harness.Unique("dead-letter-")
	harness.DeleteTopicsLater(s.t, topic)
	s.steerable()
	s.env["OUTBOXD_ON_REJECT"], s.env["OUTBOXD_DEAD_LETTER_TOPIC"] = "dead-letter", topic
	return topic
}

// event commits one event of an aggregate, with a payload of about that many bytes.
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

// parkedList gives what the running instance says is parked, as id -> events.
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

// raise has the topics take large records.
func (s *fixture) raise(bytes string) {
	s.t.Helper()
	for _, topic := range s.topics {
		harness.SetTopicConfig(s.t, topic, "max.message.bytes", bytes)
	}
}

// An event that Kafka refuses, the very first one, is kept whole in the dead-letter
// topic, and later events of its aggregate behind it; others flow. That outlives a kill
// and a take-over, and the release sends all of it in order.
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
				harness.Eventually(t, "both are parked", func() bool { return s.parkedList()[entry] == 2 })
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
				harness.Eventually(t, "it waits too", func() bool { return s.parkedList()[entry] >= 3 })
				if out := s.run(0, "parked", "show", entry); !strings.Contains(out, "too_large") || !strings.Contains(out, "waits behind") || strings.Contains(out, "xxxx") {
					t.Errorf("parked show: %s", out)
				}
				if status := p.Status(); status["parked"] == nil {
					t.Errorf("status %v", status)
				}
				s.run(4, "parked", "release", entry, "--yes") // the cause is there still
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
						t.Errorf("a dead letter in partition %d", r.Partition)
					}
				}
			})
		}
	}
}

// What is parked outlives the loss of the place: it is not deleted unasked, and goes on
// with the place that is set.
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
	harness.Eventually(t, "both are parked", func() bool { return s.parkedList()[entry] == 2 })
	p.Stop(t)
	harness.Produce(t, s.checkpointTopic(), s.key("place"), nil)
	requireExit(t, s.start(), 3, "position_lost")
	s.run(2, "checkpoint", "delete", "--yes")
	s.run(0, "checkpoint", "set", "--to", "slot", "--yes")
	s.raise("1000000")
	p = s.startActive()
	s.event("poison", 20)
	harness.Eventually(t, "a later one waits too", func() bool { return s.parkedList()[entry] >= 3 })
	s.run(0, "parked", "release", "--all", "--yes")
	s.finish(p, "place lost while events were parked", maxDuplicates)
}

// A row far beyond every limit, its topic's or our own, is kept whole, in parts, and comes
// out as it went in.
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
				t.Errorf("it is refused for something else than %q: %s", c.refusal, line.Text)
			}
			s.commit(50)
			s.tail.WaitEvents(t, 50)
			entry := s.topics[0] + "/large"
			harness.Eventually(t, "it is parked", func() bool { return s.parkedList()[entry] == 1 })
			p.Stop(t)
			s.raise("70000000")
			p = s.startActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=64MiB")
			s.run(0, "parked", "release", entry, "--yes")
			s.finish(p, fmt.Sprintf("%d MiB in parts", c.bytes>>20), 0)
		})
	}
}

// Refusals at random places, with kills and take-overs in between: nothing is lost,
// nothing is out of order, and exactly once repeats nothing.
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
					go func() { // some are released, one of them by halves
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
			harness.Eventually(t, "all that was committed is sent or parked", func() bool {
				caught, _ := p.Status()["caught_up"].(bool)
				return caught
			})
			s.run(0, "parked", "release", "--all", "--yes")
			s.finish(p, "parked at random", rounds*maxDuplicates)
		})
	}
}

// When nothing is left to fall back on, the run stops: the dead-letter topic refuses, or too much is parked.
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
		t.Errorf("the audit line: %s", line.Text)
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
		t.Errorf("%d events of the aggregate that was dropped", lost)
	}
	report := checker.Check(s.committedEvents(), harness.RecordsAt(t, s.level, s.topics...))
	if report.Missing.Count != 1 {
		t.Errorf("%s, want the dropped one to be missing and no other", report.Summary())
	}
}

// Held because no more may be parked, an instance does what it is told of what is: it
// makes room, goes on, and leaves an audit line.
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
			t.Errorf("the audit line does not hold %q: %s", part, line.Text)
		}
	}
	p.WaitActive(t)
	s.finish(p, "released while held", 53) // what was under way when the first was refused came once more
}

// slowRelease pauses a release for seconds between its batches, so that a late kill still interrupts it.
const slowRelease = "OUTBOXD_KAFKA_LINGER=2s"

// A process that is killed in the middle of a release has sent some of what waits, and
// the next one sends the rest in order, and behind it what is committed meanwhile; exactly
// once nothing comes twice.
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
			harness.Eventually(t, "all of them wait", func() bool { return s.parkedList()[entry] == waiting+1 })
			s.raise("1000000")
			p.Stop(t)
			p = s.startActive(slowRelease)
			c := s.command()
			c.Args = []string{"parked", "release", entry, "--yes"}
			release := harness.Start(t, c)
			s.tail.WaitEvents(t, 2) // the first goes alone, so more are on their way
			p.Kill()
			if code := release.Wait(t); code == 0 {
				t.Error("a release that was cut says that it is done")
			}
			p = s.startActive()
			if left := s.parkedList()[entry]; left == 0 || once && left > waiting { // at least once nothing need be saved yet
				t.Errorf("%d of %d events are left: it was not killed in the middle", left, waiting+1)
			}
			release = harness.Start(t, c)
			harness.Eventually(t, "the rest is released while later ones come", func() bool {
				s.event("poison", 10)
				return !release.Running()
			})
			if code := release.Wait(t); code != 0 {
				t.Errorf("the second release ends with exit code %d", code)
			}
			s.finish(p, "killed in a release", 500+maxDuplicates) // what is sent at once, too
		})
	}
}

// A timestamp that its topic refuses is none of the dead letter's. What is refused for
// good can be left out of the release, and the rest of its aggregate goes on.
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
	at("odd", "'2500-01-01'") // no topic takes it
	at("odd", "now()")
	first := s.committedEvents()[0]
	harness.Eventually(t, "both are parked", func() bool { return s.parkedList()[entry] == 2 })
	at("early", "now() + interval '3 days'") // the broker takes none that is more than an hour ahead
	if line, _ := p.WaitLog(t, early, 0); !strings.Contains(line.Text, "bad_timestamp") || !strings.Contains(line.Text, "kafka server") {
		t.Errorf("it is not parked for the broker's answer: %s", line.Text)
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
		t.Errorf("the audit line: %s", line.Text)
	}
	s.run(0, "parked", "release", early, "--yes")
	at("odd", "now()")
	s.tail.WaitEvents(t, 23)
	p.Stop(t)
	s.requireDelivered("parked for its timestamp", without(s.committedEvents(), []checker.Event{first}), 0)
}

// Many events that their topic does not take, at random places, compressed or not, hold up
// nobody: after the first that tells, each is tried alone, and ends no session.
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
			harness.Eventually(t, "they are parked", func() bool { return len(s.parkedList()) == many })
			if n, _ := p.Metric("outboxd_restarts_total"); n > 3 {
				t.Errorf("%v sessions ended", n)
			}
			warned := 0
			for _, line := range p.Lines() {
				if strings.HasPrefix(line.Msg, "an event is near the limit") {
					warned++
				}
			}
			if warned != 1 {
				t.Errorf("%d warnings of events near the limit for one table", warned)
			}
			s.raise("1000000")
			s.run(0, "parked", "release", "--all", "--yes")
			s.finish(p, "many that were too large", maxDuplicates)
		})
	}
}

// A topic is made at last, and does not take all that has waited for it: what is refused goes
// on waiting when the topic is released, and its aggregate behind it, and all others flow. A
// kill in the middle of that loses nothing and has no aggregate overtaken.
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
				harness.Eventually(t, "the topic is parked as one", func() bool {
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
					t.Errorf("a release that was cut ends with exit code %d", code)
				}
				// Checked before the restart, because an exactly-once connector continues the release by itself.
				if n := len(harness.Records(t, topic)); n >= waiting*(aggregates-2)/aggregates {
					t.Errorf("the kill came after the release: %d records", n)
				}
				p = s.startActive()
				small(aggregates) // of each aggregate some wait still
				requireExit(t, harness.Start(t, c), 4, "event_refused", "too_large", topic+"/a-1", "1 more", "--skip")
				small(aggregates)
				theirs := 0
				for _, e := range s.committedEvents() {
					if key := string(e.Key); key == "a-1" || key == "a-2" {
						theirs++
					}
				}
				harness.Eventually(t, "two aggregates wait, and no other", func() bool {
					list := s.parkedList()
					return len(list) == 2 && list[topic+"/a-1"] > 0 && list[topic+"/a-2"] > 0
				})
				s.tail.WaitEvents(t, len(s.committedEvents())-theirs)
				s.raise("1000000")
				s.run(0, "parked", "release", "--all", "--yes")
				small(aggregates)
				s.finish(p, "a topic that did not take all", 2*(500+maxDuplicates)) // what is sent at once, too; one is refused among others, and one kill
			})
		}
	}
}
