package cluster

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// An instance loses its database connection while it is retrying against a stalled Kafka. It must stop
// retrying, so that none of its records arrive after those of the instance that takes over.
func TestStopsRetryingAfterLosingLease(t *testing.T) {
	for _, service := range []string{"postgres", "mysql"} {
		t.Run(service, func(t *testing.T) {
			cfg, brokers := proxiedConfig(t)
			o := harness.NewOutbox(t, service, partitions)
			o.Env["OUTBOXD_CHECKPOINT_MAX_EVENTS"] = "100"
			o.Env["OUTBOXD_BUFFER_EVENTS"] = "400"
			direct, kafka := o.Env["OUTBOXD_SOURCE_URL"], o.Env["OUTBOXD_KAFKA_BROKERS"]
			database, err := faultproxy.New(o.DB.Addr())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(database.Close)

			o.Env["OUTBOXD_SOURCE_URL"] = strings.Replace(direct, o.DB.Addr(), database.Addr(), 1)
			o.Env["OUTBOXD_KAFKA_BROKERS"] = strings.Join(cfg.Brokers, ",")
			first := harness.Start(t, harness.Command{Env: o.Env})
			first.WaitActive(t)
			o.Commit(t, 200)
			o.Tail.WaitEvents(t, 200)
			for _, p := range brokers {
				p.Stall(faultproxy.ToServer)
			}
			o.Commit(t, 300)

			o.Env["OUTBOXD_SOURCE_URL"], o.Env["OUTBOXD_KAFKA_BROKERS"] = direct, kafka
			second := harness.Start(t, harness.Command{Env: o.Env})
			second.WaitReady(t)
			database.Cut()
			database.Refuse()
			second.WaitActive(t)
			o.Tail.WaitEvents(t, 500)
			harness.Eventually(t, "the second instance has no events in flight", func() bool {
				n, ok := second.Metric("outboxd_in_flight_events")
				return ok && n == 0
			})
			records := len(harness.Records(t, o.Topics...)) // including duplicates
			o.Tail.WaitRecords(t, records)

			for _, p := range brokers { // cutting the connections discards the stalled requests
				p.Cut()
				p.Heal()
			}
			harness.Never(t, "the first instance publishes after the takeover", func() bool {
				now, _ := o.Tail.Counts()
				return now > records
			})
			database.Heal()
			first.WaitCode(t, "/readyz?role=active", 503)
			first.WaitReady(t)
			o.Commit(t, 100)
			o.Tail.WaitEvents(t, 600)
			if now, _ := o.Tail.Counts(); now != records+100 {
				t.Errorf("got %d records for 100 events", now-records)
			}
			first.Stop(t)
			o.Finish(t, second, "cut off from the database while Kafka stalled", 100+400)
		})
	}
}
