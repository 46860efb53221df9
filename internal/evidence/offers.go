package evidence

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/base/advice"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
)

// The prefixes of an Offer's name.
const (
	movePrefix = "move-"
	LossPrefix = "loss-"
)

// An Offer names rows that purging keeps until an operator gives them up: those of one earlier place, or those that one
// topic has lost. It spans all tables.
//
// The name is a hash of those rows, so a name that is left in a scheduled job consents to no later accident.
type Offer struct {
	Name string
	// Missing means that the events are known to be missing. Otherwise the move may have been intended.
	Missing bool

	events    string // describes them
	hasRows   bool
	keys      []string // of its periods or incidents
	incidents []*incident
}

// Offers returns what can be given up, oldest first.
func (s *State) Offers(l *Losses) []Offer {
	offers := slices.DeleteFunc(s.earlierPlaceOffers(), func(o Offer) bool {
		isOpen := func(key string) bool { return !slices.Contains(l.stored.Periods, key) }
		return !o.hasRows || !slices.ContainsFunc(o.keys, isOpen)
	})

	byTopic := map[string][]*incident{}
	for _, i := range l.stored.Incidents {
		if !i.GivenUp {
			byTopic[i.Topic] = append(byTopic[i.Topic], i)
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(byTopic)) {
		o := Offer{Missing: true, incidents: byTopic[topic]}
		var rows int64
		for _, i := range o.incidents {
			o.keys = append(o.keys, i.key())
			rows += i.Count
		}
		o.Name = LossPrefix + hashOfKeys(o.keys)
		o.events = fmt.Sprintf("the events that topic %q was seen to lack (%d)", topic, rows)
		offers = append(offers, o)
	}
	return offers
}

// earlierPlaceOffers returns an Offer for each time that the connector has left a place.
func (s *State) earlierPlaceOffers() (offers []Offer) {
	// The tables that were moved together have the same end. Where that is unknown, or has only whole seconds, they
	// also have the same number of later moves with that end.
	type move struct {
		until int64
		later int
	}
	moves := map[move]*Offer{}
	for name, record := range s.ledger.Tables {
		later := map[int64]int{}
		var current *Offer
		var next *earlierPlace
		for _, place := range slices.Backward(earlierPlaces(name, record, record.Settings)) {
			if place != nil && (next == nil || next.Settings.OtherPlace(place.Settings)) {
				m := move{place.Until.UnixMicro(), later[place.Until.UnixMicro()]}
				later[m.until]++
				if moves[m] == nil {
					moves[m] = &Offer{events: describePlace(place)}
				}
				current = moves[m]
			}
			if next = place; place != nil {
				current.keys = append(current.keys, place.key)
				current.hasRows = current.hasRows || place.hasRows
				current.Missing = current.Missing || place.lost
			}
		}
	}

	oldestFirst := func(a, b move) int { return cmp.Or(cmp.Compare(a.until, b.until), cmp.Compare(b.later, a.later)) }
	for _, m := range slices.SortedFunc(maps.Keys(moves), oldestFirst) {
		moves[m].Name = movePrefix + hashOfKeys(moves[m].keys)
		offers = append(offers, *moves[m])
	}
	return offers
}

func hashOfKeys(keys []string) string {
	return ledger.Hash(slices.Compact(slices.Sorted(slices.Values(keys))))
}

func describePlace(place *earlierPlace) string {
	events := "the events that went to an earlier cluster, topic or key"
	if place.Settings.Cluster == ledger.Stdout {
		events = "the events that were only printed"
	}
	switch {
	case !place.Until.IsZero():
		return events + " until " + place.Until.UTC().Format("2006-01-02 15:04:05 UTC")
	case !place.Rows.MaxCreated.IsZero():
		return events + " and were created by " + place.Rows.MaxCreated.UTC().Format(time.DateTime)
	}
	return events + " before a change of the settings"
}

// OffersFor returns those of the offers that have one of the keys, as in Objection.KeptFor.
func OffersFor(offers []Offer, keys map[string]bool) []Offer {
	return slices.DeleteFunc(slices.Clone(offers), func(o Offer) bool {
		return !slices.ContainsFunc(o.keys, func(key string) bool { return keys[key] })
	})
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

// Advise gives both ways forward for the rows of some offers. flags are added to the command that gives them up.
func Advise(offers []Offer, flags string) advice.Advice {
	var publish advice.Advice
	if slices.ContainsFunc(offers, func(o Offer) bool { return o.Missing }) {
		publish = advice.Run("To publish the missing events here, first create their topic if it is gone. Then stop the connector and run:", "outboxd recover")
	}
	if slices.ContainsFunc(offers, func(o Offer) bool { return !o.Missing }) {
		publish = advice.Join(publish, advice.Do("If consumers lack earlier events, as after a wrong topic, run `outboxd verify`. It prints the `replay` that sends them here, and shows whether a copy of the topics lacks its end."))
	}
	return advice.Join(publish, AdviseGivingUp(offers, flags))
}

// AdviseGivingUp is the second part of Advise.
func AdviseGivingUp(offers []Offer, flags string) (steps advice.Advice) {
	for _, o := range offers {
		text := "Once consumers have read " + o.events + ", let purging delete their rows:"
		if o.Missing {
			text = "Only if no consumer needs " + o.events + ", let purging delete their rows:"
		}
		steps = advice.Join(steps, advice.Run(text, "outboxd purge"+flags+" --give-up "+o.Name))
	}
	return steps
}

// MayKeep adds to keys the periods and incidents of which a table may still have rows, given its first ones.
func (s *State) MayKeep(l *Losses, table string, first []source.Candidate, keys map[string]bool) {
	// The kept rows need not be the first, but then an earlier one is within their upper bounds.
	reaches := func(rows source.RowSet) bool {
		period := ledger.Period{Rows: rows}
		if ledger.HasBound(&rows) {
			period.Rows = ledger.BoundsOf(&rows)
		}
		return slices.ContainsFunc(first, func(row source.Candidate) bool { return period.Contains(row.ID, row.Created) != source.NotMember })
	}
	if record := s.ledger.Tables[table]; record != nil {
		for i := range record.Periods {
			if period := &record.Periods[i]; reaches(period.Rows) {
				keys[period.Key(table)] = true
			}
		}
	}
	for _, i := range l.stored.Incidents {
		if i.Table == table && reaches(i.Rows) {
			keys[i.key()] = true
		}
	}
}
