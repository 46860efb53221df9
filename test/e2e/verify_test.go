package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// verifyOutput is the output of `outboxd verify --json`.
type verified struct {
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
func (s *fixture) verify(want int, args ...string) (v verified) {
	s.t.Helper()
	return s.parseVerifyOutput(s.run(want, append([]string{"verify", "--json"}, args...)...))
}

func (s *fixture) parseVerifyOutput(text string) (v verified) {
	s.t.Helper()
	if err := json.Unmarshal([]byte(text), &v); err != nil {
		s.t.Fatalf("verify printed %q: %v", text, err)
	}
	return v
}

func (v verified) require(t *testing.T, what string, counts map[string]int) {
	t.Helper()
	for _, kind := range []string{"missing", "undecided", "repeated", "out_of_order", "altered", "pending", "expired", "parked", "refused"} {
		if v.Report.Counts[kind] != counts[kind] {
			t.Errorf("%s: %d %s, want %d: %+v", what, v.Report.Counts[kind], kind, counts[kind], v)
		}
	}
}

// eventID returns the record's id header.
func idOf(r checker.Record) string {
	for _, h := range r.Headers {
		if h.Name == "id" {
			return string(h.Value)
		}
	}
	return ""
}

// republish produces a copy of r, modified by change if that is not nil. If opts are given, they must include a
// transactional ID, and the transaction is left open.
func again(t *testing.T, r checker.Record, change func(*kgo.Record), opts ...kgo.Opt) *kgo.Client {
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
func TestVerify(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres-timestamps", "postgres", "mysql"} { // the first one tracks commit timestamps
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, service)
			s := newFixture(t, variant{service, inTopic, harness.Plain}).withTopics()
			s.env["OUTBOXD_HEADERS"] = "id,eventType,aggregateType,position"
			p := s.startActive()
			s.commit(600)
			s.waitDelivered()
			p.Stop(t)
			v := s.verify(0)
			v.require(t, "clean", nil)
			if v.Report.Events != len(s.committedEvents()) || v.Report.Matched != v.Report.Events {
				t.Errorf("%+v", v.Report)
			}

			s.commit(50)
			s.verify(0).require(t, "connector stopped", map[string]int{"pending": 50})
			p = s.startActive()
			s.waitDelivered()

			records := harness.Records(t, s.topics...)
			id := idOf
			// A copy of a key's last record is a duplicate. A copy of an earlier record is also out of order.
			last, first := newest(records), records[slices.IndexFunc(records, func(r checker.Record) bool {
				return slices.ContainsFunc(records, func(o checker.Record) bool {
					return o.Topic == r.Topic && string(o.Key) == string(r.Key) && o.Offset > r.Offset
				})
			})]
			again(t, last, nil)
			s.verify(1).require(t, "duplicate", map[string]int{"repeated": 1})
			s.verify(0, "--allow-repeats")
			again(t, first, nil)
			s.verify(1).require(t, "duplicate of an earlier event", map[string]int{"repeated": 2, "out_of_order": 1})

			// Change one row's payload and another's ID. Use other keys, so that the copies stay last for theirs.
			others := slices.DeleteFunc(slices.Clone(records), func(r checker.Record) bool {
				return string(r.Key) == string(first.Key) || string(r.Key) == string(last.Key)
			})
			altered, absent := others[10], others[20]
			s.exec(`UPDATE outbox SET payload = '{"seq": 0}' WHERE id = ` + id(altered))
			s.exec(`UPDATE outbox SET id = 1000000 WHERE id = ` + id(absent))
			// Events after the saved position count as pending, so keep committing until the position passes the end of
			// the log that verify saw.
			caughtUp := func(args ...string) (v verified) {
				t.Helper()
				c := s.command()
				c.Args = append([]string{"verify", "--json"}, args...)
				harness.Eventually(t, "the saved position has reached the end of the log", func() bool {
					run := harness.Start(t, c)
					for ; run.Running(); time.Sleep(100 * time.Millisecond) {
						s.event("later", 1)
					}
					if code := run.Wait(t); code != 1 {
						t.Errorf("verify: exit code %d, want 1", code)
					}
					v = s.parseVerifyOutput(run.Stdout())
					return v.Report.CaughtUp && len(v.Report.OpenTransactions) == 0
				})
				return v
			}
			counts := map[string]int{"repeated": 2, "out_of_order": 1, "altered": 1, "missing": 1}
			out := filepath.Join(t.TempDir(), "found")
			v = caughtUp("--out", out)
			v.require(t, "altered and missing", counts)
			written, err := os.ReadFile(out)
			if err != nil || !strings.Contains(string(written), `"kind":"missing","topic":"`+absent.Topic+`","id":"1000000"`) {
				t.Errorf("the file has %s (%v)", written, err)
			}
			harness.Eventually(t, "the text output reports the missing event", func() bool {
				s.event("later", 1)
				text := s.run(1, "verify")
				if strings.Contains(text, "seq") {
					t.Errorf("the text output shows a payload: %s", text)
				}
				return strings.Contains(text, "missing      1")
			})
			s.verify(0, "--from-id", id(last), "--to-id", id(last), "--allow-repeats")

			// An aborted record leaves the event missing, but a dead letter accounts for it.
			lost := func(r *kgo.Record) { r.Headers[0].Value = []byte("1000000") }
			tx := again(t, absent, lost, kgo.TransactionalID(harness.Unique("tx-")))
			open := s.verify(1)
			if len(open.Report.OpenTransactions) != 1 || open.Report.Counts["missing"] != 0 || open.Report.Counts["pending"] != 1 {
				t.Errorf("with an open transaction: %+v", open)
			}
			if err := tx.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
				t.Fatal(err)
			}
			caughtUp().require(t, "rolled back", counts)
			parked := harness.Unique("dead-letter-")
			harness.CreateTopics(t, 1, parked)
			again(t, absent, func(r *kgo.Record) {
				r.Headers = []kgo.RecordHeader{{Key: "outboxd-dl-id", Value: []byte("1000000")}, {Key: "outboxd-dl-topic", Value: []byte(r.Topic)}}
				r.Topic, r.Partition, r.Value = parked, 0, nil // a tombstone can be parked too
			})
			counts["missing"], counts["parked"] = 0, 1
			caughtUp("--dead-letter", parked).require(t, "parked", counts)

			// Deleted records count as missing while they are younger than the retention, and as expired after that.
			gone := deleteRecords(t, first.Topic)
			if v := caughtUp("--dead-letter", parked); v.Report.Counts["expired"] > 0 || v.Report.Counts["missing"] < gone/2 {
				t.Errorf("%d records were deleted before their retention, want them reported as missing: %+v", gone, v.Report)
			}
			p.Stop(t)
			harness.SetTopicConfig(t, first.Topic, "retention.ms", "1")
			c := s.command()
			c.Args = []string{"verify", "--json", "--dead-letter", parked}
			var after *harness.Process
			harness.Eventually(t, "verify reads to the end", func() bool { // fails if Kafka deletes segments during the read
				after = harness.Start(t, c)
				after.Wait(t) // exits with 0 or 1, because some planted records have expired too
				return after.Stdout() != ""
			})
			if v := s.parseVerifyOutput(after.Stdout()); v.Report.Counts["expired"] < gone/2 || v.Report.Counts["missing"] > 0 {
				t.Errorf("after %d records expired: %+v", gone, v.Report)
			}
		})
	}
}

// Without a timestamp column or ordered IDs, a row's age is unknown. verify reports such rows as undecided instead of
// guessing.
func TestVerifyWithoutTimes(t *testing.T) {
	t.Parallel()
	for _, at := range []variant{{"postgres", inTopic, harness.Debezium}, {"mysql", inTopic, harness.Binary}} {
		t.Run(at.service, func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, at).withTopics()
			s.env["OUTBOXD_HEADER_FORMAT"] = "connect"
			p := s.startActive()
			s.commit(100)
			s.waitDelivered()
			if v := s.verify(0); v.Report.Matched != 100 {
				t.Errorf("want 100 matched events: %+v", v)
			}
			s.run(2, "verify", "--since", "1h")
			p.Stop(t)

			s.commit(50)
			s.verify(1).require(t, "connector stopped", map[string]int{"undecided": 50})
			if text := s.run(1, "verify"); !strings.Contains(text, "nothing tells when this one was made") {
				t.Errorf("verify does not explain the undecided events: %s", text)
			}
			p = s.startActive()
			s.waitDelivered()
			if v := s.verify(0); v.Report.Matched != 150 {
				t.Errorf("want 150 matched events: %+v", v)
			}
			p.Stop(t)

			gone := deleteRecords(t, s.topics[0])
			s.verify(1).require(t, "oldest records deleted", map[string]int{"undecided": gone})
		})
	}
}

// verify selects rows by time and by table, and finds their records regardless of the record timestamps.
func TestVerifyBounds(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres-timestamps", "mysql"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, on(service)).withTopics()
			ago, byCommit := "NOW(3) - INTERVAL 3 HOUR", 0
			if s.isPostgres() {
				ago, byCommit = "now() - INTERVAL '3 hours'", 5 // with commit timestamps, a row is selected by its commit time
				s.exec("CREATE TABLE other (LIKE outbox INCLUDING ALL)")
				s.exec("ALTER TABLE other OWNER TO cdc")
			} else {
				s.exec("CREATE TABLE other LIKE outbox")
			}
			insert := func(table string, from, n int) {
				for id := from; id < from+n; id++ {
					s.exec(fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload, created_at) VALUES (%d, '%s', 'a', 'made', '{"seq": %[2]d}', %[4]s)`, table, id, s.types[0], ago))
				}
			}
			verify := func(events int, args ...string) {
				t.Helper()
				if v := s.verify(0, args...); v.Report.Events != events || v.Report.Matched != events {
					t.Errorf("verify %v, want %d events: %+v", args, events, v)
				}
			}
			s.env["OUTBOXD_TABLES"], s.env["OUTBOXD_COLUMN_TIMESTAMP"] = "outbox,other", "created_at"
			p := s.startActive()
			insert("outbox", 1000000, 5)
			s.waitDelivered()
			verify(byCommit, "--since", "1h")
			insert("other", 2000000, 3)
			s.commit(50)
			s.tail.WaitEvents(t, 58)
			p.Stop(t)
			verify(50+byCommit, "--since", "1h", "--table", "outbox")
			verify(5-byCommit, "--until", "1h", "--table", "outbox")
			verify(3, "--table", "other")
			s.env["OUTBOXD_HEADERS"] = "none" // as if another relay had published them
			s.run(2, "verify")
			verify(58, "--id", "header:id")
		})
	}
}

// verify --against compares the topics of two connectors that read the same table.
func TestVerifyAgainst(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	prefix := harness.Unique("shadow-") + "."
	var shadows []string
	for _, topic := range s.topics {
		shadows = append(shadows, prefix+topic)
	}
	harness.CreateTopics(t, partitions, shadows...)
	p := s.startActive()
	s.commit(300)
	shadow := s.startActive("OUTBOXD_TOPIC="+prefix+"outbox.event.{aggregate_type}", "OUTBOXD_NAME=shadow", "OUTBOXD_CHECKPOINT=file:shadow", "OUTBOXD_START=now")
	tail := harness.NewTail(t, shadows...)
	s.commit(500)
	s.waitDelivered()
	tail.WaitEvents(t, 500)
	p.Stop(t)
	shadow.Stop(t)
	if v := s.verify(0, "--against", prefix); v.Report.Matched < 500 || v.Report.Counts["expired"] != v.Report.Events-v.Report.Matched {
		t.Errorf("%+v", v)
	}
	records := harness.Records(t, shadows...)
	again(t, newest(records), func(r *kgo.Record) { r.Value = []byte("{}") })
	s.verify(1, "--against", prefix).require(t, "different value", map[string]int{"repeated": 1, "altered": 1, "expired": 300})
}

// newestRecord returns the record with the highest event ID, which is also the last of its key.
func newest(records []checker.Record) checker.Record {
	last := records[0]
	number := func(r checker.Record) (n int) {
		_, _ = fmt.Sscan(idOf(r), &n)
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
func deleteRecords(t *testing.T, topic string) (gone int) {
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
		gone += int(o.At)
		offsets.Add(o)
	})
	if _, err := admin.DeleteRecords(t.Context(), offsets); err != nil {
		t.Fatal(err)
	}
	return gone
}
