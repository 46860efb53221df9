package delivery

import (
	"fmt"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	isReplica    = "the server is a replica, so rows are not purged or marked on it"
	mayBeReplica = "the server may be a replica"
)

// followPromoted promotes the replica of the connector's server, which then replicates from it and stays writable.
func followPromoted(f *e2e.Fixture, promoted *harness.MySQL) {
	t := f.T
	t.Helper()
	former := f.DB.(*harness.MySQL)
	former.WaitForStandby(t, promoted)
	promoted.Promote(t)
	harness.Eventually(t, "the server no longer counts its replica", func() bool {
		var dump int64
		if former.SQL().QueryRow("SELECT ID FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%' AND USER = 'root'").Scan(&dump) != nil {
			return true
		}
		f.EndSession(dump)
		return false
	})
	if strings.Contains(f.QueryString("SELECT @@version"), "MariaDB") {
		former.Exec(t, "SET GLOBAL gtid_slave_pos = @@global.gtid_binlog_pos")
	}
	former.Follow(t, promoted)
	t.Cleanup(func() { _, _ = former.SQL().Exec("STOP REPLICA"); _, _ = former.SQL().Exec("RESET REPLICA ALL") })
	former.Exec(t, "SET GLOBAL read_only = OFF")
	promoted.Exec(t, "CREATE TABLE unrelated (id INT PRIMARY KEY)")
	promoted.WaitForStandby(t, former)
}

// commitOn inserts five old rows on another server, and waits until the connector's server has them.
func commitOn(f *e2e.Fixture, primary *harness.MySQL, aggregate string) {
	f.T.Helper()
	primary.Exec(f.T, f.PurgeInsert("outbox", aggregate, 5, e2e.PurgeOld, 0))
	primary.WaitForStandby(f.T, f.DB.(*harness.MySQL))
}

// The binlog file has over a thousand of the server's own inserts before the first replicated one.
//
//test:tier nightly=mariadb
func TestFormerPrimaryIsNotPurged(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		former := f.DB.(*harness.MySQL)
		promoted := former.Standby(t)
		f.AllowPurge() // on both servers
		p := f.StartActive()
		tx, err := former.SQL().BeginTx(t.Context(), nil)
		for i := 0; i < 1100 && err == nil; i++ {
			_, err = tx.ExecContext(t.Context(), f.PurgeInsert("outbox", "before", 1, e2e.PurgeOld, 0))
		}
		if err != nil {
			t.Fatal(err)
		}
		f.PurgeCommit(tx)
		followPromoted(f, promoted)
		commitOn(f, promoted, "after")
		f.Finish(p, "after the switchover", 0)

		purge := []string{"purge", "--older-than", "1d", "--yes"}
		e2e.RequireExit(t, harness.Start(t, f.CommandWithArgs(purge...)), 2, "server_setting", isReplica)
		tables := f.Env["OUTBOXD_TABLES"]
		f.Set("OUTBOXD_TABLES=" + former.Name + ".outbo*")
		e2e.RequireExit(t, harness.Start(t, f.CommandWithArgs(purge...)), 2, "server_setting", isReplica)
		f.RequireRows("outbox", e2e.RowCounts{"before": 1100, "after": 5})

		f.Set("OUTBOXD_TABLES="+tables, "OUTBOXD_SOURCE_URL="+strings.Replace(f.Env["OUTBOXD_SOURCE_URL"], former.Addr(), promoted.Addr(), 1))
		f.Run(0, purge...)
		f.WaitRows(e2e.RowCounts{}) // through replication
	})
}

// lateMaintainer returns a function that opens and closes a maintenance session, always with the same new source. An
// instance does that only every few minutes.
func lateMaintainer(f *e2e.Fixture) func() error {
	f.T.Helper()
	s, err := mysql.New(mysql.Config{
		URL:     f.Env["OUTBOXD_SOURCE_URL"],
		Name:    "late",
		Tables:  []source.TableName{{Name: "outbox"}},
		Columns: func(*source.Table) (id, created string, _ error) { return "id", "created_at", nil },
	}, zap.NewNop())
	require.NoError(f.T, "create a source", err)
	return func() error {
		session, err := s.Maintain(f.T.Context(), nil)
		if err == nil {
			session.Close()
		}
		return err
	}
}

// The instance reconnects before the new primary has had an insert, so the last one is still the server's own.
//
//test:tier nightly=mariadb
func TestInstanceDoesNotTrustInsertFromBeforeTheChannel(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics().WithWorkers()
		promoted := f.DB.(*harness.MySQL).Standby(t)
		p := f.StartActive()
		f.Commit(5)
		f.WaitAllMarked()
		followPromoted(f, promoted)
		maintainLate := lateMaintainer(f)
		expect.NoError(t, "a source that has not seen the channel start", maintainLate())
		f.EndSessionsOf(f.MarkingUser())
		p.WaitLog(t, "replicates from another", 0)

		commitOn(f, promoted, "after")
		expect.Contains(t, "that source, after a replicated insert", fmt.Sprint(maintainLate()), isReplica)
		p.WaitLog(t, isReplica, 0)
		f.Finish(p, "after the switchover", 5)
		expect.Equal(t, "replicated rows that are neither purged nor marked", f.MarkingCount("aggregate_id = 'after' AND published_at IS NULL"), 5)
	})
}

// A channel runs, and the recent binlog files have no insert that shows where the application writes.
//
//test:tier nightly=mariadb
func TestIdleServerWithChannelWaitsForAnInsert(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		server := f.DB.(*harness.MySQL)
		f.AllowPurge()
		other := server.Standby(t)
		p := f.StartActive()
		f.CommitOld("old", 5)
		f.Finish(p, "before the channel", 0)
		f.WithWorkers()
		var compression []string
		if v.Service == "mysql" { // which hides the inserts inside other events
			server.Exec(t, "SET GLOBAL binlog_transaction_compression = ON")
			defer server.Exec(t, "SET GLOBAL binlog_transaction_compression = OFF")
			compression = []string{"SET SESSION binlog_transaction_compression = ON"}
		}
		followPromoted(f, other)
		startIdle := func() *harness.Process {
			for range 5 {
				server.Exec(t, "FLUSH BINARY LOGS")
			}
			expect.Equal(t, "the check of an idle server", f.Problem("mysql.replica").Status, preflight.StatusWarn)
			e2e.RequireText(t, f.RunProcess(0, "purge", "--older-than", "1d", "--dry-run").Log(), mayBeReplica, true)
			e2e.RequireText(t, f.AnswerInTerminal("no", "purge", "--older-than", "1d"), mayBeReplica, true)
			p := f.StartActive()
			p.WaitLog(t, mayBeReplica, 0)
			return p
		}

		// It is a replica.
		p = startIdle()
		commitOn(f, other, "replicated")
		p.WaitLog(t, isReplica, 0)
		f.Finish(p, "on the replica", 0)
		f.RequireRows("outbox", e2e.RowCounts{"old": 5, "replicated": 5})
		expect.Equal(t, "marked rows", f.MarkingCount("published_at IS NOT NULL"), 0)

		// It is the outbox's primary, and the channel carries other tables.
		p = startIdle()
		f.Paste(append(compression, f.PurgeInsert("outbox", "own", 1, e2e.PurgeOld, 0))...)
		f.WaitRows(e2e.RowCounts{})
		p.Stop(t)
		e2e.RequireText(t, p.Log(), isReplica, false)

		// An instance that starts after such an insert does not wait for another.
		f.CommitOld("own", 1)
		p = f.StartActive()
		f.WaitRows(e2e.RowCounts{})
		p.Stop(t)
		e2e.RequireText(t, p.Log(), mayBeReplica, false)
	})
}
