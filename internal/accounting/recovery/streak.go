package recovery

import (
	"fmt"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
)

// A streak is a series of automatic recoveries between which the connector never ran for stableTime. After maxStreak of
// them, the next loss needs an operator.
const (
	maxStreak  = 5
	stableTime = 5 * time.Minute
)

// requireShortStreak returns a fault if the position keeps getting lost, which a further recovery would not cure.
func requireShortStreak(streak evidence.Streak) error {
	if streak.Recoveries > maxStreak {
		return fault.New(fault.CodeDecisionNeeded, fault.ExitConfig, nil,
			fmt.Sprintf("the position was lost %d times in a row, each within %.0f minutes of a recovery", streak.Recoveries, stableTime.Minutes()),
			rowsAreSafe,
			fault.Do("Find what keeps dropping the slot or removing the log, or raise the retention limit."),
			fault.Run("Then run:", "outboxd recover"))
	}
	return nil
}

// nextStreak returns s with the loss that d describes added to it.
//
// Say that the last recovery was at 12:00. If the lost position was saved at 12:03, the streak continues, even if it
// is 13:00 by now: neither waiting nor a restart ends a streak. If it was saved at 12:05 or later, a new one begins.
func nextStreak(s evidence.Streak, d *diagnosis) evidence.Streak {
	if d.resumed { // an earlier attempt has already counted the original loss
		if d.intent.Start != "" && d.positionFault != nil { // it made a new position, and that was lost too
			s.Recoveries++
		}
		return s
	}

	if d.intent.SavedAt.Sub(s.Last) >= stableTime {
		s.Recoveries = 0
	}
	s.Recoveries++
	return s
}
