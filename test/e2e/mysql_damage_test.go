package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// The server fails at the same event on every attempt. The rows after it are recovered from the table.
func TestRecoversFromUnreadableBinlog(t *testing.T) {
	eachExclusive(t, []variant{on("mysql"), on("mysql-nogtid"), on("mariadb")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(10)
		f.commitOld("before", 5)
		_, name := f.db.(*harness.MySQL).LogFiles(t)
		file, err := os.OpenFile(filepath.Join(f.queryString("SELECT @@datadir"), name), os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		info, err := file.Stat()
		if err != nil {
			t.Fatal(err)
		}
		f.commitOld("after", 5)
		const sizeOffset = 9 // in an event's header
		if _, err := file.WriteAt(make([]byte, 4), info.Size()+sizeOffset); err != nil {
			t.Fatal(err)
		}
		stopped := f.start()
		requireExit(t, stopped, 3, "position_lost", "outboxd recover")
		f.exec(printedFix(t, stopped, "FLUSH BINARY LOGS"))
		f.run(0, "recover", "--yes")
		p := f.startActive()
		f.commit(10)
		f.finish(p, "recovered", 0)
		f.losePosition()
	})
}

// If the dump is in the first file, the server keeps it open, and sends it heartbeats but none of the new events.
// In a later file it ends the dump.
func TestResetOfTheBinlogIsNoticedWhileReading(t *testing.T) {
	eachParallel(t, []variant{on("mysql"), on("mysql-nogtid")}, func(t *testing.T, v variant) {
		harness.Disposable(t, v.service)
		f := newFixture(t, v).withTopics()
		reset := "RESET BINARY LOGS AND GTIDS"
		if strings.HasPrefix(f.queryString("SELECT VERSION()"), "8.0.") {
			reset = "RESET MASTER"
		}
		f.exec(reset) // an earlier test may have left the server in a later file
		p := f.startActive()
		f.commit(50)
		f.waitDelivered()
		f.exec(reset)
		f.commit(2)
		requireExit(t, p, 3, "diverged", "outboxd recover")

		f.run(0, "recover", "--yes")
		f.finish(f.startActive(), "after the reset", 0)
	})
}
