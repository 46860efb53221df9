package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// With OUTBOXD_AUTO_SETUP=false, the setup command creates everything that run needs.
func TestSetupPreparesRunWithoutAutoSetup(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres"))
	harness.DeleteTopicsLater(t, f.topics...)
	f.env["OUTBOXD_AUTO_SETUP"] = "false"
	if out := f.run(2, "check"); !strings.Contains(out, "FAIL") || !strings.Contains(out, "fix:") {
		t.Errorf("check prints no fix before setup:\n%s", out)
	}
	if out := f.run(0, "setup", "--dry-run", "--start", "now", "--topics", strings.Join(f.topics, ",")); !strings.Contains(out, "CREATE PUBLICATION") || !strings.Contains(out, "kafka-topics.sh") {
		t.Errorf("the dry run does not print both the SQL and the Kafka command:\n%s", out)
	}
	f.run(2, "check") // the dry run created nothing
	for range 2 {     // setup is idempotent
		f.run(0, "setup", "--yes", "--start", "now", "--topics", strings.Join(f.topics, ","))
	}
	f.run(0, "check")
	f.tail = harness.NewTail(t, f.topics...)
	f.commit(50) // setup saved a position, so these are published although run has not started
	p := f.startActive()
	f.commit(50)
	f.waitDelivered()
	f.run(0, "check") // safe while an instance is running
	f.finish(p, "after setup", 0)
}

// setup creates the slot and saves the position; the next run publishes the existing rows.
func TestSetupStartsSnapshot(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).withTopics()
		f.commit(500)
		requireExit(t, f.start(), 2, "start_choice_needed", "OUTBOXD_START=snapshot")
		if out := f.run(0, "setup", "--start", "snapshot", "--yes"); !strings.Contains(out, "position") || !strings.Contains(out, "snapshot in progress") {
			t.Errorf("setup: %s", out)
		}
		f.commit(500)
		f.finish(f.startActive("OUTBOXD_START=resume"), "setup with a snapshot", 0)
	})
}
