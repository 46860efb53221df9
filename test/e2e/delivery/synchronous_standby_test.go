package delivery

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestNoCommitIsAcknowledgedInPlaceOfAStandby(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}}, func(t *testing.T, v e2e.Variant) {
		const matches = "synchronous_standby_names matches outboxd"
		const readers = "SELECT count(*) FROM pg_stat_replication WHERE state IN ('catchup', 'streaming')"
		f := e2e.NewFixture(t, v).WithTopics().WithShortTimers()
		requireWaiting := func(p *harness.Process) {
			t.Helper()
			harness.Eventually(t, "the status has the cause and the fix", func() bool {
				status := fmt.Sprint(p.Status())
				return strings.Contains(status, matches) && strings.Contains(status, "OUTBOXD_POSTGRES_WAIT_FOR_STANDBY=true")
			})
			harness.Eventually(t, "the instance is unready", func() bool { return !e2e.IsReady(p, "/readyz") })
			harness.Eventually(t, "nothing reads the log", func() bool { return f.QueryString(readers) == "0" })
		}
		requireUnacknowledged := func() {
			t.Helper()
			waits := func() bool {
				return f.QueryString("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") != "0"
			}
			harness.Eventually(t, "the commit waits for a standby", waits)
			harness.Never(t, "a commit that no standby has", func() bool { return !waits() })
		}
		p := f.StartActive()
		f.Commit(1)
		f.WaitDelivered()

		f.SetStandbyNames("*")
		requireWaiting(p)
		p.Stop(t)
		p = f.Start() // an instance that has never worked waits too
		requireWaiting(p)
		expect.Equal(t, "the check", f.Problem("pg.synchronous_standbys").Status, preflight.StatusFail)
		f.Verify(0)
		commit := func(seq int) (wait func()) {
			return sourcesuite.InBackground(t, f.DB.SQL(), fmt.Sprintf(
				`INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES (%d, '%s', 'a', 'created', '{"seq": %d}')`, seq-10, f.Types[0], seq))
		}
		committed := commit(1)
		requireUnacknowledged()

		f.SetStandbyNames(`"rack*1"`) // only a name that is nothing but * matches any
		f.Tail.WaitEvents(t, 2)
		p.WaitReady(t)
		p.Stop(t)
		f.SetStandbyNames("")
		committed()

		// The other fix lets the instance read the log, and it still acknowledges nothing.
		f.Exec("BEGIN; SET LOCAL synchronous_commit = local; GRANT pg_read_all_stats TO cdc; COMMIT")
		t.Cleanup(func() {
			_, _ = f.DB.SQL().Exec("BEGIN; SET LOCAL synchronous_commit = local; REVOKE pg_read_all_stats FROM cdc; COMMIT")
		})
		f.SetStandbyNames("*")
		p = f.StartActive("OUTBOXD_POSTGRES_WAIT_FOR_STANDBY=true")
		committed = commit(2)
		requireUnacknowledged()

		standby := f.Start()
		line, _ := standby.WaitLog(t, "could not publish if it took over", 0)
		e2e.RequireText(t, line.Text, matches, true)
		standby.Stop(t)

		f.SetStandbyNames("")
		committed()
		f.Finish(p, "after the waits", 0)
	})
}
