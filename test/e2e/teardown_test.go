package e2e

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// slotsAndPublications lists the slots and publications of a Postgres database.
func (f *fixture) slotsAndPublications() string {
	f.t.Helper()
	if !f.isPostgres() {
		return ""
	}
	return f.queryString(`SELECT coalesce(string_agg(o, ', ' ORDER BY o), '') FROM (
		SELECT 'slot ' || slot_name FROM pg_replication_slots WHERE database = current_database() AND NOT temporary
		UNION ALL SELECT 'publication ' || pubname FROM pg_publication) objects(o)`)
}

// requireTeardownRefused runs a teardown that must exit with the error code texts[0] and change nothing.
func (f *fixture) requireTeardownRefused(exit int, texts []string, args ...string) {
	f.t.Helper()
	state := func() string { return f.run(0, "checkpoint", "show") + f.slotsAndPublications() }
	before := state()
	requireExit(f.t, f.runProcess(exit, append([]string{"teardown"}, args...)...), exit, texts...)
	if after := state(); after != before {
		f.t.Errorf("a refused teardown changed\n%s\nto\n%s", before, after)
	}
}

// requireTornDown runs a teardown that must succeed and leave only the given objects, and returns its process.
func (f *fixture) requireTornDown(left string, args ...string) *harness.Process {
	f.t.Helper()
	p := f.runProcess(0, append([]string{"teardown", "--yes"}, args...)...)
	if got, show := f.slotsAndPublications(), f.run(0, "checkpoint", "show"); got != left || !strings.HasPrefix(show, "no checkpoint") {
		f.t.Fatalf("after the teardown there are %q, want %q, and %s\n%s", got, left, show, p.Stdout())
	}
	return p
}

func TestTeardown(t *testing.T) {
	eachAlternatingMode(t, 1, plainDatabases, func(t *testing.T, f *fixture) {
		f.withLimitedTopics()
		deadLetters := f.withDeadLetter()
		p := f.startActive()
		f.commit(20)
		f.waitDelivered()
		requireExit(t, f.runProcess(2, "teardown", "--yes", "--abandon"), 2, "lease_held")
		f.run(0, "teardown", "--dry-run", "--abandon")
		f.commitOversized()
		harness.Eventually(t, "the event is parked", func() bool { return len(f.parkedList()) == 1 })
		p.Stop(t)

		f.commitInOneTx(3)
		f.requireTeardownRefused(2, []string{"decision_needed", "3 events are pending; 1 event is parked", "--abandon"}, "--yes")
		f.requireTeardownRefused(2, []string{"decision_needed"}, "--dry-run")
		f.requireTeardownRefused(2, []string{"config_invalid", "--yes"}, "--abandon")

		p = f.startActive()
		f.setSizeLimit("1000000")
		f.run(0, "parked", "release", "--all", "--yes")
		f.finish(p, "drained", 0)
		f.exec("CREATE TABLE unrelated (id int)")
		f.exec("INSERT INTO unrelated VALUES (1)")

		before := f.run(0, "checkpoint", "show") + f.slotsAndPublications()
		if out := f.run(0, "teardown", "--dry-run"); !strings.Contains(out, "to remove") || f.run(0, "checkpoint", "show")+f.slotsAndPublications() != before {
			t.Errorf("the dry run changed something, or printed no plan:\n%s", out)
		}
		done := f.requireTornDown("", "--json", "--reason", "retired")
		var report struct{ Objects []struct{ Removed bool } }
		if err := json.Unmarshal([]byte(done.Stdout()), &report); err != nil || len(report.Objects) == 0 || strings.Contains(done.Stdout(), `"removed": false`) {
			t.Errorf("report: %s (%v)", done.Stdout(), err)
		}
		if log := done.Log(); strings.Count(log, `"audit"`) != 1 || !strings.Contains(log, "retired") {
			t.Errorf("want one audit line with the reason:\n%s", log)
		}
		if out := f.run(0, "teardown"); !strings.Contains(out, "nothing is left") {
			t.Errorf("second teardown: %s", out)
		}
		f.requireDelivered("after the teardown", f.committedEvents(), 0)
		if len(harness.Records(t, deadLetters)) == 0 {
			t.Error("the dead letters are gone")
		}
	})
}

// TestTeardownAbandons covers a stop at a rejected event and an unfinished snapshot, with a shared checkpoint topic.
func TestTeardownAbandons(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, {"mariadb", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withLimitedTopics()
		f.createLikeOutbox("another")
		f.env["OUTBOXD_NAME"], f.env["OUTBOXD_TABLES"] = "neighbour", "another"
		f.run(0, "setup", "--start", "now")
		neighbour, objects := f.run(0, "checkpoint", "show"), f.slotsAndPublications()

		f.env["OUTBOXD_NAME"], f.env["OUTBOXD_TABLES"] = "ours", ""
		p := f.startActive()
		f.commitOversized()
		requireExit(t, p, 4, "event_refused")
		f.requireTeardownRefused(2, []string{"decision_needed", "rejected event", "1 event is pending"}, "--yes")
		if log := f.requireTornDown(objects, "--abandon").Log(); !strings.Contains(log, "abandoned: publishing stopped") {
			t.Errorf("the audit line does not say what was abandoned:\n%s", log)
		}

		f.run(0, "setup", "--start", "snapshot")
		f.requireTeardownRefused(2, []string{"decision_needed", "snapshot is unfinished"}, "--yes")
		f.requireTornDown(objects, "--abandon")

		f.env["OUTBOXD_NAME"] = "neighbour"
		if now := f.run(0, "checkpoint", "show"); now != neighbour {
			t.Errorf("another connector's checkpoint changed from\n%sto\n%s", neighbour, now)
		}
		f.env["OUTBOXD_SOURCE_URL"] = newFixture(t, on("mysql")).db.URL("cdc")
		f.requireTeardownRefused(3, []string{"foreign"}, "--yes", "--abandon")
	})
}

//test:tier race
func TestTeardownKilledAndRepeated(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).exactlyOnce().withTopics()
	f.deliverAndStop(10)
	f.commit(1)
	blocker, err := f.db.SQL().BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = blocker.Rollback() }()
	if _, err := blocker.ExecContext(t.Context(), "COMMENT ON PUBLICATION "+f.queryString("SELECT pubname FROM pg_publication")+" IS 'locked'"); err != nil {
		t.Fatal(err)
	}
	p := harness.Start(t, f.commandWithArgs("teardown", "--yes", "--abandon"))
	p.WaitLog(t, "removing publication", 1)
	p.Kill()
	if err := blocker.Rollback(); err != nil {
		t.Fatal(err)
	}

	requireExit(t, f.start(), 3, "operation_unfinished", "outboxd teardown")
	own := f.env["OUTBOXD_SOURCE_URL"]
	f.env["OUTBOXD_SOURCE_URL"] = harness.NewDatabase(t, "postgres").URL("cdc")
	f.requireTeardownRefused(3, []string{"foreign"}, "--yes", "--abandon")
	f.env["OUTBOXD_SOURCE_URL"] = own
	f.requireTornDown("") // without --abandon: that decision stands
}

// TestTeardownRemovesOnlyItsOwn goes through the states of a slot and a publication. Each step leaves neither behind.
func TestTeardownRemovesOnlyItsOwn(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.env["OUTBOXD_NAME"] = "dismantled" // no other test may use it, because a first start looks for its name in the shared Kafka cluster
	const options = " WITH (publish = 'insert', publish_via_partition_root = true)"
	create := func() { f.run(0, "setup", "--start", "now") }
	f.exec("CREATE TABLE other (id int)")

	for definition, reason := range map[string]string{
		"FOR TABLE outbox":                  "did not create it",
		"FOR ALL TABLES" + options:          "did not create it",
		"FOR TABLE outbox, other" + options: "also publishes",
	} {
		f.exec("CREATE PUBLICATION dismantled " + definition)
		create()
		if out := f.requireTornDown("publication dismantled").Stdout(); !strings.Contains(out, reason) {
			t.Errorf("%s: the output does not say why it is kept:\n%s", definition, out)
		}
		f.exec("DROP PUBLICATION dismantled")
	}

	// An administrator ran setup.
	admin, err := url.Parse(f.db.URL("cdc"))
	if err != nil {
		t.Fatal(err)
	}
	admin.User = url.User("postgres")
	f.env["OUTBOXD_SETUP_URL"] = admin.String()
	create()
	delete(f.env, "OUTBOXD_SETUP_URL")
	f.requireTeardownRefused(2, []string{"grant_missing", `DROP PUBLICATION \"dismantled\"`}, "--yes")
	elsewhere, name := harness.NewPostgres(t, "postgres-timestamps"), strings.TrimPrefix(admin.Path, "/")
	elsewhere.Exec(t, "CREATE DATABASE "+name)
	defer elsewhere.Exec(t, "DROP DATABASE "+name+" WITH (FORCE)")
	f.env["OUTBOXD_MAINTENANCE_URL"] = strings.Replace(admin.String(), f.db.Addr(), elsewhere.Addr(), 1)
	f.requireTeardownRefused(2, []string{"config_invalid", "another server or database"}, "--yes")
	f.requireTornDown("publication dismantled", "--keep-publication")
	f.env["OUTBOXD_MAINTENANCE_URL"] = admin.String()
	f.requireTornDown("")
	delete(f.env, "OUTBOXD_MAINTENANCE_URL")

	// A slot without a checkpoint.
	create()
	f.run(0, "checkpoint", "delete", "--yes")
	f.requireTornDown("")
	create()
	f.run(0, "checkpoint", "delete", "--yes")
	f.commitInOneTx(2)
	f.requireTeardownRefused(2, []string{"decision_needed", "2 events are pending"}, "--yes")
	f.requireTornDown("", "--abandon")

	// A lost slot, and a physical slot under its name.
	create()
	f.losePosition()
	f.requireTeardownRefused(2, []string{"decision_needed", "is gone"}, "--yes")
	f.exec("SELECT pg_create_physical_replication_slot('dismantled')")
	f.requireTornDown("", "--abandon")
	f.exec("SELECT pg_drop_replication_slot('dismantled')") // fails if it is gone

	// Another connector reads the publication, and then the slot.
	create()
	shared := []string{"OUTBOXD_NAME=guest", "OUTBOXD_START=now", "OUTBOXD_CHECKPOINT=file:guest", "OUTBOXD_POSTGRES_PUBLICATION=dismantled"}
	guest := f.startActive(shared...)
	f.requireTornDown("publication dismantled, slot guest")
	f.env["OUTBOXD_POSTGRES_SLOT"] = "guest"
	f.requireTeardownRefused(2, []string{"name_taken", "outboxd/guest"}, "--yes", "--abandon")
	guest.Stop(t)
	f.requireTeardownRefused(2, []string{"decision_needed", "may be another application's"}, "--yes")
	f.requireTornDown("", "--abandon")
	delete(f.env, "OUTBOXD_POSTGRES_SLOT")

	// The table was dropped first.
	create()
	f.exec("DROP TABLE outbox")
	f.requireTeardownRefused(2, []string{"decision_needed"}, "--yes")
	f.requireTornDown("", "--abandon")
}
