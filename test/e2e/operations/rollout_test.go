package operations

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// rolloutVariants have the servers' default settings.
var rolloutVariants = []e2e.Variant{
	{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, {Service: "mysql-nogtid", Store: e2e.InTopic, Shape: harness.Plain}, {Service: "mariadb-defaults", Store: e2e.InFile, Shape: harness.Plain},
}

// requireBlocked requires that a standby fails the rollout probe because of cause. It returns the commands of its fix.
func requireBlocked(f *e2e.Fixture, standby *harness.Process, cause string) (commands []string) {
	f.T.Helper()
	harness.Eventually(f.T, "the rollout probe fails because of "+cause, func() bool {
		code, body := standby.Get(e2e.RolloutProbe)
		if code == http.StatusOK {
			f.T.Fatalf("the rollout probe passes: %s", body)
		}
		return strings.Contains(body, e2e.CouldNotPublish) && strings.Contains(body, cause)
	})
	fix, _ := standby.Status()["todo"].(string)
	return harness.CommandsIn(fix)
}

// replace ends a rolling update as an orchestrator does.
func replace(f *e2e.Fixture, old, standby *harness.Process) {
	f.T.Helper()
	standby.WaitCode(f.T, e2e.RolloutProbe, http.StatusOK)
	old.Stop(f.T)
	standby.WaitActive(f.T)
}

// withProductionUser makes the connector use a new user with what docs/operate/production.md grants, and purge as that
// page does. On Postgres, the first call also creates the page's publication.
func withProductionUser(f *e2e.Fixture) {
	f.T.Helper()
	user := harness.Unique("prod")
	statements := e2e.CodeBlocks(f.T, "operate/production.md", "MySQL or MariaDB", "sql")[0]
	drop := "DROP USER " + user
	if f.IsPostgres() {
		statements = e2e.CodeBlocks(f.T, "operate/production.md", "Postgres", "sql")[1]
		if f.Env["OUTBOXD_POSTGRES_PUBLICATION"] != "" {
			statements = strings.Join(harness.Statements(statements)[1:], "\n")
		}
		drop = "DROP OWNED BY " + user + "; DROP ROLE " + user
		f.Set("OUTBOXD_POSTGRES_PUBLICATION=outbox")
	}
	database := e2e.DatabaseName(f.DB)
	statements = strings.NewReplacer("outboxd", user, "shop", database, "DB-PASSWORD", "prod-pw", " REQUIRE SSL", "").Replace(statements)
	for _, statement := range harness.Statements(statements) {
		f.Exec(statement)
	}
	f.T.Cleanup(func() { _, _ = f.DB.SQL().Exec(drop) })

	address, err := url.Parse(f.DB.URL("cdc"))
	if err != nil {
		f.T.Fatal(err)
	}
	address.User = url.UserPassword(user, "prod-pw")
	f.Set("OUTBOXD_SOURCE_URL="+address.String(), "OUTBOXD_PURGE_AFTER=7d")
}

// pasteFailures runs check once, and applies the fixes of all its failures.
func pasteFailures(f *e2e.Fixture) {
	f.T.Helper()
	for _, r := range e2e.ParseCheck(f.Run(2, "check")) {
		if r.Status == preflight.StatusFail {
			f.Paste(r.Commands...)
		}
	}
}

// The runbooks that change a connector are followed as rolling updates, by a user with no more privileges than the
// production page grants. One run of check shows every statement that a change needs.
//
//test:tier databases nightly=mysql-nogtid,mariadb-defaults
func TestRunbooksAsRollingUpdates(t *testing.T) {
	e2e.EachParallel(t, rolloutVariants, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.Set("OUTBOXD_NAME=" + harness.Unique("rolling-"))
		withProductionUser(f)
		active := f.StartActive()
		f.Set("OUTBOXD_START=resume")

		t.Log("Adding a table")
		more := f.AddTable()
		const spare = "CREATE TABLE spare (id BIGINT PRIMARY KEY, aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, payload JSON, created_at TIMESTAMP)"
		f.Exec(spare)
		f.Set("OUTBOXD_TABLES=outbox,more,spare")
		standby := f.Start()
		if f.IsPostgres() {
			requireBlocked(f, standby, "may not add it")
		} else {
			e2e.RequireExit(t, standby, 2, "grant_missing")
		}
		f.Commit(5)
		f.WaitDelivered()
		pasteFailures(f)
		f.Run(0, "check")
		if !f.IsPostgres() {
			standby = f.Start()
		}
		replace(f, active, standby)
		active = standby
		more.Commit(5)
		f.Commit(5)

		t.Log("Changing the user, and removing a table")
		withProductionUser(f)
		f.Set("OUTBOXD_TABLES=" + e2e.WithAddedTable)
		pasteFailures(f)
		standby = f.Start()
		replace(f, active, standby)
		if n := e2e.CountWarnings(standby, e2e.CouldNotPublish); n > 0 {
			t.Errorf("a standby with every privilege logged %d warnings", n)
		}
		more.Commit(5)
		f.Commit(5)
		more.Finish(standby, "two rolling updates", 0)
	})
}

// Each of these standbys would stop all tables if it took over. Each becomes ready once the cause is gone.
func TestRolloutWaitsForFixOfChangedSetting(t *testing.T) {
	e2e.EachParallel(t, rolloutVariants[1:2], func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		more := f.AddTable()
		more.Commit(1)
		active := f.StartActive()

		standby := f.Start("OUTBOXD_TABLES=" + e2e.WithAddedTable)
		requireBlocked(f, standby, "already has rows")
		f.Exec("DELETE FROM more")
		standby.WaitCode(t, e2e.RolloutProbe, http.StatusOK)
		standby.Stop(t)

		// The table is empty, so only the settings show the topics.
		prefix := harness.Unique("moved-") + "."
		f.Set("OUTBOXD_TOPIC=" + prefix + "{aggregate_type}")
		if r := f.Problem("kafka.topic"); !strings.Contains(r.Found, prefix) {
			t.Errorf("check does not warn of the topics: %+v", r)
		}
		standby = f.Start()
		requireBlocked(f, standby, prefix)
		standby.Stop(t)

		// Another topic has the prefix, but the newest row's is missing.
		harness.CreateTopics(t, 1, prefix+f.Types[1])
		harness.DeleteTopicsLater(t, prefix+f.Types[0])
		f.Exec(f.PurgeInsert("outbox", "a", 1, e2e.PurgeOld, 0))
		f.WaitDelivered()
		standby = f.Start()
		f.Paste(requireBlocked(f, standby, prefix+f.Types[0])[0])
		replace(f, active, standby)
		f.Exec(f.PurgeInsert("outbox", "a", 1, e2e.PurgeOld, 0))
		harness.NewTail(t, prefix+f.Types[0]).WaitRecords(t, 1)
	})
}

// MySQL hides a tenant from a user without a privilege on it.
func TestRolloutWaitsForGrantOnTenant(t *testing.T) {
	e2e.EachParallel(t, rolloutVariants[1:2], func(t *testing.T, v e2e.Variant) {
		f := e2e.NewTenantFixture(e2e.NewFixture(t, v))
		f.Create("first", 0)
		active := f.StartActive()
		withProductionUser(f.Fixture)
		standby := f.Start("OUTBOXD_PURGE_AFTER=")
		f.Paste(requireBlocked(f.Fixture, standby, "tenants")...)
		replace(f.Fixture, active, standby)
		f.Write(f.Outbox("first"), 2)
		f.Finish(standby)
	})
}

// A missing topic and a lost position concern the active instance as much as its replacement.
//
//test:tier nightly=postgres
func TestSharedConditionBlocksNoRollout(t *testing.T) {
	e2e.EachExclusive(t, rolloutVariants[:2], func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v) // without topics
		f.Commit(2)
		f.Set("OUTBOXD_START=" + harness.DatedNow)
		f.EnableCommands()
		f.StartActive()
		requirePasses := func(settings ...string) {
			t.Helper()
			standby := f.Start(append(settings, "OUTBOXD_HTTP_ADDR="+harness.FreeAddr(t))...)
			standby.WaitCode(t, e2e.RolloutProbe, http.StatusOK)
			standby.Stop(t)
		}
		requirePasses()
		f.AddTable()
		requirePasses("OUTBOXD_TABLES="+e2e.WithAddedTable, "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=512KiB")

		f.Run(0, "pause", "--yes")
		f.Commit(2)
		f.LosePosition()
		requirePasses()
	})
}
