package e2e

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// Without faults, every event arrives once, in order and byte for byte, and the connector stops cleanly.
func TestDeliversEveryEventInOrder(t *testing.T) {
	eachParallel(t, allServers(0), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(harness.Repetitions(2000, 10_000))
		f.finish(p, "no fault", 0)
	})
}

// After a clean stop, the connector resumes with the events that were committed while it was down.
func TestResumesAfterRestart(t *testing.T) {
	eachParallel(t, allServers(1), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(200)
		p.Stop(t)
		f.commit(200)
		p = f.startActive("OUTBOXD_START=resume")
		f.commit(200)
		f.finish(p, "stopped and started", 0)
	})
}

// A clean stop under load causes no duplicates.
func TestStopUnderLoadCausesNoDuplicates(t *testing.T) {
	eachExclusive(t, allDatabases(3), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		l := f.startLoad(0) // unlimited, so that events are in flight at each stop
		for range harness.Repetitions(4, 50) {
			f.waitRecords(300)
			p.Stop(t)
			p = f.startActive()
		}
		f.stopLoad(l)
		f.finish(p, "stopped under load", 0)
	})
}

// A clean stop in the middle of a source transaction causes no duplicates.
func TestStopMidTransactionCausesNoDuplicates(t *testing.T) {
	eachExclusive(t, allDatabases(2), func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.env["OUTBOXD_BUFFER_EVENTS"] = "500" // slows delivery down
		f.env["OUTBOXD_KAFKA_LINGER"] = "400ms"
		p := f.startActive()
		const rows = 20_000
		f.commitInOneTx(rows)
		for range 2 {
			f.waitRecords(1000)
			p.Stop(t)
			if n, _ := f.tail.Counts(); n >= rows {
				t.Error("the transaction was fully delivered before the stop")
			}
			p = f.startActive()
		}
		p.Stop(t)
		f.finish(f.startActive("OUTBOXD_KAFKA_LINGER=5ms"), "stopped in a transaction", 0)
	})
}

// Updating or deleting rows, as a polling relay does, publishes nothing.
func TestUpdatesAndDeletesAreNotPublished(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(200)
		f.waitDelivered()
		f.exec("UPDATE outbox SET published_at = now(), retry_count = retry_count + 1")
		f.commit(200)
		f.waitDelivered()
		expected := f.committedEvents()
		f.exec("UPDATE outbox SET published_at = now()")
		f.exec("DELETE FROM outbox")
		f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.types[0] + `', 'last', 'created', '{"seq": 1}')`)
		expected = append(expected, f.committedEvents()...)
		f.tail.WaitEvents(t, len(expected))
		p.Stop(t)
		checker.Require(t, f.compare("updates and deletes", expected), 0)
	})
}

// The stdout sink writes the same events as the Kafka sink.
func TestDeliversToStdout(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql"), on("mariadb-defaults")}, func(t *testing.T, v variant) {
		f := newFixture(t, v)
		p := f.startActive("OUTBOXD_SINK=stdout", "OUTBOXD_KAFKA_BROKERS=")
		f.commit(1000)
		harness.Eventually(t, "1000 events are delivered", func() bool {
			n, _ := p.Metric("outboxd_events_delivered_total")
			return n >= 1000
		})
		p.Stop(t)
		var records []checker.Record
		for line := range strings.Lines(p.Stdout()) {
			records = append(records, stdoutRecord(t, line, len(records)))
		}
		report := checker.Check(f.committedEvents(), records)
		t.Logf("stdout on %s: %s", v, report.Summary())
		checker.Require(t, report, 0)
	})
}

func stdoutRecord(t *testing.T, line string, n int) checker.Record {
	t.Helper()
	var event struct {
		Topic, Key, Value string
		Headers           json.RawMessage
	}
	if err := json.Unmarshal([]byte(line), &event); err != nil {
		t.Fatalf("line %d is not a JSON object: %v", n, err)
	}
	rec := checker.Record{Topic: event.Topic, Offset: int64(n), Key: []byte(event.Key), Value: []byte(event.Value)}
	var headers map[string]string
	if err := json.Unmarshal(event.Headers, &headers); err != nil {
		t.Fatalf("headers of line %d: %v: %s", n, err, event.Headers)
	}
	for name, value := range headers {
		rec.Headers = append(rec.Headers, checker.Header{Name: name, Value: []byte(value)})
	}
	return rec
}

// A missing topic is named in the log and the status, and delivery continues once it is created.
func TestMissingTopicIsReported(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inFile, harness.Debezium})
	p := f.startActive()
	f.commit(20)
	// The first batch may contain events for only one of the topics.
	if line, _ := p.WaitLog(t, "topic does not exist", 0); !strings.Contains(line.Text, f.topics[0]) && !strings.Contains(line.Text, f.topics[1]) {
		t.Errorf("logged: %s", line.Text)
	}
	harness.Eventually(t, "/status names the topic and the fix, and /readyz names the topic", func() bool {
		summary, _ := p.Status()["sentence"].(string)
		_, ready := p.Get("/readyz")
		named := func(text string) bool {
			return strings.Contains(text, f.topics[0]) || strings.Contains(text, f.topics[1])
		}
		return named(summary) && strings.Contains(summary, "outboxd setup --topics") && !strings.Contains(summary, "nothing to do") && named(ready)
	})
	if !p.Running() {
		t.Fatal("the connector exited")
	}
	f.withTopics()
	f.waitDelivered()
	p.Stop(t)
	checker.Require(t, f.report("topic created late"), 40)
}

// With OUTBOXD_KAFKA_CREATE_TOPICS, the connector creates topics with the configured number of partitions.
func TestCreatesMissingTopics(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Debezium})
	p := f.startActive("OUTBOXD_KAFKA_CREATE_TOPICS=true", "OUTBOXD_KAFKA_TOPIC_PARTITIONS=5") // the broker's default is 6
	f.commit(200)
	harness.DeleteTopicsLater(t, f.topics...)
	harness.Eventually(t, "200 events are delivered", func() bool {
		n, _ := p.Metric("outboxd_events_delivered_total")
		return n >= 200
	})
	p.Stop(t)
	checker.Require(t, f.report("topics created by the connector"), 0)
	for _, r := range harness.Records(t, f.topics...) {
		if r.Partitions != 5 {
			t.Fatalf("topic %s has %d partitions", r.Topic, r.Partitions)
		}
	}
}
