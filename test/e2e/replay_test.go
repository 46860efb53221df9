package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

type replayResult struct {
	StartedAt                  time.Time
	Selected, Replayable, Sent int
	NotFound, NotSent          []string
	Held                       []struct {
		Reason string
		Rows   int
	}
}

// requireReplay runs a replay and checks its exit code, how many events it sends, and how many it holds back by reason.
func (f *fixture) requireReplay(exit, sent int, held map[string]int, args ...string) (r replayResult) {
	f.t.Helper()
	p := f.runProcess(exit, append([]string{"replay", "--yes", "--json"}, args...)...)
	if err := json.Unmarshal([]byte(p.Stdout()), &r); err != nil {
		f.t.Fatalf("replay %q: %v\n%s", args, err, p.Log())
	}
	got := map[string]int{}
	for _, h := range r.Held {
		got[h.Reason] = h.Rows
	}
	if r.Sent != sent || !maps.Equal(got, held) {
		f.t.Errorf("replay %q sent %d and held back %v, want %d and %v", args, r.Sent, got, sent, held)
	}
	if !slices.Contains(args, "--dry-run") && strings.Count(p.Log(), `"audit"`) != 1 {
		f.t.Errorf("replay %q did not log exactly one audit line:\n%s", args, p.Log())
	}
	return r
}

// splitReplays separates the topics' replayed records, which end with the replay header, from the first
// copies of the others. With at-least-once delivery, a rejection can duplicate events.
func (f *fixture) splitReplays(topics ...string) (originals, replays []checker.Record) {
	seen := map[string]bool{}
	for _, r := range harness.RecordsAt(f.t, f.level, topics...) {
		if r.Headers[len(r.Headers)-1].Name == "outboxd-replay" {
			replays = append(replays, r)
		} else if !seen[eventID(r)] {
			originals, seen[eventID(r)] = append(originals, r), true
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

func (f *fixture) newestEventID() string { return f.queryString("SELECT max(id) FROM outbox") }

//test:tier brokers
func TestReplay(t *testing.T) {
	eachAlternatingMode(t, 0, plainDatabases, func(t *testing.T, f *fixture) {
		f.withLimitedTopics().withDeadLetter()
		f.env["OUTBOXD_START"], f.env["OUTBOXD_HEADERS"] = "now", "id,eventType,aggregateType,position"
		f.commitEvent("a", 0) // left out
		p := f.startActive()
		for _, aggregate := range []string{"a", "A", "a", "large", "one", "a"} {
			f.commitEvent(aggregate, 0)
		}
		const hostile = `x'); DELETE FROM outbox; -- \`
		insert := "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.types[0] + `', $1, 'made', '{"seq": 1}')`
		if !f.isPostgres() {
			insert = strings.Replace(insert, "$1", "?", 1)
		}
		f.exec(insert, hostile)
		f.commitOversized()
		parkedID := f.newestEventID()
		late := f.insertUncommitted() // of aggregate "one"; it sorts before the next event but commits after it
		f.commitEvent("one", 0)
		afterLate := f.newestEventID()
		f.tail.WaitEvents(t, 8)
		harness.Eventually(t, "the checkpoint has passed every row", func() bool {
			return !strings.Contains(f.run(0, "replay", "--since", "1d", "--dry-run", "--json"), "pending")
		})

		all := f.requireReplay(0, 0, map[string]int{"left_out": 1, "parked": 1, "behind_parked": 1}, "--since", "1d", "--dry-run")
		if all.Selected != 10 || all.Replayable != 7 {
			t.Errorf("the dry run selects %d rows and would send %d, want 10 and 7", all.Selected, all.Replayable)
		}
		result := f.requireReplay(0, 3, map[string]int{"left_out": 1}, "--aggregate", "a")
		var originals, replays []checker.Record
		harness.Eventually(t, "the replayed events are readable", func() bool {
			originals, replays = f.splitReplays(f.topics...)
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

		result = f.requireReplay(1, 1, map[string]int{"parked": 1}, "--id", "2", "--id", parkedID, "--id", "999999")
		if !slices.Equal(result.NotSent, []string{parkedID}) || !slices.Equal(result.NotFound, []string{"999999"}) {
			t.Errorf("not sent %q, not found %q", result.NotSent, result.NotFound)
		}
		requireExit(t, f.runProcess(1, "replay", "--dry-run", "--id", "999999"), 1, "replay_incomplete", "999999")
		f.requireReplay(1, 1, nil, "--aggregate", hostile, "--aggregate", "a' OR 'a' = 'a")
		for _, id := range []string{"2 OR 1=1", "2'); DELETE FROM outbox; --"} {
			if bad := harness.Start(t, f.commandWithArgs("replay", "--yes", "--id", id)); bad.Wait(t) == 0 || strings.Contains(bad.Log(), `"unexpected"`) {
				t.Errorf("--id %q was not reported as unknown or invalid:\n%s", id, bad.Log())
			}
		}

		// A replay beside a busy connector does not end its session.
		restarts, _ := p.Metric("outboxd_restarts_total")
		writers := f.startLoad(100)
		f.waitRecords(20)
		f.requireReplay(0, 1, nil, "--where", "aggregate_id IN ('A', 'none') AND id = 3 -- comment", "--until", "2200-01-01")
		f.waitRecords(20)
		f.stopLoad(writers)
		f.tail.WaitEvents(t, len(f.committedEvents())-2)
		if now, _ := p.Metric("outboxd_restarts_total"); now != restarts {
			t.Errorf("outboxd_restarts_total went from %v to %v", restarts, now)
		}
		p.Stop(t)

		if err := late.Commit(); err != nil {
			t.Fatal(err)
		}
		before := f.run(0, "checkpoint", "show")
		f.requireReplay(1, 0, map[string]int{"behind_pending": 1}, "--id", afterLate)
		f.requireReplay(0, 1, map[string]int{"pending": 1, "behind_pending": 1}, "--aggregate", "one")
		if after := f.run(0, "checkpoint", "show"); after != before {
			t.Errorf("the checkpoint changed from\n%sto\n%s", before, after)
		}
		originals, replays = f.splitReplays(f.topics...)
		if rows := len(f.committedEvents()); len(originals) != rows-3 || len(replays) != 7 {
			t.Errorf("%d originals and %d replays of %d rows, want %d and 7", len(originals), len(replays), rows, rows-3)
		}
	})
}

//test:tier race
func TestReplayKilledAndRepeated(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mariadb")).exactlyOnce().withTopics()
	p := f.startActive()
	f.commitBacklog(300)
	for range 6 { // more than a spool keeps in memory
		f.commitEvent("large", 800_000)
	}
	f.waitDelivered()
	events, target, dir := f.committedEvents(), harness.Unique("target-"), t.TempDir()
	harness.CreateTopics(t, partitions, target)
	tail := harness.NewTail(t, target)
	args := []string{"--since", "1d", "--to-topic", target, "--temp-dir", dir}

	began := time.Now()
	slow := harness.Start(t, f.commandWithArgs(append([]string{"replay", "--yes", "--rate", "2"}, args...)...))
	tail.WaitRecords(t, 3)
	slow.Kill()
	_, first := f.splitReplays(target)
	if limit := 1 + int(2*time.Since(began).Seconds()); len(first) > limit {
		t.Errorf("%d events were sent, but the rate allows %d", len(first), limit)
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 || !strings.Contains(slow.Log(), `"audit"`) {
		t.Errorf("the killed replay left the files %v (%v), or no audit line", left, err)
	}

	mark := f.requireReplay(0, len(events), nil, args...).StartedAt.Format(time.RFC3339)
	_, second := f.splitReplays(target)
	requireReplayedInOrder(t, events, slices.DeleteFunc(second, func(r checker.Record) bool { return string(r.Headers[len(r.Headers)-1].Value) != mark }))
	requireExit(t, f.runProcess(2, "replay", "--yes", "--since", "1d", "--temp-dir", dir+"/missing"), 2, "config_invalid", "--temp-dir")
	f.requireReplay(0, 6, nil, "--aggregate", "large")
	f.run(0, "verify", "--wait")
	p.Stop(t)
}

// TestReplayChecksTargets uses a key that is a payload member in Connect's format.
func TestReplayChecksTargets(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"mysql", inTopic, harness.Plain}).withTopics()
	f.env["OUTBOXD_COLUMN_AGGREGATE_ID"], f.env["OUTBOXD_KEY_FORMAT"] = "payload:$.fill", "connect-json"
	f.env["OUTBOXD_KAFKA_COMPRESSION"], f.env["OUTBOXD_KAFKA_CREATE_TOPICS"] = "none", "true"
	p := f.startActive()
	for _, fill := range []int{1, 2, 1, 3000} {
		f.commitEvent("ignored", fill)
	}
	f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.types[1] + `', '', 'made', '{"seq": 1, "fill": "x"}')`)
	f.waitDelivered()
	p.Stop(t)
	refused := func(exit int, texts []string, args ...string) {
		t.Helper()
		requireExit(t, f.runProcess(exit, append([]string{"replay", "--yes", "--since", "1d"}, args...)...), exit, texts...)
	}

	harness.SetTopicConfig(t, f.topics[1], "cleanup.policy", "compact")
	missing, small := harness.Unique("missing-"), harness.Unique("small-")
	refused(2, []string{"decision_needed", f.topics[1], "--allow-compacted"})
	refused(2, []string{"setup_needed", missing}, "--to-topic", missing)
	refused(2, []string{"config_invalid", "checkpoint topic"}, "--to-topic", f.checkpointTopic(), "--allow-compacted")
	refused(2, []string{"config_invalid"}, "--where", "no_such_column = 1")
	f.env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = "2048"
	refused(4, []string{"event_refused", `event \"4\"`}, "--allow-compacted")
	delete(f.env, "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES")
	if _, replays := f.splitReplays(f.topics...); len(replays) > 0 || harness.TopicExists(t, missing) {
		t.Errorf("the refused replays sent %d events, or created a topic", len(replays))
	}

	harness.DeleteTopicsLater(t, small)
	harness.CreateTopic(t, small, 1, map[string]string{"max.message.bytes": "2000"})
	refused(4, []string{"event_refused", small}, "--to-topic", small)

	f.requireReplay(0, 3, nil, "--aggregate", "x", "--allow-compacted")
	_, replays := f.splitReplays(f.topics...)
	for _, r := range replays {
		if string(r.Key) != `"x"` {
			t.Errorf("replayed key %s, want \"x\"", r.Key)
		}
	}
}

// TestReplayNeedsAnOrder uses tables with random ids and no creation time.
func TestReplayNeedsAnOrder(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inFile, harness.Debezium}, {"mysql", inFile, harness.Binary}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(300)
		byKey := map[string][]checker.Event{}
		var events []checker.Event // of the aggregate that has the most
		for _, e := range f.committedEvents() {
			byKey[string(e.Key)] = append(byKey[string(e.Key)], e)
			if len(byKey[string(e.Key)]) > len(events) {
				events = byKey[string(e.Key)]
			}
		}
		key, id, order := string(events[0].Key), string(events[0].ID), "(payload->>'seq')::bigint"
		if v.isPostgres() {
			f.exec("ALTER TABLE outbox ADD rewritten float DEFAULT random()") // erases the order within a transaction
		} else {
			key, id, order = fmt.Sprintf("0x%X", key), fmt.Sprintf("0x%x", id), "CAST(JSON_EXTRACT(payload, '$.seq') AS SIGNED)"
		}
		requireExit(t, f.runProcess(2, "replay", "--yes", "--aggregate", key), 2, "snapshot_order_needed", "OUTBOXD_SNAPSHOT_ORDER_BY")
		f.env["OUTBOXD_SNAPSHOT_ORDER_BY"] = order
		f.requireReplay(0, len(events), nil, "--aggregate", key)
		_, replays := f.splitReplays(f.topics...)
		requireReplayedInOrder(t, events, replays)
		delete(f.env, "OUTBOXD_SNAPSHOT_ORDER_BY")
		f.requireReplay(0, 1, nil, "--id", id)
	})
}
