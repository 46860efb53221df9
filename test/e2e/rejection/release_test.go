package rejection

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// An instance that is held at OUTBOXD_PARK_MAX still accepts a release. It writes an audit line and continues.
func TestReleaseWorksWhileHeld(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain})
	f.WithDeadLetter()
	f.WithLimitedTopics()
	f.Env["OUTBOXD_PARK_MAX"], f.Env["OUTBOXD_ON_STOP"] = "1", "hold"
	p := f.StartActive()
	f.CommitEvent("poison", 30000)
	f.CommitEvent("poison", 10)
	f.CommitEvent("other", 30000)
	f.Commit(50)
	f.WaitState(p, "held")
	if list := f.ParkedList(); len(list) != 1 || list[f.Topics[0]+"/poison"] != 2 {
		t.Errorf("parked: %v", list)
	}
	f.Run(2, "parked", "release", "orders/nothing", "--yes")
	f.SetSizeLimit("1000000")
	f.Run(0, "parked", "release", f.Topics[0]+"/poison", "--yes", "--reason", "limit raised")
	line, _ := p.WaitLog(t, `"audit"`, 0)
	for _, part := range []string{"parked release", f.Topics[0] + "/poison", "2 events sent", "limit raised"} {
		if !strings.Contains(line.Text, part) {
			t.Errorf("the audit line does not contain %q: %s", part, line.Text)
		}
	}
	p.WaitCaughtUp(t)
	f.Finish(p, "released while held", 53) // events in flight at the first rejection are duplicated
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
			f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}).SmallWindow()
			if exactlyOnce {
				f.ExactlyOnce()
			}
			f.WithDeadLetter()
			f.WithLimitedTopics()
			p := f.StartActive()
			f.CommitEvent("poison", 30000)
			for range waiting / each {
				f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) SELECT '" + f.Types[0] + "', 'poison', 'made', jsonb_build_object('seq', n) FROM generate_series(" + fmt.Sprint(f.NextSeq+1) + ", " + fmt.Sprint(f.NextSeq+each) + ") n")
				f.NextSeq += each
			}
			entry := f.Topics[0] + "/poison"
			waitParkedEvents(t, p, waiting+1)
			harness.Eventually(t, "all events are parked", func() bool { return f.ParkedList()[entry] == waiting+1 })
			f.SetSizeLimit("1000000")
			p.Stop(t)
			p = f.StartActive(slowRelease)
			c := f.Command()
			c.Args = []string{"parked", "release", entry, "--yes"}
			release := harness.Start(t, c)
			f.Tail.WaitEvents(t, 2) // the first event is sent alone, so the second shows that a batch is in flight
			p.Kill()
			if code := release.Wait(t); code == 0 {
				t.Error("an interrupted release exited with code 0")
			}
			p = f.StartActive()
			if left := f.ParkedList()[entry]; left == 0 || exactlyOnce && left > waiting { // with at-least-once delivery, no progress may have been saved yet
				t.Errorf("%d of %d events are still parked: the kill missed the release", left, waiting+1)
			}
			release = harness.Start(t, c)
			harness.Eventually(t, "the release finishes while new events arrive", func() bool {
				f.CommitEvent("poison", 10)
				return !release.Running()
			})
			if code := release.Wait(t); code != 0 {
				t.Errorf("the second release exited with code %d", code)
			}
			f.Finish(p, "killed in a release", 500+e2e.MaxDuplicates) // plus one release batch
		})
	}
}

// A missing topic is finally created, but rejects some of the events parked for it. Releasing the topic keeps those
// events and the rest of their aggregates parked, and publishes all others. A kill during the release loses and
// reorders nothing.
//
//test:tier nightly=postgres
func TestTopicReleaseKeepsRejectedAggregatesParked(t *testing.T) {
	const waiting, aggregates = 4000, 40
	e2e.EachAlternatingMode(t, 1, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, e2e.On("mysql")}, func(t *testing.T, f *e2e.Fixture) {
		f.SmallWindow()
		f.WithDeadLetter()
		f.Env["OUTBOXD_REJECT_AFTER"], f.Env["OUTBOXD_KAFKA_COMPRESSION"] = "1s", "none"
		p := f.StartActive()
		small := func(n int) {
			values := make([]string, n)
			for i := range values {
				f.NextSeq++
				values[i] = fmt.Sprintf(`('%s', 'a-%d', 'made', '{"seq": %d}')`, f.Types[0], f.NextSeq%aggregates, f.NextSeq)
			}
			f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(values, ", "))
		}
		for range 4 {
			small(waiting / 8)
			f.CommitEvent("a-1", 30000)
			small(waiting / 8)
			f.CommitEvent("a-2", 30000)
		}
		topic := f.Topics[0]
		waitParkedEvents(t, p, f.NextSeq)
		harness.Eventually(t, "the topic is parked as one entry", func() bool {
			list := f.ParkedList()
			return len(list) == 1 && list[topic] >= f.NextSeq
		})
		p.Stop(t)
		p = f.StartActive(slowRelease)
		f.WithLimitedTopics()
		c := f.Command()
		c.Args = []string{"parked", "release", topic, "--yes"}
		release := harness.Start(t, c)
		f.Tail.WaitEvents(t, 2)
		p.Kill()
		if code := release.Wait(t); code != 1 {
			t.Errorf("an interrupted release exited with code %d, want 1", code)
		}
		// Checked before the restart, because an exactly-once connector continues the release by itself.
		if n := len(harness.Records(t, topic)); n >= waiting*(aggregates-2)/aggregates {
			t.Errorf("the kill came after the release: %d records", n)
		}
		p = f.StartActive()
		small(aggregates) // every aggregate still has parked events
		e2e.RequireExit(t, harness.Start(t, c), 4, "event_refused", "too_large", topic+"/a-1", "1 more", "--skip")
		small(aggregates)
		blocked := 0
		for _, e := range f.CommittedEvents() {
			if key := string(e.Key); key == "a-1" || key == "a-2" {
				blocked++
			}
		}
		harness.Eventually(t, "exactly two aggregates remain parked", func() bool {
			list := f.ParkedList()
			return len(list) == 2 && list[topic+"/a-1"] > 0 && list[topic+"/a-2"] > 0
		})
		f.Tail.WaitEvents(t, len(f.CommittedEvents())-blocked)
		f.SetSizeLimit("1000000")
		f.Run(0, "parked", "release", "--all", "--yes")
		small(aggregates)
		f.Finish(p, "a topic that rejected some released events", 2*(500+e2e.MaxDuplicates)) // the rejection and the kill can each duplicate a release batch too
	})
}
