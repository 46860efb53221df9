package rejection

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

var forgottenLetters = &e2e.StartRefusal{Exit: 3, Code: "position_lost", Cause: "has parked events"}

// newParkedFixture returns a stopped connector that has parked one event of aggregate "a". Kafka would accept it now.
func newParkedFixture(t *testing.T, service string, s e2e.Store) *e2e.Fixture {
	t.Helper()
	f := e2e.NewFixture(t, e2e.Variant{Service: service, Store: s, Shape: harness.Plain}).WithName().WithLimitedTopics()
	f.WithDeadLetter()
	p := f.StartActive()
	f.CommitEvent("a", 30000)
	waitParkedEvents(t, p, 1)
	p.Stop(t)
	f.SetSizeLimit("1000000")
	return f
}

//test:tier nightly=mysql
func TestLostCheckpointDoesNotForgetParkedEvents(t *testing.T) {
	e2e.EachParallel(t, e2e.BothSources(1), func(t *testing.T, v e2e.Variant) {
		f := newParkedFixture(t, v.Service, v.Store)
		f.DeleteCheckpoint()
		f.CommitEvent("a", 1)
		for _, mode := range []string{"resume", "auto", "now", "snapshot"} {
			forgottenLetters.Require(t, f.Start("OUTBOXD_START="+mode))
		}
		f.RequireFix(f.Run(2, "check"), "checkpoint.place")
		f.Run(3, "setup", "--start", "now", "--yes")

		asked := f.RunProcess(2, "recover", "--yes")
		if strings.Contains(asked.Log(), "have no row") {
			t.Errorf("recover misses the parked event's row: %s", asked.Ending())
		}
		e2e.PrintedFix(t, asked, "outboxd recover --all-missing")
		f.Run(0, "recover", "--all-missing", "--accept-gap", "the checkpoint is lost", "--yes")
		f.Finish(f.StartActive("OUTBOXD_START=resume"), "a lost checkpoint with a parked event", 0)
	})
}

// Without its row, a parked event exists only in the dead-letter topic.
func TestRecoverAsksAboutParkedEventsWithoutRows(t *testing.T) {
	t.Parallel()
	f := newParkedFixture(t, "postgres", e2e.InTopic)
	f.DeleteCheckpoint()
	f.CommitEvent("a", 1)
	events := f.CommittedEvents()
	f.Exec("DELETE FROM outbox")
	deadLetters := f.Env["OUTBOXD_DEAD_LETTER_TOPIC"]
	f.RequireRecoverRefuses(2, "decision_needed", "once parked", deadLetters, "outboxd-dl-form")

	letter := harness.Records(t, deadLetters)[0]
	harness.Produce(t, f.Topics[0], string(letter.Key), letter.Value)
	f.Run(0, "recover", "--accept-gap", "copied", "--yes")
	p := f.StartActive()
	f.Tail.WaitRecords(t, len(events))
	for _, e := range events {
		if !slices.ContainsFunc(harness.Records(t, f.Topics[0]), func(r checker.Record) bool { return bytes.Equal(r.Value, e.Value) }) {
			t.Errorf("event %s is missing", e.ID)
		}
	}

	// The new checkpoint cannot know that the letter was copied.
	f.CommitEvent("later", 1)
	f.WaitKey("later")
	p.Stop(t)
	ageLetters(f, deadLetters)
	f.StartActive()
	if command := printedDeletion(f); command != "" {
		t.Errorf("offers to delete a letter of the lost checkpoint: %s", command)
	}
}

//test:tier nightly=mariadb
func TestStartsOverWithoutParkedEventsOnRequest(t *testing.T) {
	e2e.EachParallel(t, e2e.VariantsOn(0, "mysql", "mariadb"), func(t *testing.T, v e2e.Variant) {
		f := newParkedFixture(t, v.Service, v.Store)
		f.Env["OUTBOXD_START"] = "snapshot"
		f.Run(0, "checkpoint", "delete", "--parked", "--yes")
		if v.Store == e2e.InTopic {
			f.DeleteCheckpoint() // as compaction removes the tombstones
		}
		f.Finish(f.StartActive(), "a new first start", 0)
	})
}

// The letters from before a teardown do not hide those of the connector that then takes the name.
//
//test:tier nightly=postgres
func TestStartsAfterTeardownWithDroppedLetter(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := newParkedFixture(t, v.Service, e2e.InFile)
		p := f.StartActive()
		for entry := range f.ParkedList() {
			f.Run(0, "parked", "drop", entry, "--yes", "--reason", "test")
		}
		p.Stop(t)
		f.Run(0, "teardown", "--yes")

		f.Env["OUTBOXD_START"] = harness.DatedNow // a checkpoint file keeps no trace of the teardown
		f.SetSizeLimit("20000")
		p = f.StartActive()
		f.CommitEvent("b", 30000)
		waitParkedEvents(t, p, 1)
		p.Stop(t)
		f.DeleteCheckpoint()
		f.Run(0, "checkpoint", "delete", "--yes") // it cannot show what was parked, and so gives nothing up
		p = f.Start()
		forgottenLetters.Require(t, p)

		f.Run(0, append(strings.Fields(e2e.PrintedFix(t, p, "checkpoint delete [^`]+")), "--yes")...)
		f.StartActive()
	})
}

func TestResumeAdoptsSlotWithoutParkedEvents(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.WithDeadLetter()
	f.DeliverAndStop(3)
	f.Commit(3)
	f.DeleteCheckpoint()
	f.Env["OUTBOXD_START"] = "resume"

	stopReading := readSlotAsAnotherProgram(f)
	(&e2e.StartRefusal{Exit: 3, Code: "position_lost", Cause: "stop that program"}).Require(t, f.Start())
	stopReading()

	f.Run(0, "check")
	f.Finish(f.StartActive(), "from the slot's position", 0)
}

// readSlotAsAnotherProgram occupies the connector's slot without confirming anything.
func readSlotAsAnotherProgram(f *e2e.Fixture) (stop func()) {
	f.T.Helper()
	const ofDatabase = " FROM pg_replication_slots WHERE database = current_database()"
	awaitIdle := func() {
		harness.Eventually(f.T, "the slot is idle", func() bool { return f.QueryString("SELECT active::text"+ofDatabase) == "false" })
	}
	awaitIdle()
	settings, err := pgconn.ParseConfig(f.DB.URL("cdc"))
	if err != nil {
		f.T.Fatal(err)
	}
	settings.RuntimeParams["replication"] = "database"
	conn, err := pgconn.ConnectConfig(f.T.Context(), settings)
	if err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() { _ = conn.Conn().Close() })
	publication := f.QueryString("SELECT pubname FROM pg_publication")
	options := pglogrepl.StartReplicationOptions{PluginArgs: []string{"proto_version '1'", "publication_names '" + publication + "'"}}
	if err := pglogrepl.StartReplication(f.T.Context(), conn, f.QueryString("SELECT slot_name"+ofDatabase), 0, options); err != nil {
		f.T.Fatal(err)
	}
	return func() {
		_ = conn.Conn().Close()
		awaitIdle()
	}
}
