package evidence

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
)

const (
	// maxListedLosses limits the list of an incident's rows, in ranges of ids. Beyond it, the incident has only bounds.
	maxListedLosses = 1000
	// maxLossBytes is the size of the note beyond which it gives up precision.
	maxLossBytes = 256 << 10
	// maxGivenUp limits each table's incidents that were given up. Forgetting one only keeps rows.
	maxGivenUp = 16
)

// Losses is the loss note: what purging has found missing, and what an operator has given up.
//
// Once retention has passed, a lost record looks like an expired one, so only this note keeps its row. It is stored
// beside the checkpoint, because `outboxd purge` has no lease. No release reads it.
//
// The zero value is empty. It is not safe for concurrent use.
type Losses struct {
	stored storedLosses
	// onlyNow has the keys of what this process has given up. See excuses.
	onlyNow map[string]bool
}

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

// Replace takes the contents of a note that was loaded later.
func (l *Losses) Replace(later *Losses) { l.stored = later.stored }

// IsEmpty reports whether the note changes nothing for any row.
func (l *Losses) IsEmpty() bool { return len(l.stored.Incidents) == 0 && len(l.stored.Periods) == 0 }

// Encode returns the stored form. It may first give up precision; see shrink.
func (l *Losses) Encode() string {
	l.shrink()
	return l.marshal()
}

func (l *Losses) marshal() string {
	text, _ := json.Marshal(l.stored) // cannot fail for times within range
	return string(text)
}

// Decisions returns a value that changes whenever a kept row may have become deletable.
func (l *Losses) Decisions() string {
	text, _ := json.Marshal(l.stored.Incidents)
	return ledger.Hash(string(text), l.stored.Periods)
}

// Add remembers missing rows. A table and a topic have at most one incident that is not given up.
func (l *Losses) Add(found *Incidents) {
	for _, key := range slices.SortedFunc(maps.Keys(found.byTopic), func(a, b [2]string) int { return slices.Compare(a[:], b[:]) }) {
		added := *found.byTopic[key]
		at := slices.IndexFunc(l.stored.Incidents, func(i *incident) bool {
			return !i.GivenUp && i.Table == added.Table && i.Topic == added.Topic
		})
		if at >= 0 {
			open := l.stored.Incidents[at]
			added.lowerBounds(open.MinID, open.MinCreated)
			added.Rows = added.Rows.Union(open.Rows)
			added.Count += open.Count
			l.stored.Incidents = slices.Delete(l.stored.Incidents, at, at+1)
		}
		if size := added.Rows.IDs.Size(); size > source.MaxRowSetSize || (size > maxListedLosses && ledger.HasBound(&added.Rows)) {
			added.forgetList()
		}
		l.stored.Incidents = append(l.stored.Incidents, &added)
	}
	l.shrink()
}

// shrink keeps the note within maxLossBytes, if it can. No step lets a row go.
func (l *Losses) shrink() {
	if len(l.marshal()) > maxLossBytes {
		l.stored.Copies = nil
	}
	if len(l.marshal()) > maxLossBytes {
		l.stored.Incidents = slices.DeleteFunc(l.stored.Incidents, func(i *incident) bool { return i.GivenUp && !i.Rows.IDs.IsZero() })
		for _, i := range l.stored.Incidents {
			i.forgetList()
		}
	}
}

// incidentOf returns a row's incident, or nil. One that is not given up comes first.
func (l *Losses) incidentOf(row Row) (found *incident) {
	for _, i := range l.stored.Incidents {
		switch {
		case !i.has(row):
		case !i.GivenUp:
			return i
		case !i.Rows.Unbounded() || l.onlyNow[i.key()]: // see excuses
			found = i
		}
	}
	return found
}

// isGivenUp reports whether an operator has given up a period.
func (l *Losses) isGivenUp(place *earlierPlace) bool {
	return slices.Contains(l.stored.Periods, place.key)
}

// excuses reports whether a period's rows may be deleted even if Kafka should have them.
//
// A table may have neither integer ids nor creation times, and too many rows to list. Any row may then be among those
// that were given up, even a future one. Such consent holds only for the purge that gives it.
func (l *Losses) excuses(place *earlierPlace) bool {
	return l.isGivenUp(place) && (!place.Rows.Unbounded() || l.onlyNow[place.key])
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
	if l.onlyNow == nil {
		l.onlyNow = map[string]bool{}
	}
	for _, key := range offer.keys {
		l.onlyNow[key] = true
		if offer.incidents == nil && !slices.Contains(l.stored.Periods, key) {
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

// forgetOldest limits each table's incidents that were given up. The names stay, because a scheduled job may have one.
func (l *Losses) forgetOldest() {
	givenUp := map[string]int{} // by table
	for _, i := range l.stored.Incidents {
		if i.GivenUp {
			givenUp[i.Table]++
		}
	}
	l.stored.Incidents = slices.DeleteFunc(l.stored.Incidents, func(i *incident) bool {
		if !i.GivenUp {
			return false
		}
		givenUp[i.Table]--
		return givenUp[i.Table] >= maxGivenUp
	})
}
