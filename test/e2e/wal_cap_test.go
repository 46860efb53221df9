package e2e

import (
	"net/http"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Kafka stays down until max_slot_wal_keep_size invalidates the slot. The same process fills the gap when Kafka returns.
// In a second outage outboxd is also restarted, and so loses the events that it has read.
//
//test:tier nightly
func TestWALCapDuringKafkaOutage(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), {"postgres", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		harness.Disposable(t, "kafka", v.service)
		f := newRecoveringFixture(t, v)
		if v.store == inTopic {
			f.exactlyOnce()
		}
		f.withTopics()
		harness.RestartOnCleanup(t, "kafka")
		f.exec("ALTER SYSTEM SET max_slot_wal_keep_size = '32MB'")
		f.exec("SELECT pg_reload_conf()")
		p := f.startActive()
		writers := f.startLoad(100)
		f.waitRecords(200)

		for _, restart := range []bool{false, true} {
			harness.Ctl(t, "stop", "kafka")
			f.commit(50) // in flight when the slot is invalidated
			f.exceedWALCap()
			f.commit(200) // only the table has these
			if restart {
				p.Kill()
				p = f.start()
			}
			f.requireWaitsForKafka(p)

			harness.Ctl(t, "start", "kafka")
			p.WaitLog(t, recoveredLine, 0)
			f.waitResumed()
			if n, _ := p.Metric("outboxd_recoveries_total"); n != 1 {
				t.Errorf("%v recoveries, want 1", n)
			}
		}
		f.stopLoad(writers)
		if v.store == inFile { // an idle instance with a checkpoint file notices the loss during the outage
			f.waitDelivered()
			harness.Eventually(t, "nothing is in flight", func() bool { return p.Status()["caught_up"] == true })
			harness.Ctl(t, "stop", "kafka")
			f.losePosition()
			f.commit(20)
			p.WaitLog(t, "the recovery waits for Kafka", 0)
			if n := f.queryString("SELECT count(*)::text FROM pg_replication_slots"); n != "0" {
				t.Errorf("%s slots while Kafka is down, want none", n)
			}
			harness.Ctl(t, "start", "kafka")
		}
		f.finish(p, "WAL cap", 0)
	})
}

// hasOnlyLostSlot reports whether the server has one slot, which is invalidated.
func (f *fixture) hasOnlyLostSlot() bool {
	f.t.Helper()
	return f.queryString("SELECT coalesce(string_agg(wal_status, ','), '') FROM pg_replication_slots") == "lost"
}

func (f *fixture) exceedWALCap() {
	f.t.Helper()
	harness.Eventually(f.t, "the slot is invalidated", func() bool {
		f.exec("SELECT pg_logical_emit_message(false, 'filler', ''), pg_switch_wal()")
		f.exec("CHECKPOINT")
		return f.hasOnlyLostSlot()
	})
}

// requireWaitsForKafka requires p to report the outage, stay alive and take no new slot.
func (f *fixture) requireWaitsForKafka(p *harness.Process) {
	f.t.Helper()
	harness.Eventually(f.t, "outboxd reports the outage or exits", func() bool {
		_, status := p.Get("/status")
		return strings.Contains(status, "Kafka is unreachable") || !p.Running()
	})
	harness.Never(f.t, "a new slot while Kafka is down", func() bool {
		if code, body := p.Get("/livez"); code != http.StatusOK {
			f.t.Fatalf("/livez = %d %q while Kafka is down", code, body)
		}
		return !f.hasOnlyLostSlot()
	})
}
