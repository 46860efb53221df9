package recovery

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The connector has read the commit from the log, but no query sees its row yet.
//
//test:tier nightly
func TestCommitThatWaitsForAReplicaIsNoDeletion(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		p := f.StartActive()
		f.CommitOld("earlier", 3)
		f.Tail.WaitEvents(t, 3)
		release := f.ResetStandbyNames
		if f.IsPostgres() {
			f.SetStandbyNames("absent")
		} else {
			_, release = harness.HoldCommits(t, f.Service, f.DB.SQL())
		}
		committed := sourcesuite.InBackground(t, f.DB.SQL(), f.PurgeInsert("outbox", "waiting", 1, "2020-02-01 00:00:00", 0))
		f.Tail.WaitEvents(t, 4)
		p.Stop(t)
		expect.Lacks(t, "what check says about a recovery", f.Reported("table.recovery"), "deletes its")
		expect.Equal(t, "the problem that check finds", f.Problem("table.recovery").Found, "")

		release()
		committed()
		p = f.StartActive()
		f.CommitOld("waiting", 1)
		f.Tail.WaitEvents(t, 5)
		p.Stop(t)
		if f.IsPostgres() { // outboxd's role cannot tell an open transaction from a commit that waits
			p = f.StartActive()
			f.CommitOld("deleted", 20)
			f.CommitOld("newest", 1)
			f.Tail.WaitEvents(t, 26)
			p.WaitCaughtUp(t)
			p.Stop(t)
			f.Exec("DELETE FROM outbox WHERE aggregate_id = 'deleted'")
			open, err := f.DB.SQL().BeginTx(t.Context(), nil)
			require.NoError(t, "begin", err)
			_, err = open.ExecContext(t.Context(), f.PurgeInsert("outbox", "open", 1, "2020-02-01 00:00:00", 0))
			require.NoError(t, "insert", err)
			f.SetStandbyNames("absent")
			expect.Contains(t, "what it says beside an open transaction", f.Problem("table.recovery").Found, "deletes its")
			release()
			require.NoError(t, "roll back", open.Rollback())
		}
		f.Exec("DELETE FROM outbox WHERE aggregate_id = 'waiting'")
		expect.Contains(t, "what it says once rows are deleted", f.Problem("table.recovery").Found, "deletes its")
	})
}
