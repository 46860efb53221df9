package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// verify fails at every stage of a lost position, until an operator gives the events up.
func TestVerifyFailsAfterLostPosition(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(20)
		f.waitDelivered()
		p.Stop(t)
		f.commit(500)
		f.losePosition()
		f.verify(1).requireCounts(t, "position lost", map[string]int{"missing": 500})
		// No row is left to compare, as when the application deletes its rows.
		requireExit(t, f.runProcess(1, "verify", "--from-id", "1000000"), 1, "verify_undecided", "position_lost")

		before := f.run(0, "checkpoint", "show")
		requireExit(t, f.start(), 3, "position_lost")
		if after := f.run(0, "checkpoint", "show"); after != before {
			t.Errorf("a failed start changed the checkpoint from\n%sto\n%s", before, after)
		}

		f.run(0, "checkpoint", "delete", "--yes")
		f.verify(1).requireCounts(t, "checkpoint deleted", map[string]int{"undecided": 500})

		// Starting over with "now" is a decision to leave the rows out, which the verdict says.
		f.startActive("OUTBOXD_START=now").Stop(t)
		f.requireVerdict(0, "Verified: 20 events delivered, and none is missing or pending; 500 skipped or left out on purpose", "verify", "--wait")
	})
}

func TestVerifyWaitsForPendingEvents(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.startActive().Stop(t)
	f.commit(50)
	f.verify(1, "--wait", "1s").requireCounts(t, "connector stopped", map[string]int{"pending": 50})

	c := f.command()
	c.Args = []string{"verify", "--json", "--wait"}
	waiting := harness.Start(t, c)
	waiting.WaitLog(t, `"at_most"`, 0) // logged when verify starts to wait
	p := f.startActive()
	if code := waiting.Wait(t); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	if result := f.parseVerifyOutput(waiting.Stdout()); result.Report.Matched != 50 || len(result.Examples) > 0 {
		t.Errorf("after the connector started: %+v", result)
	}
	p.Stop(t)
}

// A row with an invalid topic name stops the connector. verify reports the row and continues,
// and check prints the command that skips it.
func TestVerifyAndCheckReportRejectedEvent(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	p := f.startActive()
	f.commitEvent("a", 1)
	f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('Order Item\u009b', 'b', 'made', '{}')")
	f.commitEvent("a", 1)
	requireExit(t, p, 4, "event_refused")

	report := f.run(0, "check")
	skip := regexp.MustCompile(`(?s)WARN checkpoint.place.*outboxd skip --id '([^']+)'`).FindStringSubmatch(report)
	if skip == nil {
		t.Errorf("check does not flag the rejected event:\n%s", report)
	}
	verify := f.runProcess(0, "verify", "--json")
	if output := p.Log() + verify.Log() + verify.Stdout() + report; strings.Contains(output, "\u009b") {
		t.Errorf("a control character is printed raw: %q", output)
	}
	f.parseVerifyOutput(verify.Stdout()).requireCounts(t, "stopped", map[string]int{"refused": 1, "pending": 1})
	if t.Failed() {
		return
	}

	f.run(0, "skip", "--id", skip[1], "--yes")
	if report := f.run(0, "check"); strings.Contains(report, "WARN checkpoint.place") {
		t.Errorf("after the skip:\n%s", report)
	}
	p = f.startActive()
	f.tail.WaitEvents(t, 2)
	p.Stop(t)
}
