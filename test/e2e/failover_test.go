package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// withStandby starts a standby and gives the connector both addresses. At the end of the test the primary is restarted
// and its settings are reset.
func (s *fixture) withStandby() (primary, standby *harness.Postgres) {
	s.t.Helper()
	primary = s.db.(*harness.Postgres)
	standby = primary.Standby(s.t)
	s.t.Cleanup(func() {
		_, _ = primary.SQL().Exec("ALTER SYSTEM RESET ALL")
		_, _ = primary.SQL().Exec("SELECT pg_reload_conf()")
	})
	harness.RestartOnCleanup(s.t, primary.Service())
	s.env["OUTBOXD_SOURCE_URL"] = strings.Replace(s.env["OUTBOXD_SOURCE_URL"], primary.Addr(), primary.Addr()+","+standby.Addr(), 1)
	return primary, standby
}

// The primary is killed under load and the standby is promoted. With a failover slot the connector continues by itself.
// Nothing that the new primary has is lost, duplicated or reordered, and nothing that it lacks was published.
func TestFailover(t *testing.T) {
	harness.RequireVersion(t, "postgres", "17")
	eachExclusive(t, []variant{{"postgres", inTopic, harness.Debezium}}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		primary, standby := s.withStandby()
		s.exec("ALTER SYSTEM SET synchronized_standby_slots = 'standby'")
		s.exec("SELECT pg_reload_conf()")
		p := s.startActive("OUTBOXD_POSTGRES_FAILOVER_SLOT=true")
		s.commit(100)
		s.waitDelivered()
		harness.Eventually(t, "the slot is synchronized to the standby", func() bool {
			primary.Exec(t, "SELECT pg_log_standby_snapshot()")
			s.commit(1)
			return standby.Int(t, "SELECT count(*) FROM pg_replication_slots WHERE database = current_database() AND to_jsonb(pg_replication_slots)->>'synced' = 'true' AND NOT temporary") == 1
		})
		l := s.startLoad(1000)
		s.waitRecords(300)
		harness.Ctl(t, "kill", at.service)
		_, _ = l.Stop() // fails, because its database is down
		standby.Promote(t)
		s.db = standby
		l = s.startLoad(1000)
		s.waitRecords(300)
		s.stopLoad(l)
		s.finish(p, "failover", 0)
	})
}

// An ordinary slot stays on the old primary. The recovery steps in the error work.
func TestFailoverWithoutTheSlot(t *testing.T) {
	eachExclusive(t, []variant{on("postgres")}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		primary, standby := s.withStandby()
		p := s.startActive()
		s.commit(100)
		s.waitDelivered()
		primary.WaitForStandby(t, standby)
		harness.Ctl(t, "kill", at.service)
		standby.Promote(t)
		s.db = standby
		requireExit(t, p, 3, "position_lost", "promoted", "outboxd checkpoint delete", "OUTBOXD_START=now")
		s.commit(50)
		s.run(0, "checkpoint", "delete", "--yes")
		p = s.startActive("OUTBOXD_START=now")
		s.commit(100)
		s.tail.WaitEvents(t, 200)
		p.Stop(t)
		if r := s.compare("failover without the slot", s.committedEvents()); r.Missing.Count != 50 {
			t.Errorf("%d events are missing, want the 50 committed while there was no slot\n%s", r.Missing.Count, r)
		}
	})
}

// An existing slot is converted to a failover slot. Before Postgres 17 the setting is rejected.
func TestSlotBecomesFailoverSlot(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	if !harness.AtLeast(t, "postgres", "17") {
		requireExit(t, s.start("OUTBOXD_POSTGRES_FAILOVER_SLOT=true"), 2, "server_setting", "17")
		return
	}
	s.once(50)
	p := s.startActive("OUTBOXD_POSTGRES_FAILOVER_SLOT=true")
	if n := s.db.(*harness.Postgres).Int(t, "SELECT count(*) FROM pg_replication_slots WHERE database = current_database() AND failover"); n != 1 {
		t.Errorf("%d failover slots, want 1", n)
	}
	s.commit(50)
	s.finish(p, "slot becomes failover slot", 0)
}
