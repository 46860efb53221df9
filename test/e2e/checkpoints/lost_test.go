package checkpoints

import (
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

const mayHaveRun = "has no checkpoint, but may have run before"

// commitAndDelete writes n events as an application does that keeps no rows, and returns them after those that the table
// had.
func commitAndDelete(f *e2e.Fixture, n int) []checker.Event {
	f.T.Helper()
	f.Commit(n)
	events := f.CommittedEvents()
	f.Exec("DELETE FROM outbox")
	return events
}

// If the checkpoint's volume or topic is deleted but the slot remains, nothing is lost, whichever choice was left set.
func TestPostgresResumesFromSlotWithoutCheckpoint(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.DeliverAndStop(100)
	f.Commit(100)
	f.DeleteCheckpoint()
	f.Finish(f.StartActive(), "checkpoint deleted", 100)

	events := commitAndDelete(f, 5)
	f.DeleteCheckpoint()
	f.Set("OUTBOXD_START=snapshot")
	f.Run(0, "check")
	p := f.StartActive()
	f.Tail.WaitEvents(t, len(events))
	p.Stop(t)
	f.RequireDelivered("checkpoint deleted, with snapshot left set", events, 200)
}

// MySQL keeps no state for a connector, so a deleted checkpoint looks like a first start. Only a choice whose last day
// has not passed skips the unread events.
func TestMySQLNeedsStartChoiceWithoutCheckpoint(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mariadb", Store: e2e.InTopic, Shape: harness.Debezium}).WithTopics()
	f.DeliverAndStop(50)
	delivered := f.CommittedEvents()
	f.Commit(50)
	skipped := e2e.Without(f.CommittedEvents(), delivered)
	f.DeleteCheckpoint()
	e2e.RequireExit(t, f.Start("OUTBOXD_START=resume"), 3, "position_lost")
	e2e.RequireExit(t, f.Start("OUTBOXD_START=auto"), 2, "start_choice_needed", "already has rows")
	e2e.RequireExit(t, f.Start("OUTBOXD_START="+harness.ExpiredNow), 3, "position_lost", "has expired")
	// A refused start has left a tombstone by now, which must not pass for that of a teardown.
	refused := f.Start("OUTBOXD_START=now")
	e2e.RequireExit(t, refused, 2, "start_choice_needed", mayHaveRun, "outboxd recover")
	e2e.RequireExit(t, harness.Start(t, f.CommandWithArgs("setup", "--yes", "--start", "now")), 2, "start_choice_needed", mayHaveRun, "--start")

	p := f.StartActive(e2e.PrintedFix(t, refused, harness.PrintedStart("now")))
	f.Commit(50)
	f.Tail.WaitEvents(t, 100)
	p.Stop(t)
	checker.Require(t, f.Compare("checkpoint deleted and started at now", e2e.Without(f.CommittedEvents(), skipped)), 0)
}

// If the application deletes its rows, only the server's statistics show that the table was in use. With UUIDs it has
// no counter either.
//
//test:tier nightly=mariadb
func TestMySQLNoticesLostCheckpointOfEmptiedTable(t *testing.T) {
	variants := []e2e.Variant{
		{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain},
		{Service: "mariadb", Store: e2e.InFile, Shape: harness.Debezium},
	}
	e2e.EachExclusive(t, variants, func(t *testing.T, v e2e.Variant) { // the whole binlog is read again
		f := e2e.NewFixture(t, v).WithTopics()
		f.DeliverAndStop(5)
		events := commitAndDelete(f, 5)
		f.DeleteCheckpoint()

		e2e.RequireText(t, f.Run(2, "check"), mayHaveRun, true)
		e2e.RequireExit(t, f.Start("OUTBOXD_START=snapshot"), 2, "start_choice_needed", mayHaveRun)
		refused := f.Start()
		e2e.RequireExit(t, refused, 2, "start_choice_needed", mayHaveRun, "another relay")

		f.Paste(e2e.PrintedFix(t, refused, "outboxd checkpoint set --to oldest"))
		p := f.StartActive()
		f.Tail.WaitEvents(t, len(events))
		p.Stop(t)
		f.RequireDelivered("the binlog read again", events, 5)
	})
}

// Each start lacks one sign of an earlier run, so it needs no dated choice.
//
//test:tier nightly=mariadb
func TestMySQLFirstStartThatIsCertain(t *testing.T) {
	variants := []e2e.Variant{
		{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain},
		{Service: "mariadb", Store: e2e.InTopic, Shape: harness.Plain},
	}
	e2e.EachParallel(t, variants, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithName().WithTopics()
		other := "outbox.event." + harness.Unique("other-")
		harness.CreateTopics(t, 1, other)
		harness.Produce(t, other, "key", []byte("{}"))

		t.Log("The table has never had a row")
		f.DeliverAndStop(5)

		t.Log("The connector was torn down")
		f.Exec("DELETE FROM outbox")
		f.Run(0, "teardown", "--yes")
		f.StartActive().Stop(t)

		t.Log("The topics have never had a record")
		f.DeleteCheckpoint()
		f.StartActive("OUTBOXD_TOPIC={aggregate_type}." + harness.Unique("unused-")).Stop(t)

		t.Log("A snapshot publishes the rows that the table keeps")
		f.DeleteCheckpoint()
		f.Commit(5)
		f.CopyWith("OUTBOXD_START=snapshot").Run(0, "check")

		t.Log("The sink is not Kafka")
		f.StartActive("OUTBOXD_SINK=stdout", "OUTBOXD_NAME="+harness.Unique("trial-"), "OUTBOXD_START=now").Stop(t)
	})
}
