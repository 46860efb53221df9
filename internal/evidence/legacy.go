package evidence

import (
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/source/creation"
)

// This file has what only the checkpoints of older releases need. The ledger and the tally each have such a file too.

// addRecentSkips adds a checkpoint's skipped events to the ledger. Release 0.1.0 has no other record of them.
func (s *State) addRecentSkips(skips []checkpoint.Skipped) {
	for _, skip := range skips {
		if skip.ID != "" {
			s.Apply(Skipped{Table: skip.Table, ID: []byte(skip.ID)})
		}
	}
}

// MovedAt returns when a release up to 0.5.0 may have moved the connector to today's cluster or topics, or zero. Those
// do not record a move, so it looks like the loss of the oldest records. oldestRecord is the timestamp of the oldest that
// the topics have, or zero. It goes by the verdicts that have been given.
func (a *Audit) MovedAt(oldestRecord time.Time) time.Time {
	at := oldestRecord
	if at.IsZero() {
		at = a.initialProof.state.LastCommit().Truncate(time.Millisecond).Add(time.Millisecond)
	}
	if a.noted.lostForCertain || a.noted.oldestVanished.IsZero() || a.noted.oldestVanished.After(at.Add(creation.ZoneMargin)) {
		return time.Time{}
	}
	return at.UTC()
}
