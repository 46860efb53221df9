package accounting

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// splitReplays separates the topics' replayed records, which end with the replay header, from the first
// copies of the others. With at-least-once delivery, a rejection can duplicate events.
func splitReplays(f *e2e.Fixture, topics ...string) (originals, replays []checker.Record) {
	seen := map[string]bool{}
	for _, r := range harness.RecordsAt(f.T, f.Level, topics...) {
		if r.Headers[len(r.Headers)-1].Name == "outboxd-replay" {
			replays = append(replays, r)
		} else if !seen[e2e.EventID(r)] {
			originals, seen[e2e.EventID(r)] = append(originals, r), true
		}
	}
	return originals, replays
}

// requireReplayedInOrder requires the records, apart from their last header, to be exactly the events, in order.
func requireReplayedInOrder(t *testing.T, events []checker.Event, records []checker.Record) {
	t.Helper()
	events, records = slices.Clone(events), slices.Clone(records)
	for i := range records {
		r := &records[i]
		r.Topic, r.Headers = "target", r.Headers[:len(r.Headers)-1]
	}
	for i := range events {
		events[i].Topic = "target"
	}
	checker.Require(t, checker.Check(events, records), 0)
}

func newestEventID(f *e2e.Fixture) string { return f.QueryString("SELECT max(id) FROM outbox") }

//test:tier brokers nightly=mysql
func TestReplay(t *testing.T) {
	e2e.EachAlternatingMode(t, 0, postgresAndMySQL, func(t *testing.T, f *e2e.Fixture) {
		f.WithLimitedTopics().WithDeadLetter()
		f.Env["OUTBOXD_START"], f.Env["OUTBOXD_HEADERS"] = harness.DatedNow, "id,eventType,aggregateType,position"
		f.CommitEvent("a", 0) // left out
		p := f.StartActive()
		for _, aggregate := range []string{"a", "A", "a", "large", "one", "a"} {
			f.CommitEvent(aggregate, 0)
		}
		const hostile = `x'); DELETE FROM outbox; -- \`
		insert := "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.Types[0] + `', $1, 'made', '{"seq": 1}')`
		if !f.IsPostgres() {
			insert = strings.Replace(insert, "$1", "?", 1)
		}
		f.Exec(insert, hostile)
		f.CommitOversized()
		parkedID := newestEventID(f)
		late := f.InsertUncommitted() // of aggregate "one"; it sorts before the next event but commits after it
		f.CommitEvent("one", 0)
		afterLate := newestEventID(f)
		f.Tail.WaitEvents(t, 8)
		harness.Eventually(t, "the checkpoint has passed every row", func() bool {
			return !strings.Contains(f.Run(0, "replay", "--since", "1d", "--dry-run", "--json"), "pending")
		})

		all := f.RequireReplay(0, 0, map[string]int{"left_out": 1, "parked": 1, "behind_parked": 1}, "--since", "1d", "--dry-run")
		if all.Selected != 10 || all.Replayable != 7 {
			t.Errorf("the dry run selects %d rows and would send %d, want 10 and 7", all.Selected, all.Replayable)
		}
		result := f.RequireReplay(0, 3, map[string]int{"left_out": 1}, "--aggregate", "a")
		var originals, replays []checker.Record
		harness.Eventually(t, "the replayed events are readable", func() bool {
			originals, replays = splitReplays(f, f.Topics...)
			return len(replays) >= 3
		})
		originals = slices.DeleteFunc(originals, func(r checker.Record) bool { return string(r.Key) != "a" })
		if len(replays) != 3 || len(originals) != 3 {
			t.Fatalf("%d replays and %d originals of the aggregate, want 3 of each", len(replays), len(originals))
		}
		for i, got := range replays {
			want := originals[i] // its last header, the position, gives way to the replay's
			want.Headers[3] = checker.Header{Name: "outboxd-replay", Value: []byte(result.StartedAt.Format(time.RFC3339))}
			want.Offset, want.Timestamp = got.Offset, got.Timestamp
			if !reflect.DeepEqual(got, want) || got.Timestamp.Before(result.StartedAt) {
				t.Errorf("replayed record %d = %+v, want %+v with a current timestamp", i, got, want)
			}
		}

		result = f.RequireReplay(1, 1, map[string]int{"parked": 1}, "--id", "2", "--id", parkedID, "--id", "999999")
		if !slices.Equal(result.NotSent, []string{parkedID}) || !slices.Equal(result.NotFound, []string{"999999"}) {
			t.Errorf("not sent %q, not found %q", result.NotSent, result.NotFound)
		}
		e2e.RequireExit(t, f.RunProcess(1, "replay", "--dry-run", "--id", "999999"), 1, "replay_incomplete", "999999")
		f.RequireReplay(1, 1, nil, "--aggregate", hostile, "--aggregate", "a' OR 'a' = 'a")
		for _, id := range []string{"2 OR 1=1", "2'); DELETE FROM outbox; --"} {
			if bad := harness.Start(t, f.CommandWithArgs("replay", "--yes", "--id", id)); bad.Wait(t) == 0 || strings.Contains(bad.Log(), `"unexpected"`) {
				t.Errorf("--id %q was not reported as unknown or invalid:\n%s", id, bad.Log())
			}
		}

		// A replay beside a busy connector does not end its session.
		restarts, _ := p.Metric("outboxd_restarts_total")
		writers := f.StartLoad(100)
		f.WaitRecords(20)
		f.RequireReplay(0, 1, nil, "--where", "aggregate_id IN ('A', 'none') AND id = 3 -- comment", "--until", "2200-01-01")
		f.WaitRecords(20)
		f.StopLoad(writers)
		f.Tail.WaitEvents(t, len(f.CommittedEvents())-2)
		if now, _ := p.Metric("outboxd_restarts_total"); now != restarts {
			t.Errorf("outboxd_restarts_total went from %v to %v", restarts, now)
		}
		p.Stop(t)

		if err := late.Commit(); err != nil {
			t.Fatal(err)
		}
		before := f.Run(0, "checkpoint", "show")
		f.RequireReplay(1, 0, map[string]int{"behind_pending": 1}, "--id", afterLate)
		f.RequireReplay(0, 1, map[string]int{"pending": 1, "behind_pending": 1}, "--aggregate", "one")
		if after := f.Run(0, "checkpoint", "show"); after != before {
			t.Errorf("the checkpoint changed from\n%sto\n%s", before, after)
		}
		originals, replays = splitReplays(f, f.Topics...)
		if rows := len(f.CommittedEvents()); len(originals) != rows-3 || len(replays) != 7 {
			t.Errorf("%d originals and %d replays of %d rows, want %d and 7", len(originals), len(replays), rows, rows-3)
		}
	})
}

//test:tier race
func TestReplayKilledAndRepeated(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mariadb")).ExactlyOnce().WithTopics()
	p := f.StartActive()
	f.CommitBacklog(300)
	for range 6 { // more than a spool keeps in memory
		f.CommitEvent("large", 800_000)
	}
	f.WaitDelivered()
	events, target, dir := f.CommittedEvents(), harness.Unique("target-"), t.TempDir()
	harness.CreateTopics(t, e2e.Partitions, target)
	tail := harness.NewTail(t, target)
	args := []string{"--since", "1d", "--to-topic", target, "--temp-dir", dir}

	began := time.Now()
	slow := harness.Start(t, f.CommandWithArgs(append([]string{"replay", "--yes", "--rate", "2"}, args...)...))
	tail.WaitRecords(t, 3)
	slow.Kill()
	_, first := splitReplays(f, target)
	if limit := 1 + int(2*time.Since(began).Seconds()); len(first) > limit {
		t.Errorf("%d events were sent, but the rate allows %d", len(first), limit)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 || !strings.Contains(slow.Log(), `"audit"`) {
		t.Errorf("the killed replay left the files %v (%v), or no audit line", left, err)
	}

	mark := f.RequireReplay(0, len(events), nil, args...).StartedAt.Format(time.RFC3339)
	_, second := splitReplays(f, target)
	requireReplayedInOrder(t, events, slices.DeleteFunc(second, func(r checker.Record) bool { return string(r.Headers[len(r.Headers)-1].Value) != mark }))
	e2e.RequireExit(t, f.RunProcess(2, "replay", "--yes", "--since", "1d", "--temp-dir", dir+"/missing"), 2, "config_invalid", "--temp-dir")
	f.RequireReplay(0, 6, nil, "--aggregate", "large")
	f.Run(0, "verify", "--wait")
	p.Stop(t)
}

// TestReplayChecksTargets uses a key that is a payload member in Connect's format.
func TestReplayChecksTargets(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
	f.Env["OUTBOXD_COLUMN_AGGREGATE_ID"], f.Env["OUTBOXD_KEY_FORMAT"] = "payload:$.fill", "connect-json"
	f.Env["OUTBOXD_KAFKA_COMPRESSION"], f.Env["OUTBOXD_KAFKA_CREATE_TOPICS"] = "none", "true"
	p := f.StartActive()
	for _, fill := range []int{1, 2, 1, 3000} {
		f.CommitEvent("ignored", fill)
	}
	f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.Types[1] + `', '', 'made', '{"seq": 1, "fill": "x"}')`)
	f.WaitDelivered()
	p.Stop(t)
	refused := func(exit int, texts []string, args ...string) {
		t.Helper()
		e2e.RequireExit(t, f.RunProcess(exit, append([]string{"replay", "--yes", "--since", "1d"}, args...)...), exit, texts...)
	}

	harness.SetTopicConfig(t, f.Topics[1], "cleanup.policy", "compact")
	missing, small := harness.Unique("missing-"), harness.Unique("small-")
	refused(2, []string{"decision_needed", f.Topics[1], "--allow-compacted"})
	refused(2, []string{"setup_needed", missing}, "--to-topic", missing)
	refused(2, []string{"config_invalid", "checkpoint topic"}, "--to-topic", f.CheckpointTopic(), "--allow-compacted")
	refused(2, []string{"config_invalid"}, "--where", "no_such_column = 1")
	f.Env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = "2048"
	refused(4, []string{"event_refused", `event \"4\"`}, "--allow-compacted")
	delete(f.Env, "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES")
	if _, replays := splitReplays(f, f.Topics...); len(replays) > 0 || harness.TopicExists(t, missing) {
		t.Errorf("the refused replays sent %d events, or created a topic", len(replays))
	}

	harness.DeleteTopicsLater(t, small)
	harness.CreateTopic(t, small, 1, map[string]string{"max.message.bytes": "2000"})
	refused(4, []string{"event_refused", small}, "--to-topic", small)

	f.RequireReplay(0, 3, nil, "--aggregate", "x", "--allow-compacted")
	_, replays := splitReplays(f, f.Topics...)
	for _, r := range replays {
		if string(r.Key) != `"x"` {
			t.Errorf("replayed key %s, want \"x\"", r.Key)
		}
	}
}

// TestReplayNeedsAnOrder uses tables with random ids and no creation time.
//
//test:tier nightly=postgres
func TestReplayNeedsAnOrder(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{{Service: "postgres", Store: e2e.InFile, Shape: harness.Debezium}, {Service: "mysql", Store: e2e.InFile, Shape: harness.Binary}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.DeliverAndStop(300)
		byKey := map[string][]checker.Event{}
		var events []checker.Event // of the aggregate that has the most
		for _, e := range f.CommittedEvents() {
			byKey[string(e.Key)] = append(byKey[string(e.Key)], e)
			if len(byKey[string(e.Key)]) > len(events) {
				events = byKey[string(e.Key)]
			}
		}
		key, id, order := string(events[0].Key), string(events[0].ID), "(payload->>'seq')::bigint"
		if v.IsPostgres() {
			f.Exec("ALTER TABLE outbox ADD rewritten float DEFAULT random()") // erases the order within a transaction
		} else {
			key, id, order = fmt.Sprintf("0x%X", key), fmt.Sprintf("0x%x", id), "CAST(JSON_EXTRACT(payload, '$.seq') AS SIGNED)"
		}
		e2e.RequireExit(t, f.RunProcess(2, "replay", "--yes", "--aggregate", key), 2, "snapshot_order_needed", "OUTBOXD_SNAPSHOT_ORDER_BY")
		f.Env["OUTBOXD_SNAPSHOT_ORDER_BY"] = order
		f.RequireReplay(0, len(events), nil, "--aggregate", key)
		_, replays := splitReplays(f, f.Topics...)
		requireReplayedInOrder(t, events, replays)
		delete(f.Env, "OUTBOXD_SNAPSHOT_ORDER_BY")
		f.RequireReplay(0, 1, nil, "--id", id)
	})
}

func TestReplaySaysThatRowsOfThePeriodAreGone(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	p := f.StartActive()
	f.CommitOld("purged", 3)
	f.Exec(f.PurgeInsert("outbox", "kept", 1, time.Now().UTC().AddDate(0, 0, -3).Format(time.DateTime), 0))
	f.CommitEvent("kept", 0)
	f.WaitDelivered()
	p.Stop(t)
	const caveat = "cannot be replayed"
	e2e.RequireText(t, f.Run(0, "replay", "--dry-run", "--since", "10d"), caveat, false)
	f.Run(0, "purge", "--older-than", "7d", "--yes")
	e2e.RequireText(t, f.Run(0, "replay", "--yes", "--since", "10d"), "the period begins before the oldest row", true)
	e2e.RequireText(t, f.Run(0, "replay", "--dry-run", "--aggregate", "kept"), "outboxd has purged rows", true)
	e2e.RequireText(t, f.Run(0, "replay", "--dry-run", "--since", "1d"), caveat, false)
}
