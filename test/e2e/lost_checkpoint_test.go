package e2e

import (
	"bytes"
	"slices"
	"strings"
	"testing"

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
		if v.store == inFile { // nothing shows that it was deleted on purpose
			(&startRefusal{3, "position_lost", "another OUTBOXD_DEAD_LETTER_TOPIC"}).require(t, f.start())
			f.withDeadLetter()
		}
		f.finish(f.startActive(), "a new first start", 0)
	})
}

func TestResumeRequiresCheckpointDespiteSlot(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.deliverAndStop(3)
	f.commit(3)
	f.deleteCheckpoint()
	f.env["OUTBOXD_START"] = "resume"
	(&startRefusal{3, "position_lost", "outboxd checkpoint set --to slot"}).require(t, f.start())
	f.run(0, "checkpoint", "set", "--to", "slot", "--yes")
	f.finish(f.startActive(), "from the slot's position", 0)
}
