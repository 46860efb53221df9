package evidence

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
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
	// Parked means that an Audit has found some of them parked. Their release sends them to the earlier place.
	Parked bool
	// OnlyCluster means that the connector has moved from one Kafka cluster to another, and has kept its topics and keys.
	OnlyCluster bool
	Events      string // describes them
	Topic       string // that has lost them, or "" for a move or for many topics

	hasRows   bool
	keys      []string // of its periods, incidents and breaks
	incidents []*incident
	breaks    []*topicBreak
}

// IsBreak reports whether a topic's offsets have shown the loss. The consent then covers only the offsets and the missing
// rows that the note has, so both should be brought up to date first.
func (o Offer) IsBreak() bool { return o.breaks != nil }

// Offers returns what can be given up, oldest first. today only serves to describe that.
func (s *State) Offers(l *Losses, today Today) []Offer {
	offers := slices.DeleteFunc(s.earlierPlaceOffers(today), func(o Offer) bool {
		isOpen := func(key string) bool { return !l.isPeriodGivenUp(key) }
		return !o.hasRows || !slices.ContainsFunc(o.keys, isOpen)
	})

	return append(offers, s.lossOffers(l)...)
}

// lossOffers returns an Offer for each topic that has lost records. If it has a break, the name is that of the break
// alone, and stays the same while purging finds out which rows are missing.
func (s *State) lossOffers(l *Losses) (offers []Offer) {
	byTopic := map[string]Offer{}
	names := map[string][]string{}
	for _, b := range s.openBreaks(l) {
		o := byTopic[b.Topic]
		o.breaks, o.keys = append(o.breaks, b), append(o.keys, b.key())
		byTopic[b.Topic], names[b.Topic] = o, append(names[b.Topic], l.nameOf(b))
	}
	for _, i := range l.stored.Incidents {
		topic := i.Topic
		if names[topic] == nil && names[""] != nil { // the break of many topics
			topic = ""
		}
		if o := byTopic[topic]; !i.GivenUp {
			o.incidents, o.keys = append(o.incidents, i), append(o.keys, i.key())
			byTopic[topic] = o
		}
	}
	for _, topic := range slices.Sorted(maps.Keys(byTopic)) {
		o := byTopic[topic]
		o.Missing, o.Topic, o.Events = true, topic, o.describeLoss(topic)
		o.Name = LossPrefix + hashOfKeys(o.keys)
		if o.breaks != nil {
			o.Name = LossPrefix + hashOfKeys(names[topic])
		}
		offers = append(offers, o)
	}
	return offers
}

func (o *Offer) describeLoss(topic string) string {
	var rows int64
	for _, i := range o.incidents {
		rows += i.Count
	}
	if o.breaks == nil && rows == 1 {
		return "the event of 1 row that belongs in " + describeTopic(topic)
	}
	if o.breaks == nil {
		return fmt.Sprintf("the events of %d rows that belong in %s", rows, describeTopic(topic))
	}
	last := slices.MaxFunc(o.breaks, func(a, b *topicBreak) int { return a.At.Compare(b.At) })
	text := fmt.Sprintf("the events that %s lost before %s", describeTopic(topic), last.At.Format("2006-01-02 15:04:05 UTC"))
	if rows > 0 {
		text += fmt.Sprintf(" (at least %d)", rows)
	}
	return text
}

// describeTopic names the topic of an incident or a break.
func describeTopic(topic string) string {
	if topic == "" {
		return "many topics"
	}
	return fmt.Sprintf("topic %q", topic)
}

// earlierPlaceOffers returns an Offer for each time that the connector has left a place.
func (s *State) earlierPlaceOffers(today Today) (offers []Offer) {
	// The tables that were moved together have the same end. Where that is unknown, or has only whole seconds, they
	// also have the same number of later moves with that end.
	type move struct {
		until int64
		later int
	}
	moves := map[move]*Offer{}
	for _, name := range s.Tables() {
		record := s.ledger.Tables[name]
		later := map[int64]int{}
		var current *Offer
		var next *earlierPlace
		for _, place := range slices.Backward(earlierPlaces(name, record, record.Settings)) {
			if place != nil && (next == nil || next.Settings.OtherPlace(place.Settings)) {
				m := move{place.Until.UnixMicro(), later[place.Until.UnixMicro()]}
				later[m.until]++
				if moves[m] == nil {
					moves[m] = &Offer{Events: describePlace(place, today.difference(name, place.Settings, record.Settings)), OnlyCluster: true}
				}
				current = moves[m]
			}
			if next = place; place != nil {
				current.keys = append(current.keys, place.key)
				current.hasRows = current.hasRows || place.hasRows
				current.Missing = current.Missing || place.lost
				current.OnlyCluster = current.OnlyCluster && differInClusterOnly(place.Settings, record.Settings)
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

// differInClusterOnly reports whether two places are the same topic and key in different Kafka clusters.
func differInClusterOnly(earlier, now Settings) bool {
	isKafka := earlier.Cluster != ledger.Stdout && now.Cluster != ledger.Stdout
	earlier.Cluster = now.Cluster
	return isKafka && !earlier.OtherPlace(now)
}

func hashOfKeys(keys []string) string {
	return ledger.Hash(slices.Compact(slices.Sorted(slices.Values(keys))))
}

func describePlace(place *earlierPlace, difference string) string {
	switch {
	case !place.Until.IsZero():
		return "the events that were published with " + difference + " until " + place.Until.UTC().Format("2006-01-02 15:04:05 UTC")
	case !place.Rows.MaxCreated.IsZero():
		return "the events that were published with " + difference + " and created by " + place.Rows.MaxCreated.UTC().Format(time.DateTime)
	}
	return "the events that were published with " + difference
}

// MissingOffers returns those of the offers whose events are known to be missing.
func MissingOffers(offers []Offer) []Offer {
	return slices.DeleteFunc(slices.Clone(offers), func(o Offer) bool { return !o.Missing })
}

// OffersFor returns those of the offers that have one of the keys, as in Objection.KeptFor.
func OffersFor(offers []Offer, keys map[string]bool) []Offer {
	return slices.DeleteFunc(slices.Clone(offers), func(o Offer) bool { return !o.hasAny(keys) })
}

func (o *Offer) hasAny(keys map[string]bool) bool {
	return slices.ContainsFunc(o.keys, func(key string) bool { return keys[key] })
}

var verifyFix = fault.Run("To see the missing events, and how to publish them, run:", "outboxd verify")

func givingUpMissing(events string) string {
	return "Only if no consumer needs " + events + ", accept their loss instead. Purging may then delete their rows, which cannot be undone:"
}

// Alarm is what an instance's status says about some offers whose events are missing.
func Alarm(missing []Offer) (alarm fault.Advice) {
	giveUp := "outboxd purge"
	for _, o := range missing {
		alarm = fault.Join(alarm, fault.Detail("Kafka lacks %s.", o.Events))
		giveUp += " --give-up " + o.Name
	}
	return fault.Join(alarm, fault.Detail("Consumers may lack those events. Do not delete outbox rows, which may be the only copy."),
		verifyFix, fault.Run(givingUpMissing("these events"), giveUp))
}

// Advise gives both ways forward for the rows of some offers. flags are added to the command that gives them up.
func Advise(offers []Offer, flags string) fault.Advice {
	var publish fault.Advice
	switch {
	case len(MissingOffers(offers)) > 0:
		publish = verifyFix
	case len(offers) > 0:
		publish = fault.Run("If the change was a mistake or a failover to a mirror, consumers may lack those events. To find out, run:", "outboxd verify")
	}
	return fault.Join(publish, AdviseGivingUp(offers, flags))
}

// AdviseGivingUp is the second part of Advise.
func AdviseGivingUp(offers []Offer, flags string) (steps fault.Advice) {
	for _, o := range offers {
		text := "Once consumers have read " + o.Events + ", let purging delete their rows:"
		if o.Missing {
			text = givingUpMissing(o.Events)
		}
		steps = fault.Join(steps, o.Bounds(), fault.Run(text, "outboxd purge"+flags+" --give-up "+o.Name))
	}
	return steps
}

// MayKeep adds to keys the periods and incidents of which a table may still have rows, given its first ones. It adds
// every open break, whose alarm lasts even without rows.
func (s *State) MayKeep(l *Losses, table string, first []database.Candidate, keys map[string]bool) {
	for _, b := range s.openBreaks(l) {
		keys[b.key()] = true
	}
	// The kept rows need not be the first, but then an earlier one is within their upper bounds.
	reaches := func(rows source.RowSet) bool {
		if ledger.HasBound(&rows) {
			rows = ledger.BoundsOf(&rows)
		}
		return slices.ContainsFunc(first, func(row database.Candidate) bool {
			return ledger.Contains(&rows, row.ID, row.Created) != source.NotMember
		})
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

// Stored returns the stored checkpoint as a proof, for its Offers and Ends. That proves nothing about any row, so it needs
// no database.
func (p *Prover) Stored(ctx context.Context) (*Proof, error) {
	saved, err := p.load(ctx)
	if err != nil {
		return nil, err
	}
	state, err := Load(saved)
	if err != nil {
		return nil, err
	}
	proof := newProof(saved, state, p.cfg.Counted)
	proof.CompareWith(ctx, p.cfg.Today)
	return proof, nil
}

// Bounds says which rows the consent to an offer covers, if some of them are too many to list. Otherwise it is empty.
func (o Offer) Bounds() (steps fault.Advice) {
	for _, i := range o.incidents {
		if !i.Rows.Partial {
			continue
		}
		var bounds []string
		if i.Rows.MaxID != nil {
			bounds = append(bounds, fmt.Sprintf("an id from %d to %d", i.MinID, *i.Rows.MaxID))
		}
		if !i.Rows.MaxCreated.IsZero() {
			bounds = append(bounds, "a creation time from "+i.MinCreated.Format(time.DateTime)+" to "+i.Rows.MaxCreated.Format(time.DateTime))
		}
		text := fmt.Sprintf("--give-up %s covers every row of %s that belongs in topic %q and has %s, even if Kafka loses its record later.", o.Name, i.Table, i.Topic, strings.Join(bounds, " and "))
		if len(bounds) == 0 { // see Losses.consentHolds
			text = fmt.Sprintf("--give-up %s covers every row of %s that belongs in topic %q, but only in a purge that has both --give-up and --older-than.", o.Name, i.Table, i.Topic)
		}
		steps = fault.Join(steps, fault.Do("The missing rows are too many to list, so %s", text))
	}
	return steps
}
