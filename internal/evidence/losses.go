package evidence

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
)

// Losses is the loss note: what purging has found missing, and what an operator has given up. Once retention has passed,
// a lost record looks like an expired one, so only this note keeps its row.
//
//  1. A topic is recreated, and purging finds that the rows 1 to 500 have no record. Add stores them as an incident.
//  2. A week later, retention would explain that. But incidentOf still finds the rows, so they are kept.
//  3. An operator runs `outboxd purge --give-up` with the name of the incident's Offer. GiveUp records that, and the rows
//     may be deleted. Had a recovery published them instead, Settle would have removed the incident.
//
// The rows of an earlier place are kept and given up in the same way. The ledger has their period, so the note has only
// the consent.
//
// The note is stored beside the checkpoint, because `outboxd purge` has no lease. The zero value is empty. It is not
// safe for concurrent use.
type Losses struct {
	stored storedLosses
	// givenUpHere has the keys of the periods and incidents that this process has given up; see consentHolds.
	givenUpHere map[string]bool
}

// storedLosses is the JSON form of the note.
type storedLosses struct {
	Incidents []*incident `json:"incidents,omitempty"`
	Periods   []string    `json:"periods,omitempty"` // the keys of those that were given up
	Names     []string    `json:"names,omitempty"`   // of the offers that were taken, oldest first
	// Copies outlasts the purged rows that have shown a topic to be a copy.
	Copies copyEnds `json:"copies,omitempty"`
}

// ParseLosses decodes the result of Encode, or "". The result is empty after an error.
func ParseLosses(text string) (*Losses, error) {
	l := &Losses{}
	if err := json.Unmarshal([]byte(cmp.Or(text, "{}")), &l.stored); err != nil {
		return &Losses{}, fmt.Errorf("parse the note of missing rows: %w", err)
	}
	l.stored.Incidents = slices.DeleteFunc(l.stored.Incidents, func(i *incident) bool { return i == nil })
	return l, nil
}

// Replace takes the contents of a note that was loaded later. It remembers what this process has given up.
func (l *Losses) Replace(later *Losses) { l.stored = later.stored }

// IsEmpty reports whether the note changes nothing for any row.
func (l *Losses) IsEmpty() bool { return len(l.stored.Incidents) == 0 && len(l.stored.Periods) == 0 }

// Decisions returns a value that changes whenever a kept row may have become deletable.
func (l *Losses) Decisions() string {
	return ledger.Hash(ledger.JSON(l.stored.Incidents), l.stored.Periods)
}

// Add remembers missing rows. A table and a topic have at most one open incident, which is one that is not given up. So
// the rows join that, if there is one.
func (l *Losses) Add(found *Incidents) {
	for _, added := range found.sorted() {
		at := slices.IndexFunc(l.stored.Incidents, func(i *incident) bool {
			return !i.GivenUp && i.Table == added.Table && i.Topic == added.Topic
		})
		if at >= 0 {
			added.absorb(l.stored.Incidents[at])
			l.stored.Incidents = slices.Delete(l.stored.Incidents, at, at+1)
		}
		if added.isTooLongToList() {
			added.forgetList()
		}
		l.stored.Incidents = append(l.stored.Incidents, &added)
	}
	l.shrink()
}

// incidentOf returns a row's open incident, or else one that was given up, or else nil.
func (l *Losses) incidentOf(row Row) (givenUp *incident) {
	for _, i := range l.stored.Incidents {
		if !i.has(row) {
			continue
		}
		if !i.GivenUp {
			return i
		}
		if l.consentHolds(i.key(), &i.Rows) {
			givenUp = i
		}
	}
	return givenUp
}

// Knows reports whether a name is that of one of the offers, or of one that was taken before.
func (l *Losses) Knows(offers []Offer, name string) bool {
	return slices.Contains(l.stored.Names, name) || slices.ContainsFunc(offers, func(o Offer) bool { return o.Name == name })
}

// GiveUp takes the offer with a name, and reports whether there is one.
func (l *Losses) GiveUp(offers []Offer, name string) bool {
	at := slices.IndexFunc(offers, func(o Offer) bool { return o.Name == name })
	if at < 0 {
		return false
	}
	offer := offers[at]
	if l.givenUpHere == nil {
		l.givenUpHere = map[string]bool{}
	}
	isMove := offer.incidents == nil
	for _, key := range offer.keys {
		l.givenUpHere[key] = true
		if isMove && !l.isGivenUp(key) {
			l.stored.Periods = append(l.stored.Periods, key)
		}
	}
	for _, i := range offer.incidents {
		i.GivenUp = true
	}
	l.stored.Names = append(l.stored.Names, name)
	l.forgetOldest()
	return true
}

// isGivenUp reports whether an operator has given up the period with a key.
func (l *Losses) isGivenUp(key string) bool { return slices.Contains(l.stored.Periods, key) }

// consentHolds reports whether a period or an incident that was given up lets its rows be deleted, even if Kafka should
// have them.
//
// A table may have neither integer ids nor creation times, and too many rows to list. Any row may then be among those
// that were given up, even a future one. Such consent holds only for the purge that gives it.
func (l *Losses) consentHolds(key string, rows *source.RowSet) bool {
	return !rows.Unbounded() || l.givenUpHere[key]
}

// maxGivenUp is how many of a table's incidents are remembered after they were given up. Their rows may be deleted,
// whereas those that remain of an older one can be found missing, and kept, again. It is a judgement that bounds the note.
const maxGivenUp = 16

// forgetOldest applies maxGivenUp. The names stay, because a scheduled job may have one.
func (l *Losses) forgetOldest() {
	later := map[string]int{} // by table
	for at, i := range slices.Backward(l.stored.Incidents) {
		if !i.GivenUp {
			continue
		}
		if later[i.Table] >= maxGivenUp {
			l.stored.Incidents = slices.Delete(l.stored.Incidents, at, at+1)
		}
		later[i.Table]++
	}
}

// maxLossBytes is a quarter of Kafka's default limit for a record, of which the note takes one. Up to that size it is
// stored as it is, and beyond that it gives up precision.
const maxLossBytes = 256 << 10

// Encode returns the stored form. It may first give up precision; see shrink.
func (l *Losses) Encode() string {
	l.shrink()
	return ledger.JSON(l.stored)
}

// shrink keeps the note within maxLossBytes, if it can. No step lets a row go. An incident that has only bounds has more
// rows than before, so one that was given up is dropped instead: nobody has consented to the further rows.
func (l *Losses) shrink() {
	if len(ledger.JSON(l.stored)) > maxLossBytes {
		l.stored.Copies = nil
	}
	if len(ledger.JSON(l.stored)) > maxLossBytes {
		l.stored.Incidents = slices.DeleteFunc(l.stored.Incidents, func(i *incident) bool { return i.GivenUp && !i.Rows.IDs.IsZero() })
		for _, i := range l.stored.Incidents {
			i.forgetList()
		}
	}
}
