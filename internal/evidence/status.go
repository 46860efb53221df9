package evidence

import (
	"cmp"

	"github.com/outboxd/outboxd/internal/evidence/internal/ledger"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// Record is what Kafka shows about a row's event.
type Record int

// The states of a record.
const (
	NotSearched Record = iota // Kafka was not read
	Present
	// Absent means that there is no record, although Kafka has removed nothing that could be it.
	Absent
	// Overdue means that there is no record, although the partition still has one that is older than the row. That
	// amounts to Absent if the row's creation time is right.
	Overdue
	// MayBeGone means that there is no record, and that retention or compaction may have removed it.
	MayBeGone
	// Differs means that a record has the row's id but other contents. Either the row was changed after it was
	// published, or the record is another row's.
	Differs
	// Superseded means that there is no record, and that the topic is compacted and has a later event of the key.
	Superseded
	// Hidden means that there is no record before an open transaction, which hides the rest of the partition.
	Hidden
	// NoTopic is Absent for a row whose topic does not exist. It is used only for an Objection.
	NoTopic
	// OnlyReference means that the row, and so its record, has the number of a large object instead of the payload. It
	// is used only for an Objection.
	OnlyReference
)

// CommitSide says on which side of the connector's position a row was committed, or why that is unknown.
type CommitSide int

// The values of CommitSide.
const (
	PositionUnvalidated CommitSide = iota // unknown, and the connector may still read the log after the position
	PositionLost                          // unknown, and nothing will read the log after the position
	BeforePosition                        // before a validated position
	AfterPosition                         // in the readable log after it, or in an unfinished snapshot
)

// rowEvidence is everything that is known about one row.
type rowEvidence struct {
	Record Record
	Side   CommitSide
	Tally  tally.Finding // whether the connector has read the row
	// Parked says whether the event waits in the dead-letter topic for this connector to release it. It is MaybeMember
	// if that topic has lost some of the waiting events.
	Parked source.Membership
	Ledger ledger.Match // the exclusions that apply to the row
	// LeftOutInDoubt means that the table has rows which the ledger takes for left out, but which were written later.
	LeftOutInDoubt bool
	// MayPredateStart means that the row could have been left out by a start that the ledger does not record.
	MayPredateStart bool
	// Doubt, if not "", says why the row may never have entered the log; see database.Candidate.
	Doubt string

	// Elsewhere means that the row was published to another place than today's, so that Record is MayBeGone. Altered is
	// set for such a row if the ledger lists it as updated.
	Elsewhere, Altered bool
	Loss               loss
	Unrecorded         bool // it is unknown with which settings the row was published
}

// decide returns the status of a row. Every command that asks whether a row was delivered acts on its result.
// docs/development/adr/0022-one-status.md has the cases as a table.
//
// A record in Kafka settles the question. Its absence proves little, because retention and compaction remove records,
// so the first rule that applies then decides. Suppose that the connector started after row 100, skipped row 150, has
// read all others up to 200 except 170, and that Kafka has no records left:
//
//	row 150  withheld       Excluded
//	row 201  afterPosition  Pending
//	row 50   leftOut        Excluded
//	row 170  contradicted   Missing
//	row 120  withoutRecord  Delivered
func decide(e rowEvidence) Verdict {
	if e.Record == Present {
		return Verdict{Status: Delivered}
	}
	// A list of these functions would move e to the heap, for every row.
	if v, applies := withheld(&e); applies {
		return v
	}
	if v, applies := afterPosition(&e); applies {
		return v
	}
	if v, applies := leftOut(&e); applies {
		return v
	}
	if v, applies := contradicted(&e); applies {
		return v
	}
	v := withoutRecord(&e)
	if v.Status == Delivered && e.Loss.inBreak && e.Record != Superseded { // a later event would replace it anyway
		return Verdict{Status: Unknown, Reason: ReasonLostRecords}
	}
	return v
}

// passedWithoutGap reports whether the connector has read everything that the log holds up to this row.
func (e *rowEvidence) passedWithoutGap() bool { return e.Side == BeforePosition && !e.Ledger.InGap }

// sourceHasDoubt reports whether the source has given a reason why the row may never have entered the log.
func (e *rowEvidence) sourceHasDoubt() bool { return e.Doubt != "" }

// gapReason is the reason for a row in a gap. The source's own doubt about the row is more specific.
func (e *rowEvidence) gapReason() Reason { return cmp.Or(Reason(e.Doubt), ReasonGap) }

// assumedRead reports whether the row was read, provided that Assumption holds: nothing was committed an hour late or
// backdated that far. It serves rows that the tally cannot check, as when other rows of their span were deleted.
func (e *rowEvidence) assumedRead() bool {
	switch {
	case e.Ledger.InGap:
		return false
	case e.Ledger.Kind == ledger.Unverified:
		// An unbounded exclusion, as for a table that has no ledger yet, covers every row and so says nothing about
		// this one. Only then is it enough that nothing has been committed in the row's span for a long time.
		return e.Tally == tally.Settled && e.Ledger.Unbounded
	}
	// A row that only looks old must also be older than Kafka's records, so a few hours of backdating do no harm.
	aged := e.Tally == tally.Aged && e.Record == MayBeGone
	return aged || e.Tally == tally.Settled || e.Tally == tally.Earlier
}

// withheld decides about a row whose id is parked or skipped.
//
// The id may be that of an earlier row: row 7 is skipped, the table is truncated, and a new row gets the id 7. The
// skip does not apply to the new row.
func withheld(e *rowEvidence) (_ Verdict, applies bool) {
	var verdict Verdict
	switch {
	case e.Parked == source.Member:
		verdict = Verdict{Status: Parked, Reason: ReasonParked}
	case e.Ledger.Kind == ledger.Skipped && e.Ledger.Listed:
		verdict = Verdict{Status: Excluded, Reason: ReasonSkipped}
	default:
		return Verdict{}, false
	}

	switch {
	case e.Tally == tally.Reused: // it is a later row with the same id
		return Verdict{}, false
	case e.Tally != tally.MaybeReused: // nothing suggests that it is a later row
		return verdict, true
	case e.passedWithoutGap(): // if it is a later row, it was delivered, so nothing is lost either way
		return verdict, true
	case e.Side == AfterPosition: // the connector has yet to reach it, so the next rule decides
		return Verdict{}, false
	}
	return Verdict{Status: Unknown, Reason: verdict.Reason}, true
}

// afterPosition decides about a row that the connector has yet to pass. No exclusion applies, because it will be
// published anyway.
func afterPosition(e *rowEvidence) (_ Verdict, applies bool) {
	switch {
	case e.Side != AfterPosition:
		return Verdict{}, false
	case e.Record == Superseded: // events of a key are sent in the order of the log, so this one was sent before
		return Verdict{Status: Delivered}, true
	}
	return Verdict{Status: Pending, Reason: ReasonPending}, true
}

// leftOut decides about a row that a start or a recovery has, or may have, left unpublished.
//
// An exclusion may have only a bound, such as "ids up to 100". Row 98 is within it, but may have committed after the
// start. It is then not one of the rows that were left out, and must not be given up as if it were.
func leftOut(e *rowEvidence) (_ Verdict, applies bool) {
	match := e.Ledger
	maybeSkipped := match.Kind == ledger.Skipped && !match.Listed // withheld has the listed ones
	deliberate := match.Accepted || match.Kind == ledger.LeftOut || maybeSkipped
	if !deliberate {
		return Verdict{}, false
	}

	wasRead := e.Tally == tally.Read
	onlyWithinStartBounds := match.LeftOutAtStart && !match.Listed
	if onlyWithinStartBounds && wasRead { // like row 98 above, it committed after the start
		return Verdict{}, false
	}

	noOtherCause := !e.sourceHasDoubt() && e.Parked == source.NotMember
	excluded := Verdict{Status: Excluded, Reason: Reason(match.Kind), AtStart: match.LeftOutAtStart && noOtherCause}
	if e.passedWithoutGap() { // if the exclusion is about other rows, this one was delivered
		return excluded, true
	}

	// The row may have been lost with the log, unless the exclusion is about it or the connector has read it.
	notLost := match.Listed || wasRead
	if match.LeftOutAtStart {
		notLost = !e.LeftOutInDoubt
	}
	if notLost {
		return excluded, true
	}
	return Verdict{Status: Unknown, Reason: excluded.Reason}, true
}

// readOrAssumed reports whether the tally shows that the row was read, or allows assuming so.
func (e *rowEvidence) readOrAssumed() bool { return e.Tally == tally.Read || e.assumedRead() }

// wasNeverRead reports whether the tally shows that the connector has not read the row. It cannot show that for an
// unverified row, which may be older than the tally.
func (e *rowEvidence) wasNeverRead() bool {
	notInTally := e.Tally == tally.NeverRead || e.Tally == tally.Reused
	return notInTally && e.Ledger.Kind != ledger.Unverified
}

// kafkaLacksRecord reports whether the row has no record, and retention or compaction cannot be the reason.
func (e *rowEvidence) kafkaLacksRecord() bool {
	if e.Record != Overdue {
		return e.Record == Absent
	}
	// Overdue rests on the row's creation time, which can be wrong. So it counts only if nothing else shows that the
	// connector has passed the row.
	mayHaveMissedLog := e.Ledger.Kind == ledger.Unverified || e.Tally == tally.Surplus
	passedInLog := e.passedWithoutGap() && !mayHaveMissedLog
	passed := e.readOrAssumed() || passedInLog
	return !passed
}

// contradicted decides about a row that Kafka or the tally shows to be undelivered.
func contradicted(e *rowEvidence) (_ Verdict, applies bool) {
	unverified := e.Ledger.Kind == ledger.Unverified
	read := e.readOrAssumed()
	seemsUndelivered := e.wasNeverRead() || e.kafkaLacksRecord()

	switch {
	case e.Record == Hidden && e.Side != PositionLost: // its record may appear when the open transaction ends
		return Verdict{Status: Pending, Reason: ReasonPending}, true
	case !seemsUndelivered:
		return Verdict{}, false
	case e.Side == PositionUnvalidated: // something may still publish it
		return Verdict{Status: Unknown, Reason: ReasonNoPosition}, true
	case e.Record == Superseded: // it may have been sent after the last save, and then removed by compaction
		return Verdict{Status: Unknown, Reason: ReasonNoPosition}, true
	case unverified && e.MayPredateStart: // a start may have left it out on purpose
		return Verdict{Status: Unknown, Reason: ReasonLeftOut}, true
	case e.Ledger.InGap && !read:
		return Verdict{Status: Missing, Reason: e.gapReason()}, true
	case read && e.Parked == source.NotMember: // it was read and not parked, yet Kafka lacks it
		return Verdict{Status: Missing, Reason: ReasonVanished}, true
	case unverified:
		return Verdict{Status: Missing, Reason: ReasonUnverified}, true
	}
	return Verdict{Status: Missing, Reason: Reason(cmp.Or(e.Doubt, string(ReasonNeverRead)))}, true
}

// withoutRecord decides about a row on which Kafka is silent. It was delivered only if the connector is known to have
// read it.
func withoutRecord(e *rowEvidence) Verdict {
	unknown := func(r Reason) Verdict { return Verdict{Status: Unknown, Reason: r} }
	switch {
	case e.Parked == source.MaybeMember:
		return unknown(ReasonParked)
	case e.Tally == tally.Read:
		return Verdict{Status: Delivered}
	case e.Ledger.InGap:
		return unknown(e.gapReason())
	case e.Ledger.ReusesExcludedID && e.passedWithoutGap():
		// An exclusion lists this id, but for an older row. Either this is a new row, which was delivered, or it is the
		// excluded row with a new creation time.
		return Verdict{Status: Excluded, Reason: ReasonLeftOut}
	case e.sourceHasDoubt():
		return unknown(Reason(e.Doubt))
	case e.Ledger.Kind == ledger.Unverified && !e.assumedRead():
		return unknown(ReasonUnverified)
	case e.Tally == tally.Surplus: // its span has a row that was not read, which may be this one
		return unknown(ReasonNeverRead)
	case e.passedWithoutGap() && !e.Ledger.HasExclusion():
		return Verdict{Status: Delivered}
	case e.assumedRead():
		return Verdict{Status: Delivered, Assumed: true}
	}
	return unknown(ReasonNoPosition)
}
