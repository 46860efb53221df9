package e2e

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Kafka rejects the very first event. It is parked in the dead-letter topic, followed by the later events of its
// aggregate, while other aggregates continue. The parked state survives a kill and a takeover, and the release
// publishes everything in order.
//
//test:tier core=postgres brokers
func TestRejectedEventIsParkedAndReleased(t *testing.T) {
	t.Parallel()
	for _, v := range []variant{{"postgres", inTopic, harness.Plain}, on("postgres"), {"mysql", inTopic, harness.Plain}} {
		for _, exactlyOnce := range []bool{false, true} {
			if exactlyOnce && v.store == inFile {
				continue
			}
			t.Run(fmt.Sprintf("%s/%s/exactly once %t", v.service, v.store, exactlyOnce), func(t *testing.T) {
				t.Parallel()
				f := newFixture(t, v).smallWindow()
				if exactlyOnce {
					f.exactlyOnce()
				}
				deadLetterTopic := f.withDeadLetter()
				f.withLimitedTopics()
				p := f.startActive()
				f.commitEvent("poison", 30000)
				f.commitEvent("poison", 10)
				f.commit(200)
				f.tail.WaitEvents(t, 200)
				entry := f.topics[0] + "/poison"
				harness.Eventually(t, "both events are parked", func() bool { return f.parkedList()[entry] == 2 })
				for name, want := range map[string]float64{"outboxd_parked_events": 2, "outboxd_parked_aggregates": 1, "outboxd_events_dead_lettered_total": 2, "outboxd_events_rejected_total": 1} {
					if n, _ := p.Metric(name); n != want {
						t.Errorf("%s is %v, want %v", name, n, want)
					}
				}
				p.Kill()
				p = f.startActive()
				f.commitEvent("poison", 20)
				f.commit(100)
				f.tail.WaitEvents(t, 300)
				harness.Eventually(t, "the later event is parked too", func() bool { return f.parkedList()[entry] >= 3 })
				if out := f.run(0, "parked", "show", entry); !strings.Contains(out, "too_large") || !strings.Contains(out, "waiting for") || strings.Contains(out, "xxxx") {
					t.Errorf("parked show: %s", out)
				}
				if status := p.Status(); status["parked"] == nil {
					t.Errorf("status %v", status)
				}
				f.run(4, "parked", "release", entry, "--yes") // the topic still rejects the event
				p.WaitActive(t)
				f.setSizeLimit("1000000")
				other := f.start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
				f.waitState(other, "standby")
				p.Kill()
				other.WaitActive(t)
				f.env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(other.HTTP, "http://")
				if out := f.run(0, "parked", "release", "--all", "--yes", "--reason", "limit raised"); !strings.Contains(out, "3 events released") && !strings.Contains(out, "4 events released") && !strings.Contains(out, "5 events released") {
					t.Errorf("release: %s", out)
				}
				f.commitEvent("poison", 30)
				if n, _ := other.Metric("outboxd_parked_events"); n != 0 || len(f.parkedList()) != 0 {
					t.Errorf("parked: %v events, %v", n, f.parkedList())
				}
				f.finish(other, "parked and released", maxDuplicates)
				for _, r := range harness.RecordsAt(t, f.level, deadLetterTopic) {
					if r.Partition != 0 {
						t.Errorf("a dead letter is in partition %d, want 0", r.Partition)
					}
				}
			})
		}
	}
}

// Parking waits for each acknowledgement, so spacing its requests would only hold up the stream. A stop does not linger either.
func TestParkingIsNotSlowedByLinger(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withName()
	f.withDeadLetter()
	f.withLimitedTopics()
	p := f.startActive("OUTBOXD_KAFKA_LINGER=1h")
	const aggregates = 40
	for i := range aggregates {
		f.commitEvent(fmt.Sprint("poison-", i), 30000)
	}
	harness.Eventually(t, "the aggregates are parked", func() bool { return len(f.parkedList()) >= aggregates-1 }) // the last may linger
	p.Stop(t)
}

// Parked events survive a lost position: checkpoint delete refuses to drop them, and checkpoint set keeps them.
func TestParkedEventsSurviveLostPosition(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withName().smallWindow()
	f.withDeadLetter()
	f.withLimitedTopics()
	p := f.startActive()
	f.commitEvent("poison", 30000)
	f.commitEvent("poison", 10)
	f.commit(50)
	f.tail.WaitEvents(t, 50)
	entry := f.topics[0] + "/poison"
	harness.Eventually(t, "both events are parked", func() bool { return f.parkedList()[entry] == 2 })
	p.Stop(t)
	harness.Produce(t, f.checkpointTopic(), f.recordKey("place"), nil)
	requireExit(t, f.start(), 3, "position_lost")
	f.run(2, "checkpoint", "delete", "--yes")
	f.run(0, "checkpoint", "set", "--to", "slot", "--yes")
	f.setSizeLimit("1000000")
	p = f.startActive()
	f.commitEvent("poison", 20)
	harness.Eventually(t, "the later event is parked too", func() bool { return f.parkedList()[entry] >= 3 })
	f.run(0, "parked", "release", "--all", "--yes")
	f.finish(p, "position lost while events were parked", maxDuplicates)
}

// An event far above the topic's or the connector's size limit is parked in chunks and released unchanged.
func TestHugeEventIsParkedInChunks(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		service   string
		bytes     int
		settings  []string
		rejection string
	}{
		{"postgres", 12 << 20, []string{"OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=64MiB", "OUTBOXD_KAFKA_COMPRESSION=none"}, "the record is 12 MiB"}, // the topic's limit may not be known yet
		{"mysql", 50 << 20, nil, "the record is 50 MiB; the limit is 1 MiB"},
	} {
		t.Run(c.service, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, c.service)
			f := newFixture(t, variant{c.service, inTopic, harness.Plain})
			f.withDeadLetter()
			f.withTopics()
			p := f.startActive(c.settings...)
			f.commitEvent("large", c.bytes)
			if line, _ := p.WaitLog(t, "parked a rejected event", 0); !strings.Contains(line.Text, c.rejection) {
				t.Errorf("the rejection does not contain %q: %s", c.rejection, line.Text)
			}
			f.commit(50)
			f.tail.WaitEvents(t, 50)
			entry := f.topics[0] + "/large"
			harness.Eventually(t, "the event is parked", func() bool { return f.parkedList()[entry] == 1 })
			p.Stop(t)
			f.setSizeLimit("70000000")
			p = f.startActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=64MiB")
			f.run(0, "parked", "release", entry, "--yes")
			f.finish(p, fmt.Sprintf("%d MiB in parts", c.bytes>>20), 0)
		})
	}
}

// Events are rejected at random, between kills and takeovers. Nothing is lost or reordered, and exactly-once delivery
// has no duplicates.
//
//test:tier race
func TestParkingSurvivesRandomCrashes(t *testing.T) {
	t.Parallel()
	rounds := harness.Repetitions(2, 40)
	for _, c := range []struct {
		service     string
		exactlyOnce bool
	}{{"postgres", false}, {"mysql", false}, {"postgres", true}, {"mariadb", true}} {
		service, exactlyOnce := c.service, c.exactlyOnce
		t.Run(fmt.Sprintf("%s, exactly once %t", service, exactlyOnce), func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, variant{service, inTopic, harness.Plain}).smallWindow()
			if exactlyOnce {
				f.exactlyOnce()
			}
			f.withDeadLetter()
			f.withLimitedTopics()
			f.env["OUTBOXD_CHECKPOINT_INTERVAL"] = "200ms"
			p := f.startActive()
			for round := range rounds {
				load := f.startLoad(200)
				for range 5 {
					aggregate := fmt.Sprintf("random-%d", rand.IntN(4))
					f.commitEvent(aggregate, 30000*rand.IntN(2)+10)
					f.waitRecords(20)
				}
				if round%2 == 0 { // a standby takes over
					other := f.start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
					f.waitState(other, "standby")
					p.Kill()
					other.WaitActive(t)
					p = other
					f.env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(other.HTTP, "http://")
				} else {
					f.setSizeLimit("1000000")
					list := f.parkedList()
					done := make(chan struct{})
					go func() { // the kill interrupts this release
						defer close(done)
						c := f.command()
						c.Args = []string{"parked", "release", "--all", "--yes"}
						harness.Start(t, c).Wait(t)
					}()
					if len(list) > 0 {
						f.waitRecords(1)
					}
					p.Kill()
					<-done
					f.setSizeLimit("20000")
					p = f.startActive()
				}
				f.stopLoad(load)
			}
			f.setSizeLimit("1000000")
			harness.Eventually(t, "every committed event is delivered or parked", func() bool {
				caught, _ := p.Status()["caught_up"].(bool)
				return caught
			})
			f.run(0, "parked", "release", "--all", "--yes")
			f.finish(p, "parked at random", rounds*maxDuplicates)
		})
	}
}

// The connector stops if the dead-letter topic rejects an event or OUTBOXD_PARK_MAX is reached. Dropping an entry loses
// only its parked events.
func TestStopsWhenParkingIsImpossible(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	deadLetterTopic := f.withDeadLetter()
	harness.CreateTopic(t, deadLetterTopic, 1, map[string]string{"max.message.bytes": "1000"})
	f.withLimitedTopics()
	p := f.startActive()
	f.commitEvent("poison", 30000)
	requireExit(t, p, 4, "event_refused", "dead-letter topic rejected", "poison")
	harness.SetTopicConfig(t, deadLetterTopic, "max.message.bytes", "1000000")
	p = f.startActive("OUTBOXD_PARK_MAX=1")
	f.commitEvent("other", 30000)
	requireExit(t, p, 4, "event_refused", "OUTBOXD_PARK_MAX")
	p = f.startActive()
	f.commit(20)
	f.tail.WaitEvents(t, 20)
	f.run(2, "parked", "drop", f.topics[0]+"/other", "--yes")
	f.run(0, "parked", "drop", f.topics[0]+"/other", "--yes", "--reason", "made by mistake")
	if line, _ := p.WaitLog(t, `"audit"`, 0); !strings.Contains(line.Text, "parked drop") || !strings.Contains(line.Text, "made by mistake") {
		t.Errorf("unexpected audit line: %s", line.Text)
	}
	f.commitEvent("other", 10)
	f.tail.WaitEvents(t, 21)
	if list := f.parkedList(); len(list) != 1 || list[f.topics[0]+"/poison"] != 1 {
		t.Errorf("parked: %v", list)
	}
	f.setSizeLimit("1000000")
	f.run(0, "parked", "release", "--all", "--yes")
	p.Stop(t)
	lost := 0
	for _, e := range f.committedEvents() {
		if string(e.Key) == "other" {
			lost++
		}
	}
	if lost != 2 {
		t.Errorf("the dropped aggregate has %d events, want 2", lost)
	}
	report := checker.Check(f.committedEvents(), harness.RecordsAt(t, f.level, f.topics...))
	if report.Missing.Count != 1 {
		t.Errorf("%s, want only the dropped event to be missing", report.Summary())
	}
}

// An event with a timestamp that its topic rejects can still be parked. An event that can never be published can be
// skipped during the release, and the rest of its aggregate follows.
func TestEventWithBadTimestampIsParked(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withTopics()
	f.withDeadLetter()
	f.env["OUTBOXD_COLUMN_TIMESTAMP"] = "created_at"
	p := f.startActive()
	insertAt := func(aggregate, when string) {
		f.nextSeq++
		f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('" + f.types[0] + "', '" + aggregate + "', 'made', jsonb_build_object('seq', " + fmt.Sprint(f.nextSeq) + "), " + when + ")")
	}
	entry, early := f.topics[0]+"/odd", f.topics[0]+"/early"
	insertAt("odd", "'2500-01-01'") // no topic accepts this
	insertAt("odd", "now()")
	first := f.committedEvents()[0]
	harness.Eventually(t, "both events are parked", func() bool { return f.parkedList()[entry] == 2 })
	insertAt("early", "now() + interval '3 days'") // the broker rejects timestamps more than an hour ahead
	if line, _ := p.WaitLog(t, early, 0); !strings.Contains(line.Text, "bad_timestamp") || !strings.Contains(line.Text, "kafka server") {
		t.Errorf("the event was not parked because of the broker's response: %s", line.Text)
	}
	f.commit(20)
	f.tail.WaitEvents(t, 20)
	for _, topic := range f.topics {
		harness.SetTopicConfig(t, topic, "message.timestamp.after.max.ms", "604800000")
	}
	f.run(4, "parked", "release", entry, "--yes")
	f.run(2, "parked", "release", entry, "--yes", "--skip", string(first.ID))
	f.run(0, "parked", "release", entry, "--yes", "--skip", string(first.ID), "--reason", "a typo")
	if line, _ := p.WaitLog(t, `"audit"`, 0); !strings.Contains(line.Text, "1 events sent") || !strings.Contains(line.Text, "skipped") {
		t.Errorf("unexpected audit line: %s", line.Text)
	}
	f.run(0, "parked", "release", early, "--yes")
	insertAt("odd", "now()")
	f.tail.WaitEvents(t, 23)
	p.Stop(t)
	f.requireDelivered("parked for its timestamp", without(f.committedEvents(), []checker.Event{first}), 0)
}

// Many oversized events, compressed or not, do not delay the others. After the first rejection each is sent alone, so
// it does not restart the session.
func TestManyOversizedEventsCauseFewRestarts(t *testing.T) {
	t.Parallel()
	const many = 40
	for _, exactlyOnce := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", exactlyOnce), func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
			if exactlyOnce {
				f.exactlyOnce()
			}
			f.withDeadLetter()
			f.withLimitedTopics()
			if exactlyOnce {
				f.env["OUTBOXD_KAFKA_COMPRESSION"] = "lz4"
			}
			p := f.startActive()
			small := 0
			for left := many; left > 0; {
				n := min(left, 1+rand.IntN(10))
				f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) SELECT '" + f.types[0] + "', 'large-' || n, 'made', jsonb_build_object('seq', n, 'fill', (SELECT string_agg(md5(random()::text || n || i), '') FROM generate_series(1, 1500) i))" +
					fmt.Sprintf(" FROM generate_series(%d, %d) n", left-n+1, left))
				f.commit(25)
				left, small = left-n, small+25
			}
			f.tail.WaitEvents(t, small)
			harness.Eventually(t, "all oversized events are parked", func() bool { return len(f.parkedList()) == many })
			if n, _ := p.Metric("outboxd_restarts_total"); n > 3 {
				t.Errorf("%v restarts, want at most 3", n)
			}
			warned := 0
			for _, line := range p.Lines() {
				if strings.HasPrefix(line.Msg, "an event is near or above the size limit") {
					warned++
				}
			}
			if warned != 1 {
				t.Errorf("%d size warnings for one table, want 1", warned)
			}
			f.setSizeLimit("1000000")
			f.run(0, "parked", "release", "--all", "--yes")
			f.finish(p, "many oversized events", maxDuplicates)
		})
	}
}
