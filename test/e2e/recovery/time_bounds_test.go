package recovery

import (
	"encoding/json"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
)

// A rewrite or an update gives a row a new commit time.
func TestTimeBoundsGoByTheCreationTime(t *testing.T) {
	s := newCommitTimeShop(t, serialTable, "attempts int") // its events are a day old
	events := s.Verify(0).Report.Events
	s.Exec("ALTER TABLE outbox ALTER attempts TYPE bigint")
	for _, c := range []struct {
		bound string
		want  int
	}{{"--until", events}, {"--since", 0}} {
		if got := s.Verify(0, c.bound, "1h").Report.Events; got != c.want {
			t.Errorf("verify %s 1h selects %d events, want %d", c.bound, got, c.want)
		}
		var replay struct{ Topics map[string]int }
		s.must(json.Unmarshal([]byte(s.Run(0, "replay", c.bound, "1h", "--dry-run", "--json")), &replay))
		if got := replay.Topics[s.Topics[0]]; got != c.want {
			t.Errorf("replay %s 1h selects %d events, want %d", c.bound, got, c.want)
		}
	}
}

func TestUntilNeedsTheCommitTimesOfTheInserts(t *testing.T) {
	s := newCommitTimeShop(t, debeziumTable, "attempts int")
	if all, old := s.Verify(0).Report.Events, s.Verify(0, "--until", "1h").Report.Events; old != all {
		t.Errorf("verify selects %d of %d events by their commit time", old, all)
	}
	s.Exec("ALTER TABLE outbox ALTER attempts TYPE bigint")
	e2e.RequireExit(t, s.RunProcess(2, "verify", "--until", "1h"), 2, "config_invalid", "may have replaced the commit times")
}
