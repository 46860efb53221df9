package evidence

import (
	"math"

	"github.com/outboxd/outboxd/internal/contract/keyrange"
	"github.com/outboxd/outboxd/internal/evidence/internal/tally"
	"github.com/outboxd/outboxd/source"
)

// SkimHolds reports, after the last row, whether the checkpoint accounts for the skimmed rows, apart from the
// Unconfirmed ones, and whether all others were listed.
func (r *Recovery) SkimHolds() bool {
	audit := r.Audit
	for name, s := range r.skimming {
		if !s.scanned {
			continue
		}
		if s.unlisted != 0 || s.proof.parked.isIncomplete(name) || (s.skimmed > 0 && audit.census.IDsMayBeReused(name)) {
			return false
		}
		for _, row := range s.leftOutExamples { // the final verdict must be that they stay unpublished
			if audit.VerdictFor(s.proof, row, NotSearched).Status != Excluded {
				return false
			}
		}
	}
	return true
}

// Unconfirmed returns those rows by table. Call it after the last call of Found.
func (r *Recovery) Unconfirmed() map[string]Unconfirmed {
	all := map[string]Unconfirmed{}
	for name, s := range r.skimming {
		if keys, rows, surplus := s.Skim.Unconfirmed(); rows > 0 {
			all[name] = Unconfirmed{Selection: s.census.Selection(name, &keys), Rows: rows, Surplus: surplus}
		}
	}
	return all
}

// UnconfirmedTraits returns the traits of a row, if it is one of the Unconfirmed.
func (r *Recovery) UnconfirmedTraits(table string, listed *source.Listed) (_ Traits, ok bool) {
	s, spot, wasRead, _ := r.locate(table, listed)
	// The scan had no order. So if only the first rows of a span were read, this one must not pass for one of them.
	spot.Traits.Ordinal = math.MaxInt64
	return spot.Traits, wasRead && s.IsUnconfirmed(spot.Group)
}

func (s *tableSkim) noteKnown(row Row) {
	spot := s.LocateBy(row.ID, row.Traits)
	s.NoteKnown(&spot)
}

func (s *tableSkim) isWithheld(row Row) bool {
	return s.proof.standing(row.Table, row.ID, s.proof.lookUp(row)) == tally.Withheld
}

// noteFoundAfterSkim helps isUnreadAfterSkim with a row that has a record.
func (r *Recovery) noteFoundAfterSkim(row Row) {
	if s := r.skimming[row.Table]; s != nil && !row.InLog && !s.isWithheld(row) {
		s.noteKnown(row)
	}
}

// isUnreadAfterSkim reports whether a row without a record was never read, because the other rows of its span add up to
// those that were. A comparison of all records would instead show that Kafka lacks the row.
func (r *Recovery) isUnreadAfterSkim(row Row) bool {
	s := r.skimming[row.Table]
	return s != nil && s.IsExplained(s.LocateBy(row.ID, row.Traits).Group) && !s.isWithheld(row)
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

// Unconfirmed describes the skimmed rows of one table that only their records can account for.
type Unconfirmed struct {
	keyrange.Selection // has them, and maybe other rows
	Rows               int64
	// Surplus means that some of them were not read.
	Surplus bool
}
