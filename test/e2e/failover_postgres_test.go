package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// withStandby starts a standby and gives the connector both addresses. At the end of the test the primary is restarted
// and its settings are reset.
func (f *fixture) withStandby() (primary, standby *harness.Postgres) {
	f.t.Helper()
	primary = f.db.(*harness.Postgres)
	standby = primary.Standby(f.t)
	f.t.Cleanup(func() {
		_, _ = primary.SQL().Exec("ALTER SYSTEM RESET ALL")
		_, _ = primary.SQL().Exec("SELECT pg_reload_conf()")
	})
	harness.RestartOnCleanup(f.t, primary.Service())
	f.env["OUTBOXD_SOURCE_URL"] = strings.Replace(f.env["OUTBOXD_SOURCE_URL"], primary.Addr(), primary.Addr()+","+standby.Addr(), 1)
	return primary, standby
}

// The primary is killed under load and the standby is promoted. With a failover slot the connector continues by itself.
// Nothing that the new primary has is lost, duplicated or reordered, and nothing that it lacks was published.
//
//test:tier databases
func TestFailoverContinuesWithFailoverSlot(t *testing.T) {
	harness.RequireVersion(t, "postgres", "17")
	eachExclusive(t, []variant{{"postgres", inTopic, harness.Debezium}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		primary, standby := f.withStandby()
		f.exec("ALTER SYSTEM SET synchronized_standby_slots = 'standby'")
		f.exec("SELECT pg_reload_conf()")
		p := f.startActive("OUTBOXD_POSTGRES_FAILOVER_SLOT=true")
		f.commit(100)
		f.waitDelivered()
		harness.Eventually(t, "the slot is synchronized to the standby", func() bool {
			primary.Exec(t, "SELECT pg_log_standby_snapshot()")
			f.commit(1)
			return standby.Int(t, "SELECT count(*) FROM pg_replication_slots WHERE database = current_database() AND to_jsonb(pg_replication_slots)->>'synced' = 'true' AND NOT temporary") == 1
		})
		l := f.startLoad(1000)
		f.waitRecords(300)
		harness.Ctl(t, "kill", v.service)
		_, _ = l.Stop() // fails, because its database is down
		standby.Promote(t)
		f.db = standby
		l = f.startLoad(1000)
		f.waitRecords(300)
		f.stopLoad(l)
		f.finish(p, "failover", 0)
	})
}

// An ordinary slot stays on the old primary. The recovery steps in the error work.
//
//test:tier databases
func TestFailoverStopsWithOrdinarySlot(t *testing.T) {
	eachExclusive(t, []variant{on("postgres")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		primary, standby := f.withStandby()
		p := f.startActive()
		f.commit(100)
		f.waitDelivered()
		primary.WaitForStandby(t, standby)
		harness.Ctl(t, "kill", v.service)
		standby.Promote(t)
		f.db = standby
		requireExit(t, p, 3, "position_lost", "promoted", "`outboxd recover`")
		f.commit(50)
		f.run(0, "recover", "--yes")
		p = f.startActive()
		f.commit(100)
		f.finish(p, "failover without the slot", 0)
	})
}

// An existing slot is converted to a failover slot. Before Postgres 17 the setting is rejected.
//
//test:tier databases
func TestSlotBecomesFailoverSlot(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	if !harness.AtLeast(t, "postgres", "17") {
		requireExit(t, f.start("OUTBOXD_POSTGRES_FAILOVER_SLOT=true"), 2, "server_setting", "17")
		return
	}
	f.deliverAndStop(50)
	p := f.startActive("OUTBOXD_POSTGRES_FAILOVER_SLOT=true")
	if n := f.db.(*harness.Postgres).Int(t, "SELECT count(*) FROM pg_replication_slots WHERE database = current_database() AND failover"); n != 1 {
		t.Errorf("%d failover slots, want 1", n)
	}
	f.commit(50)
	f.finish(p, "slot becomes failover slot", 0)
}
