package recovery

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Postgres logs a sequence 32 values ahead, so a copy of the server repeats ids only after more than that.
const keptEvents, undoneEvents = 3, 57

// commitEvents uses no other table, which a copy of the server might lack.
func commitEvents(f *e2e.Fixture, n int) {
	f.T.Helper()
	for range n {
		f.CommitEvent("a", 1)
	}
}

// hideSequence leaves the connector's user only the privileges that docs/operate/production.md grants.
func hideSequence(f *e2e.Fixture) {
	f.T.Helper()
	f.Exec("ALTER TABLE outbox OWNER TO postgres; GRANT SELECT, DELETE ON outbox TO cdc")
}

// undoPublishedEvents publishes some events, and moves the connector to a copy of the server that has only the first
// ones, as a restore or a failover does. Unless saved is set, the checkpoint is from before the others.
func undoPublishedEvents(f *e2e.Fixture, saved bool) {
	t := f.T
	t.Helper()
	publishKept := func() {
		p := f.StartActive()
		commitEvents(f, keptEvents)
		f.Finish(p, "before the copy", 0)
	}
	var copied harness.Database
	switch primary := f.DB.(type) {
	case *harness.Postgres:
		publishKept()
		hideSequence(f)
		standby := primary.Standby(t)
		primary.WaitForStandby(t, standby)
		standby.Promote(t)
		copied = standby
	case *harness.MySQL:
		replica := primary.Standby(t)
		publishKept()
		primary.WaitForStandby(t, replica)
		replica.Promote(t)
		copied = replica
	}

	store := f.Env["OUTBOXD_CHECKPOINT"]
	if !saved {
		f.Run(0, "checkpoint", "copy", "--to", "file:later", "--yes")
		f.Set("OUTBOXD_CHECKPOINT=file:later")
	}
	p := f.StartActive()
	commitEvents(f, undoneEvents)
	f.Finish(p, "after the copy", 0)
	f.DB = copied
	f.Set("OUTBOXD_SOURCE_URL="+copied.URL("cdc"), "OUTBOXD_CHECKPOINT="+store)
}

// requireNewIDs commits two more events, and requires that no two records have the same id.
func requireNewIDs(f *e2e.Fixture, settings ...string) {
	f.T.Helper()
	commitEvents(f, 2)
	p := f.StartActive(settings...)
	f.Tail.WaitRecords(f.T, keptEvents+undoneEvents+2)
	p.Stop(f.T)
	seen := map[string]bool{}
	for _, r := range harness.Records(f.T, f.Topics...) {
		if seen[e2e.EventID(r)] {
			f.T.Errorf("two events have the id %s", e2e.EventID(r))
		}
		seen[e2e.EventID(r)] = true
	}
}

//test:tier nightly=mariadb
func TestRecoveryAfterRestoreDoesNotReuseIDs(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		undoPublishedEvents(f, true)
		recoverArgs := []string{"recover"}
		if v.Service == "mariadb" {
			recoverArgs = append(recoverArgs, "--new-server")
		}
		steps := f.CommandsOf(f.RunProcess(2, append(recoverArgs, "--yes")...))
		if strings.HasPrefix(steps[0], "outboxd") {
			t.Errorf("the first step is %s, want a statement", steps[0])
		}
		if f.IsPostgres() { // an operator who has decided already is not refused, and must get the statement too
			e2e.RequireText(t, f.Run(0, "recover", "--dry-run", "--accept-gap", "restored"), steps[0], true)
		}

		f.Paste(steps...)
		requireNewIDs(f)
	})
}

// The checkpoint is valid on the promoted server, so only Kafka shows the undone events.
func TestAutoRecoveryStopsBeforeIDsAreReused(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		undoPublishedEvents(f, false)
		p := f.Start()
		e2e.RequireExit(t, p, 3, "position_lost", "automatic recovery has stopped", "published ids up to 60")
		f.Paste(f.CommandsOf(p)[0])
		requireNewIDs(f) // the new rows show that the sequence has moved, so the recovery needs no operator
	})
}

// The failover has lost nothing, and the records without a row are another producer's.
func TestAutoRecoveryAfterFailoverIgnoresAnotherProducersIDs(t *testing.T) {
	e2e.EachExclusive(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		p := f.StartActive()
		commitEvents(f, keptEvents)
		f.Finish(p, "before the failover", 0)
		foreign := harness.Records(t, f.Topics...)[0]
		foreign.Key, foreign.Headers = []byte("another"), []checker.Header{{Name: "id", Value: []byte("5000")}}
		harness.ProduceCopy(t, foreign)

		primary := f.DB.(*harness.Postgres)
		standby := primary.Standby(t)
		primary.WaitForStandby(t, standby)
		standby.Promote(t)
		f.DB = standby
		f.Set("OUTBOXD_SOURCE_URL=" + standby.URL("cdc"))
		commitEvents(f, 1)
		f.StartActive()
		f.Tail.WaitRecords(t, keptEvents+2)
	})
}

// The dump is loaded on a host that has lost the checkpoint too.
func TestRecoveryRaisesMariaDBSequence(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mariadb")).WithTopics()
	f.Exec("CREATE SEQUENCE `event ids` NOCACHE")
	f.Exec("ALTER TABLE outbox MODIFY id BIGINT NOT NULL DEFAULT NEXTVAL(`event ids`)")
	p := f.StartActive()
	commitEvents(f, keptEvents+undoneEvents)
	f.Finish(p, "before the restore", 0)
	f.Exec("DELETE FROM outbox WHERE id > 3")
	f.Exec("ALTER SEQUENCE `event ids` RESTART WITH 4")
	f.RunWhenLeaseFree("checkpoint", "delete", "--yes")

	f.Paste(f.CommandsOf(f.RunProcess(2, "recover", "--yes"))...)
	requireNewIDs(f)
}

// The table lacks the highest published id and the sequence is hidden, but the database has not gone back.
func TestPurgedTableNeedsNoNewCounter(t *testing.T) {
	t.Parallel()
	f := e2e.NewRecoveringFixture(t, e2e.On("postgres")).WithTopics()
	f.DeliverAndStop(5)
	hideSequence(f)
	f.Run(0, "purge", "--older-than", "0s", "--yes")
	f.LosePosition()
	e2e.RequireText(t, f.Run(0, "recover", "--dry-run"), "setval", false)
	recoverAndStop(f)
}
