package delivery

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Without faults, every event arrives once, in order and byte for byte, also if it was committed between a clean stop and
// the next start.
//
//test:tier core=postgres,mysql databases brokers=mysql
func TestDeliversEveryEventInOrder(t *testing.T) {
	e2e.EachParallel(t, e2e.AllServers(0), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		delete(f.Env, "PGSSLMODE") // the default
		p := f.StartActive()
		f.Commit(harness.Repetitions(600, 10_000))
		p.Stop(t)
		f.Commit(200)
		p = f.StartActive("OUTBOXD_START=resume")
		f.Commit(200)
		f.Finish(p, "no fault", 0)
	})
}

// The stdout sink writes the same events as the Kafka sink.
func TestDeliversToStdout(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mariadb-defaults"))
	p := f.StartActive("OUTBOXD_SINK=stdout", "OUTBOXD_KAFKA_BROKERS=")
	f.CommitBacklog(1000)
	harness.Eventually(t, "1000 events are delivered", func() bool {
		n, _ := p.Metric("outboxd_events_delivered_total")
		return n >= 1000
	})
	p.Stop(t)
	var records []checker.Record
	for line := range strings.Lines(p.Stdout()) {
		records = append(records, stdoutRecord(t, line, len(records)))
	}
	report := checker.Check(f.CommittedEvents(), records)
	t.Logf("stdout: %s", report.Summary())
	checker.Require(t, report, 0)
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
