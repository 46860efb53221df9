package delivery

import (
	"fmt"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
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
	v := e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}
	stopped, once, waiting := e2e.NewFixture(t, v).WithTopics(), e2e.NewFixture(t, v).ExactlyOnce().WithTopics(), e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	parked, column := e2e.NewFixture(t, v), e2e.NewFixture(t, v).WithTopics()
	parked.WithDeadLetter()
	parked.WithLimitedTopics()
	column.Exec("ALTER TABLE outbox ADD written timestamptz DEFAULT now()")
	column.Env["OUTBOXD_COLUMN_TIMESTAMP"] = "written"
	running := map[*e2e.Fixture]*harness.Process{}
	for _, f := range []*e2e.Fixture{stopped, once, waiting, parked, column} {
		running[f] = f.StartActive()
		harness.SetTopicConfig(t, f.Topics[0], "retention.ms", fmt.Sprint(retention.Milliseconds()))
	}
	parked.CommitEvent("poison", 30000)
	harness.Eventually(t, "the event is parked", func() bool { return len(parked.ParkedList()) == 1 })
	parked.SetSizeLimit("100000")
	waiting.CommitEvent("first", 10)
	waiting.WaitDelivered()
	restarted := []*e2e.Fixture{stopped, once, column}
	for _, f := range restarted {
		running[f].Stop(t)
	}

	harness.Ctl(t, "stop", "kafka")
	for _, f := range append(restarted, waiting) {
		commitNoise(f, 30)
	}
	time.Sleep(retention) // the events must age
	harness.Ctl(t, "start", "kafka")
	resumed := time.Now()
	for _, f := range restarted {
		running[f] = f.Start()
	}
	harness.Eventually(t, "the connector reaches Kafka again", func() bool { return running[parked].Status()["blocked"] == nil })
	parked.Run(0, "parked", "release", "--all", "--yes")
	for f, p := range running {
		harness.Eventually(t, "the backlog is delivered", func() bool {
			delivered, _ := p.Metric("outboxd_events_delivered_total")
			return int(delivered) >= f.NextSeq
		})
	}
	harness.Eventually(t, "retention deletes the records with old timestamps", func() bool { return harness.Retained(t, column.Topics[0]) == 0 })

	for f, want := range map[*e2e.Fixture]int{stopped: 30, once: 30, waiting: 30, parked: 1} {
		if n := harness.Retained(t, f.Topics[0]); n < want && time.Since(resumed) < retention*3/4 { // a slow machine may look too late
			t.Errorf("%d records are readable, want %d:\n%s", n, want, running[f].Log())
		}
		if n := e2e.CountWarnings(running[f], replaced); n != 1 {
			t.Errorf("%d warnings of a replaced timestamp, want 1:\n%s", n, running[f].Log())
		}
	}
	if n := e2e.CountWarnings(running[column], kept); n != 1 || e2e.CountWarnings(running[column], replaced) > 0 {
		t.Errorf("want one warning, of the timestamp column:\n%s", running[column].Log())
	}

	stopped.Verify(0, "--wait")
	harness.SetTopicConfig(t, stopped.Topics[0], "retention.ms", "1")
	harness.Eventually(t, "retention deletes the backlog in the end", func() bool { return harness.Retained(t, stopped.Topics[0]) == 0 })
	harness.SetTopicConfig(t, stopped.Topics[0], "retention.ms", "")
	commitNoise(stopped, 5)
	result := stopped.Verify(0, "--wait")
	result.RequireCounts(t, "after retention", map[string]int{"expired": 30})
}

// On MariaDB a statement can choose its commit time, which imitates a backlog and a clock that is ahead.
//
//test:tier brokers
func TestTopicsTimestampLimitsStopNothing(t *testing.T) {
	t.Parallel()
	for _, delivery := range []string{"at-least-once", "exactly-once"} {
		t.Run(delivery, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, "mariadb")
			f := e2e.NewFixture(t, e2e.Variant{Service: "mariadb", Store: e2e.InTopic, Shape: harness.Plain})
			if delivery == "exactly-once" {
				f.ExactlyOnce()
			}
			deadLetters := f.WithDeadLetter()
			f.WithLimitedTopics()
			harness.CreateTopic(t, deadLetters, 1, map[string]string{"retention.ms": "-1"})
			harness.LimitTimestamps(t, deadLetters, time.Hour)
			harness.LimitTimestamps(t, f.Topics[0], time.Hour)
			commitAt := func(aggregate string, offset time.Duration, bytes int) {
				f.NextSeq++
				f.Exec(fmt.Sprintf(`SET STATEMENT timestamp = %d FOR INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
					VALUES ('%s', '%s', 'made', JSON_OBJECT('seq', %d, 'fill', REPEAT('x', %d)))`, time.Now().Add(offset).Unix(), f.Types[0], aggregate, f.NextSeq, bytes))
			}
			f.Env["OUTBOXD_KAFKA_COMPRESSION"] = "none"

			p := f.StartActive()
			commitAt("parked", -2*time.Hour, 30000)
			p.WaitLog(t, "parked a rejected event", 0) // a rejection repeats the events that are in flight
			commitAt("backlog", -2*time.Hour, 1)
			commitAt("ahead", 2*time.Hour, 1)
			f.Tail.WaitEvents(t, 2)
			p.WaitLog(t, "the topic rejects timestamps", 0)
			p.Stop(t)

			f.SetSizeLimit("100000")
			p = f.StartActive() // it has to learn the limits again
			f.Run(0, "parked", "release", "--all", "--yes")
			f.Verify(0, "--wait")
			p.Stop(t)

			commitAt("backlog", -2*time.Hour, 1)
			f.LosePosition()
			f.Run(0, "recover", "--yes")
			f.RequireDelivered("timestamps beyond the limits", f.CommittedEvents(), 0)
			f.Run(0, "replay", "--since", "1d", "--yes")
			f.WaitRecords(2 * f.NextSeq)
		})
	}
}
