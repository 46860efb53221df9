package evidence

import (
	"errors"
	"math"

	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source/database"
)

// The reasons for which a comparison with skimmed rows must be repeated.
var (
	// ErrCannotSkim means that all rows must be compared.
	ErrCannotSkim = errors.New("the checkpoint does not account for the earlier rows")
	// ErrSkimmedTooFar means that a missing row precedes skimmed ones, whose records decide whether publishing it
	// reorders. A new Recovery with the same SkimLimits does not skim those.
	ErrSkimmedTooFar = errors.New("an earlier row may be missing")
)

// CheckSkim returns one of those errors if the rows that were added so far call for it. It lets a caller give up
// before it reads Kafka. If a row that Skim selected has not been added, the result is ErrCannotSkim.
func (r *Recovery) CheckSkim() error {
	for _, s := range r.skimming {
		if s.maySkim && !s.holds() {
			return ErrCannotSkim
		}
	}
	if r.skimmedTooFar {
		return ErrSkimmedTooFar
	}
	return nil
}

// holds reports whether the checkpoint can account for the skimmed rows, and all others were added.
func (s *tableSkim) holds() bool {
	if s.notYetAdded != 0 || s.proof.parked.isIncomplete(s.name) || (s.rows > 0 && s.audit.census.IDsMayBeReused(s.name)) {
		return false
	}
	for _, row := range s.leftOutExamples { // the final verdict must be that they stay unpublished
		if s.audit.VerdictFor(s.proof, row, NotSearched).Status != Excluded {
			return false
		}
	}
	return true
}

// ConfirmSkim is CheckSkim for a finished comparison. If the tally cannot confirm that some skimmed rows were read, it
// first calls search, which must look for their records.
//
// Say that 900 rows were read among the ids 1 to 1000, and that purging has left 500. The count cannot show whether one
// of those has bypassed the log, but its lack of a record does.
func (r *Recovery) ConfirmSkim(search func(*Unconfirmed) error) error {
	u := &Unconfirmed{recovery: r, Tables: map[string]database.Selection{}}
	for name, s := range r.skimming {
		if keys, rows, surplus := s.Unconfirmed(); rows > 0 {
			u.Tables[name] = r.Audit.census.Selection(name, &keys)
			u.Rows += rows
			u.Surplus = u.Surplus || surplus
		}
	}
	if u.Rows > 0 {
		if err := search(u); err != nil {
			return err
		}
	}
	return r.CheckSkim()
}

// Unconfirmed describes the skimmed rows that only their records can account for.
type Unconfirmed struct {
	Tables  map[string]database.Selection // each has them, and maybe other rows
	Rows    int64
	Surplus bool // some of them were certainly not read

	recovery *Recovery
}

// TraitsOf returns the traits of a row, if it is one of them.
func (u *Unconfirmed) TraitsOf(table string, listed *database.Listed) (_ Traits, ok bool) {
	s := u.recovery.skimming[table]
	if s == nil {
		return Traits{}, false
	}
	spot, how := s.classify(listed)
	// The scan had no order. So if only the first rows of a span were read, this one must not pass for one of them.
	spot.Traits.Ordinal = math.MaxInt64
	return spot.Traits, how == skimmedAsRead && s.IsUnconfirmed(spot.Group)
}

// NoteMissing notes one of them that may have to be published.
func (u *Unconfirmed) NoteMissing(row Row) { u.recovery.skimOnlyBefore(row) }

// noteKnown notes a compared row that was read for certain, because it has a record or was withheld.
func (s *tableSkim) noteKnown(row Row) {
	spot := s.LocateBy(row.ID, row.Traits)
	s.NoteKnown(&spot)
}

// isWithheld reports whether a row was read, and then parked or skipped.
func (s *tableSkim) isWithheld(row Row) bool {
	return s.proof.standing(row.Table, row.ID, s.proof.lookUp(row)) == tally.Withheld
}

// isUnread reports whether a row without a record was never read, because the skimmed and the known rows of its span add
// up to those that were. A comparison of all records would instead show that Kafka lacks the row.
func (s *tableSkim) isUnread(row Row) bool {
	return s.IsExplained(s.LocateBy(row.ID, row.Traits).Group) && !s.isWithheld(row)
}

// WithoutSkimmed returns what remains of the orphans that a comparison has found, if the skimmed rows explain them.
func (r *Recovery) WithoutSkimmed(orphans Orphans) Orphans {
	for _, s := range r.skimming {
		if !orphans.Newest.After(s.LastCommit()) {
			return Orphans{OldestKept: orphans.OldestKept}
		}
	}
	return orphans
}
