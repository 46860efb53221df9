package delivery

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// withStandby starts a standby and gives the connector both addresses. At the end of the test the primary is restarted
// and its settings are reset.
func withStandby(f *e2e.Fixture) (primary, standby *harness.Postgres) {
	f.T.Helper()
	primary = f.DB.(*harness.Postgres)
	standby = primary.Standby(f.T)
	f.T.Cleanup(func() {
		_, _ = primary.SQL().Exec("ALTER SYSTEM RESET ALL")
		_, _ = primary.SQL().Exec("SELECT pg_reload_conf()")
	})
	harness.RestartOnCleanup(f.T, primary.Service())
	f.Env["OUTBOXD_SOURCE_URL"] = strings.Replace(f.Env["OUTBOXD_SOURCE_URL"], primary.Addr(), primary.Addr()+","+standby.Addr(), 1)
	return primary, standby
}

// The primary is killed under load and the standby is promoted. With a failover slot the connector continues by itself.
// Nothing that the new primary has is lost, duplicated or reordered, and nothing that it lacks was published.
//
//test:tier databases
func TestFailoverContinuesWithFailoverSlot(t *testing.T) {
	harness.RequireVersion(t, "postgres", "17")
	e2e.EachExclusive(t, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Debezium}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		primary, standby := withStandby(f)
		f.Exec("ALTER SYSTEM SET synchronized_standby_slots = 'standby'")
		f.Exec("SELECT pg_reload_conf()")
		p := f.StartActive("OUTBOXD_POSTGRES_FAILOVER_SLOT=true")
		f.Commit(100)
		f.WaitDelivered()
		harness.Eventually(t, "the slot is synchronized to the standby", func() bool {
			primary.Exec(t, "SELECT pg_log_standby_snapshot()")
			f.Commit(1)
			return standby.Int(t, "SELECT count(*) FROM pg_replication_slots WHERE database = current_database() AND to_jsonb(pg_replication_slots)->>'synced' = 'true' AND NOT temporary") == 1
		})
		l := f.StartLoad(1000)
		f.WaitRecords(300)
		harness.Ctl(t, "kill", v.Service)
		_, _ = l.Stop() // fails, because its database is down
		standby.Promote(t)
		f.DB = standby
		l = f.StartLoad(1000)
		f.WaitRecords(300)
		f.StopLoad(l)
		f.Finish(p, "failover", 0)
	})
}

// An ordinary slot stays on the old primary. The recovery steps in the error work.
//
//test:tier databases
func TestFailoverStopsWithOrdinarySlot(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		primary, standby := withStandby(f)
		p := f.StartActive()
		f.Commit(100)
		f.WaitDelivered()
		primary.WaitForStandby(t, standby)
		e2e.RequireText(t, f.CheckFix("pg.failover"), "OUTBOXD_ON_LOST_POSITION=recover", true)
		expect.Equal(t, "the warning after its fix", f.CopyWith("OUTBOXD_ON_LOST_POSITION=recover").Problem("pg.failover").Status, "")
		harness.Ctl(t, "kill", v.Service)
		standby.Promote(t)
		f.DB = standby
		e2e.RequireExit(t, p, 3, "position_lost", "promoted", "`outboxd recover`")
		f.Commit(50)
		f.Run(0, "recover", "--yes")
		p = f.StartActive()
		f.Commit(100)
		f.Finish(p, "failover without the slot", 0)
	})
}

// An existing slot is converted to a failover slot. Before Postgres 17 the setting is rejected.
//
//test:tier databases
func TestSlotBecomesFailoverSlot(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	if !harness.AtLeast(t, "postgres", "17") {
		e2e.RequireExit(t, f.Start("OUTBOXD_POSTGRES_FAILOVER_SLOT=true"), 2, "server_setting", "17")
		return
	}
	f.DeliverAndStop(50)
	p := f.StartActive("OUTBOXD_POSTGRES_FAILOVER_SLOT=true")
	if n := f.DB.(*harness.Postgres).Int(t, "SELECT count(*) FROM pg_replication_slots WHERE database = current_database() AND failover"); n != 1 {
		t.Errorf("%d failover slots, want 1", n)
	}
	f.Commit(50)
	f.Finish(p, "slot becomes failover slot", 0)
}

// The old primary stays up and keeps outboxd's sessions, so only a new login shows that the address has moved.
func TestLeavesOldPrimaryWhenAddressMoves(t *testing.T) {
	e2e.EachExclusive(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		primary := f.DB.(*harness.Postgres)
		promoted := primary.Standby(t)
		proxy := f.WithProxy()
		p := f.StartActive()
		f.Commit(20)
		f.WaitDelivered()
		harness.Eventually(t, "the monitor has its session", func() bool {
			return primary.Int(t, "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle' AND usename = 'cdc'") >= 2
		})
		primary.WaitForStandby(t, promoted)
		promoted.Promote(t)
		proxy.Target(promoted.Addr())
		f.DB = promoted
		f.Commit(20)
		p.WaitLog(t, "giving up the lease", 0)
		// The new primary has no slot. If the old one has written WAL since the promotion, the position has diverged too.
		if code := p.Wait(t); code != 3 {
			t.Fatalf("exit code %d, want 3", code)
		}
		f.Run(0, "recover", "--yes")
		f.Finish(f.StartActive(), "moved address", 0)
	})
}

// The login that looks for a moved address must not cost the monitor its working session.
func TestPublicationIsWatchedWhileLoginsAreRefused(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.Set("OUTBOXD_POSTGRES_PUBLICATION=watched")
	p := f.StartActive()
	f.Commit(5)
	f.WaitDelivered()
	harness.Eventually(t, "the monitor has measured the slot", func() bool {
		_, measured := p.Metric("outboxd_source_retained_bytes")
		return measured
	})
	database := e2e.DatabaseName(f.DB)
	f.Exec("ALTER DATABASE " + database + " CONNECTION LIMIT 0") // except for the superuser
	p.WaitLog(t, "cannot see where the database's address leads", 0)
	f.Exec("ALTER PUBLICATION watched DROP TABLE outbox")
	e2e.RequireExit(t, p, 3, "publication_lost")
}
