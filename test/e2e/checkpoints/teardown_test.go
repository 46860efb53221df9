package checkpoints

import (
	"encoding/json"
	"net/url"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// requireTeardownRefused runs a teardown that must exit with the error code texts[0] and change nothing.
func requireTeardownRefused(f *e2e.Fixture, exit int, texts []string, args ...string) {
	f.T.Helper()
	state := func() string { return f.Run(0, "checkpoint", "show") + f.SlotsAndPublications() }
	before := state()
	e2e.RequireExit(f.T, f.RunProcess(exit, append([]string{"teardown"}, args...)...), exit, texts...)
	if after := state(); after != before {
		f.T.Errorf("a refused teardown changed\n%s\nto\n%s", before, after)
	}
}

//test:tier nightly=mysql
func TestTeardown(t *testing.T) {
	e2e.EachAlternatingMode(t, 1, e2e.PlainDatabases[:2], func(t *testing.T, f *e2e.Fixture) {
		f.WithLimitedTopics()
		deadLetters := f.WithDeadLetter()
		p := f.StartActive()
		f.Commit(20)
		f.WaitDelivered()
		e2e.RequireExit(t, f.RunProcess(2, "teardown", "--yes", "--abandon"), 2, "lease_held", "Stop every instance")
		f.Run(0, "teardown", "--dry-run", "--abandon")
		f.CommitOversized()
		harness.Eventually(t, "the event is parked", func() bool { return len(f.ParkedList()) == 1 })
		p.Stop(t)

		f.CommitInOneTx(3)
		requireTeardownRefused(f, 2, []string{"decision_needed", "3 events are pending, and 1 event is parked", "--abandon"}, "--yes")
		requireTeardownRefused(f, 2, []string{"decision_needed"}, "--dry-run")
		requireTeardownRefused(f, 2, []string{"config_invalid", "--yes"}, "--abandon")

		p = f.StartActive()
		f.SetSizeLimit("1000000")
		f.Run(0, "parked", "release", "--all", "--yes")
		f.Finish(p, "drained", 0)
		f.Exec("CREATE TABLE unrelated (id int)")
		f.Exec("INSERT INTO unrelated VALUES (1)")

		before := f.Run(0, "checkpoint", "show") + f.SlotsAndPublications()
		if out := f.Run(0, "teardown", "--dry-run"); !strings.Contains(out, "to remove") || f.Run(0, "checkpoint", "show")+f.SlotsAndPublications() != before {
			t.Errorf("the dry run changed something, or printed no plan:\n%s", out)
		}
		done := f.RequireTornDown("", "--json", "--reason", "retired")
		var report struct{ Objects []struct{ Removed bool } }
		if err := json.Unmarshal([]byte(done.Stdout()), &report); err != nil || len(report.Objects) == 0 || strings.Contains(done.Stdout(), `"removed": false`) {
			t.Errorf("report: %s (%v)", done.Stdout(), err)
		}
		if log := done.Log(); strings.Count(log, `"audit"`) != 1 || !strings.Contains(log, "retired") {
			t.Errorf("want one audit line with the reason:\n%s", log)
		}
		if out := f.Run(0, "teardown"); !strings.Contains(out, "nothing is left") {
			t.Errorf("second teardown: %s", out)
		}
		f.RequireDelivered("after the teardown", f.CommittedEvents(), 0)
		if len(harness.Records(t, deadLetters)) == 0 {
			t.Error("the dead letters are gone")
		}
	})
}

// TestTeardownAbandons covers a stop at a rejected event and an unfinished snapshot, with a shared checkpoint topic.
//
//test:tier nightly=postgres
func TestTeardownAbandons(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, {Service: "mariadb", Store: e2e.InTopic, Shape: harness.Plain}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithLimitedTopics()
		f.CreateLikeOutbox("another")
		f.Env["OUTBOXD_NAME"], f.Env["OUTBOXD_TABLES"] = "neighbour", "another"
		f.Run(0, "setup", "--start", "now")
		neighbour, objects := f.Run(0, "checkpoint", "show"), f.SlotsAndPublications()

		f.Env["OUTBOXD_NAME"], f.Env["OUTBOXD_TABLES"] = "ours", ""
		p := f.StartActive()
		f.CommitOversized()
		e2e.RequireExit(t, p, 4, "event_refused")
		requireTeardownRefused(f, 2, []string{"decision_needed", "rejected event", "1 event is pending"}, "--yes")
		if log := f.RequireTornDown(objects, "--abandon").Log(); !strings.Contains(log, "abandoned: publishing stopped") {
			t.Errorf("the audit line does not say what was abandoned:\n%s", log)
		}

		f.Run(0, "setup", "--start", "snapshot")
		requireTeardownRefused(f, 2, []string{"decision_needed", "snapshot is unfinished"}, "--yes")
		f.RequireTornDown(objects, "--abandon")

		f.Env["OUTBOXD_NAME"] = "neighbour"
		if now := f.Run(0, "checkpoint", "show"); now != neighbour {
			t.Errorf("another connector's checkpoint changed from\n%sto\n%s", neighbour, now)
		}
		f.Env["OUTBOXD_SOURCE_URL"] = e2e.NewFixture(t, e2e.On("mysql")).DB.URL("cdc")
		requireTeardownRefused(f, 3, []string{"foreign"}, "--yes", "--abandon")
	})
}

//test:tier race
func TestTeardownKilledAndRepeated(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).ExactlyOnce().WithTopics()
	f.DeliverAndStop(10)
	f.Commit(1)
	blocker, err := f.DB.SQL().BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = blocker.Rollback() }()
	if _, err := blocker.ExecContext(t.Context(), "COMMENT ON PUBLICATION "+f.QueryString("SELECT pubname FROM pg_publication")+" IS 'locked'"); err != nil {
		t.Fatal(err)
	}
	p := harness.Start(t, f.CommandWithArgs("teardown", "--yes", "--abandon"))
	p.WaitLog(t, "removing publication", 1)
	p.Kill()
	if err := blocker.Rollback(); err != nil {
		t.Fatal(err)
	}

	e2e.RequireExit(t, f.Start(), 3, "operation_unfinished", "outboxd teardown")
	own := f.Env["OUTBOXD_SOURCE_URL"]
	f.Env["OUTBOXD_SOURCE_URL"] = harness.NewDatabase(t, "postgres").URL("cdc")
	requireTeardownRefused(f, 3, []string{"foreign"}, "--yes", "--abandon")
	f.Env["OUTBOXD_SOURCE_URL"] = own
	f.RequireTornDown("") // without --abandon: that decision stands
}

// TestTeardownRemovesOnlyItsOwn goes through the states of a slot and a publication. Each step leaves neither behind.
func TestTeardownRemovesOnlyItsOwn(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.Env["OUTBOXD_NAME"] = "dismantled" // no other test may use it, because a first start looks for its name in the shared Kafka cluster
	const options = " WITH (publish = 'insert', publish_via_partition_root = true)"
	create := func() { f.Run(0, "setup", "--start", "now") }
	f.Exec("CREATE TABLE other (id int)")

	for definition, reason := range map[string]string{
		"FOR TABLE outbox":                  "did not create it",
		"FOR ALL TABLES" + options:          "did not create it",
		"FOR TABLE outbox, other" + options: "also publishes",
	} {
		f.Exec("CREATE PUBLICATION dismantled " + definition)
		create()
		if out := f.RequireTornDown("publication dismantled").Stdout(); !strings.Contains(out, reason) {
			t.Errorf("%s: the output does not say why it is kept:\n%s", definition, out)
		}
		f.Exec("DROP PUBLICATION dismantled")
	}

	// An administrator ran setup.
	admin, err := url.Parse(f.DB.URL("cdc"))
	if err != nil {
		t.Fatal(err)
	}
	admin.User = url.User("postgres")
	f.Env["OUTBOXD_SETUP_URL"] = admin.String()
	create()
	delete(f.Env, "OUTBOXD_SETUP_URL")
	requireTeardownRefused(f, 2, []string{"grant_missing", `DROP PUBLICATION \"dismantled\"`}, "--yes")
	elsewhere, name := harness.NewPostgres(t, "postgres-timestamps"), strings.TrimPrefix(admin.Path, "/")
	elsewhere.Exec(t, "CREATE DATABASE "+name)
	defer elsewhere.Exec(t, "DROP DATABASE "+name+" WITH (FORCE)")
	f.Env["OUTBOXD_MAINTENANCE_URL"] = strings.Replace(admin.String(), f.DB.Addr(), elsewhere.Addr(), 1)
	requireTeardownRefused(f, 2, []string{"config_invalid", "another server or database"}, "--yes")
	f.RequireTornDown("publication dismantled", "--keep-publication")
	f.Env["OUTBOXD_MAINTENANCE_URL"] = admin.String()
	f.RequireTornDown("")
	delete(f.Env, "OUTBOXD_MAINTENANCE_URL")

	// A slot without a checkpoint.
	create()
	f.Run(0, "checkpoint", "delete", "--yes")
	f.RequireTornDown("")
	create()
	f.Run(0, "checkpoint", "delete", "--yes")
	f.CommitInOneTx(2)
	requireTeardownRefused(f, 2, []string{"decision_needed", "2 events are pending"}, "--yes")
	f.RequireTornDown("", "--abandon")

	// A lost slot, and a physical slot under its name.
	create()
	f.LosePosition()
	requireTeardownRefused(f, 2, []string{"decision_needed", "is gone"}, "--yes")
	f.Exec("SELECT pg_create_physical_replication_slot('dismantled')")
	f.RequireTornDown("", "--abandon")
	f.Exec("SELECT pg_drop_replication_slot('dismantled')") // fails if it is gone

	// Another connector reads the publication, and then the slot.
	create()
	shared := []string{"OUTBOXD_NAME=guest", "OUTBOXD_START=now", "OUTBOXD_CHECKPOINT=file:guest", "OUTBOXD_POSTGRES_PUBLICATION=dismantled"}
	guest := f.StartActive(shared...)
	f.RequireTornDown("publication dismantled, slot guest")
	f.Env["OUTBOXD_POSTGRES_SLOT"] = "guest"
	requireTeardownRefused(f, 2, []string{"name_taken", "outboxd/guest"}, "--yes", "--abandon")
	guest.Stop(t)
	requireTeardownRefused(f, 2, []string{"decision_needed", "may be another application's"}, "--yes")
	f.RequireTornDown("", "--abandon")
	delete(f.Env, "OUTBOXD_POSTGRES_SLOT")

	// The table was dropped first.
	create()
	f.Exec("DROP TABLE outbox")
	requireTeardownRefused(f, 2, []string{"decision_needed"}, "--yes")
	f.RequireTornDown("", "--abandon")
}
