package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Events wait for longer than the retention: in the database's log, in the dead-letter topic, and in the producer.
// The broker checks retention every second, and deletes the records whose timestamp comes from a column.
//
//test:tier nightly
func TestBacklogOlderThanRetentionStaysReadable(t *testing.T) {
	t.Parallel()
	const retention = 30 * time.Second
	const replaced, kept = "their records get the current time", "its value is kept"
	harness.Disposable(t, "kafka")
	harness.Setenv(t, "OUTBOXD_TEST_KAFKA_SETTINGS", "log.retention.check.interval.ms=1000\nlog.initial.task.delay.ms=0")
	v := variant{"postgres", inTopic, harness.Plain}
	stopped, once, waiting := newFixture(t, v).withTopics(), newFixture(t, v).exactlyOnce().withTopics(), newFixture(t, on("postgres")).withTopics()
	parked, column := newFixture(t, v), newFixture(t, v).withTopics()
	parked.withDeadLetter()
	parked.withLimitedTopics()
	column.exec("ALTER TABLE outbox ADD written timestamptz DEFAULT now()")
	column.env["OUTBOXD_COLUMN_TIMESTAMP"] = "written"
	running := map[*fixture]*harness.Process{}
	for _, f := range []*fixture{stopped, once, waiting, parked, column} {
		running[f] = f.startActive()
		harness.SetTopicConfig(t, f.topics[0], "retention.ms", fmt.Sprint(retention.Milliseconds()))
	}
	parked.commitEvent("poison", 30000)
	harness.Eventually(t, "the event is parked", func() bool { return len(parked.parkedList()) == 1 })
	parked.setSizeLimit("100000")
	waiting.commitEvent("first", 10)
	waiting.waitDelivered()
	restarted := []*fixture{stopped, once, column}
	for _, f := range restarted {
		running[f].Stop(t)
	}

	harness.Ctl(t, "stop", "kafka")
	for _, f := range append(restarted, waiting) {
		f.commitNoise(30)
	}
	time.Sleep(retention) // the events must age
	harness.Ctl(t, "start", "kafka")
	resumed := time.Now()
	for _, f := range restarted {
		running[f] = f.start()
	}
	harness.Eventually(t, "the connector reaches Kafka again", func() bool { return running[parked].Status()["blocked"] == nil })
	parked.run(0, "parked", "release", "--all", "--yes")
	for f, p := range running {
		harness.Eventually(t, "the backlog is delivered", func() bool {
			delivered, _ := p.Metric("outboxd_events_delivered_total")
			return int(delivered) >= f.nextSeq
		})
	}
	harness.Eventually(t, "retention deletes the records with old timestamps", func() bool { return harness.Retained(t, column.topics[0]) == 0 })

	for f, want := range map[*fixture]int{stopped: 30, once: 30, waiting: 30, parked: 1} {
		if n := harness.Retained(t, f.topics[0]); n < want && time.Since(resumed) < retention*3/4 { // a slow machine may look too late
			t.Errorf("%d records are readable, want %d:\n%s", n, want, running[f].Log())
		}
		if n := countWarnings(running[f], replaced); n != 1 {
			t.Errorf("%d warnings of a replaced timestamp, want 1:\n%s", n, running[f].Log())
		}
	}
	if n := countWarnings(running[column], kept); n != 1 || countWarnings(running[column], replaced) > 0 {
		t.Errorf("want one warning, of the timestamp column:\n%s", running[column].Log())
	}

	stopped.verify(0, "--wait")
	harness.SetTopicConfig(t, stopped.topics[0], "retention.ms", "1")
	harness.Eventually(t, "retention deletes the backlog in the end", func() bool { return harness.Retained(t, stopped.topics[0]) == 0 })
	harness.SetTopicConfig(t, stopped.topics[0], "retention.ms", "")
	stopped.commitNoise(5)
	result := stopped.verify(0, "--wait")
	result.requireCounts(t, "after retention", map[string]int{"expired": 30})
}
