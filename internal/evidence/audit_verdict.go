package evidence

import (
	"time"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// VerdictFor returns the status of a row without a record. The checkpoint of p is the audit's or a later one.
func (a *Audit) VerdictFor(p *Proof, row Row, record Record) Verdict {
	e := a.evidence(p, row, record)
	v := a.decide(row, e)
	if v.GivenUp && e.Loss.isKnown {
		return Verdict{Status: Excluded, Reason: ReasonMissing}
	}
	return v
}

// IsDelivered reports whether VerdictFor would find a row delivered. Unlike that, it notes nothing for a report.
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

// decide returns the verdict on a row, with what its provenance adds.
func (a *Audit) decide(row Row, e rowEvidence) Verdict {
	v := decide(e)
	v.Earlier = v.Status == Delivered && e.Elsewhere
	if v.Earlier && e.Altered {
		v.Reason = ReasonAltered
	}
	v.GivenUp = v.Status == Delivered && e.Loss.isGivenUp
	v.Elsewhere = e.Loss.elsewhere
	if key := e.Loss.keptFor; key != "" && (v.Status == Delivered || v.Status == Missing) {
		a.keptFor[key] = true
		a.missingFor[key] = a.missingFor[key] || v.Status == Missing
	}
	if key := e.Loss.keptFor; key != "" && v.Status == Parked {
		a.parkedFor[key] = true
	}
	if v.Reason == ReasonVanished {
		a.oldestVanished = earliest(a.oldestVanished, row.Created)
		a.lostForCertain = a.lostForCertain || !e.Unrecorded
	}
	return v
}

// evidence adds the record and the tally's finding to the evidence of p.
func (a *Audit) evidence(p *Proof, row Row, record Record) rowEvidence {
	e := p.evidence(row)
	e.Record = record
	finding := a.census.Find(row.Table, row.ID, row.Traits)
	e.Tally = a.recheckNotRead(p, row, finding)
	a.applyProvenance(p, row, &e)
	if e.Ledger.LeftOutAtStart {
		e.LeftOutInDoubt = a.isLeftOutInDoubt(row.Table, e.Ledger)
	}
	return e
}

// recheckNotRead rechecks a finding that a row was not read. It returns Inconclusive instead if the row may just be
// newer than the audit's checkpoint. Other findings are returned as they are.
//
// The audit loads its checkpoint, row 7 commits, and the listing includes row 7. The tally then lacks that row, but
// only because the tally predates it. p was made after the listing, so it has row 7 in its tally or in its log.
func (a *Audit) recheckNotRead(p *Proof, row Row, found tally.Finding) tally.Finding {
	var later *tally.Tally
	switch found {
	case tally.NeverRead, tally.Reused:
		if p.Checkpoint.Tally == a.initialProof.Checkpoint.Tally {
			return found
		}
		later = &p.state.tally
	case tally.Surplus: // some row of its span was not read, and that may be one that is still pending in the log
		later = &p.eventualTally
	default:
		return found
	}
	if a.census.Unchanged(later, row.Table, row.ID, row.Traits) {
		return found
	}
	return tally.Inconclusive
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

// applyProvenance withdraws what Kafka cannot show about a row, and adds what the periods and the loss note show.
func (a *Audit) applyProvenance(p *Proof, row Row, e *rowEvidence) {
	t := a.ensureTable(row.Table).table
	v := p.provenanceOf(t, row.ID, row.Created, time.Time{})
	unexplained := e.Record == Absent || e.Record == Overdue
	wasPublished := !row.InLog && e.Side != AfterPosition && !e.wasNeverRead()
	if wasPublished && (unexplained || e.Record == MayBeGone || e.Record == Superseded) {
		e.Loss = a.lossOf(p, t, row, v.elsewhere, unexplained)
	}
	switch {
	case e.Loss.isOpen && p.state.reportsLosses:
		e.Record = Absent
	case unexplained && (v.elsewhere || e.Loss.isKnown):
		e.Record = MayBeGone
		e.Elsewhere = true
		e.Altered = v.altered == source.Member
	}
	e.Unrecorded = v.unrecorded && !e.Loss.isKnown
	if e.Tally == tally.MaybeReused && e.Loss.ifNotReused != tally.Inconclusive && !e.Ledger.InGap {
		e.Tally = e.Loss.ifNotReused
	}
	if v.listed && !e.Ledger.InGap && !e.mayBeAnotherRow() {
		e.Tally = tally.Read
	}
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
