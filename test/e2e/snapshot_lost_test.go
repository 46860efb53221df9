package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// startAndStallInSnapshot commits rows of two aggregate types, creates a topic for only the first, and starts the
// connector. It returns once the connector has saved a position inside the snapshot and is waiting for the second
// topic.
func (f *fixture) startAndStallInSnapshot(rows int, settings ...string) *harness.Process {
	f.t.Helper()
	types := f.types
	for _, name := range types {
		f.types = []string{name}
		f.commitBacklog(rows / len(types))
	}
	f.types = types
	harness.CreateTopics(f.t, partitions, f.topics[0])
	p := f.start(settings...)
	p.WaitLog(f.t, f.topics[1], 0)
	harness.Eventually(f.t, "a position inside the snapshot is saved", func() bool {
		positions, _ := p.Status()["positions"].(map[string]any)
		saved, _ := positions["saved"].(string)
		return strings.Contains(saved, "%22after%22")
	})
	return p
}

// If the position is lost during a snapshot, the printed recovery restarts the snapshot and nothing is missing.
func TestSnapshotRestartsAfterLostPosition(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).smallWindow()
		p := f.startAndStallInSnapshot(4000, "OUTBOXD_START=snapshot")
		p.Kill()
		f.commit(20)
		f.losePosition()
		for _, start := range []string{"resume", "snapshot"} {
			p := f.start("OUTBOXD_START=" + start)
			requireExit(t, p, 3, "position_lost", "OUTBOXD_START=snapshot", "comes again")
			line := p.Lines()[len(p.Lines())-1]
			if fix, _ := line.Fields["fix"].(string); strings.Contains(fix, "=now") {
				t.Errorf("fix: %s", fix)
			}
			recovery := regexp.MustCompile("`outboxd (checkpoint delete)`").FindStringSubmatch(line.Text)
			if recovery == nil {
				t.Fatalf("no recovery command: %s", line.Text)
			}
		}
		f.run(0, "checkpoint", "delete", "--yes")
		harness.CreateTopics(t, partitions, f.topics[1])
		f.tail = harness.NewTail(t, f.topics...)
		f.finish(f.start("a restarted snapshot"), "a snapshot begun anew", 4000)
	})
}

// After repeated SIGKILLs during a snapshot under load, a read_committed consumer sees each event once, in order.
func TestExactlyOnceSnapshotResumesWhenKilled(t *testing.T) {
	variants := []variant{{"postgres", inTopic, harness.Debezium}, on("mysql")}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		f := newFixture(t, v).exactlyOnce().withTopics()
		f.env["OUTBOXD_BUFFER_EVENTS"], f.env["OUTBOXD_KAFKA_LINGER"] = "300", "300ms" // slows delivery down
		f.commitBacklog(harness.Repetitions(10_000, 200_000))
		l := f.startLoad(100)
		settings := snapshotSettings(v)
		p := f.start(settings...)
		inSnapshot, before := 0, 0
		for _, n := range []int{1, 700, 1, 1300} {
			f.tail.WaitRecords(t, before+n)
			p.Kill()
			before, _ = f.tail.Counts()
			p = f.startActive(settings...)
			for _, line := range p.Lines() {
				if strings.Contains(line.Text, snapshotResumedField) {
					inSnapshot++
				}
			}
		}
		f.stopLoad(l)
		if inSnapshot < 3 {
			t.Errorf("only %d kills landed in the snapshot, want at least 3", inSnapshot)
		}
		f.finish(p, "exactly once, a snapshot killed", 0)
	})
}
