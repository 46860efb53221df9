package startup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const noTransactions = "engine, which has no transactions"

//test:tier nightly=mysql
func TestOutboxWithoutTransactionsIsRefused(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("mariadb"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics().AllowPurge()
		engine := map[string]string{"mariadb": "Aria", "mysql": "MyISAM"}[v.Service]
		f.Exec("ALTER TABLE outbox ENGINE = " + engine)
		e2e.RequireExit(t, f.Start(), 2, "table_unusable", engine+" "+noTransactions)
		fix := f.Problem("mysql.tables").Commands
		f.Paste(fix...)

		// The fix makes a rollback work.
		p := f.StartActive()
		tx, err := f.DB.SQL().Begin()
		require.NoError(t, "begin", err)
		_, err = tx.Exec(f.PurgeInsert("outbox", "undone", 1, e2e.PurgeOld, 0))
		require.NoError(t, "insert", err)
		require.NoError(t, "roll back", tx.Rollback())
		f.CommitOld("before", 1)
		f.Tail.WaitEvents(t, 1)

		// A running instance stops before the first row, and later publishes it from the binlog.
		f.Exec("ALTER TABLE outbox ENGINE = MyISAM")
		f.CommitOld("meanwhile", 1)
		harness.Eventually(t, "the status has the cause", func() bool { return strings.Contains(fmt.Sprint(p.Status()), noTransactions) })
		f.RequireRecords(1)
		f.Paste(fix...)
		f.Tail.WaitEvents(t, 2)
		f.Finish(p, "after the conversion", 0)

		f.Exec("ALTER TABLE outbox ENGINE = MyISAM")
		e2e.RequireExit(t, f.Start(), 2, "table_unusable", noTransactions)
		f.Verify(0)
		expect.Equal(t, "rows to purge", f.Purge("--dry-run").Deleted, 2)
		f.Run(0, "teardown", "--yes")

		command := f.Command("OUTBOXD_SINK=stdout")
		command.Args = []string{"dev"}
		dev := harness.Start(t, command)
		dev.WaitLog(t, "publishing new rows", 0)
		dev.Stop(t)
	})
}

//test:tier nightly=mysql-nogtid
func TestTenantWithoutTransactionsWaitsAlone(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("mariadb-defaults"), e2e.On("mysql-nogtid")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewTenantFixture(e2e.NewFixture(t, v))
		create := func(tenant string, events int) {
			f.CreateReadableSchema(tenant)
			f.Write(f.Outbox(tenant), events, f.CreateSQL(f.Outbox(tenant))+" ENGINE = MyISAM")
		}
		f.Create("fit", 0)
		create("early", 0)
		p := f.Start() // it is ready for only a moment, if at all
		f.WaitProblem(p, f.Prefix+"early", "cannot be published yet")
		f.Write(f.Outbox("early"), 2)
		create("late", 2)
		f.Write(f.Outbox("fit"), 2)
		f.WaitLast()
		f.WaitProblem(p, f.Prefix+"late", "cannot be published yet")
		f.RequireRecords(2)
		e2e.RequireText(t, f.Run(2, "check"), "has no transactions", true)

		for _, tenant := range []string{"early", "late"} {
			fix := fmt.Sprintf("ALTER TABLE `%s%s`.`outbox` ENGINE = InnoDB", f.Prefix, tenant)
			e2e.RequireText(t, p.Log(), fix, true)
			f.Exec(fix)
		}
		f.Finish(p)
	})
}
