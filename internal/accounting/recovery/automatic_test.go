package recovery

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
)

func TestStoredStreakCountsEachLossOnce(t *testing.T) {
	last, lost := time.Unix(1_700_000_000, 0), fault.Position(fault.CodePositionLost, "", nil, "gone")
	var state evidence.State
	var saved checkpoint.Checkpoint
	state.Apply(evidence.StreakUpdated{Recoveries: 3, Last: last})
	state.SaveTo(&saved, nil)
	loaded, err := evidence.Load(saved)
	must(t, err)
	streak := loaded.Streak()
	for _, c := range []struct {
		name string
		diagnosis
		want int64
	}{
		{"soon after a recovery", diagnosis{positionFault: lost, intent: Intent{SavedAt: last.Add(stableTime - time.Second)}}, 4},
		{"after stable operation", diagnosis{positionFault: lost, intent: Intent{SavedAt: last.Add(stableTime)}}, 1},
		{"killed before the new slot", diagnosis{positionFault: lost, resumed: true}, 3},
		{"killed while publishing", diagnosis{resumed: true, intent: Intent{Start: "new"}}, 3},
		{"the new slot is lost too", diagnosis{positionFault: lost, resumed: true, intent: Intent{Start: "new", SavedAt: last.Add(time.Hour)}}, 4},
	} {
		if got := nextStreak(streak, &c.diagnosis).Recoveries; got != c.want {
			t.Errorf("%s: %d recoveries, want %d", c.name, got, c.want)
		}
	}
}
