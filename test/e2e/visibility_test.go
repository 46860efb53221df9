package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// holdCommits makes each commit wait for a synchronous replica that does not exist.
func (f *fixture) holdCommits() (release func()) {
	if !f.isPostgres() {
		_, release = harness.HoldCommits(f.t, f.service, f.db.SQL())
		return release
	}
	release = func() {
		_, _ = f.db.SQL().Exec("ALTER SYSTEM RESET synchronous_standby_names")
		_, _ = f.db.SQL().Exec("SELECT pg_reload_conf()")
	}
	f.t.Cleanup(release)
	f.exec("ALTER SYSTEM SET synchronous_standby_names = 'absent'")
	f.exec("SELECT pg_reload_conf()")
	harness.Eventually(f.t, "the setting is in effect", func() bool { return f.queryString("SHOW synchronous_standby_names") != "" })
	f.exec("CHECKPOINT") // the checkpointer tells the other processes that commits must wait
	return release
}

// A wait for visibility survives a restart and outlasts the connections' timeouts.
func TestStatusNamesInvisibleCommit(t *testing.T) {
	eachExclusive(t, []variant{on("postgres"), on("mysql"), on("mariadb")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.env["OUTBOXD_WAIT_FOR_VISIBILITY"] = "true"
		p := f.startActive()
		release := f.holdCommits()
		committed := sourcesuite.InBackground(t, f.db.SQL(),
			`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('`+f.types[0]+`', 'a', 'created', '{"seq": 1}')`)
		harness.Eventually(t, "readiness names the wait", func() bool {
			_, body := p.Get("/readyz")
			return strings.Contains(body, "waiting for a commit to become visible")
		})
		p.Stop(t)

		p = f.startActive()
		p.WaitLog(t, "publishing waits for a commit that other sessions cannot see yet", 0)
		harness.Never(t, "an event before its commit is visible", func() bool { return len(harness.RecordsAt(t, f.level, f.topics[0])) > 0 })
		release()
		committed()
		f.commit(10)
		f.finish(p, "after the wait", 0)
		if strings.Contains(p.Log(), "interrupted, will try again") {
			t.Error("the stream did not survive the wait")
		}
	})
}
