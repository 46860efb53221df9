package e2e

import (
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/message"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	rolloutProbe    = "/readyz?for=rollout"
	couldNotPublish = "could not publish if it took over"
)

// rolloutVariants have the servers' default settings.
var rolloutVariants = []variant{
	{"postgres", inTopic, harness.Plain}, {"mysql-nogtid", inTopic, harness.Plain}, {"mariadb-defaults", inFile, harness.Plain},
}

// requireBlocked requires that a standby fails the rollout probe because of cause. It returns the commands of its fix.
func (f *fixture) requireBlocked(standby *harness.Process, cause string) (commands []string) {
	f.t.Helper()
	harness.Eventually(f.t, "the rollout probe fails because of "+cause, func() bool {
		code, body := standby.Get(rolloutProbe)
		if code == http.StatusOK {
			f.t.Fatalf("the rollout probe passes: %s", body)
		}
		return strings.Contains(body, couldNotPublish) && strings.Contains(body, cause)
	})
	fix, _ := standby.Status()["todo"].(string)
	for _, step := range message.Steps(fix) {
		commands = append(commands, step.Commands...)
	}
	return commands
}

// replace ends a rolling update as an orchestrator does.
func (f *fixture) replace(old, standby *harness.Process) {
	f.t.Helper()
	standby.WaitCode(f.t, rolloutProbe, http.StatusOK)
	old.Stop(f.t)
	standby.WaitActive(f.t)
}

// withProductionUser makes the connector use a new user with what docs/operate/production.md grants, and purge as that
// page does. On Postgres, the first call also creates the page's publication.
func (f *fixture) withProductionUser() {
	f.t.Helper()
	user := harness.Unique("prod")
	statements := codeBlocks(f.t, "operate/production.md", "MySQL or MariaDB", "sql")[0]
	drop := "DROP USER " + user
	if f.isPostgres() {
		statements = codeBlocks(f.t, "operate/production.md", "Postgres", "sql")[1]
		if f.env["OUTBOXD_POSTGRES_PUBLICATION"] != "" {
			_, statements, _ = strings.Cut(statements, "\n")
		}
		drop = "DROP OWNED BY " + user + "; DROP ROLE " + user
		f.set("OUTBOXD_POSTGRES_PUBLICATION=outbox")
	}
	database := databaseName(f.db)
	statements = strings.NewReplacer("outboxd", user, "shop", database, "DB-PASSWORD", "prod-pw", " REQUIRE SSL", "").Replace(statements)
	for statement := range strings.Lines(statements) {
		f.exec(statement)
	}
	f.t.Cleanup(func() { _, _ = f.db.SQL().Exec(drop) })

	address, err := url.Parse(f.db.URL("cdc"))
	if err != nil {
		f.t.Fatal(err)
	}
	address.User = url.UserPassword(user, "prod-pw")
	f.set("OUTBOXD_SOURCE_URL="+address.String(), "OUTBOXD_PURGE_AFTER=7d")
}

// pasteFailures runs check once, and applies the fixes of all its failures.
func (f *fixture) pasteFailures() {
	f.t.Helper()
	for _, r := range parseCheck(f.run(2, "check")) {
		if r.status == preflight.Fail {
			f.paste(r.commands...)
		}
	}
}

// The runbooks that change a connector are followed as rolling updates, by a user with no more privileges than the
// production page grants. One run of check shows every statement that a change needs.
//
//test:tier databases
func TestRunbooksAsRollingUpdates(t *testing.T) {
	eachParallel(t, rolloutVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.set("OUTBOXD_NAME=" + harness.Unique("rolling-"))
		f.withProductionUser()
		active := f.startActive()
		f.set("OUTBOXD_START=resume")

		t.Log("Adding a table")
		more := f.addTable()
		const spare = "CREATE TABLE spare (id BIGINT PRIMARY KEY, aggregate_type TEXT, aggregate_id TEXT, event_type TEXT, payload JSON, created_at TIMESTAMP)"
		f.exec(spare)
		f.set("OUTBOXD_TABLES=outbox,more,spare")
		standby := f.start()
		if f.isPostgres() {
			f.requireBlocked(standby, "may not add it")
		} else {
			requireExit(t, standby, 2, "grant_missing")
		}
		f.commit(5)
		f.waitDelivered()
		f.pasteFailures()
		f.run(0, "check")
		if !f.isPostgres() {
			standby = f.start()
		}
		f.replace(active, standby)
		active = standby
		more.commit(5)
		f.commit(5)

		t.Log("Changing the user, and removing a table")
		f.withProductionUser()
		f.set("OUTBOXD_TABLES=" + withAddedTable)
		f.pasteFailures()
		standby = f.start()
		f.replace(active, standby)
		if n := countWarnings(standby, couldNotPublish); n > 0 {
			t.Errorf("a standby with every privilege logged %d warnings", n)
		}
		more.commit(5)
		f.commit(5)
		more.finish(standby, "two rolling updates", 0)
	})
}

// Each of these standbys would stop all tables if it took over. Each becomes ready once the cause is gone.
func TestRolloutWaitsForFixOfChangedSetting(t *testing.T) {
	eachParallel(t, rolloutVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		more := f.addTable()
		more.commit(1)
		active := f.startActive()

		standby := f.start("OUTBOXD_TABLES=" + withAddedTable)
		f.requireBlocked(standby, "already has rows")
		f.exec("DELETE FROM more")
		standby.WaitCode(t, rolloutProbe, http.StatusOK)
		standby.Stop(t)

		// The table is empty, so only the settings show the topics.
		prefix := harness.Unique("moved-") + "."
		f.set("OUTBOXD_TOPIC=" + prefix + "{aggregate_type}")
		if r := f.problem("kafka.topic"); !strings.Contains(r.found, prefix) {
			t.Errorf("check does not warn of the topics: %+v", r)
		}
		standby = f.start()
		f.requireBlocked(standby, prefix)
		standby.Stop(t)

		// Another topic has the prefix, but the newest row's is missing.
		harness.CreateTopics(t, 1, prefix+f.types[1])
		harness.DeleteTopicsLater(t, prefix+f.types[0])
		f.exec(f.purgeInsert("outbox", "a", 1, purgeOld, 0))
		f.waitDelivered()
		standby = f.start()
		f.paste(f.requireBlocked(standby, prefix+f.types[0])[0])
		f.replace(active, standby)
		f.exec(f.purgeInsert("outbox", "a", 1, purgeOld, 0))
		harness.NewTail(t, prefix+f.types[0]).WaitRecords(t, 1)
	})
}

// MySQL hides a tenant from a user without a privilege on it.
func TestRolloutWaitsForGrantOnTenant(t *testing.T) {
	eachParallel(t, rolloutVariants[1:], func(t *testing.T, v variant) {
		f := newTenantFixture(newFixture(t, v))
		f.create("first", 0)
		active := f.startActive()
		f.withProductionUser()
		standby := f.start("OUTBOXD_PURGE_AFTER=")
		f.paste(f.requireBlocked(standby, "tenants")...)
		f.replace(active, standby)
		f.write(f.outbox("first"), 2)
		f.finish(standby)
	})
}

// A missing topic and a lost position concern the active instance as much as its replacement.
func TestSharedConditionBlocksNoRollout(t *testing.T) {
	eachExclusive(t, rolloutVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v) // without topics
		f.commit(2)
		f.set("OUTBOXD_START=now")
		f.enableCommands()
		f.startActive()
		requirePasses := func(settings ...string) {
			t.Helper()
			standby := f.start(append(settings, "OUTBOXD_HTTP_ADDR="+harness.FreeAddr(t))...)
			standby.WaitCode(t, rolloutProbe, http.StatusOK)
			standby.Stop(t)
		}
		requirePasses()
		f.addTable()
		requirePasses("OUTBOXD_TABLES="+withAddedTable, "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES=512KiB")

		f.run(0, "pause", "--yes")
		f.commit(2)
		f.losePosition()
		requirePasses()
	})
}
