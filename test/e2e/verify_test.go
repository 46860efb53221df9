package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// verifyOutput is the output of `outboxd verify --json`.
type verifyOutput struct {
	Report struct {
		Events, Records, Matched int
		Counts                   map[string]int
		CaughtUp                 bool
		OpenTransactions         []string
	}
	Examples []struct {
		Kind, Topic, ID string
		Offset          int64
	}
}

// verify runs `outboxd verify --json`, requires the exit code want, and returns the parsed output.
func (f *fixture) verify(want int, args ...string) (result verifyOutput) {
	f.t.Helper()
	return f.parseVerifyOutput(f.run(want, append([]string{"verify", "--json"}, args...)...))
}

func (f *fixture) parseVerifyOutput(text string) (result verifyOutput) {
	f.t.Helper()
	if err := json.Unmarshal([]byte(text), &result); err != nil {
		f.t.Fatalf("verify printed %q: %v", text, err)
	}
	return result
}

func (result verifyOutput) requireCounts(t *testing.T, what string, counts map[string]int) {
	t.Helper()
	kinds := []string{"missing", "undecided", "repeated", "out_of_order", "altered", "pending", "expired", "parked", "refused"}
	for _, kind := range slices.AppendSeq(kinds, maps.Keys(counts)) {
		if result.Report.Counts[kind] != counts[kind] {
			t.Errorf("%s: %d %s, want %d: %+v", what, result.Report.Counts[kind], kind, counts[kind], result)
		}
	}
}

// republish produces a copy of r, modified by change if that is not nil. If opts are given, they must include a
// transactional ID, and the transaction is left open.
func republish(t *testing.T, r checker.Record, change func(*kgo.Record), opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(harness.Brokers(t)...), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.TransactionTimeout(harness.Patience))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	record := &kgo.Record{Topic: r.Topic, Partition: r.Partition, Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: h.Name, Value: h.Value})
	}
	if change != nil {
		change(record)
	}
	if len(opts) > 0 {
		if err := client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
	}
	if err := client.ProduceSync(t.Context(), record).FirstErr(); err != nil {
		t.Fatal(err)
	}
	return client
}

// The test plants each kind of discrepancy between the table and the topics, and verify reports it.
//
//test:tier core=mysql databases brokers
func TestVerifyFindsEveryDiscrepancy(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres-timestamps", "postgres", "mysql"} { // the first one tracks commit timestamps
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, service)
			f := newFixture(t, variant{service, inTopic, harness.Plain}).withTopics()
			f.env["OUTBOXD_HEADERS"] = "id,eventType,aggregateType,position"
			p := f.startActive()
			f.commit(600)
			f.waitDelivered()
			p.Stop(t)
			result := f.verify(0)
			result.requireCounts(t, "clean", nil)
			if result.Report.Events != len(f.committedEvents()) || result.Report.Matched != result.Report.Events {
				t.Errorf("%+v", result.Report)
			}

			f.commit(50)
			f.verify(0).requireCounts(t, "connector stopped", map[string]int{"pending": 50})
			p = f.startActive()
			f.waitDelivered()

			records := harness.Records(t, f.topics...)
			id := eventID
			// A copy of a key's last record is a duplicate. A copy of an earlier record is also out of order.
			last, first := newestRecord(records), records[slices.IndexFunc(records, func(r checker.Record) bool {
				return slices.ContainsFunc(records, func(o checker.Record) bool {
					return o.Topic == r.Topic && string(o.Key) == string(r.Key) && o.Offset > r.Offset
				})
			})]
			republish(t, last, nil)
			f.verify(1).requireCounts(t, "duplicate", map[string]int{"repeated": 1})
			f.verify(0, "--allow-repeats")
			republish(t, first, nil)
			f.verify(1).requireCounts(t, "duplicate of an earlier event", map[string]int{"repeated": 2, "out_of_order": 1})

			// Change one row's payload and another's ID. Use other keys, so that the copies stay last for theirs.
			others := slices.DeleteFunc(slices.Clone(records), func(r checker.Record) bool {
				return string(r.Key) == string(first.Key) || string(r.Key) == string(last.Key)
			})
			altered, absent := others[10], others[20]
			f.exec(`UPDATE outbox SET payload = '{"seq": 0}' WHERE id = ` + id(altered))
			f.exec(`UPDATE outbox SET id = 1000000 WHERE id = ` + id(absent))
			// Events after the saved position count as pending, so keep committing until the position passes the end of
			// the log that verify saw.
			caughtUp := func(args ...string) (result verifyOutput) {
				t.Helper()
				c := f.command()
				c.Args = append([]string{"verify", "--json"}, args...)
				harness.Eventually(t, "the saved position has reached the end of the log", func() bool {
					run := harness.Start(t, c)
					for ; run.Running(); time.Sleep(100 * time.Millisecond) {
						f.commitEvent("later", 1)
					}
					if code := run.Wait(t); code != 1 {
						t.Errorf("verify: exit code %d, want 1", code)
					}
					result = f.parseVerifyOutput(run.Stdout())
					return result.Report.CaughtUp && len(result.Report.OpenTransactions) == 0
				})
				return result
			}
			counts := map[string]int{"repeated": 2, "out_of_order": 1, "altered": 1, "missing": 1}
			out := filepath.Join(t.TempDir(), "found")
			result = caughtUp("--out", out)
			result.requireCounts(t, "altered and missing", counts)
			written, err := os.ReadFile(out)
			if err != nil || !strings.Contains(string(written), `"kind":"missing","topic":"`+absent.Topic+`","id":"1000000"`) {
				t.Errorf("the file has %s (%v)", written, err)
			}
			harness.Eventually(t, "the text output reports the missing event", func() bool {
				f.commitEvent("later", 1)
				text := f.run(1, "verify")
				if strings.Contains(text, "seq") {
					t.Errorf("the text output shows a payload: %s", text)
				}
				return strings.Contains(text, "missing      1")
			})
			f.verify(0, "--from-id", id(last), "--to-id", id(last), "--allow-repeats")

			// An aborted record leaves the event missing.
			lost := func(r *kgo.Record) { r.Headers[0].Value = []byte("1000000") }
			tx := republish(t, absent, lost, kgo.TransactionalID(harness.Unique("tx-")))
			open := f.verify(1)
			if len(open.Report.OpenTransactions) != 1 || open.Report.Counts["missing"] != 0 || open.Report.Counts["pending"] != 1 {
				t.Errorf("with an open transaction: %+v", open)
			}
			if err := tx.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
				t.Fatal(err)
			}
			caughtUp().requireCounts(t, "rolled back", counts)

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
func TestVerifyDecidesWithoutTimestamps(t *testing.T) {
	t.Parallel()
	for _, v := range []variant{{"postgres", inTopic, harness.Debezium}, {"mysql", inTopic, harness.Binary}} {
		t.Run(v.service, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, v).withTopics()
			f.env["OUTBOXD_HEADER_FORMAT"] = "connect"
			p := f.startActive()
			f.commit(100)
			f.waitDelivered()
			if result := f.verify(0); result.Report.Matched != 100 {
				t.Errorf("want 100 matched events: %+v", result)
			}
			f.run(2, "verify", "--since", "1h")
			p.Stop(t)

			f.commit(50)
			f.verify(0).requireCounts(t, "connector stopped", map[string]int{"pending": 50})
			p = f.startActive()
			f.waitDelivered()
			if result := f.verify(0); result.Report.Matched != 150 {
				t.Errorf("want 150 matched events: %+v", result)
			}
			p.Stop(t)

			deleted := deleteOlderHalf(t, f.topics[0])
			f.verify(0, "--wait").requireCounts(t, "oldest records deleted", map[string]int{"expired": deleted})
			f.commit(1)
			f.verify(0).requireCounts(t, "and one is pending", map[string]int{"expired": deleted, "pending": 1})
			f.run(0, "checkpoint", "delete", "--yes")
			f.verify(1).requireCounts(t, "no checkpoint", map[string]int{"undecided": deleted + 1})
		})
	}
}

// verify selects rows by time and by table, and finds their records regardless of the record timestamps.
func TestVerifySelectsByTimeAndTable(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres-timestamps", "mysql"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, on(service)).withTopics()
			ago := "NOW(3) - INTERVAL 3 HOUR"
			if f.isPostgres() {
				ago = "now() - INTERVAL '3 hours'"
				f.exec("CREATE TABLE other (LIKE outbox INCLUDING ALL)")
				f.exec("ALTER TABLE other OWNER TO cdc")
			} else {
				f.exec("CREATE TABLE other LIKE outbox")
			}
			insert := func(table string, from, n int) {
				for id := from; id < from+n; id++ {
					f.exec(fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload, created_at) VALUES (%d, '%s', 'a', 'made', '{"seq": %[2]d}', %[4]s)`, table, id, f.types[0], ago))
				}
			}
			verify := func(events int, args ...string) {
				t.Helper()
				if result := f.verify(0, args...); result.Report.Events != events || result.Report.Matched != events {
					t.Errorf("verify %v, want %d events: %+v", args, events, result)
				}
			}
			f.env["OUTBOXD_TABLES"], f.env["OUTBOXD_COLUMN_TIMESTAMP"] = "outbox,other", "created_at"
			f.env["OUTBOXD_COLUMN_TIMESTAMP_ZONE"] = "UTC" // otherwise the rows could be new ones in a western zone
			p := f.startActive()
			insert("outbox", 1000000, 5)
			f.waitDelivered()
			verify(0, "--since", "1h")
			insert("other", 2000000, 3)
			f.commit(50)
			f.tail.WaitEvents(t, 58)
			p.Stop(t)
			verify(50, "--since", "1h", "--table", "outbox")
			verify(5, "--until", "1h", "--table", "outbox")
			verify(3, "--table", "other")
			f.env["OUTBOXD_HEADERS"] = "none" // as if another relay had published them
			f.run(2, "verify")
			verify(58, "--id", "header:id")
		})
	}
}

// verify --against compares the topics of two connectors that read the same table.
func TestVerifyComparesTwoConnectors(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	prefix := harness.Unique("shadow-") + "."
	var shadows []string
	for _, topic := range f.topics {
		shadows = append(shadows, prefix+topic)
	}
	harness.CreateTopics(t, partitions, shadows...)
	p := f.startActive()
	f.commit(300)
	shadow := f.startActive("OUTBOXD_TOPIC="+prefix+"outbox.event.{aggregate_type}", "OUTBOXD_NAME=shadow", "OUTBOXD_CHECKPOINT=file:shadow", "OUTBOXD_START=now")
	tail := harness.NewTail(t, shadows...)
	f.commit(500)
	f.waitDelivered()
	tail.WaitEvents(t, 500)
	p.Stop(t)
	shadow.Stop(t)
	if result := f.verify(0, "--against", prefix); result.Report.Matched < 500 || result.Report.Counts["expired"] != result.Report.Events-result.Report.Matched {
		t.Errorf("%+v", result)
	}
	records := harness.Records(t, shadows...)
	republish(t, newestRecord(records), func(r *kgo.Record) { r.Value = []byte("{}") })
	f.verify(1, "--against", prefix).requireCounts(t, "different value", map[string]int{"repeated": 1, "altered": 1, "expired": 300})
}

// newestRecord returns the record with the highest event ID, which is also the last of its key.
func newestRecord(records []checker.Record) checker.Record {
	last := records[0]
	number := func(r checker.Record) (n int) {
		_, _ = fmt.Sscan(eventID(r), &n)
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
	f := newFixture(t, on("postgres"))
	topic := f.topics[0]
	harness.DeleteTopicsLater(t, topic)
	harness.CreateTopic(t, topic, 1, map[string]string{"cleanup.policy": "compact", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"})
	f.tail = harness.NewTail(t, topic)
	p := f.startActive()
	f.exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT '%s', 'same', 'made', '{}' FROM generate_series(1, 10)`, f.types[0]))
	harness.Eventually(t, "the topic is compacted", func() bool {
		f.commitEvent(harness.Unique("other-"), 1) // rolls the segment
		time.Sleep(200 * time.Millisecond)
		records := harness.Records(t, topic)
		return len(records) > 0 && records[0].Offset == 9
	})
	if result := f.verify(0); result.Report.Counts["compacted"] != 9 {
		t.Errorf("want 9 compacted events: %+v", result)
	}
	p.Stop(t)
}

//test:tier nightly
func TestVerifyCompletesUnderFetchQuota(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "kafka") // the quota applies to every outboxd that uses the broker
	f := newFixture(t, on("postgres")).withTopics()
	p := f.startActive("OUTBOXD_KAFKA_COMPRESSION=none")
	const events = 130 // Kafka allows a burst of ten seconds' quota
	for i := range events {
		f.commitEvent(fmt.Sprint(i), 100<<10)
	}
	f.waitDelivered()
	p.Stop(t)

	harness.SetQuota(t, "consumer_byte_rate", 1<<20)
	if result := f.verify(0); result.Report.Matched != events {
		t.Errorf("want %d matched events: %+v", events, result)
	}
}
