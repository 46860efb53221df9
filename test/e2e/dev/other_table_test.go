package dev

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

//test:tier databases nightly=mysql
func TestTheTableWithOutboxColumnsIsNamed(t *testing.T) {
	const setting = "OUTBOXD_TABLES=shop_event"
	e2e.EachParallel(t, bothSources, func(t *testing.T, v e2e.Variant) {
		f := newDevFixture(t, v).WithTopics()
		f.CommitEvent("existing", 1)
		f.Exec("CREATE TABLE jobs (id INT PRIMARY KEY, payload TEXT)")
		f.Exec("ALTER TABLE outbox RENAME COLUMN payload TO body")
		f.Exec("ALTER TABLE outbox RENAME TO shop_event")
		dev := startDev(f)
		waiting, line := dev.WaitLog(t, devWaiting, 0)
		if waiting.Level != "info" {
			t.Errorf("before any table has the columns, dev logged %s", waiting.Text)
		}
		f.Exec("ALTER TABLE shop_event RENAME COLUMN body TO payload")
		dev.WaitLog(t, setting, line)
		dev.Stop(t)

		requireSetting := func(code string) {
			t.Helper()
			e2e.RequireExit(t, f.Start(), 2, code, setting)
			check := harness.Start(t, f.CommandWithArgs("check"))
			if check.Wait(t); !strings.Contains(check.Stdout(), setting) {
				t.Errorf("check does not name the setting:\n%s", check.Stdout())
			}
		}
		requireSetting("table_missing")
		if !v.IsPostgres() {
			useGrantOnOneTable(f, "shop_event")
			requireSetting("grant_missing")
		}

		p := f.StartActive(setting, "OUTBOXD_START=snapshot")
		f.WaitKey("existing")
		p.Stop(t)
	})
}

// useGrantOnOneTable gives the fixture a MySQL user who cannot tell a missing table from a forbidden one.
func useGrantOnOneTable(f *e2e.Fixture, table string) {
	f.T.Helper()
	source, err := url.Parse(f.Env["OUTBOXD_SOURCE_URL"])
	if err != nil {
		f.T.Fatal(err)
	}
	user, password := harness.Unique("one_"), harness.Unique("password")
	f.Exec(fmt.Sprintf("CREATE USER %s IDENTIFIED BY '%s'", user, password))
	f.T.Cleanup(func() { _, _ = f.DB.SQL().Exec("DROP USER " + user) })
	f.Exec("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO " + user)
	f.Exec("GRANT SELECT ON " + table + " TO " + user)
	source.User = url.UserPassword(user, password)
	f.Env["OUTBOXD_SOURCE_URL"] = source.String()
}

func TestDevNeedsNoChoiceOfKeyOrTopic(t *testing.T) {
	t.Parallel()
	f := newDevFixture(t, e2e.On("mysql")).WithTopics()
	f.CommitEvent("existing", 1)
	f.Exec("ALTER TABLE outbox DROP aggregate_id, ADD topic TEXT")
	dev := startPublishingDev(f)
	f.Tail.WaitRecords(t, 1)
	dev.Stop(t)
}
