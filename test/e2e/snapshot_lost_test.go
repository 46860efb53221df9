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
func (s *fixture) amidSnapshot(rows int, settings ...string) *harness.Process {
	s.t.Helper()
	types := s.types
	for _, name := range types {
		s.types = []string{name}
		s.commitBacklog(rows / len(types))
	}
	s.types = types
	harness.CreateTopics(s.t, partitions, s.topics[0])
	p := s.start(settings...)
	p.WaitLog(s.t, s.topics[1], 0)
	harness.Eventually(s.t, "a position inside the snapshot is saved", func() bool {
		positions, _ := p.Status()["positions"].(map[string]any)
		saved, _ := positions["saved"].(string)
		return strings.Contains(saved, "%22after%22")
	})
	return p
}

// If the position is lost during a snapshot, the printed recovery restarts the snapshot and nothing is missing.
func TestSnapshotPlaceLost(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, at variant) {
		at.shape = harness.Plain
		s := newFixture(t, at).smallWindow()
		p := s.amidSnapshot(4000, "OUTBOXD_START=snapshot")
		p.Kill()
		s.commit(20)
		s.losePosition()
		for _, start := range []string{"resume", "snapshot"} {
			p := s.start("OUTBOXD_START=" + start)
			requireExit(t, p, 3, "position_lost", "OUTBOXD_START=snapshot", "comes again")
			line := p.Lines()[len(p.Lines())-1]
			if fix, _ := line.Fields["fix"].(string); strings.Contains(fix, "=now") {
				t.Errorf("fix: %s", fix)
			}
			repair := regexp.MustCompile("`outboxd (checkpoint delete)`").FindStringSubmatch(line.Text)
			if repair == nil {
				t.Fatalf("no recovery command: %s", line.Text)
			}
		}
		s.run(0, "checkpoint", "delete", "--yes")
		harness.CreateTopics(t, partitions, s.topics[1])
		s.tail = harness.NewTail(t, s.topics...)
		s.finish(s.start("a restarted snapshot"), "a snapshot begun anew", 4000)
	})
}

// After repeated SIGKILLs during a snapshot under load, a read_committed consumer sees each event once, in order.
func TestExactlyOnceSnapshotKilled(t *testing.T) {
	stages := []variant{{"postgres", inTopic, harness.Debezium}, on("mysql")}
	eachParallel(t, stages, func(t *testing.T, at variant) {
		s := newFixture(t, at).exactlyOnce().withTopics()
		s.env["OUTBOXD_BUFFER_EVENTS"], s.env["OUTBOXD_KAFKA_LINGER"] = "300", "300ms" // slows delivery down
		s.commitBacklog(harness.Repetitions(10_000, 200_000))
		l := s.startLoad(100)
		settings := snapshotSettings(at)
		p := s.start(settings...)
		amid, before := 0, 0
		for _, n := range []int{1, 700, 1, 1300} {
			s.tail.WaitRecords(t, before+n)
			p.Kill()
			before, _ = s.tail.Counts()
			p = s.startActive(settings...)
			for _, line := range p.Lines() {
				if strings.Contains(line.Text, snapshotResumedField) {
					amid++
				}
			}
		}
		s.stopLoad(l)
		if amid < 3 {
			t.Errorf("only %d kills landed in the snapshot, want at least 3", amid)
		}
		s.finish(p, "exactly once, a snapshot killed", 0)
	})
}
