package e2e

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

var forgottenLetters = &startRefusal{3, "position_lost", "has parked events"}

// newParkedFixture returns a stopped connector that has parked one event of aggregate "a". Kafka would accept it now.
func newParkedFixture(t *testing.T, service string, s store) *fixture {
	t.Helper()
	f := newFixture(t, variant{service, s, harness.Plain}).withName().withLimitedTopics()
	f.withDeadLetter()
	p := f.startActive()
	f.commitEvent("a", 30000)
	harness.Eventually(t, "the event is parked", func() bool { return len(f.parkedList()) == 1 })
	p.Stop(t)
	f.setSizeLimit("1000000")
	return f
}

func TestLostCheckpointDoesNotForgetParkedEvents(t *testing.T) {
	eachParallel(t, allDatabases(1), func(t *testing.T, v variant) {
		f := newParkedFixture(t, v.service, v.store)
		f.deleteCheckpoint()
		f.commitEvent("a", 1)
		for _, mode := range []string{"resume", "auto", "now", "snapshot"} {
			forgottenLetters.require(t, f.start("OUTBOXD_START="+mode))
		}
		f.requireFix(f.run(2, "check"), "checkpoint.place")
		f.run(3, "setup", "--start", "now", "--yes")

		asked := f.runProcess(2, "recover", "--yes")
		if strings.Contains(asked.Log(), "have no row") {
			t.Errorf("recover misses the parked event's row: %s", asked.Ending())
		}
		printedFix(t, asked, "outboxd recover --all-missing")
		f.run(0, "recover", "--all-missing", "--accept-gap", "the checkpoint is lost", "--yes")
		f.finish(f.startActive("OUTBOXD_START=resume"), "a lost checkpoint with a parked event", 0)
	})
}

// Without its row, a parked event exists only in the dead-letter topic.
func TestRecoverAsksAboutParkedEventsWithoutRows(t *testing.T) {
	t.Parallel()
	f := newParkedFixture(t, "postgres", inTopic)
	f.deleteCheckpoint()
	f.commitEvent("a", 1)
	events := f.committedEvents()
	f.exec("DELETE FROM outbox")
	deadLetters := f.env["OUTBOXD_DEAD_LETTER_TOPIC"]
	f.requireRecoverRefuses(2, "decision_needed", "once parked", deadLetters)

	letter := harness.Records(t, deadLetters)[0]
	harness.Produce(t, f.topics[0], string(letter.Key), letter.Value)
	f.run(0, "recover", "--accept-gap", "copied", "--yes")
	f.startActive()
	f.tail.WaitRecords(t, len(events))
	for _, e := range events {
		if !slices.ContainsFunc(harness.Records(t, f.topics[0]), func(r checker.Record) bool { return bytes.Equal(r.Value, e.Value) }) {
			t.Errorf("event %s is missing", e.ID)
		}
	}
}

func TestStartsOverWithoutParkedEventsOnRequest(t *testing.T) {
	eachParallel(t, variantsOn(0, "mysql", "mariadb"), func(t *testing.T, v variant) {
		f := newParkedFixture(t, v.service, v.store)
		f.env["OUTBOXD_START"] = "snapshot"
		f.run(0, "checkpoint", "delete", "--parked", "--yes")
		if v.store == inTopic {
			f.deleteCheckpoint() // as compaction removes the tombstones
		}
		f.finish(f.startActive(), "a new first start", 0)
	})
}

// The letters from before a teardown do not hide those of the connector that then takes the name.
func TestStartsAfterTeardownWithDroppedLetter(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, v variant) {
		f := newParkedFixture(t, v.service, inFile)
		p := f.startActive()
		for entry := range f.parkedList() {
			f.run(0, "parked", "drop", entry, "--yes", "--reason", "test")
		}
		p.Stop(t)
		f.run(0, "teardown", "--yes")

		f.env["OUTBOXD_START"] = "now"
		f.setSizeLimit("20000")
		p = f.startActive()
		f.commitEvent("b", 30000)
		harness.Eventually(t, "the event is parked", func() bool { return len(f.parkedList()) == 1 })
		p.Stop(t)
		f.deleteCheckpoint()
		f.run(0, "checkpoint", "delete", "--yes") // it cannot show what was parked, and so gives nothing up
		p = f.start()
		forgottenLetters.require(t, p)

		f.run(0, append(strings.Fields(printedFix(t, p, "checkpoint delete [^`]+")), "--yes")...)
		f.startActive()
	})
}

func TestResumeAdoptsSlotWithoutParkedEvents(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.withDeadLetter()
	f.deliverAndStop(3)
	f.commit(3)
	f.deleteCheckpoint()
	f.env["OUTBOXD_START"] = "resume"

	stopReading := f.readSlotAsAnotherProgram()
	(&startRefusal{3, "position_lost", "stop that program"}).require(t, f.start())
	stopReading()

	f.run(0, "check")
	f.finish(f.startActive(), "from the slot's position", 0)
}

// readSlotAsAnotherProgram occupies the connector's slot without confirming anything.
func (f *fixture) readSlotAsAnotherProgram() (stop func()) {
	f.t.Helper()
	const ofDatabase = " FROM pg_replication_slots WHERE database = current_database()"
	awaitIdle := func() {
		harness.Eventually(f.t, "the slot is idle", func() bool { return f.queryString("SELECT active::text"+ofDatabase) == "false" })
	}
	awaitIdle()
	settings, err := pgconn.ParseConfig(f.db.URL("cdc"))
	if err != nil {
		f.t.Fatal(err)
	}
	settings.RuntimeParams["replication"] = "database"
	conn, err := pgconn.ConnectConfig(f.t.Context(), settings)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = conn.Conn().Close() })
	publication := f.queryString("SELECT pubname FROM pg_publication")
	options := pglogrepl.StartReplicationOptions{PluginArgs: []string{"proto_version '1'", "publication_names '" + publication + "'"}}
	if err := pglogrepl.StartReplication(f.t.Context(), conn, f.queryString("SELECT slot_name"+ofDatabase), 0, options); err != nil {
		f.t.Fatal(err)
	}
	return func() {
		_ = conn.Conn().Close()
		awaitIdle()
	}
}
