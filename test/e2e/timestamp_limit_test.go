package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// On MariaDB a statement can choose its commit time, which imitates a backlog and a clock that is ahead.
//
//test:tier brokers
func TestTopicsTimestampLimitsStopNothing(t *testing.T) {
	t.Parallel()
	for _, delivery := range []string{"at-least-once", "exactly-once"} {
		t.Run(delivery, func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, "mariadb")
			f := newFixture(t, variant{"mariadb", inTopic, harness.Plain})
			if delivery == "exactly-once" {
				f.exactlyOnce()
			}
			deadLetters := f.withDeadLetter()
			f.withLimitedTopics()
			harness.CreateTopic(t, deadLetters, 1, map[string]string{"retention.ms": "-1"})
			harness.LimitTimestamps(t, deadLetters, time.Hour)
			harness.LimitTimestamps(t, f.topics[0], time.Hour)
			commitAt := func(aggregate string, offset time.Duration, bytes int) {
				f.nextSeq++
				f.exec(fmt.Sprintf(`SET STATEMENT timestamp = %d FOR INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
					VALUES ('%s', '%s', 'made', JSON_OBJECT('seq', %d, 'fill', REPEAT('x', %d)))`, time.Now().Add(offset).Unix(), f.types[0], aggregate, f.nextSeq, bytes))
			}
			f.env["OUTBOXD_KAFKA_COMPRESSION"] = "none"

			p := f.startActive()
			commitAt("parked", -2*time.Hour, 30000)
			commitAt("backlog", -2*time.Hour, 1)
			commitAt("ahead", 2*time.Hour, 1)
			f.tail.WaitEvents(t, 2)
			p.WaitLog(t, "the topic rejects timestamps", 0)
			p.Stop(t)

			f.setSizeLimit("100000")
			p = f.startActive() // it has to learn the limits again
			f.run(0, "parked", "release", "--all", "--yes")
			f.verify(0, "--wait")
			p.Stop(t)

			commitAt("backlog", -2*time.Hour, 1)
			f.losePosition()
			f.run(0, "recover", "--yes")
			f.requireDelivered("timestamps beyond the limits", f.committedEvents(), 0)
			f.run(0, "replay", "--since", "1d", "--yes")
			f.waitRecords(2 * f.nextSeq)
		})
	}
}
