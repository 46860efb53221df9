package evidence

import (
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
)

// loss is what the periods, the breaks and the loss note show about a row that has no record.
type loss struct {
	keptFor   string // the key of its period, incident or break, unless that was given up
	isKnown   bool   // consumers of today's topic never had its event, or may have lost it
	isOpen    bool   // and nobody has given it up
	isGivenUp bool   // its period or incident was, whether or not that is a loss
	elsewhere bool   // it is about a period
	inBreak   bool   // its topic has lost records since it was read, and nobody has given them up

	// A kept row outlasts later ones, so its table can look truncated. ifNotReused is what the tally should then have
	// found, provided that the row cannot be a new one with its id.
	ifNotReused tally.Finding
}

// lossOf returns the loss of a row without a record.
func (a *Audit) lossOf(p *Proof, t *source.Table, row Row, elsewhere bool, record Record) (l loss) {
	i, b := p.lossesOf(p.losses(), t, row)
	if i != nil {
		var readBy time.Time
		if !i.Rows.MaxCreated.IsZero() {
			readBy = i.Rows.MaxCreated.Add(creation.ZoneMargin)
		}
		l = loss{isKnown: true, isOpen: !i.GivenUp, isGivenUp: i.GivenUp, ifNotReused: a.findKept(p, &i.Rows, row, readBy)}
		if l.isOpen {
			l.keptFor = i.key()
		}
		return l
	}
	if elsewhere {
		l = a.lossByPlace(p, t, row, record == Absent || record == Overdue)
	}
	switch {
	case b == nil, l.isOpen:
	case !b.GivenUp && p.state.reportsLosses:
		l.keptFor, l.inBreak, l.isGivenUp = b.key(), true, false
	case b.GivenUp && l.keptFor == "" && record != Absent: // the consent has an incident for those
		l.isKnown, l.isGivenUp = true, true
	}
	return l
}

// lossByPlace is lossOf for the periods alone. unexplained means that neither retention nor compaction explains the
// absence.
func (a *Audit) lossByPlace(p *Proof, t *source.Table, row Row, unexplained bool) (l loss) {
	note := p.losses()
	place, _ := p.placesOf(t).find(row.ID, row.Created)
	if place == nil {
		return l
	}
	l = loss{elsewhere: true, isGivenUp: note.isPeriodGivenUp(place.key), ifNotReused: a.findKept(p, &place.Rows, row, place.Until)}
	l.isKnown = place.lost || (unexplained && followsCopy(place, row, a.copies, note.stored.Copies))
	if !l.isGivenUp {
		l.keptFor, l.isOpen = place.key, l.isKnown
	}
	return l
}

// findKept returns what a set of kept rows shows about one of them. All were read by some time, which may be zero.
func (a *Audit) findKept(p *Proof, rows *source.RowSet, row Row, readBy time.Time) tally.Finding {
	isOld := !row.Created.IsZero() && !rows.MaxCreated.IsZero() // or the set would not have it
	switch {
	case !isOld && !a.census.IDsHaveGoneOn(row.Table):
	case rows.IDs.Contains(row.ID):
		return tally.Read
	case !readBy.IsZero() && p.state.LastCommit().Sub(readBy) >= tally.SettlingTime:
		return tally.Settled
	}
	return tally.Inconclusive
}
