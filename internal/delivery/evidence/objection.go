package evidence

import (
	"time"

	"github.com/outboxd/outboxd/internal/delivery/evidence/internal/tally"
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

// NeedsRecord reports whether ObjectionTo depends on what Kafka shows about a row. If listedAsAltered is set, only an
// equal record matters.
func (p *Proof) NeedsRecord(t *source.Table, row *source.Candidate) (needed, listedAsAltered bool) {
	listedAsAltered = p.altered(p.today.version(t).name, row.ID, row.Created) == source.Member
	return listedAsAltered || !p.provenanceOf(t, row.ID, row.Created, time.Time{}).elsewhere, listedAsAltered
}

// ObjectionTo returns the objection to purging or marking a row, given what Kafka shows about it.
func (p *Proof) ObjectionTo(t *source.Table, row *source.Candidate, record Record) Objection {
	if record == Present { // if it was updated, that was undone, or the row was replayed
		return Objection{}
	}
	name, traits, _ := p.keyCensus.CandidateTraits(t, row)
	v := p.provenanceOf(t, row.ID, row.Created, time.Time{})
	altered := p.altered(name, row.ID, row.Created)
	// Release 0.5.0 has also listed the rows that it did not find, and those of earlier settings.
	maybeListedWrongly := altered != source.NotMember && v.unrecorded
	foreign := v.foreign && p.keyCensus.Find(name, row.ID, traits) != tally.Read

	switch {
	case (record == Absent || record == NoTopic) && !v.elsewhere:
		givenUp := p.state.ledger.Lookup(name, row.ID, row.Created).Accepted // in a recovery
		return Objection{Reason: ReasonMissing, Waivable: record == NoTopic || givenUp || maybeListedWrongly}
	case altered == source.Member:
		return Objection{Reason: ReasonAltered, Waivable: maybeListedWrongly}
	case record == Differs && !v.earlier() && !foreign && !p.today.UpdatesIntended:
		return Objection{Reason: ReasonAltered, Waivable: maybeListedWrongly, Updated: !p.HasOtherSettings(t)}
	case altered == source.MaybeMember: // too many rows were altered to list them
		return Objection{Reason: ReasonUnverified, Waivable: true}
	}
	return Objection{}
}
