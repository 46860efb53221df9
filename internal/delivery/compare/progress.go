package compare

import (
	"cmp"
	"time"
)

// Progress is what the checkpoint shows about the connector. It decides whether an event
// without a record can still be delivered.
type Progress struct {
	CaughtUp bool      // the checkpoint is past every event
	Backlog  bool      // the connector is known to have unread events: it is advancing, or stopped at one
	SavedAt  time.Time // of the checkpoint; zero if there is none
	// Unusable is why the connector cannot resume from the checkpoint. Lost is set if
	// the log after the checkpoint has been deleted.
	Unusable string
	Lost     bool
	// Unknown is why the checkpoint could not be read or validated.
	Unknown string
}

// SetProgress sets the connector's progress. Call it before running the comparison.
func (c *Comparison) SetProgress(p Progress) {
	c.progress, c.report.CaughtUp, c.report.PositionError = p, p.CaughtUp, p.Unusable
}

// afterCheckpoint reports whether the row was written after the last save.
func (p Progress) afterCheckpoint(a *absentEvent) bool {
	return !p.CaughtUp && !p.SavedAt.IsZero() && a.at > p.SavedAt.UnixMicro()
}

// pendingOrLost explains why an event that looks pending might be lost.
func (p Progress) pendingOrLost(a *absentEvent) string {
	why := "the checkpoint may already be past this row"
	if _, numeric := numericID(a.id); a.at == 0 && !numeric {
		why = "the checkpoint is not past all rows, and this row's age is unknown"
	}
	return "not delivered yet, or lost: " + cmp.Or(p.Unusable, p.Unknown, why)
}

// pending reports whether the event is still to be delivered.
func (c *Comparison) pending(a *absentEvent) tristate {
	all, p := c.extents[c.names[a.topic]], c.progress
	for _, e := range all {
		if e.Open && a.mayBeIn(e.Partition, len(all)) {
			return yes
		}
	}
	id, numeric := numericID(a.id)
	var overtaken, maybePassed bool
	switch at := time.UnixMicro(a.at); {
	case p.CaughtUp, p.Lost:
		return no
	case a.at != 0:
		overtaken = !at.After(c.newest.Add(-maxOverlap))
		maybePassed = at.Add(time.Second).Before(p.SavedAt) // many columns keep whole seconds
	case numeric:
		overtaken = id <= c.settledID
		maybePassed = id < c.highest && !p.SavedAt.IsZero()
	default:
		return unknown
	}
	switch {
	case overtaken:
		return no
	case p.Unusable != "", p.Unknown != "", maybePassed && !p.Backlog:
		return unknown
	}
	return yes
}

// Unsettled reports whether a later comparison may find more events delivered.
func (r Report) Unsettled() bool {
	return r.PositionError == "" && (r.Counts[Pending] > 0 || !r.CaughtUp && r.Counts[Undecided]+r.Counts[Rejected] > 0)
}
