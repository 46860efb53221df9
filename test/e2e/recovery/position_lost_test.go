package recovery

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// If the slot is dropped, the events committed since the checkpoint can no longer be read.
//
//test:tier core
func TestDroppedSlotLosesPosition(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.DeliverAndStop(50)
	f.CallOnSlots("pg_drop_replication_slot(slot_name)")
	f.Commit(50)
	f.RequirePositionLost("slot")
}

// The position is also lost if the binlogs after the checkpoint are purged.
//
//test:tier core=mysql
func TestPurgedBinlogLosesPosition(t *testing.T) {
	e2e.EachExclusive(t, e2e.AllServers(1)[1:4], func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.DeliverAndStop(50)
		f.Commit(50)
		f.DB.(*harness.MySQL).PurgeLogs(t)
		f.RequirePositionLost("purged")
	})
}

// Managed servers purge a binlog file minutes after rotating it. That is harmless if the connector has read the file.
//
//test:tier nightly=mysql,mysql-nogtid
func TestBinlogPurgedEarly(t *testing.T) {
	variants := []e2e.Variant{{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}, {Service: "mysql-nogtid", Store: e2e.InFile, Shape: harness.Plain}, {Service: "mariadb-defaults", Store: e2e.InFile, Shape: harness.Plain}}
	e2e.EachExclusive(t, variants, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		db := f.DB.(*harness.MySQL)
		f.Exec("CREATE TABLE busy (filler TEXT)")
		p := f.StartActive()
		received := func() float64 {
			n, _ := p.Metric("outboxd_source_received_bytes_total")
			return n
		}
		// A restart reads earlier rows again. Call this only after they have arrived, or they pass for the new one.
		writeOtherTable := func() {
			const size = 60000
			before := received()
			f.Exec("INSERT INTO busy VALUES (REPEAT('x', ?))", size)
			harness.Eventually(t, "the connector has received the row", func() bool { return received() > before+size })
		}
		// The row's commit event can arrive separately. Whatever arrives after that is a heartbeat, which the server
		// sends only at the end of the binlog.
		waitForHeartbeat := func() {
			for range 2 {
				before := received()
				harness.Eventually(t, "the server has sent more", func() bool { return received() > before })
			}
		}
		rotate := func() (newest string) {
			f.Exec("FLUSH BINARY LOGS")
			_, newest = db.LogFiles(t)
			return newest
		}
		rotateWhileRunning := func() (newest string) {
			writeOtherTable()
			newest = rotate()
			writeOtherTable() // so the rotation has been received too
			return newest
		}

		db.PurgeLogsTo(t, rotateWhileRunning()) // also cuts the connection
		f.Commit(5)
		f.WaitDelivered()

		newest := rotateWhileRunning()
		p.Stop(t)
		db.PurgeLogsTo(t, newest)
		f.Run(0, "verify")
		p = f.StartActive()
		f.Commit(1)
		f.WaitDelivered()

		newest = rotateWhileRunning()
		harness.Eventually(t, "the checkpoint has left the old file", func() bool { return strings.Contains(f.Run(0, "checkpoint", "show"), newest) })
		p.Kill()
		db.PurgeLogsTo(t, newest)
		p = f.StartActive()

		if v.Service != "mysql-nogtid" { // only GTIDs can show that nothing was added to the file after the stop
			f.Commit(1)
			f.WaitDelivered()
			writeOtherTable()
			waitForHeartbeat()
			p.Stop(t)
			db.PurgeLogsTo(t, rotate())
			p = f.StartActive()
		}
		f.Commit(5)
		f.Finish(p, "early purges", 0)
	})
}

// On MySQL the instance runs throughout. On MariaDB it is started under the filter, with exactly-once delivery.
//
//test:tier nightly=mysql
func TestFilteredBinlogNeedsRecovery(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		running := v.Service == "mysql"
		filter := "--binlog-do-db=other"
		if !running {
			f.ExactlyOnce()
			filter = "--binlog-ignore-db=" + e2e.DatabaseName(f.DB)
		}
		p := f.WithTopics().StartActive()
		f.Commit(3)
		f.WaitDelivered()
		if !running {
			p.Stop(t)
		}

		f.RestartServer(filter)
		f.Commit(3)
		if running {
			p.WaitLog(t, "does not log the database", 0)
		} else {
			e2e.RequireExit(t, f.Start(), 2, "server_setting", "binlog_ignore_db")
			e2e.RequireExit(t, f.RunProcess(2, "recover", "--yes"), 2, "server_setting")
		}

		f.RestartServer("")
		f.Commit(3)
		if !running {
			p = f.Start()
		}
		(&e2e.StartRefusal{Exit: 3, Code: "publication_lost", Cause: "binlog_do_db"}).Require(t, p)
		f.RequireFix(f.Run(2, "check"), "checkpoint.place")
		f.Run(0, "recover", "--yes")
		p = f.StartActive()
		f.Commit(3)
		f.Finish(p, "a filtered binlog", 0)
	})
}

// The server fails at the same event on every attempt. The rows after it are recovered from the table.
//
//test:tier nightly=mysql,mariadb
func TestRecoversFromUnreadableBinlog(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mysql-nogtid"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.DeliverAndStop(10)
		f.CommitOld("before", 5)
		_, name := f.DB.(*harness.MySQL).LogFiles(t)
		file, err := os.OpenFile(filepath.Join(f.QueryString("SELECT @@datadir"), name), os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		info, err := file.Stat()
		if err != nil {
			t.Fatal(err)
		}
		f.CommitOld("after", 5)
		const sizeOffset = 9 // in an event's header
		if _, err := file.WriteAt(make([]byte, 4), info.Size()+sizeOffset); err != nil {
			t.Fatal(err)
		}
		stopped := f.Start()
		e2e.RequireExit(t, stopped, 3, "position_lost", "outboxd recover")
		f.Exec(e2e.PrintedFix(t, stopped, "FLUSH BINARY LOGS"))
		f.Run(0, "recover", "--yes")
		p := f.StartActive()
		f.Commit(10)
		f.Finish(p, "recovered", 0)
		f.LosePosition()
	})
}

// If the dump is in the first file, the server keeps it open, and sends it heartbeats but none of the new events.
// In a later file it ends the dump.
//
//test:tier nightly=mysql
func TestResetOfTheBinlogIsNoticedWhileReading(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("mysql"), e2e.On("mysql-nogtid")}, func(t *testing.T, v e2e.Variant) {
		harness.Disposable(t, v.Service)
		f := e2e.NewFixture(t, v).WithTopics()
		reset := "RESET BINARY LOGS AND GTIDS"
		if strings.HasPrefix(f.QueryString("SELECT VERSION()"), "8.0.") {
			reset = "RESET MASTER"
		}
		f.Exec(reset) // an earlier test may have left the server in a later file
		p := f.StartActive()
		f.Commit(50)
		f.WaitDelivered()
		f.Exec(reset)
		f.Commit(2)
		e2e.RequireExit(t, p, 3, "diverged", "outboxd recover")

		f.Run(0, "recover", "--yes")
		f.Finish(f.StartActive(), "after the reset", 0)
	})
}
