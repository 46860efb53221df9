package delivery

import (
	"net/http"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Kafka stays down until max_slot_wal_keep_size invalidates the slot. The same process fills the gap when Kafka returns.
// In a second outage outboxd is also restarted, and so loses the events that it has read.
//
//test:tier nightly
func TestWALCapDuringKafkaOutage(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), {Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}}, func(t *testing.T, v e2e.Variant) {
		harness.Disposable(t, "kafka", v.Service)
		f := e2e.NewRecoveringFixture(t, v)
		if v.Store == e2e.InTopic {
			f.ExactlyOnce()
		}
		f.WithTopics()
		harness.RestartOnCleanup(t, "kafka")
		f.Exec("ALTER SYSTEM SET max_slot_wal_keep_size = '32MB'")
		f.Exec("SELECT pg_reload_conf()")
		p := f.StartActive()
		writers := f.StartLoad(100)
		f.WaitRecords(200)

		for _, restart := range []bool{false, true} {
			harness.Ctl(t, "stop", "kafka")
			f.Commit(50) // in flight when the slot is invalidated
			exceedWALCap(f)
			f.Commit(200) // only the table has these
			if restart {
				p.Kill()
				p = f.Start()
			}
			requireWaitsForKafka(f, p)

			harness.Ctl(t, "start", "kafka")
			p.WaitLog(t, e2e.RecoveredLine, 0)
			f.WaitResumed()
			if n, _ := p.Metric("outboxd_recoveries_total"); n != 1 {
				t.Errorf("%v recoveries, want 1", n)
			}
		}
		f.StopLoad(writers)
		if v.Store == e2e.InFile { // an idle instance with a checkpoint file notices the loss during the outage
			f.WaitDelivered()
			p.WaitCaughtUp(t)
			harness.Ctl(t, "stop", "kafka")
			f.LosePosition()
			f.Commit(20)
			p.WaitLog(t, "the recovery waits for Kafka", 0)
			if n := f.QueryString("SELECT count(*)::text FROM pg_replication_slots"); n != "0" {
				t.Errorf("%s slots while Kafka is down, want none", n)
			}
			harness.Ctl(t, "start", "kafka")
		}
		f.Finish(p, "WAL cap", 0)
	})
}

// hasOnlyLostSlot reports whether the server has one slot, which is invalidated.
func hasOnlyLostSlot(f *e2e.Fixture) bool {
	f.T.Helper()
	return f.QueryString("SELECT coalesce(string_agg(wal_status, ','), '') FROM pg_replication_slots") == "lost"
}

func exceedWALCap(f *e2e.Fixture) {
	f.T.Helper()
	harness.Eventually(f.T, "the slot is invalidated", func() bool {
		f.Exec("SELECT pg_logical_emit_message(false, 'filler', ''), pg_switch_wal()")
		f.Exec("CHECKPOINT")
		return hasOnlyLostSlot(f)
	})
}

// requireWaitsForKafka requires p to report the outage, stay alive and take no new slot.
func requireWaitsForKafka(f *e2e.Fixture, p *harness.Process) {
	f.T.Helper()
	harness.Eventually(f.T, "outboxd reports the outage or exits", func() bool {
		_, status := p.Get("/status")
		return strings.Contains(status, "Kafka is unreachable") || !p.Running()
	})
	harness.Never(f.T, "a new slot while Kafka is down", func() bool {
		if code, body := p.Get("/livez"); code != http.StatusOK {
			f.T.Fatalf("/livez = %d %q while Kafka is down", code, body)
		}
		return !hasOnlyLostSlot(f)
	})
}
