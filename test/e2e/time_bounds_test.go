package e2e

import (
	"encoding/json"
	"testing"
)

// A rewrite or an update gives a row a new commit time.
func TestTimeBoundsGoByTheCreationTime(t *testing.T) {
	s := newCommitTimeShop(t, serialTable, "attempts int") // its events are a day old
	events := s.verify(0).Report.Events
	s.exec("ALTER TABLE outbox ALTER attempts TYPE bigint")
	for _, c := range []struct {
		bound string
		want  int
	}{{"--until", events}, {"--since", 0}} {
		if got := s.verify(0, c.bound, "1h").Report.Events; got != c.want {
			t.Errorf("verify %s 1h selects %d events, want %d", c.bound, got, c.want)
		}
		var replay struct{ Topics map[string]int }
		s.must(json.Unmarshal([]byte(s.run(0, "replay", c.bound, "1h", "--dry-run", "--json")), &replay))
		if got := replay.Topics[s.topics[0]]; got != c.want {
			t.Errorf("replay %s 1h selects %d events, want %d", c.bound, got, c.want)
		}
	}
}

func TestUntilNeedsTheCommitTimesOfTheInserts(t *testing.T) {
	s := newCommitTimeShop(t, debeziumTable, "attempts int")
	if all, old := s.verify(0).Report.Events, s.verify(0, "--until", "1h").Report.Events; old != all {
		t.Errorf("verify selects %d of %d events by their commit time", old, all)
	}
	s.exec("ALTER TABLE outbox ALTER attempts TYPE bigint")
	requireExit(t, s.runProcess(2, "verify", "--until", "1h"), 2, "config_invalid", "may have replaced the commit times")
}
