package e2e

import (
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// restartWithOptions restarts an exclusive MySQL or MariaDB server with extra command-line options.
func (f *fixture) restartWithOptions(options string) {
	f.t.Helper()
	f.db.SQL().SetMaxIdleConns(0)
	harness.Setenv(f.t, "OUTBOXD_TEST_MYSQL_OPTIONS", options)
	harness.Ctl(f.t, "stop", f.service)
	harness.Ctl(f.t, "start", f.service)
}

// On MySQL the instance runs throughout. On MariaDB it is started under the filter, with exactly-once delivery.
func TestFilteredBinlogNeedsRecovery(t *testing.T) {
	eachExclusive(t, []variant{on("mysql"), on("mariadb")}, func(t *testing.T, v variant) {
		f := newFixture(t, v)
		running := v.service == "mysql"
		filter := "--binlog-do-db=other"
		if !running {
			f.exactlyOnce()
			filter = "--binlog-ignore-db=" + databaseName(f.db)
		}
		p := f.withTopics().startActive()
		f.commit(3)
		f.waitDelivered()
		if !running {
			p.Stop(t)
		}

		f.restartWithOptions(filter)
		f.commit(3)
		if running {
			p.WaitLog(t, "does not log the database", 0)
		} else {
			requireExit(t, f.start(), 2, "server_setting", "binlog_ignore_db")
			requireExit(t, f.runProcess(2, "recover", "--yes"), 2, "server_setting")
		}

		f.restartWithOptions("")
		f.commit(3)
		if !running {
			p = f.start()
		}
		(&startRefusal{3, "publication_lost", "binlog_do_db"}).require(t, p)
		f.requireFix(f.run(2, "check"), "checkpoint.place")
		f.run(0, "recover", "--yes")
		p = f.startActive()
		f.commit(3)
		f.finish(p, "a filtered binlog", 0)
	})
}
