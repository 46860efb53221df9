package evidence

import (
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// An Objection says why a row whose insert was delivered must be neither purged nor marked. The zero value is none.
type Objection struct {
	Reason Reason
	// Waivable means that the objection may well be groundless, so that an operator may vouch for the row.
	Waivable bool
	// Updated means that the row's record shows an update which the ledger should remember, to outlast that record.
	Updated bool
}

// IgnoresAbsence reports whether ObjectionTo is the same for a row whether or not it lacks a record. A search for that
// record then need not be thorough.
func (p *Proof) IgnoresAbsence(t *source.Table, row *source.Candidate) bool {
	v := p.provenanceOf(t, row.ID, row.Created, time.Time{})
	return v.elsewhere || v.altered == source.Member
}

// ObjectionTo returns the objection to purging or marking a row, given what Kafka shows about it.
func (p *Proof) ObjectionTo(t *source.Table, row *source.Candidate, record Record) Objection {
	if record == Present { // if it was updated, that was undone, or the row was replayed
		return Objection{}
	}
	name, traits, _ := p.keyCensus.CandidateTraits(t, row)
	v := p.provenanceOf(t, row.ID, row.Created, time.Time{})
	foreign := v.foreign && p.keyCensus.Find(name, row.ID, traits) != tally.Read

	switch {
	case record == OnlyReference:
		return Objection{Reason: ReasonMissing}
	case (record == Absent || record == NoTopic) && !v.elsewhere:
		givenUp := p.state.ledger.Lookup(name, row.ID, row.Created).Accepted // in a recovery
		return Objection{Reason: ReasonMissing, Waivable: record == NoTopic || givenUp || v.maybeListedWrongly}
	case v.altered == source.Member:
		return Objection{Reason: ReasonAltered, Waivable: v.maybeListedWrongly}
	case record == Differs && !v.otherValue && !foreign && !p.today.UpdatesIntended:
		return Objection{Reason: ReasonAltered, Waivable: v.maybeListedWrongly, Updated: !p.HasOtherSettings(t)}
	case v.altered == source.MaybeMember: // as when too many rows were altered to list them
		return Objection{Reason: ReasonUnverified, Waivable: true}
	}
	return Objection{}
}
