package evidence

import (
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// VerdictFor returns the status of a row without a record, and notes it for Offers and MovedAt.
func (a *Audit) VerdictFor(p *Proof, row Row, record Record) Verdict {
	e := a.evidence(p, row, record)
	v := a.decide(row, e)
	if v.GivenUp && e.Loss.isKnown { // consumers may lack it, so it is not reported as delivered
		return Verdict{Status: Excluded, Reason: ReasonMissing}
	}
	return v
}

// IsDelivered reports whether the function decide finds a row delivered. Unlike VerdictFor it notes nothing, so it may be
// asked while the search for the record is still going on.
func (a *Audit) IsDelivered(p *Proof, row Row, record Record) bool {
	return decide(a.evidence(p, row, record)).Status == Delivered
}

// WasPassedOver reports whether a row is in a gap and was certainly not read.
func (a *Audit) WasPassedOver(p *Proof, row Row) bool {
	if !p.state.HasGaps([]string{row.Table}) {
		return false
	}
	e := a.evidence(p, row, NotSearched)
	return e.Side == BeforePosition && e.Ledger.InGap && e.Tally == tally.NeverRead
}

// decide adds to the function of that name where the row went and whether it was given up. It notes the result.
func (a *Audit) decide(row Row, e rowEvidence) Verdict {
	v := decide(e)
	v.Elsewhere = e.Loss.elsewhere
	if v.Status == Delivered {
		v.Earlier, v.GivenUp = e.Elsewhere, e.Loss.isGivenUp
	}
	if v.Earlier && e.Altered {
		v.Reason = ReasonAltered
	}
	a.noted.add(row, &e, v)
	return v
}

// evidence returns all that is known about a row. To what p knows, it adds what Kafka and the census show. It then
// corrects those two for a row that was published with earlier settings, or that the loss note has.
func (a *Audit) evidence(p *Proof, row Row, record Record) rowEvidence {
	e := p.evidence(row)
	e.Record = record
	e.Tally = a.findInTally(p, row)
	e.LeftOutInDoubt = e.Ledger.LeftOutAtStart && a.isLeftOutInDoubt(row.Table, e.Ledger)
	a.applyProvenance(p, row, &e)
	return e
}

// findInTally returns what the census shows about a row, or Inconclusive if the row may just be newer than the tally.
//
// The audit loads its checkpoint, row 7 commits, and the listing includes row 7. The tally then lacks that row, but
// only because the tally predates it. p was made after the listing, so it has row 7 in its tally or in its log. A finding
// that a row was not read therefore holds only if the later tally has gained no rows there.
func (a *Audit) findInTally(p *Proof, row Row) tally.Finding {
	found := a.census.Find(row.Table, row.ID, row.Traits)
	holds := true
	switch found {
	case tally.NeverRead, tally.Reused:
		isSameTally := p.Checkpoint.Tally == a.initialProof.Checkpoint.Tally
		holds = isSameTally || a.census.Unchanged(&p.state.tally, row.Table, row.ID, row.Traits)
	case tally.Surplus: // some row of its span was not read, and that may be one that is still pending in the log
		holds = a.census.Unchanged(&p.eventualTally, row.Table, row.ID, row.Traits)
	}
	if !holds {
		return tally.Inconclusive
	}
	return found
}

// isLeftOutInDoubt reports whether a row that the ledger takes for left out may really have been written later. The
// ledger may know only the bounds of the left-out rows. Say that 100 rows were left out, but 105 rows without a record
// are within their bounds. Then 5 were written later, and any of the 105 may be among them.
func (a *Audit) isLeftOutInDoubt(table string, match ledger.Match) bool {
	summary := a.census.Summary(table)
	tooManyRows := summary.LeftOutRows > 0 && a.ensureTable(table).leftOut > summary.LeftOutRows
	mayBeLaterRow := !match.Listed && (tooManyRows || match.Unbounded)
	return summary.LeftOutReplaced || mayBeLaterRow
}

// applyProvenance corrects e.Record and e.Tally by what the ledger's periods and the loss note say about a row.
func (a *Audit) applyProvenance(p *Proof, row Row, e *rowEvidence) {
	t := a.ensureTable(row.Table).table
	v := p.provenanceOf(t, row.ID, row.Created, time.Time{})
	unexplained := e.Record == Absent || e.Record == Overdue // by retention or compaction
	wasPublished := !row.InLog && e.Side != AfterPosition && !e.wasNeverRead()
	if wasPublished && (unexplained || e.Record == MayBeGone || e.Record == Superseded) {
		e.Loss = a.lossOf(p, t, row, v.elsewhere, e.Record)
	}
	e.Unrecorded = v.unrecorded && !e.Loss.isKnown && !e.Loss.inBreak

	switch {
	case e.Loss.isOpen && p.state.reportsLosses: // it is missing, even if its record could have expired by now
		e.Record = Absent
	case unexplained && (v.elsewhere || e.Loss.isKnown): // its record is not expected here, so the checkpoint decides
		e.Record = MayBeGone
		e.Elsewhere = true
		e.Altered = v.altered == source.Member
	}

	if e.Ledger.InGap { // it may be another row than the one that a period or an incident has
		return
	}
	if e.Tally == tally.MaybeReused && e.Loss.ifNotReused != tally.Inconclusive {
		e.Tally = e.Loss.ifNotReused
	}
	if v.listed && !e.mayBeAnotherRow() {
		e.Tally = tally.Read
	}
	if v.showsDelivery(row, e) {
		e.Record, e.Tally = Differs, tally.Read
		if e.Side == AfterPosition {
			e.Side = BeforePosition
		}
	}
}

// showsDelivery reports whether only the list of altered rows shows that a row's insert was delivered.
//
// Publishing stops inside a Postgres transaction that updates rows which it has already sent, so the position and the
// tally lack those rows. They must not be published again: consumers would discard the second record of an id, and that
// record would hide from verify and from purging that they have other values.
func (v provenance) showsDelivery(row Row, e *rowEvidence) bool {
	if v.altered == source.NotMember || !row.HasSameIDRecord {
		return false
	}
	if e.Tally == tally.Read || e.Tally == tally.Reused || e.Tally == tally.MaybeReused {
		return false
	}
	_, err := strconv.ParseInt(string(row.ID), 10, 64)
	return v.altered == source.Member || err != nil // the record of an unlisted number may be another table's
}

// mayBeAnotherRow reports whether the tally denies, or doubts, that this is the row that was read with its id.
func (e *rowEvidence) mayBeAnotherRow() bool {
	return e.Tally == tally.NeverRead || e.Tally == tally.Reused || e.Tally == tally.MaybeReused
}

// Accepts reports whether a record with a row's id and key is that row's although the values differ. recordAt is the
// record's timestamp, and hasEqual means that the row also has an equal record. earlier means that the reason is a change
// of the connector's settings.
func (a *Audit) Accepts(p *Proof, row Row, recordAt time.Time, hasEqual bool) (accepted, earlier bool) {
	v := p.provenanceOf(a.ensureTable(row.Table).table, row.ID, row.Created, recordAt)
	if v.altered == source.Member {
		return false, false
	}

	// After a TRUNCATE or a restore, a row that was lost with the log may have the id and key of a published one.
	e := a.evidence(p, row, NotSearched)
	switch {
	case v.foreign && hasEqual: // both relays have published it, as they do the last transaction before a cutover
		return true, false
	case v.foreign && e.Tally != tally.Read:
		mayBeNewRow := row.Created.IsZero() && a.census.IDsMayBeReused(row.Table)
		return e.passedWithoutGap() || !mayBeNewRow, false
	case v.otherValue:
		accepted = e.passedWithoutGap() || !e.mayBeAnotherRow()
	}
	return accepted, accepted && !v.otherProgram
}
