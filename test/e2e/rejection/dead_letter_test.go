package rejection

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// waitParkedEvents waits until at least n events are parked. Unlike ParkedList, it does not start a process for each poll.
func waitParkedEvents(t *testing.T, p *harness.Process, n int) {
	t.Helper()
	harness.Eventually(t, fmt.Sprintf("%d events are parked", n), func() bool {
		parked, _ := p.Metric("outboxd_parked_events")
		return int(parked) >= n
	})
}

// Kafka rejects the very first event. It is parked in the dead-letter topic, followed by the later events of its
// aggregate, while other aggregates continue. The parked state survives a kill and a takeover, and the release
// publishes everything in order.
//
//test:tier core=postgres brokers=postgres/topic
func TestRejectedEventIsParkedAndReleased(t *testing.T) {
	t.Parallel()
	for _, v := range []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, e2e.On("postgres"), {Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}} {
		for _, exactlyOnce := range []bool{false, true} {
			if exactlyOnce && (v.Store == e2e.InFile || !v.IsPostgres()) {
				continue
			}
			t.Run(fmt.Sprintf("%s/%s/exactly once %t", v.Service, v.Store, exactlyOnce), func(t *testing.T) {
				t.Parallel()
				f := e2e.NewFixture(t, v).SmallWindow()
				if exactlyOnce {
					f.ExactlyOnce()
				}
				deadLetterTopic := f.WithDeadLetter()
				f.WithLimitedTopics()
				p := f.StartActive()
				f.CommitEvent("poison", 30000)
				f.CommitEvent("poison", 10)
				f.Commit(200)
				f.Tail.WaitEvents(t, 200)
				entry := f.Topics[0] + "/poison"
				harness.Eventually(t, "both events are parked", func() bool { return f.ParkedList()[entry] == 2 })
				for name, want := range map[string]float64{"outboxd_parked_events": 2, "outboxd_parked_aggregates": 1, "outboxd_events_dead_lettered_total": 2, "outboxd_events_rejected_total": 1} {
					if n, _ := p.Metric(name); n != want {
						t.Errorf("%s is %v, want %v", name, n, want)
					}
				}
				p.Kill()
				p = f.StartActive()
				f.CommitEvent("poison", 20)
				f.Commit(100)
				f.Tail.WaitEvents(t, 300)
				harness.Eventually(t, "the later event is parked too", func() bool { return f.ParkedList()[entry] >= 3 })
				if out := f.Run(0, "parked", "show", entry); !strings.Contains(out, "too_large") || !strings.Contains(out, "waiting for") || strings.Contains(out, "xxxx") {
					t.Errorf("parked show: %s", out)
				}
				if status := p.Status(); status["parked"] == nil {
					t.Errorf("status %v", status)
				}
				f.Run(4, "parked", "release", entry, "--yes") // the topic still rejects the event
				p.WaitActive(t)
				f.SetSizeLimit("1000000")
				other := f.Start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
				f.WaitStandbyNames(other, p)
				f.Env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(other.HTTP, "http://")
				for _, args := range [][]string{{"parked", "list"}, {"parked", "release", "--all", "--yes"}} {
					e2e.RequireText(t, f.RunProcess(1, args...).Log(), "Run this on ", true)
				}
				p.Kill()
				other.WaitActive(t)
				if out := f.Run(0, "parked", "release", "--all", "--yes", "--reason", "limit raised"); !strings.Contains(out, "3 events delivered (released)") && !strings.Contains(out, "4 events delivered (released)") && !strings.Contains(out, "5 events delivered (released)") {
					t.Errorf("release: %s", out)
				}
				harness.Eventually(t, "the start of the release is audited", func() bool { return strings.Contains(other.Log(), "release requested") })
				f.RequireVerdict(0, "nothing is parked", "parked", "release", "--all", "--yes")
				f.CommitEvent("poison", 30)
				if n, _ := other.Metric("outboxd_parked_events"); n != 0 || len(f.ParkedList()) != 0 {
					t.Errorf("parked: %v events, %v", n, f.ParkedList())
				}
				f.Finish(other, "parked and released", e2e.MaxDuplicates)
				for _, r := range harness.RecordsAt(t, f.Level, deadLetterTopic) {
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
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}).WithName()
	f.WithDeadLetter()
	f.WithLimitedTopics()
	p := f.StartActive("OUTBOXD_KAFKA_LINGER=1h")
	const aggregates = 40
	for i := range aggregates {
		f.CommitEvent(fmt.Sprint("poison-", i), 30000)
	}
	waitParkedEvents(t, p, aggregates-1) // the last may linger
	p.Stop(t)
}

// Parked events survive a lost position: checkpoint delete refuses to drop them, and checkpoint set keeps them.
func TestParkedEventsSurviveLostPosition(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}).WithName().SmallWindow()
	f.WithDeadLetter()
	f.WithLimitedTopics()
	p := f.StartActive()
	f.CommitEvent("poison", 30000)
	f.CommitEvent("poison", 10)
	f.Commit(50)
	f.Tail.WaitEvents(t, 50)
	entry := f.Topics[0] + "/poison"
	harness.Eventually(t, "both events are parked", func() bool { return f.ParkedList()[entry] == 2 })
	p.Stop(t)
	harness.Produce(t, f.CheckpointTopic(), f.RecordKey("place"), nil)
	e2e.RequireExit(t, f.Start(), 3, "position_lost")
	f.Run(2, "checkpoint", "delete", "--yes")
	f.Run(0, "checkpoint", "set", "--to", "slot", "--yes")
	f.SetSizeLimit("1000000")
	p = f.StartActive()
	f.CommitEvent("poison", 20)
	harness.Eventually(t, "the later event is parked too", func() bool { return f.ParkedList()[entry] >= 3 })
	f.Run(0, "parked", "release", "--all", "--yes")
	f.Finish(p, "position lost while events were parked", e2e.MaxDuplicates)
}

// An event far above the topic's or the connector's size limit is parked in chunks and released unchanged.
//
//test:tier nightly=mysql
func TestHugeEventIsParkedInChunks(t *testing.T) {
	t.Parallel()
	mebibytes := harness.Repetitions(20, 50) // more than one MySQL packet
	for _, c := range []struct {
		service   string
		bytes     int
		settings  []string
		rejection string
	}{
		{"postgres", 12 << 20, []string{"OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=64MiB", "OUTBOXD_KAFKA_COMPRESSION=none"}, "the record is 12 MiB"}, // the topic's limit may not be known yet
		{"mysql", mebibytes << 20, nil, fmt.Sprintf("the record is %d MiB; the limit is 1 MiB", mebibytes)},
	} {
		t.Run(c.service, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, c.service)
			f := e2e.NewFixture(t, e2e.Variant{Service: c.service, Store: e2e.InTopic, Shape: harness.Plain})
			f.WithDeadLetter()
			f.WithTopics()
			p := f.StartActive(c.settings...)
			f.CommitEvent("large", c.bytes)
			if line, _ := p.WaitLog(t, "parked a rejected event", 0); !strings.Contains(line.Text, c.rejection) {
				t.Errorf("the rejection does not contain %q: %s", c.rejection, line.Text)
			}
			f.Commit(50)
			f.Tail.WaitEvents(t, 50)
			entry := f.Topics[0] + "/large"
			harness.Eventually(t, "the event is parked", func() bool { return f.ParkedList()[entry] == 1 })
			p.Stop(t)
			f.SetSizeLimit("70000000")
			p = f.StartActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=64MiB")
			f.Run(0, "parked", "release", entry, "--yes")
			f.Finish(p, fmt.Sprintf("%d MiB in parts", c.bytes>>20), 0)
		})
	}
}

// Events are rejected at random, between kills and takeovers. Nothing is lost or reordered, and exactly-once delivery
// has no duplicates.
//
//test:tier race nightly=postgres
func TestParkingSurvivesRandomCrashes(t *testing.T) {
	rounds := harness.Repetitions(2, 40)
	e2e.EachAlternatingMode(t, 0, e2e.WithSharedCheckpoint("postgres", "mariadb"), func(t *testing.T, f *e2e.Fixture) {
		f.SmallWindow()
		f.WithDeadLetter()
		f.WithLimitedTopics()
		f.Env["OUTBOXD_CHECKPOINT_INTERVAL"] = "200ms"
		p := f.StartActive()
		for round := range rounds {
			load := f.StartLoad(200)
			for range 5 {
				aggregate := fmt.Sprintf("random-%d", rand.IntN(4))
				f.CommitEvent(aggregate, 30000*rand.IntN(2)+10)
				f.WaitRecords(20)
			}
			if round%2 == 0 { // a standby takes over
				other := f.Start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
				f.WaitState(other, "standby")
				p.Kill()
				other.WaitActive(t)
				p = other
				f.Env["OUTBOXD_HTTP_ADDR"] = strings.TrimPrefix(other.HTTP, "http://")
			} else {
				f.SetSizeLimit("1000000")
				list := f.ParkedList()
				done := make(chan struct{})
				go func() { // the kill interrupts this release
					defer close(done)
					c := f.Command()
					c.Args = []string{"parked", "release", "--all", "--yes"}
					harness.Start(t, c).Wait(t)
				}()
				if len(list) > 0 {
					f.WaitRecords(1)
				}
				p.Kill()
				<-done
				f.SetSizeLimit("20000")
				p = f.StartActive()
			}
			f.StopLoad(load)
		}
		f.SetSizeLimit("1000000")
		p.WaitCaughtUp(t)
		f.Run(0, "parked", "release", "--all", "--yes")
		f.Finish(p, "parked at random", rounds*e2e.MaxDuplicates)
	})
}

// The connector stops if the dead-letter topic rejects an event or OUTBOXD_PARK_MAX is reached. Dropping an entry loses
// only its parked events.
func TestStopsWhenParkingIsImpossible(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain})
	deadLetterTopic := f.WithDeadLetter()
	harness.CreateTopic(t, deadLetterTopic, 1, map[string]string{"max.message.bytes": "1000"})
	f.WithLimitedTopics()
	p := f.StartActive()
	f.CommitEvent("poison", 30000)
	e2e.RequireExit(t, p, 4, "event_refused", "dead-letter topic rejected a write for event")
	harness.SetTopicConfig(t, deadLetterTopic, "max.message.bytes", "1000000")
	p = f.StartActive("OUTBOXD_PARK_MAX=1")
	f.CommitEvent("other", 30000)
	e2e.RequireExit(t, p, 4, "event_refused", "OUTBOXD_PARK_MAX")
	p = f.StartActive()
	f.Commit(20)
	f.Tail.WaitEvents(t, 20)
	f.Run(2, "parked", "drop", f.Topics[0]+"/other", "--yes")
	f.Run(0, "parked", "drop", f.Topics[0]+"/other", "--yes", "--reason", "made by mistake")
	if line, _ := p.WaitLog(t, `"audit"`, 0); !strings.Contains(line.Text, "parked drop") || !strings.Contains(line.Text, "made by mistake") {
		t.Errorf("unexpected audit line: %s", line.Text)
	}
	f.CommitEvent("other", 10)
	f.Tail.WaitEvents(t, 21)
	if list := f.ParkedList(); len(list) != 1 || list[f.Topics[0]+"/poison"] != 1 {
		t.Errorf("parked: %v", list)
	}
	f.SetSizeLimit("1000000")
	f.Run(0, "parked", "release", "--all", "--yes")
	p.Stop(t)
	lost := 0
	for _, e := range f.CommittedEvents() {
		if string(e.Key) == "other" {
			lost++
		}
	}
	if lost != 2 {
		t.Errorf("the dropped aggregate has %d events, want 2", lost)
	}
	report := checker.Check(f.CommittedEvents(), harness.RecordsAt(t, f.Level, f.Topics...))
	if report.Missing.Count != 1 {
		t.Errorf("%s, want only the dropped event to be missing", report.Summary())
	}
}

// Many oversized events, compressed or not, do not delay the others. After the first rejection each is sent alone, so
// it does not restart the session.
//
//test:tier nightly
func TestManyOversizedEventsCauseFewRestarts(t *testing.T) {
	t.Parallel()
	const many = 40
	for _, exactlyOnce := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", exactlyOnce), func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain})
			if exactlyOnce {
				f.ExactlyOnce()
			}
			f.WithDeadLetter()
			f.WithLimitedTopics()
			if exactlyOnce {
				f.Env["OUTBOXD_KAFKA_COMPRESSION"] = "lz4"
			}
			p := f.StartActive()
			small := 0
			for left := many; left > 0; {
				n := min(left, 1+rand.IntN(10))
				f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) SELECT '" + f.Types[0] + "', 'large-' || n, 'made', jsonb_build_object('seq', n, 'fill', (SELECT string_agg(md5(random()::text || n || i), '') FROM generate_series(1, 1500) i))" +
					fmt.Sprintf(" FROM generate_series(%d, %d) n", left-n+1, left))
				f.Commit(25)
				left, small = left-n, small+25
			}
			f.Tail.WaitEvents(t, small)
			waitParkedEvents(t, p, many)
			harness.Eventually(t, "all oversized events are parked", func() bool { return len(f.ParkedList()) == many })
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
			f.SetSizeLimit("1000000")
			f.Run(0, "parked", "release", "--all", "--yes")
			f.Finish(p, "many oversized events", e2e.MaxDuplicates)
		})
	}
}
