package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// requireSkipAudit requires that p logs an audit line for skipping the oversized event e.
func (f *fixture) requireSkipAudit(p *harness.Process, e checker.Event) {
	f.t.Helper()
	line, _ := p.WaitLog(f.t, `"audit"`, 0)
	for _, part := range []string{`"action":"skip"`, `event \"` + string(e.ID) + `\" of`, `"before":"refused: too_large"`, `"after":"skip"`, `"reason":"known"`} {
		if !strings.Contains(line.Text, part) {
			f.t.Errorf("the audit line does not contain %s: %s", part, line.Text)
		}
	}
}

// Kafka rejects one event of a large transaction. Repeated starts duplicate no other event more than once, and skipping
// the event by ID lets the rest continue.
//
//test:tier core=mysql
func TestRejectedEventCanBeSkipped(t *testing.T) {
	eachParallel(t, bothSources(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).withTopics()
		if !v.isPostgres() { // Postgres covers the default, lz4
			f.env["OUTBOXD_KAFKA_COMPRESSION"] = "none"
		}
		p := f.startActive()
		f.commit(100)
		f.waitDelivered()
		harness.SetTopicConfig(t, f.topics[0], "max.message.bytes", "20000") // the sink has cached the old limit, so it batches the large event with others
		large, row := f.commitOversizedAmong(999)
		f.commit(100)
		requireExit(t, p, 4, "event_refused", "too_large", string(large.ID), "outbox", f.topics[0])
		if out := f.run(0, "checkpoint", "show"); !strings.Contains(out, fmt.Sprintf("row %d of transaction", row)) {
			t.Errorf("checkpoint show does not name row %d: %s", row, out)
		}
		for range harness.Repetitions(2, 20) {
			requireExit(t, f.start(), 4, "event_refused", "too_large", string(large.ID))
		}
		f.run(2, "skip", "--yes", "--id", "another")
		f.requireSkipAudit(f.runProcess(0, "skip", "--yes", "--id", string(large.ID), "--reason", "known"), large)
		p = f.startActive()
		rest := without(f.committedEvents(), []checker.Event{large})
		f.tail.WaitEvents(t, len(rest))
		p.Stop(t)
		f.requireDelivered("rejected by Kafka and skipped", rest, 999+100)
		if n := f.maxCopies(); n > 2 {
			t.Errorf("an event has %d copies, want at most 2", n)
		}
	})
}

// An event above the connector's limit is rejected, never dropped, even if its topic would accept it. The error gives
// both sizes, and raising the limit publishes the event.
func TestEventAboveConnectorLimitIsRejected(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres"))
	for _, topic := range f.topics {
		f.createTopic(topic, partitions, map[string]string{"max.message.bytes": "10000000"})
	}
	f.tail = harness.NewTail(t, f.topics...)
	p := f.startActive()
	f.commit(50)
	f.commitEvent("large", 1_500_000)
	f.commit(50)
	requireExit(t, p, 4, "event_refused", "too_large", "the record is 1.4 MiB; the limit is 1 MiB", "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES")
	p = f.startActive("OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=2MiB")
	f.finish(p, "rejected by the connector's size limit", 0)
}

// For each rejection reason, the connector stops and reports the event, its position and the fix. Once parked, the
// event delays no other, even in the middle of a transaction. There are no duplicates: the case that only the broker
// detects uses exactly-once delivery, which aborts the records that were already accepted.
func TestEveryRejectionReasonStopsOrParks(t *testing.T) {
	t.Parallel()
	for i, c := range []struct{ reason, column, value, settings string }{
		{"null_key", "aggregate_id", "NULL", ""},
		{"unroutable", "aggregate_type", "NULL", ""},
		{"bad_topic", "aggregate_type", "'no topic'", ""},
		{"invalid_record", "aggregate_id", "NULL", "OUTBOXD_ON_NULL_KEY=null"}, // a compacted topic rejects null keys
	} {
		t.Run(c.reason, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
			if i%2 == 1 {
				f.exactlyOnce()
			}
			for _, topic := range f.topics {
				f.createTopic(topic, partitions, map[string]string{"cleanup.policy": "compact"})
			}
			f.tail = harness.NewTailAt(t, f.level, f.topics...)
			f.exec("ALTER TABLE outbox ALTER " + c.column + " DROP NOT NULL")
			if name, value, set := strings.Cut(c.settings, "="); set {
				f.env[name] = value
			}
			f.env["OUTBOXD_REJECT_AFTER"] = "1s"
			// commitBad commits n events in one transaction and returns the middle one, which will be rejected.
			commitBad := func(n int) checker.Event {
				rows := make([]string, n)
				for i := range rows {
					f.nextSeq++
					values := map[string]string{"aggregate_type": "'" + f.types[0] + "'", "aggregate_id": fmt.Sprintf("'a-%d'", i)}
					if i == n/2 {
						values[c.column] = c.value
					}
					rows[i] = fmt.Sprintf(`(%s, %s, 'made', '{"seq": %d}')`, values["aggregate_type"], values["aggregate_id"], f.nextSeq)
				}
				f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", "))
				id := f.queryString(fmt.Sprintf("SELECT max(id) - %d FROM outbox", n-1-n/2))
				expected := f.committedEvents()
				return expected[slices.IndexFunc(expected, func(e checker.Event) bool { return string(e.ID) == id })]
			}
			p := f.startActive()
			f.commit(50)
			first := commitBad(1)
			f.commit(50)
			stopped := []string{"event_refused", `event \"` + string(first.ID) + `\" in public.outbox was rejected: ` + c.reason}
			requireExit(t, p, 4, stopped...)
			requireExit(t, f.start(), 4, stopped...)
			f.withDeadLetter()
			p = f.startActive()
			f.tail.WaitEvents(t, 100)
			second := commitBad(100)
			f.tail.WaitEvents(t, 199)
			harness.Eventually(t, "both events are parked", func() bool { return len(f.parkedList()) == 2 })
			if n, _ := p.Metric("outboxd_events_rejected_total", `reason="`+c.reason+`"`); n != 2 {
				t.Errorf("%v events rejected, want 2", n)
			}
			p.Stop(t)
			f.requireDelivered("rejected: "+c.reason, without(f.committedEvents(), []checker.Event{first, second}), 0)
		})
	}
}

// OUTBOXD_ON_REJECT=skip skips exactly the rejected events, even if the very first event is one of them.
func TestOnRejectSkipSkipsOnlyRejectedEvents(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, on("mysql")}, func(t *testing.T, v variant) {
		for _, exactlyOnce := range []bool{false, true} {
			f := newFixture(t, v)
			if exactlyOnce {
				f.exactlyOnce()
			}
			for _, topic := range f.topics {
				f.createTopic(topic, partitions, map[string]string{"max.message.bytes": "20000"})
			}
			f.tail = harness.NewTailAt(t, f.level, f.topics...)
			f.env["OUTBOXD_KAFKA_COMPRESSION"], f.env["OUTBOXD_ON_REJECT"] = "none", "skip"
			p := f.startActive()
			var bad []checker.Event
			poison := func(size int) {
				before := f.committedEvents()
				f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.types[0] +
					`', 'large', 'large', '{"seq": 1, "fill": "` + strings.Repeat("x", size) + `"}')`)
				bad = append(bad, without(f.committedEvents(), before)...)
			}
			poison(30_000)
			f.commit(200)
			poison(2 << 20) // above OUTBOXD_KAFKA_MAX_MESSAGE_BYTES too
			f.commit(200)
			poison(30_000)
			if !exactlyOnce {
				p.Kill()
				p = f.startActive()
			}
			f.commit(200)
			rest := without(f.committedEvents(), bad)
			f.tail.WaitEvents(t, len(rest))
			p.Stop(t)
			// Duplicates: in flight at the first rejection, unsaved at the kill, and in flight before the restarted
			// process knows the topic's limit.
			f.requireDelivered("rejected events skipped", rest, 200+400+400)
			if result := f.verify(0, "--allow-repeats"); result.Report.Counts["skipped"] != len(bad) || result.Report.Counts["missing"] > 0 {
				t.Errorf("verify does not report %d skipped events: %+v", len(bad), result)
			}
		}
	})
}
