package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Managed servers purge a binlog file minutes after rotating it. That is harmless if the connector has read the file.
func TestBinlogPurgedEarly(t *testing.T) {
	variants := []variant{{"mysql", inTopic, harness.Plain}, {"mysql-nogtid", inFile, harness.Plain}, {"mariadb-defaults", inFile, harness.Plain}}
	eachExclusive(t, variants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		db := f.db.(*harness.MySQL)
		f.exec("CREATE TABLE busy (filler TEXT)")
		p := f.startActive()
		received := func() float64 {
			n, _ := p.Metric("outboxd_source_received_bytes_total")
			return n
		}
		// A restart reads earlier rows again. Call this only after they have arrived, or they pass for the new one.
		writeOtherTable := func() {
			const size = 60000
			before := received()
			f.exec("INSERT INTO busy VALUES (REPEAT('x', ?))", size)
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
			f.exec("FLUSH BINARY LOGS")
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
		f.commit(5)
		f.waitDelivered()

		newest := rotateWhileRunning()
		p.Stop(t)
		db.PurgeLogsTo(t, newest)
		f.run(0, "verify")
		p = f.startActive()
		f.commit(1)
		f.waitDelivered()

		newest = rotateWhileRunning()
		harness.Eventually(t, "the checkpoint has left the old file", func() bool { return strings.Contains(f.run(0, "checkpoint", "show"), newest) })
		p.Kill()
		db.PurgeLogsTo(t, newest)
		p = f.startActive()

		if v.service != "mysql-nogtid" { // only GTIDs can show that nothing was added to the file after the stop
			f.commit(1)
			f.waitDelivered()
			writeOtherTable()
			waitForHeartbeat()
			p.Stop(t)
			db.PurgeLogsTo(t, rotate())
			p = f.startActive()
		}
		f.commit(5)
		f.finish(p, "early purges", 0)
	})
}
