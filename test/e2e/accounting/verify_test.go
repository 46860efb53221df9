package accounting

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The test plants each kind of discrepancy between the table and the topics, and verify reports it.
//
//test:tier core=mysql databases brokers
func TestVerifyFindsEveryDiscrepancy(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres", "mysql"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, service)
			f := e2e.NewFixture(t, e2e.Variant{Service: service, Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
			f.Env["OUTBOXD_HEADERS"] = "id,eventType,aggregateType,position"
			f.Set("OUTBOXD_FILTER_BY=retry_count", "OUTBOXD_FILTER_REGEX=.*") // so that no search finds the missing row first
			p := f.StartActive()
			f.Commit(600)
			f.WaitDelivered()
			p.Stop(t)
			result := f.Verify(0)
			result.RequireCounts(t, "clean", nil)
			if result.Report.Events != len(f.CommittedEvents()) || result.Report.Matched != result.Report.Events {
				t.Errorf("%+v", result.Report)
			}

			f.Commit(50)
			f.Verify(0).RequireCounts(t, "connector stopped", map[string]int{"pending": 50})
			p = f.StartActive()
			f.WaitDelivered()

			records := harness.Records(t, f.Topics...)
			id := e2e.EventID
			// A copy of a key's last record is a duplicate. A copy of an earlier record is also out of order.
			last, first := newestRecord(records), records[slices.IndexFunc(records, func(r checker.Record) bool {
				return slices.ContainsFunc(records, func(o checker.Record) bool {
					return o.Topic == r.Topic && string(o.Key) == string(r.Key) && o.Offset > r.Offset
				})
			})]
			e2e.Republish(t, last, nil)
			f.Verify(1).RequireCounts(t, "duplicate", map[string]int{"repeated": 1})
			e2e.RequireExit(t, f.RunProcess(1, "verify", "--wait"), 1, "verify_differs", "No event is missing", "--allow-repeats")
			f.Verify(0, "--allow-repeats")
			e2e.Republish(t, first, nil)
			f.Verify(1).RequireCounts(t, "duplicate of an earlier event", map[string]int{"repeated": 2, "out_of_order": 1})

			// Change one row's payload and another's ID. Use other keys, so that the copies stay last for theirs.
			others := slices.DeleteFunc(slices.Clone(records), func(r checker.Record) bool {
				return string(r.Key) == string(first.Key) || string(r.Key) == string(last.Key)
			})
			altered, absent := others[10], others[20]
			f.Exec(`UPDATE outbox SET payload = '{"seq": 0}' WHERE id = ` + id(altered))
			f.Exec(`UPDATE outbox SET id = 1000000 WHERE id = ` + id(absent))
			// Events after the saved position count as pending, so keep committing until the position passes the end of
			// the log that verify saw.
			caughtUp := func(args ...string) (result e2e.VerifyOutput) {
				t.Helper()
				c := f.Command()
				c.Args = append([]string{"verify", "--json"}, args...)
				harness.Eventually(t, "the saved position has reached the end of the log", func() bool {
					run := harness.Start(t, c)
					for ; run.Running(); time.Sleep(100 * time.Millisecond) {
						f.CommitEvent("later", 1)
					}
					if code := run.Wait(t); code != 1 {
						t.Errorf("verify: exit code %d, want 1", code)
					}
					result = f.ParseVerifyOutput(run.Stdout())
					return result.Report.CaughtUp && len(result.Report.OpenTransactions) == 0
				})
				return result
			}
			counts := map[string]int{"repeated": 2, "out_of_order": 1, "altered": 1, "missing": 1}
			out := filepath.Join(t.TempDir(), "found")
			result = caughtUp("--out", out)
			result.RequireCounts(t, "altered and missing", counts)
			written, err := os.ReadFile(out)
			if err != nil || !strings.Contains(string(written), `"kind":"missing","topic":"`+absent.Topic+`","id":"1000000"`) {
				t.Errorf("the file has %s (%v)", written, err)
			}
			harness.Eventually(t, "the text output reports the missing event", func() bool {
				f.CommitEvent("later", 1)
				text := f.Run(1, "verify")
				if strings.Contains(text, "seq") {
					t.Errorf("the text output shows a payload: %s", text)
				}
				return strings.Contains(text, "1 event is missing from Kafka")
			})
			f.Verify(0, "--from-id", id(last), "--to-id", id(last), "--allow-repeats")

			// An aborted record leaves the event missing.
			lost := func(r *kgo.Record) { r.Headers[0].Value = []byte("1000000") }
			tx := e2e.Republish(t, absent, lost, kgo.TransactionalID(harness.Unique("tx-")))
			open := f.Verify(1)
			if len(open.Report.OpenTransactions) != 1 || open.Report.Counts["missing"] != 0 || open.Report.Counts["pending"] != 1 {
				t.Errorf("with an open transaction: %+v", open)
			}
			if err := tx.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
				t.Fatal(err)
			}
			caughtUp().RequireCounts(t, "rolled back", counts)

			// The connector has read the rows whose records are deleted.
			deleted := deleteOlderHalf(t, first.Topic)
			if found := caughtUp().Report.Counts; found["expired"] < deleted/2 || found["missing"] != 1 {
				t.Errorf("after %d records were deleted: %v", deleted, found)
			}
			p.Stop(t)
		})
	}
}

// Without a timestamp column or ordered IDs, a row's age is unknown. The log and the checkpoint decide all the same.
//
//test:tier nightly=mysql
func TestVerifyDecidesWithoutTimestamps(t *testing.T) {
	t.Parallel()
	for _, v := range []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Debezium}, {Service: "mysql", Store: e2e.InTopic, Shape: harness.Binary}} {
		t.Run(v.Service, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, v).WithTopics()
			f.Env["OUTBOXD_HEADER_FORMAT"] = "connect"
			p := f.StartActive()
			f.Commit(100)
			f.WaitDelivered()
			if result := f.Verify(0); result.Report.Matched != 100 {
				t.Errorf("want 100 matched events: %+v", result)
			}
			f.Run(2, "verify", "--since", "1h")
			p.Stop(t)

			f.Commit(50)
			f.Verify(0).RequireCounts(t, "connector stopped", map[string]int{"pending": 50})
			p = f.StartActive()
			f.WaitDelivered()
			if result := f.Verify(0); result.Report.Matched != 150 {
				t.Errorf("want 150 matched events: %+v", result)
			}
			p.Stop(t)

			deleted := deleteOlderHalf(t, f.Topics[0])
			f.Verify(0, "--wait").RequireCounts(t, "oldest records deleted", map[string]int{"expired": deleted})
			f.Commit(1)
			f.Verify(0).RequireCounts(t, "and one is pending", map[string]int{"expired": deleted, "pending": 1})
			f.Run(0, "checkpoint", "delete", "--yes")
			f.Verify(1).RequireCounts(t, "no checkpoint", map[string]int{"undecided": deleted + 1})
		})
	}
}

// verify selects rows by time and by table, and finds their records regardless of the record timestamps.
//
//test:tier nightly=mysql
func TestVerifySelectsByTimeAndTable(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres-timestamps", "mysql"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.On(service)).WithTopics()
			ago := "NOW(3) - INTERVAL 3 HOUR"
			if f.IsPostgres() {
				ago = "now() - INTERVAL '3 hours'"
				f.Exec("CREATE TABLE other (LIKE outbox INCLUDING ALL)")
				f.Exec("ALTER TABLE other OWNER TO cdc")
			} else {
				f.Exec("CREATE TABLE other LIKE outbox")
			}
			insert := func(table string, from, n int) {
				for id := from; id < from+n; id++ {
					f.Exec(fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload, created_at) VALUES (%d, '%s', 'a', 'made', '{"seq": %[2]d}', %[4]s)`, table, id, f.Types[0], ago))
				}
			}
			verify := func(events int, args ...string) {
				t.Helper()
				if result := f.Verify(0, args...); result.Report.Events != events || result.Report.Matched != events {
					t.Errorf("verify %v, want %d events: %+v", args, events, result)
				}
			}
			f.Env["OUTBOXD_TABLES"], f.Env["OUTBOXD_COLUMN_TIMESTAMP"] = "outbox,other", "created_at"
			f.Env["OUTBOXD_COLUMN_TIMESTAMP_ZONE"] = "UTC" // otherwise the rows could be new ones in a western zone
			p := f.StartActive()
			insert("outbox", 1000000, 5)
			f.WaitDelivered()
			verify(0, "--since", "1h")
			insert("other", 2000000, 3)
			f.Commit(50)
			f.Tail.WaitEvents(t, 58)
			p.Stop(t)
			verify(50, "--since", "1h", "--table", "outbox")
			verify(5, "--until", "1h", "--table", "outbox")
			verify(3, "--table", "other")
			f.Env["OUTBOXD_HEADERS"] = "none" // as if another relay had published them
			f.Run(2, "verify")
			verify(58, "--id", "header:id")
		})
	}
}

// verify --against compares the topics of two connectors that read the same table.
func TestVerifyComparesTwoConnectors(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	prefix := harness.Unique("shadow-") + "."
	var shadows []string
	for _, topic := range f.Topics {
		shadows = append(shadows, prefix+topic)
	}
	harness.CreateTopics(t, e2e.Partitions, shadows...)
	p := f.StartActive()
	f.Commit(300)
	shadow := f.StartActive("OUTBOXD_TOPIC="+prefix+"outbox.event.{aggregate_type}", "OUTBOXD_NAME=shadow", "OUTBOXD_CHECKPOINT=file:shadow", "OUTBOXD_START="+harness.DatedNow)
	tail := harness.NewTail(t, shadows...)
	f.Commit(500)
	f.WaitDelivered()
	tail.WaitEvents(t, 500)
	p.Stop(t)
	shadow.Stop(t)
	if result := f.Verify(0, "--against", prefix); result.Report.Matched < 500 || result.Report.Counts["expired"] != result.Report.Events-result.Report.Matched {
		t.Errorf("%+v", result)
	}
	records := harness.Records(t, shadows...)
	e2e.Republish(t, newestRecord(records), func(r *kgo.Record) { r.Value = []byte("{}") })
	f.Verify(1, "--against", prefix).RequireCounts(t, "different value", map[string]int{"repeated": 1, "altered": 1, "expired": 300})
}

// newestRecord returns the record with the highest event ID, which is also the last of its key.
func newestRecord(records []checker.Record) checker.Record {
	last := records[0]
	number := func(r checker.Record) (n int) {
		_, _ = fmt.Sscan(e2e.EventID(r), &n)
		return n
	}
	for _, r := range records {
		if number(r) > number(last) {
			last = r
		}
	}
	return last
}

// deleteOlderHalf deletes the older half of each partition, as retention would, and returns the number of records.
func deleteOlderHalf(t *testing.T, topic string) (deleted int) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(harness.Brokers(t)...))
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	ends, err := admin.ListEndOffsets(t.Context(), topic)
	if err != nil {
		t.Fatal(err)
	}
	offsets := kadm.Offsets{}
	ends.Offsets().Each(func(o kadm.Offset) {
		o.At /= 2
		deleted += int(o.At)
		offsets.Add(o)
	})
	if _, err := admin.DeleteRecords(t.Context(), offsets); err != nil {
		t.Fatal(err)
	}
	return deleted
}

func TestVerifyAccountsForCompaction(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres"))
	topic := f.Topics[0]
	harness.DeleteTopicsLater(t, topic)
	harness.CreateTopic(t, topic, 1, map[string]string{"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
	f.Tail = harness.NewTail(t, topic)
	p := f.StartActive()
	f.Exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT '%s', 'same', 'made', '{}' FROM generate_series(1, 10)`, f.Types[0]))
	harness.Eventually(t, "the topic is compacted", func() bool {
		f.CommitEvent(harness.Unique("other-"), 1) // rolls the segment
		time.Sleep(200 * time.Millisecond)
		records := harness.Records(t, topic)
		return len(records) > 0 && records[0].Offset == 9
	})
	if result := f.Verify(0); result.Report.Counts["compacted"] != 9 {
		t.Errorf("want 9 compacted events: %+v", result)
	}
	p.Stop(t)
}

//test:tier nightly
func TestVerifyCompletesUnderFetchQuota(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "kafka") // the quota applies to every outboxd that uses the broker
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	p := f.StartActive("OUTBOXD_KAFKA_COMPRESSION=none")
	const events = 130 // Kafka allows a burst of ten seconds' quota
	for i := range events {
		f.CommitEvent(fmt.Sprint(i), 100<<10)
	}
	f.WaitDelivered()
	p.Stop(t)

	harness.SetQuota(t, "consumer_byte_rate", 1<<20)
	if result := f.Verify(0); result.Report.Matched != events {
		t.Errorf("want %d matched events: %+v", events, result)
	}
}

// verify fails at every stage of a lost position, until an operator gives the events up.
//
//test:tier nightly=postgres
func TestVerifyFailsAfterLostPosition(t *testing.T) {
	e2e.EachExclusive(t, e2e.BothSources(0), func(t *testing.T, v e2e.Variant) {
		v.Shape = harness.Plain
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive()
		f.Commit(20)
		f.WaitDelivered()
		p.Stop(t)
		f.Commit(50)
		f.LosePosition()
		f.Verify(1).RequireCounts(t, "position lost", map[string]int{"missing": 50})
		// No row is left to compare, as when the application deletes its rows.
		e2e.RequireExit(t, f.RunProcess(1, "verify", "--from-id", "1000000"), 1, "verify_undecided", "position_lost")

		before := f.Run(0, "checkpoint", "show")
		e2e.RequireExit(t, f.Start(), 3, "position_lost")
		if after := f.Run(0, "checkpoint", "show"); after != before {
			t.Errorf("a failed start changed the checkpoint from\n%sto\n%s", before, after)
		}

		f.Run(0, "checkpoint", "delete", "--yes")
		f.Verify(1).RequireCounts(t, "checkpoint deleted", map[string]int{"undecided": 50})

		// Starting over with "now" is a decision to leave the rows out, which the verdict says.
		f.StartActive("OUTBOXD_START=" + harness.DatedNow).Stop(t)
		f.RequireVerdict(0, "Verified: 20 events delivered, and none is missing or pending; 50 excluded (skipped or left out)", "verify", "--wait")
	})
}

func TestVerifyWaitsForPendingEvents(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.StartActive().Stop(t)
	f.Commit(50)
	f.Verify(1, "--wait", "1s").RequireCounts(t, "connector stopped", map[string]int{"pending": 50})

	c := f.Command()
	c.Args = []string{"verify", "--json", "--wait=1h"}
	waiting := harness.Start(t, c)
	waiting.WaitLog(t, `"at_most"`, 0) // logged when verify starts to wait
	waiting.WaitLog(t, "no instance", 0)
	p := f.StartActive()
	if code := waiting.Wait(t); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	if result := f.ParseVerifyOutput(waiting.Stdout()); result.Report.Matched != 50 || len(result.Examples) > 0 {
		t.Errorf("after the connector started: %+v", result)
	}
	writer := f.StartLoad(500)
	e2e.RequireText(t, f.Run(0, "verify", "--wait"), "without a row", false)
	f.StopLoad(writer)
	p.Stop(t)
}

// A row with an invalid topic name stops the connector. verify reports the row and continues,
// and check prints the command that skips it.
func TestVerifyAndCheckReportRejectedEvent(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	p := f.StartActive()
	f.CommitEvent("a", 1)
	f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('Order Item\u009b', 'b', 'made', '{}')")
	f.CommitEvent("a", 1)
	e2e.RequireExit(t, p, 4, "event_refused")

	report := f.Run(0, "check")
	skip := regexp.MustCompile(`(?s)WARN checkpoint.place.*outboxd skip --id '([^']+)'`).FindStringSubmatch(report)
	if skip == nil {
		t.Errorf("check does not flag the rejected event:\n%s", report)
	}
	verify := f.RunProcess(0, "verify", "--json")
	if output := p.Log() + verify.Log() + verify.Stdout() + report; strings.Contains(output, "\u009b") {
		t.Errorf("a control character is printed raw: %q", output)
	}
	f.ParseVerifyOutput(verify.Stdout()).RequireCounts(t, "stopped", map[string]int{"refused": 1, "pending": 1})
	if t.Failed() {
		return
	}

	f.Run(0, "skip", "--id", skip[1], "--yes")
	if report := f.Run(0, "check"); strings.Contains(report, "WARN checkpoint.place") {
		t.Errorf("after the skip:\n%s", report)
	}
	p = f.StartActive()
	f.Tail.WaitEvents(t, 2)
	p.Stop(t)
}

func TestVerifyRestsBetweenComparisonsWhilePaused(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	f.EnableCommands()
	p := f.StartActive()
	f.Run(0, "pause", "--yes")
	f.Commit(1)
	if rounds := strings.Count(f.RunProcess(1, "verify", "--wait=4s").Log(), "waiting for pending events"); rounds > 3 {
		t.Errorf("verify repeated its comparison %d times in 4 s, want at most 3", rounds)
	}
	p.Stop(t)
}
