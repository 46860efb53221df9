package rejection

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Kafka rejects one event of a large transaction. Repeated starts duplicate no other event more than once, and skipping
// the event by ID lets the rest continue.
//
//test:tier core=mysql
func TestRejectedEventCanBeSkipped(t *testing.T) {
	e2e.EachParallel(t, e2e.BothSources(0), func(t *testing.T, v e2e.Variant) {
		v.Shape = harness.Plain
		f := e2e.NewFixture(t, v).WithTopics()
		if !v.IsPostgres() { // Postgres covers the default, lz4
			f.Env["OUTBOXD_KAFKA_COMPRESSION"] = "none"
		}
		p := f.StartActive()
		f.Commit(100)
		f.WaitDelivered()
		harness.SetTopicConfig(t, f.Topics[0], "max.message.bytes", "20000") // the sink has cached the old limit, so it batches the large event with others
		large, row := f.CommitOversizedAmong(999)
		f.Commit(100)
		e2e.RequireExit(t, p, 4, "event_refused", "too_large", string(large.ID), "outbox", f.Topics[0])
		if out := f.Run(0, "checkpoint", "show"); !strings.Contains(out, fmt.Sprintf("row %d of transaction", row)) {
			t.Errorf("checkpoint show does not name row %d: %s", row, out)
		}
		for range harness.Repetitions(2, 20) {
			e2e.RequireExit(t, f.Start(), 4, "event_refused", "too_large", string(large.ID))
		}
		f.Run(2, "skip", "--yes", "--id", "another")
		f.RequireSkipAudit(f.RunProcess(0, "skip", "--yes", "--id", string(large.ID), "--reason", "known"), large)
		p = f.StartActive()
		rest := e2e.Without(f.CommittedEvents(), []checker.Event{large})
		f.Tail.WaitEvents(t, len(rest))
		p.WaitCaughtUp(t)
		p.Stop(t)
		f.RequireDelivered("rejected by Kafka and skipped", rest, 999+100)
		if n := f.MaxCopies(); n > 2 {
			t.Errorf("an event has %d copies, want at most 2", n)
		}
	})
}

// OUTBOXD_ON_REJECT=skip skips exactly the rejected events, even if the very first event is one of them.
//
//test:tier nightly=mysql
func TestOnRejectSkipSkipsOnlyRejectedEvents(t *testing.T) {
	e2e.EachAlternatingMode(t, 0, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, e2e.On("mysql")}, func(t *testing.T, f *e2e.Fixture) {
		for _, topic := range f.Topics {
			f.CreateTopic(topic, e2e.Partitions, map[string]string{"max.message.bytes": "20000"})
		}
		f.Tail = harness.NewTailAt(t, f.Level, f.Topics...)
		f.Env["OUTBOXD_KAFKA_COMPRESSION"], f.Env["OUTBOXD_ON_REJECT"] = "none", "skip"
		p := f.StartActive()
		var bad []checker.Event
		poison := func(size int) {
			before := f.CommittedEvents()
			f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.Types[0] +
				`', 'large', 'large', '{"seq": 1, "fill": "` + strings.Repeat("x", size) + `"}')`)
			bad = append(bad, e2e.Without(f.CommittedEvents(), before)...)
		}
		poison(30_000)
		f.Commit(200)
		poison(2 << 20) // above OUTBOXD_KAFKA_MAX_MESSAGE_BYTES too
		f.Commit(200)
		poison(30_000)
		if f.Level != checker.Committed {
			p.Kill()
			p = f.StartActive()
		}
		f.Commit(200)
		rest := e2e.Without(f.CommittedEvents(), bad)
		f.Tail.WaitEvents(t, len(rest))
		p.WaitCaughtUp(t)
		p.Stop(t)
		// Duplicates: in flight at the first rejection, unsaved at the kill, and in flight before the restarted
		// process knows the topic's limit.
		f.RequireDelivered("rejected events skipped", rest, 200+400+400)
		if result := f.Verify(0, "--allow-repeats"); result.Report.Counts["skipped"] != len(bad) || result.Report.Counts["missing"] > 0 {
			t.Errorf("verify does not report %d skipped events: %+v", len(bad), result)
		}
	})
}
