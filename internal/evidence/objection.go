package evidence

import (
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// An Objection says why a row whose insert was delivered must be neither purged nor marked. The zero value is none.
type Objection struct {
	Reason Reason
	// Waivable means that the objection may well be groundless, so that an operator may vouch for the row.
	Waivable bool
	// Updated means that the row's record shows an update which the ledger should remember, to outlast that record.
	Updated bool
	// Lost means that the row is missing, and that the loss note should remember that.
	Lost bool
	// Intended means that the row was updated on purpose, and waits only for its record to expire. Nobody needs to act.
	Intended bool
	// KeptFor is the key of the period, incident or break that an operator can give up, or "". See OffersFor.
	KeptFor string
}

// A Sighting is what Kafka shows about a row that is about to be purged or marked.
type Sighting struct {
	Record   Record
	Location Location
	// KeyUpdated means that a record has the row's id and another key, that updates are intended, and that no other table
	// of the connector has such ids. Another connector's table still may, so it does not let the row go.
	KeyUpdated bool
}

// IgnoresAbsence reports whether ObjectionTo is the same for a row whether or not it lacks a record. A search for that
// record then need not be thorough.
func (p *Proof) IgnoresAbsence(t *source.Table, row *database.Candidate, _ string) bool {
	v := p.provenanceOf(t, row.ID, row.Created, time.Time{})
	return v.elsewhere || v.altered == source.Member
}

// ObjectionTo returns the objection to purging or marking a row, given what Kafka shows about it. Only the findings that
// it names can let a row go. Any other keeps it.
func (p *Proof) ObjectionTo(t *source.Table, row *database.Candidate, seen Sighting) Objection {
	if seen.Record == Present { // if it was updated, that was undone, or the row was replayed
		return Objection{}
	}
	v := p.provenanceOf(t, row.ID, row.Created, time.Time{})
	mayGo := false
	switch seen.Record {
	case MayBeGone, Superseded:
		mayGo = true // the checkpoint shows the delivery, and Kafka may remove what it was given
	case Overdue:
		mayGo = true // only the creation time speaks against that, and it may be in another zone
	case Hidden:
		mayGo = true // marking says only that the record was acknowledged, and another producer's transaction can stay open for long
	case NotSearched:
		mayGo = true // purging and marking need no right to read the topics or the payloads
	case Absent, NoTopic:
		mayGo = v.elsewhere // its record is not expected here
	case Differs:
		mayGo = v.otherValue || p.isForeign(t, row, v) || p.today.UpdatesIntended // its record is not expected to be equal
	}

	switch {
	case mayGo, seen.Record == Differs && v.altered == source.Member:
		return v.alteration()
	case seen.Record == Differs:
		return Objection{Reason: ReasonAltered, Updated: !p.HasOtherSettings(t)}
	case seen.Record == Absent || seen.Record == NoTopic:
		givenUp := p.state.ledger.Lookup(p.placesOf(t).name, row.ID, row.Created).Accepted // in a recovery
		if seen.KeyUpdated {                                                               // as by an erasure request; a recovery would publish the row under its new key
			return Objection{Reason: ReasonAltered, Waivable: givenUp, Intended: true}
		}
		return Objection{Reason: ReasonMissing, Waivable: givenUp, Lost: !givenUp}
	}
	return Objection{Reason: ReasonMissing}
}

// isForeign reports whether another program may have published a row that the connector is not known to have read.
func (p *Proof) isForeign(t *source.Table, row *database.Candidate, v provenance) bool {
	name, traits, _ := p.keyCensus.CandidateTraits(t, row)
	return v.foreign && p.keyCensus.Find(name, row.ID, traits) != tally.Read
}

// alteration returns the objection of the ledger, which remembers an update after the record that showed it is gone.
func (v provenance) alteration() Objection {
	switch v.altered {
	case source.NotMember:
		return Objection{}
	case source.MaybeMember: // as when too many rows were altered to list them
		return Objection{Reason: ReasonUnverified, Waivable: true}
	}
	return Objection{Reason: ReasonAltered}
}

// keeping is what the periods, the breaks and the loss note say about a candidate, in case it has no record.
type keeping struct {
	Objection      // zero if they do not keep it
	excused   bool // they account for the absence of its record
}

func (p *Proof) keepingOf(l *Losses, t *source.Table, candidate *database.Candidate, topic string) keeping {
	places := p.placesOf(t)
	row := Row{Table: places.name, ID: candidate.ID, Created: candidate.Created, Location: Location{Topic: topic}}
	i, b := p.lossesOf(l, t, row)
	if i != nil {
		k := keeping{excused: true}
		if !i.GivenUp {
			k.Objection = Objection{Reason: ReasonMissing, KeptFor: i.key()}
		}
		return k
	}

	k := places.keepingOf(l, row)
	if b != nil && !b.GivenUp { // it is not excused, so that a search still finds out whether it is missing for certain
		k.Objection = Objection{Reason: ReasonMissing, KeptFor: b.key()}
	}
	return k
}

// lossesOf returns the incident and the break that apply to a row without a record. Either may be nil. The consent to an
// incident does not hold against an open break, unless it has listed the row.
func (p *Proof) lossesOf(l *Losses, t *source.Table, row Row) (*incident, *topicBreak) {
	i, b := l.incidentOf(row), p.breakOf(l, t, row)
	if i != nil && i.GivenUp && b != nil && !b.GivenUp && !i.Rows.IDs.Contains(row.ID) {
		return nil, b
	}
	return i, b
}

// keepingOf is Proof.keepingOf for the periods alone.
func (t *tablePlaces) keepingOf(l *Losses, row Row) (k keeping) {
	own, later := t.find(row.ID, row.Created)
	if own != nil && !l.isPeriodGivenUp(own.key) {
		k.Objection, k.excused = Objection{Reason: ReasonEarlier, KeptFor: own.key}, true
		if own.lost && !own.Rows.Unbounded() {
			k.Reason = ReasonMissing
		}
		return k
	}
	if own != nil && l.consentHolds(own.key, &own.Rows) {
		k.excused = true
	}
	for _, place := range later {
		if place != nil && place.hasRows && !l.isPeriodGivenUp(place.key) {
			k.Objection = Objection{Reason: ReasonEarlier, KeptFor: place.key}
			break
		}
	}
	return k
}

// PurgingIgnoresAbsence is IgnoresAbsence for ObjectionToPurging. topic is where the row's record belongs.
func (p *Proof) PurgingIgnoresAbsence(l *Losses, t *source.Table, row *database.Candidate, topic string) bool {
	return p.keepingOf(l, t, row, topic).excused || p.IgnoresAbsence(t, row, topic)
}

// ObjectionToPurging is ObjectionTo, but asks for more proof, because deleting is final. A row without a record may go
// only if it was published to today's place, its topic has not broken since, and it was never seen to be missing. Or else
// an operator must have given it up.
func (p *Proof) ObjectionToPurging(l *Losses, t *source.Table, row *database.Candidate, seen Sighting) Objection {
	lacksRecord := []Record{Absent, NoTopic, Overdue, MayBeGone, Superseded, Hidden, NotSearched}
	if !slices.Contains(lacksRecord, seen.Record) { // the periods and the loss note excuse nothing else
		return p.ObjectionTo(t, row, seen)
	}
	k := p.keepingOf(l, t, row, seen.Location.Topic)
	if k.excused {
		seen.Record = MayBeGone
	}
	o := p.ObjectionTo(t, row, seen)
	switch {
	case o.Reason != "" && !o.Waivable:
		return o
	case k.Reason != "":
		return k.Objection
	case seen.Record == Hidden: // once the transaction has ended, it may turn out to be missing
		return Objection{Reason: ReasonPending}
	}
	return o
}

// NoteCopy remembers that a row which is about to be purged shows its topic to be a copy, and reports whether that has
// changed the note. Without it, nothing would show later that the copy lacks its end.
func (p *Proof) NoteCopy(l *Losses, t *source.Table, row *database.Candidate, seen Sighting) bool {
	places := p.placesOf(t)
	if own, _ := places.find(row.ID, row.Created); own == nil || l.isPeriodGivenUp(own.key) {
		return false
	}
	if l.stored.Copies == nil {
		l.stored.Copies = copyEnds{}
	}
	return l.stored.Copies.add(places, Row{Table: places.name, ID: row.ID, Created: row.Created, Location: seen.Location})
}

// WentElsewhere reports whether a row was published to an earlier place.
func (p *Proof) WentElsewhere(t *source.Table, row *database.Candidate) bool {
	own, _ := p.placesOf(t).find(row.ID, row.Created)
	return own != nil
}
