package delivery

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// holdCommits makes each commit wait for a synchronous replica that does not exist.
func holdCommits(f *e2e.Fixture) (release func()) {
	if !f.IsPostgres() {
		_, release = harness.HoldCommits(f.T, f.Service, f.DB.SQL())
		return release
	}
	f.SetStandbyNames("absent")
	return f.ResetStandbyNames
}

// A wait for visibility survives a restart and outlasts the connections' timeouts.
//
//test:tier nightly=mysql,mariadb
func TestStatusNamesInvisibleCommit(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.Env["OUTBOXD_WAIT_FOR_VISIBILITY"] = "true"
		p := f.StartActive()
		release := holdCommits(f)
		committed := sourcesuite.InBackground(t, f.DB.SQL(),
			`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('`+f.Types[0]+`', 'a', 'created', '{"seq": 1}')`)
		harness.Eventually(t, "readiness names the wait", func() bool {
			_, body := p.Get("/readyz")
			return strings.Contains(body, "waiting for a commit to become visible")
		})
		p.Stop(t)

		p = f.StartActive()
		p.WaitLog(t, "publishing waits for a commit that other sessions cannot see yet", 0)
		harness.Never(t, "an event before its commit is visible", func() bool { return len(harness.RecordsAt(t, f.Level, f.Topics[0])) > 0 })
		release()
		committed()
		f.Commit(10)
		f.Finish(p, "after the wait", 0)
		if strings.Contains(p.Log(), "interrupted, will try again") {
			t.Error("the stream did not survive the wait")
		}
	})
}
