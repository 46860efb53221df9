package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// commitNoise commits n events of 1 KiB in one transaction, on Postgres.
func (f *fixture) commitNoise(n int) {
	f.t.Helper()
	f.exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT '%s', g::text, 'made', jsonb_build_object('seq', g, 'fill', (SELECT string_agg(md5(random()::text || g || h), '') FROM generate_series(1, 32) h))
		FROM generate_series(%d, %d) g`, f.types[0], f.nextSeq+1, f.nextSeq+n))
	f.nextSeq += n
}

// eachDelivery runs a test in both delivery modes, each with a checkpoint topic and a broker of its own.
func eachDelivery(t *testing.T, test func(t *testing.T, f *fixture)) {
	t.Helper()
	t.Parallel()
	for _, exactlyOnce := range []bool{false, true} {
		t.Run(fmt.Sprintf("exactly once %t", exactlyOnce), func(t *testing.T) {
			t.Parallel()
			harness.Exclusive(t, "kafka")
			f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
			if exactlyOnce {
				f.exactlyOnce()
			}
			test(t, f)
		})
	}
}

// requireUninterrupted fails the test if a session has ended or a save has failed.
func requireUninterrupted(t *testing.T, p *harness.Process) {
	t.Helper()
	if log := p.Log(); strings.Contains(log, "interrupted") || strings.Contains(log, "cannot save") {
		t.Errorf("publishing was interrupted:\n%s", log)
	}
}

// One transaction takes four times the timeout of a Kafka transaction at the rate of the quota.
//
//test:tier nightly
func TestQuotaSlowsLargeTransaction(t *testing.T) {
	eachDelivery(t, func(t *testing.T, f *fixture) {
		p := f.withTopics().startActive()
		harness.SetQuota(t, "producer_byte_rate", 100<<10)
		f.commitNoise(6000)
		waitCause(t, p, "Kafka is throttling outboxd")
		f.finish(p, "100 KiB/s", 0)
		requireUninterrupted(t, p)
	})
}

// The first request earns a pause of minutes, which no commit, save or drain could wait for. Each restart continues
// from a later checkpoint, and loads it under a fetch quota.
func TestQuotaAllowsCommitsSavesAndCleanStops(t *testing.T) {
	eachDelivery(t, func(t *testing.T, f *fixture) {
		p := f.withTopics().startActive()
		harness.SetQuota(t, "producer_byte_rate", 1<<10)
		harness.SetQuota(t, "consumer_byte_rate", 10<<10)
		for range 6 {
			f.commitNoise(500)
		}
		for {
			harness.Eventually(t, "an event is delivered, or none is left", func() bool {
				delivered, _ := p.Metric("outboxd_events_delivered_total")
				_, events := f.tail.Counts()
				return delivered > 0 || events == f.nextSeq
			})
			p.Stop(t)
			requireUninterrupted(t, p)
			if len(harness.RecordsAt(t, f.level, f.topics...)) >= f.nextSeq {
				break
			}
			p = f.startActive()
		}
		// A stop inside a transaction saves how many of its rows were delivered.
		f.requireDelivered("1 KiB/s", f.committedEvents(), 0)
	})
}

//test:tier nightly
func TestQuotaAllowsParkingAndRelease(t *testing.T) {
	eachDelivery(t, func(t *testing.T, f *fixture) {
		f.withDeadLetter()
		p := f.withLimitedTopics().startActive()
		harness.SetQuota(t, "producer_byte_rate", 20<<10)
		harness.SetQuota(t, "consumer_byte_rate", 50<<10)
		harness.SetQuota(t, "request_percentage", 0.1)
		const events = 4
		for range events {
			f.commitEvent("poison", 100<<10)
		}
		f.commit(20)
		f.tail.WaitEvents(t, 20)
		harness.Eventually(t, "the events are parked", func() bool {
			parked, _ := p.Metric("outboxd_parked_events")
			return parked == events
		})
		f.setSizeLimit("1000000")
		f.run(0, "parked", "release", "--all", "--yes")
		f.finish(p, "released under quotas", 20) // a rejection resends the events in flight
	})
}
