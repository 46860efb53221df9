package main

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// benchmarkBackfillPauses commits many events for another topic beside the stream, as fast as the server takes them.
func benchmarkBackfillPauses(b *testing.B) {
	const backfillType, thousands = "backfill", 300
	for _, service := range services() {
		b.Run(service, func(b *testing.B) {
			s := newStream(b, newSerialOutbox(b, service))
			execf(b, s.db, "CREATE TABLE thousand AS WITH RECURSIVE s(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM s WHERE n < 999) SELECT n FROM s")
			backfill := func(name string, thousandsPerTx int) event {
				return event{workload: backfillPauses, name: namedByDatabase(name), calm: serverCalm, cause: func() {
					for range thousands / thousandsPerTx {
						execf(b, s.db, `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
							SELECT '%s', concat('old-', a.n), 'created', '%s' FROM thousand a, thousand b WHERE b.n < %d`,
							backfillType, tickPayload(0), thousandsPerTx)
					}
				}}
			}
			c := s.startConnector(currentBuilds(b)[0], nil)
			harness.CreateTopics(b, partitions, c.prefix+backfillType)
			for round := range *rounds {
				recordPauses(b, round, s.lanes(c).measure(b, backfill(largeBackfill, thousands)))
				recordPauses(b, round, s.lanes(c).measure(b, backfill(dividedBackfill, 1)))
			}
		})
	}
}
