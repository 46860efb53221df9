package delivery

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// readFromReplica starts a writable replica, and points the connector at it. The application writes to the primary.
func readFromReplica(f *e2e.Fixture) (primary, replica *harness.MySQL) {
	f.T.Helper()
	primary = f.DB.(*harness.MySQL)
	replica = primary.Standby(f.T)
	replica.Exec(f.T, "SET GLOBAL read_only = OFF")
	f.Env["OUTBOXD_SOURCE_URL"] = strings.Replace(f.Env["OUTBOXD_SOURCE_URL"], primary.Addr(), replica.Addr(), 1)
	return primary, replica
}

// The connector reads a replica through its life: running, stopped, restarted and promoted.
//
//test:tier databases nightly=mariadb
func TestReplicaIsWatchedAndNotWrittenTo(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		const stopped, refused = "replication has stopped", "rows are not purged or marked on it"
		f := e2e.NewFixture(t, v).WithTopics().WithShortTimers()
		f.EnableCommands()
		primary, replica := readFromReplica(f)
		p := f.StartActive()
		f.CommitOld("old", 5)
		f.WaitDelivered()
		if v.Service == "mysql" {
			replica.Exec(t, "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = 1 FOR CHANNEL 'former'")
		}
		expect.Equal(t, "the check of a running replica", f.Problem("mysql.replica").Status, "")
		if v.Service == "mysql" {
			replica.Exec(t, "RESET REPLICA ALL FOR CHANNEL 'former'")
		}

		replica.StopReplication(t)
		f.Commit(5)
		harness.Eventually(t, "the status reports it", func() bool { return strings.Contains(fmt.Sprint(p.Status()["headline"]), stopped) })
		e2e.RequireText(t, f.Run(0, "status"), "Caught up", false)
		expect.Equal(t, "ready", e2e.IsReady(p, "/readyz"), true)
		expect.Equal(t, "the check of a stopped replica", f.Problem("mysql.replica").Status, preflight.StatusWarn)
		e2e.RequireText(t, f.RunProcess(0, "verify").Log(), stopped, true)
		harness.Eventually(t, "the lag grows", func() bool { lag, _ := p.Metric("outboxd_lag_seconds"); return lag > 0 })
		for _, statement := range f.StatusCommands() {
			replica.Exec(t, statement)
		}
		f.WaitDelivered()
		f.WaitMetric(p, "outboxd_lag_seconds", 0)
		p.Stop(t)

		f.WithWorkers()
		primary.WaitForStandby(t, replica)
		rowsOnReplica := func() (counts string) {
			if err := replica.SQL().QueryRow("SELECT CONCAT(COUNT(*), ' rows, ', COUNT(published_at), ' marked') FROM outbox").Scan(&counts); err != nil {
				t.Fatal(err)
			}
			return counts
		}
		e2e.RequireText(t, f.Run(2, "check"), refused, true)
		e2e.RequireExit(t, harness.Start(t, f.CommandWithArgs("purge", "--older-than", "1d", "--yes")), 2, "server_setting", refused)
		p = f.StartActive()
		p.WaitLog(t, refused, 0)
		f.Commit(5)
		f.WaitDelivered()
		expect.Equal(t, "the replica", rowsOnReplica(), "15 rows, 0 marked")

		// A write of the next instance would be errant, and would make the replica look promoted.
		p.Stop(t)
		replica.StopReplication(t)
		p = f.StartActive()
		p.WaitLog(t, "may be a stopped replica", 0)
		p.WaitLog(t, stopped, 0)
		expect.Equal(t, "the stopped replica", rowsOnReplica(), "15 rows, 0 marked")

		// The promoted server keeps its stopped channel.
		f.DB = replica
		f.Commit(1)
		harness.Eventually(t, "the promoted server is purged and marked", func() bool { return rowsOnReplica() == "11 rows, 11 marked" })
		f.WaitMetric(p, "outboxd_lag_seconds", 0)
		expect.Equal(t, "the check of a promoted server", f.Problem("mysql.replica").Status, "")
		p.Stop(t)
		f.DB = primary
	})
}

//test:tier nightly=mysql
func TestReplicaThatLogsNothingIsNotCaughtUp(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mariadb"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		const unlogged = "does not log replicated changes"
		f := e2e.NewFixture(t, v).WithTopics()
		harness.Setenv(t, "OUTBOXD_TEST_MYSQL_OPTIONS", "--skip-log-slave-updates")
		primary, replica := readFromReplica(f)
		harness.Eventually(t, "check refuses the first start", func() bool { return strings.Contains(f.Problem("mysql.first_start").Found, unlogged) })
		p := f.Start()
		e2e.RequireExit(t, p, 2, "server_setting", unlogged)
		start := e2e.PrintedFix(t, p, `OUTBOXD_START=now:[\d-]+`)

		command := f.Command("OUTBOXD_SINK=stdout")
		command.Args = []string{"dev"}
		dev := harness.Start(t, command)
		dev.WaitLog(t, "publishing new rows", 0)
		dev.Stop(t)

		// A promoted server needs no choice. It is noticed when that becomes a replica again.
		replica.StopReplication(t)
		replica.Exec(t, "CREATE TABLE written_since_the_promotion (id INT PRIMARY KEY)")
		p = f.StartActive()
		p.WaitCaughtUp(t)
		expect.Equal(t, "warnings on the promoted server", e2e.CountWarnings(p, unlogged), 0)
		replica.Exec(t, "START REPLICA")
		p.WaitLog(t, unlogged, 0)
		p.Stop(t)
		f.Run(0, "teardown", "--yes")

		// The channel may be unrelated, so a choice starts the connector, and then its checkpoint does.
		f.StartActive(start).Stop(t)
		p = f.StartActive()
		replica.Exec(t, f.PurgeInsert("outbox", "local", 1, e2e.PurgeOld, 0))
		f.Tail.WaitEvents(t, 1)
		e2e.RequireText(t, fmt.Sprint(p.Status()["headline"]), unlogged, true)
		expect.Equal(t, "caught up", p.Status()["caught_up"], any(false))
		expect.Equal(t, "ready", e2e.IsReady(p, "/readyz"), true)
		expect.Equal(t, "warnings", e2e.CountWarnings(p, unlogged), 1)
		e2e.RequireText(t, f.RunProcess(0, "verify").Log(), unlogged, true)
		p.Stop(t)
		f.Run(0, "teardown", "--yes")

		// The first fix.
		f.Env["OUTBOXD_SOURCE_URL"] = strings.Replace(f.Env["OUTBOXD_SOURCE_URL"], replica.Addr(), primary.Addr(), 1)
		p = f.StartActive()
		f.CommitOld("primary", 1)
		f.WaitKey("primary")
		p.Stop(t)
	})
}

//test:tier nightly databases
func TestOneOfTwoPrimariesIsPurgedAndMarked(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		first, second := readFromReplica(f)
		f.WithWorkers()
		first.WaitForStandby(t, second)
		if v.Service == "mariadb" {
			first.Exec(t, "SET GLOBAL gtid_slave_pos = @@global.gtid_binlog_pos")
		}
		first.Follow(t, second)
		defer first.Promote(t)
		first.Exec(t, "SET GLOBAL read_only = OFF")
		second.Exec(t, "CREATE TABLE written_on_second (id INT PRIMARY KEY)")
		second.Exec(t, "INSERT INTO written_on_second VALUES (1)")
		second.WaitForStandby(t, first)
		p := f.StartActive()
		f.CommitOld("old", 5)
		f.WaitRows(e2e.RowCounts{}) // on the first server, which the second one's changes reach
		f.Commit(5)
		f.WaitAllMarked()
		p.Stop(t)
		if v.Service == "mysql" { // MariaDB does not show its replicas to outboxd's user
			expect.Equal(t, "warnings about a replica", e2e.CountWarnings(p, "replica"), 0)
		}

		// Without the link back, the second server is the outbox's primary once the application writes to it.
		first.StopReplication(t)
		f.DB = second
		defer func() { f.DB = first }()
		f.CommitOld("own", 5)
		delete(f.Env, "OUTBOXD_PURGE_AFTER")
		p = f.StartActive()
		f.Tail.WaitEvents(t, 15)
		harness.Eventually(t, "the server no longer counts its replica", func() bool {
			second.Exec(t, "UPDATE written_on_second SET id = id + 1") // a dump ends when a write to it fails
			var dumps int
			err := second.SQL().QueryRow("SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE COMMAND LIKE 'Binlog Dump%' AND USER = 'root'").Scan(&dumps)
			return err == nil && dumps == 0
		})
		p.Stop(t)
		e2e.RequireText(t, f.RunProcess(0, "purge", "--older-than", "1d", "--yes").Log(), "may not receive those changes", true)
		expect.Equal(t, "old rows", f.MarkingCount("aggregate_id = 'own'"), 0)
	})
}
