package rejection

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Kafka rejects every hundredth event of a backlog. Restarts, duplicates and waits do not grow with their number.
//
//test:tier nightly
func TestManyRejectionsCostNoMoreThanTwo(t *testing.T) {
	t.Parallel()
	const (
		events, rejected = 3000, 30
		maxRestarts      = 2
		retriesOfOneWait = 8 // in one partition
	)
	for _, c := range []struct {
		cause, policy string
		topic         map[string]string
		column, value string // of a rejected row
		setting       string
	}{
		{"size", "dead-letter", map[string]string{"max.message.bytes": "4000"}, "payload", "jsonb_build_object('seq', n, 'fill', repeat('x', 5000))", "OUTBOXD_KAFKA_COMPRESSION=none"},
		{"key", "skip", map[string]string{"cleanup.policy": "compact"}, "aggregate_id", "NULL", "OUTBOXD_ON_NULL_KEY=null"},
		{"timestamp", "dead-letter", nil, "created_at", "now() + interval '3 days'", "OUTBOXD_COLUMN_TIMESTAMP=created_at"},
		{"topic", "skip", nil, "aggregate_type", "'never-created'", "OUTBOXD_KAFKA_CREATE_TOPICS=false"},
	} {
		for _, exactlyOnce := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/exactly once %t", c.cause, exactlyOnce), func(t *testing.T) {
				t.Parallel()
				f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain})
				if exactlyOnce {
					f.ExactlyOnce()
				}
				for _, topic := range f.Topics {
					f.CreateTopic(topic, e2e.Partitions, c.topic)
				}
				f.Tail = harness.NewTailAt(t, f.Level, f.Topics...)
				f.Exec("ALTER TABLE outbox ALTER aggregate_id DROP NOT NULL")
				f.WithDeadLetter()
				f.Set(c.setting, "OUTBOXD_ON_REJECT="+c.policy, "OUTBOXD_REJECT_AFTER=3s")
				f.StartActive().Stop(t)

				values := map[string]string{
					"aggregate_type": "'" + f.Types[0] + "'", "payload": "jsonb_build_object('seq', n)", "created_at": "now()",
					"aggregate_id": "CASE WHEN n % 100 = 50 THEN 'rejected-' || n ELSE 'order-' || n % 7 END",
				}
				values[c.column] = "CASE WHEN n % 100 = 50 THEN " + c.value + " ELSE " + values[c.column] + " END"
				for first := 1; first <= events; first += 100 {
					f.Exec(fmt.Sprintf("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) SELECT %s, %s, 'made', %s, %s FROM generate_series(%d, %d) n",
						values["aggregate_type"], values["aggregate_id"], values["payload"], values["created_at"], first, first+99))
				}
				p := f.StartActive()
				f.Tail.WaitEvents(t, events-rejected)
				harness.Eventually(t, "every rejection is counted", func() bool {
					n, _ := p.Metric("outboxd_events_rejected_total")
					return n >= rejected
				})
				p.WaitCaughtUp(t)
				restarts, _ := p.Metric("outboxd_restarts_total")
				if restarts > maxRestarts {
					t.Errorf("%v restarts, want at most %d", restarts, maxRestarts)
				}
				if n, _ := p.Metric("outboxd_retries_total", `reason="refused"`); n > maxRestarts*e2e.Partitions*retriesOfOneWait {
					t.Errorf("%v retries of rejected events, which is more than two waits take", n)
				}
				p.Stop(t)
				accepted := slices.DeleteFunc(f.CommittedEvents(), func(e checker.Event) bool { return !bytes.HasPrefix(e.Key, []byte("order-")) })
				f.RequireDelivered("many rejections", accepted, maxRestarts*events)
			})
		}
	}
}
