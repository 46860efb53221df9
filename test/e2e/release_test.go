package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// An instance that is held at OUTBOXD_PARK_MAX still accepts a release. It writes an audit line and continues.
func TestReleaseWorksWhileHeld(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	f.withDeadLetter()
	f.withLimitedTopics()
	f.env["OUTBOXD_PARK_MAX"], f.env["OUTBOXD_ON_STOP"] = "1", "hold"
	p := f.startActive()
	f.commitEvent("poison", 30000)
	f.commitEvent("poison", 10)
	f.commitEvent("other", 30000)
	f.commit(50)
	f.waitState(p, "held")
	if list := f.parkedList(); len(list) != 1 || list[f.topics[0]+"/poison"] != 2 {
		t.Errorf("parked: %v", list)
	}
	f.run(2, "parked", "release", "orders/nothing", "--yes")
	f.setSizeLimit("1000000")
	f.run(0, "parked", "release", f.topics[0]+"/poison", "--yes", "--reason", "limit raised")
	line, _ := p.WaitLog(t, `"audit"`, 0)
	for _, part := range []string{"parked release", f.topics[0] + "/poison", "2 events sent", "limit raised"} {
		if !strings.Contains(line.Text, part) {
			t.Errorf("the audit line does not contain %q: %s", part, line.Text)
		}
	}
	p.WaitActive(t)
	f.finish(p, "released while held", 53) // events in flight at the first rejection are duplicated
}

// slowRelease pauses a release for seconds between its batches, so that a late kill still interrupts it.
const slowRelease = "OUTBOXD_KAFKA_LINGER=2s"

// After a kill in the middle of a release, the next process releases the remaining events in order, followed by those
// committed in the meantime. Exactly-once delivery has no duplicates.
//
//test:tier race
func TestReleaseResumesWhenKilled(t *testing.T) {
	t.Parallel()
	const waiting, each = 3000, 100
	for _, exactlyOnce := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", exactlyOnce), func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, variant{"postgres", inTopic, harness.Plain}).smallWindow()
			if exactlyOnce {
				f.exactlyOnce()
			}
			f.withDeadLetter()
			f.withLimitedTopics()
			p := f.startActive()
			f.commitEvent("poison", 30000)
			for range waiting / each {
				f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) SELECT '" + f.types[0] + "', 'poison', 'made', jsonb_build_object('seq', n) FROM generate_series(" + fmt.Sprint(f.nextSeq+1) + ", " + fmt.Sprint(f.nextSeq+each) + ") n")
				f.nextSeq += each
			}
			entry := f.topics[0] + "/poison"
			harness.Eventually(t, "all events are parked", func() bool { return f.parkedList()[entry] == waiting+1 })
			f.setSizeLimit("1000000")
			p.Stop(t)
			p = f.startActive(slowRelease)
			c := f.command()
			c.Args = []string{"parked", "release", entry, "--yes"}
			release := harness.Start(t, c)
			f.tail.WaitEvents(t, 2) // the first event is sent alone, so the second shows that a batch is in flight
			p.Kill()
			if code := release.Wait(t); code == 0 {
				t.Error("an interrupted release exited with code 0")
			}
			p = f.startActive()
			if left := f.parkedList()[entry]; left == 0 || exactlyOnce && left > waiting { // with at-least-once delivery, no progress may have been saved yet
				t.Errorf("%d of %d events are still parked: the kill missed the release", left, waiting+1)
			}
			release = harness.Start(t, c)
			harness.Eventually(t, "the release finishes while new events arrive", func() bool {
				f.commitEvent("poison", 10)
				return !release.Running()
			})
			if code := release.Wait(t); code != 0 {
				t.Errorf("the second release exited with code %d", code)
			}
			f.finish(p, "killed in a release", 500+maxDuplicates) // plus one release batch
		})
	}
}

// A missing topic is finally created, but rejects some of the events parked for it. Releasing the topic keeps those
// events and the rest of their aggregates parked, and publishes all others. A kill during the release loses and
// reorders nothing.
func TestTopicReleaseKeepsRejectedAggregatesParked(t *testing.T) {
	t.Parallel()
	const waiting, aggregates = 4000, 40
	for _, v := range []variant{{"postgres", inTopic, harness.Plain}, on("mysql")} {
		for _, exactlyOnce := range []bool{false, true} {
			if exactlyOnce && !v.isPostgres() {
				continue
			}
			t.Run(fmt.Sprintf("%s/exactly once %t", v.service, exactlyOnce), func(t *testing.T) {
				t.Parallel()
				f := newFixture(t, v).smallWindow()
				if exactlyOnce {
					f.exactlyOnce()
				}
				f.withDeadLetter()
				f.env["OUTBOXD_REJECT_AFTER"], f.env["OUTBOXD_KAFKA_COMPRESSION"] = "1s", "none"
				p := f.startActive()
				small := func(n int) {
					values := make([]string, n)
					for i := range values {
						f.nextSeq++
						values[i] = fmt.Sprintf(`('%s', 'a-%d', 'made', '{"seq": %d}')`, f.types[0], f.nextSeq%aggregates, f.nextSeq)
					}
					f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(values, ", "))
				}
				for range 4 {
					small(waiting / 8)
					f.commitEvent("a-1", 30000)
					small(waiting / 8)
					f.commitEvent("a-2", 30000)
				}
				topic := f.topics[0]
				harness.Eventually(t, "the topic is parked as one entry", func() bool {
					list := f.parkedList()
					return len(list) == 1 && list[topic] >= f.nextSeq
				})
				p.Stop(t)
				p = f.startActive(slowRelease)
				f.withLimitedTopics()
				c := f.command()
				c.Args = []string{"parked", "release", topic, "--yes"}
				release := harness.Start(t, c)
				f.tail.WaitEvents(t, 2)
				p.Kill()
				if code := release.Wait(t); code != 1 {
					t.Errorf("an interrupted release exited with code %d, want 1", code)
				}
				// Checked before the restart, because an exactly-once connector continues the release by itself.
				if n := len(harness.Records(t, topic)); n >= waiting*(aggregates-2)/aggregates {
					t.Errorf("the kill came after the release: %d records", n)
				}
				p = f.startActive()
				small(aggregates) // every aggregate still has parked events
				requireExit(t, harness.Start(t, c), 4, "event_refused", "too_large", topic+"/a-1", "1 more", "--skip")
				small(aggregates)
				blocked := 0
				for _, e := range f.committedEvents() {
					if key := string(e.Key); key == "a-1" || key == "a-2" {
						blocked++
					}
				}
				harness.Eventually(t, "exactly two aggregates remain parked", func() bool {
					list := f.parkedList()
					return len(list) == 2 && list[topic+"/a-1"] > 0 && list[topic+"/a-2"] > 0
				})
				f.tail.WaitEvents(t, len(f.committedEvents())-blocked)
				f.setSizeLimit("1000000")
				f.run(0, "parked", "release", "--all", "--yes")
				small(aggregates)
				f.finish(p, "a topic that rejected some released events", 2*(500+maxDuplicates)) // the rejection and the kill can each duplicate a release batch too
			})
		}
	}
}
