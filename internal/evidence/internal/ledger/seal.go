package ledger

import (
	"slices"

	"github.com/outboxd/outboxd/source"
)

// needsSeal reports whether e is unbounded, and is not a suspected gap that waits for SealGaps.
func (e Exclusion) needsSeal() bool { return e.Rows.Unbounded() && !e.awaitsComparison() }

// Unsealed returns the sorted names of the tables with an exclusion for Seal to limit.
func (l *Ledger) Unsealed() []string { return l.tablesWith(Exclusion.needsSeal) }

// HasUnsealedGaps reports whether a gap applies even to future rows.
func (l *Ledger) HasUnsealedGaps() bool { return len(l.tablesWith(Exclusion.isUnsealedGap)) > 0 }

func (e Exclusion) isUnsealedGap() bool { return e.isOpenGap() && e.Rows.Unbounded() }

// Seal limits each unbounded exclusion to the rows in current, the result of database.Positions.CurrentRows. That
// call must have begun after the exclusions were added. It lets a table's new rows be proven delivered again:
//
//  1. An operator skips a part of the log. That adds an unbounded exclusion of the kind Gap.
//  2. A query finds the rows 1 to 100 in the table. Every row of the skipped part is among them, or was deleted.
//  3. The gap is limited to those rows, so row 101 can be proven delivered.
//
// One kind of gap is not sealed here. If a source only suspects that rows were missed, SealGaps first compares the
// table with the count of the rows that were read, and removes the gap if no row is missing.
func (l *Ledger) Seal(current map[string]source.RowSet) {
	for _, name := range l.Unsealed() {
		if rows, ok := current[name]; ok && !rows.Unbounded() {
			l.sealTable(name, rows)
		}
	}
}

// sealTable limits the unbounded exclusions of one table to its current rows.
func (l *Ledger) sealTable(name string, current source.RowSet) {
	t := l.Tables[name]
	needsUnverified := false
	for i := range t.Exclusions {
		e := &t.Exclusions[i]
		if !e.needsSeal() {
			continue
		}
		if coversItsRows := e.seal(current); !coversItsRows {
			needsUnverified = true
		}
	}

	// Exclusions without rows are removed, except for a gap: it is the only record that log was skipped.
	obsolete := func(e Exclusion) bool { return e.Rows.Empty() && e.Kind != Gap }
	t.Exclusions = slices.DeleteFunc(t.Exclusions, obsolete)
	if needsUnverified {
		l.Exclude(name, Unverified, "", current)
	}
}

// seal limits e to the table's current rows. For the rows 1 to 100, it either lists those ids in e, or gives e only the
// upper bound 100, which says that any row up to there may be in e.
//
// If e must not list them and they have no bound, e keeps only the ids that it has listed before. seal then returns
// false, because e no longer covers its unknown rows, and the caller must keep those in doubt by another exclusion.
func (e *Exclusion) seal(current source.RowSet) (coversItsRows bool) {
	// A row that is listed as LeftOut or Skipped is meant to stay unpublished, which is not true of every current row.
	mayListCurrent := e.Kind != LeftOut && e.Kind != Skipped
	// Except lists the rows that are known not to be in e. Setting only the bounds preserves it.
	prefersBounds := !e.Rows.Except.IsZero() && HasBound(&current)
	switch {
	case current.Empty(): // the unknown rows have all been deleted
		e.keepListedIDs()
	case mayListCurrent && !prefersBounds:
		e.Rows = current
	case HasBound(&current):
		e.Rows.MaxID = current.MaxID
		e.Rows.MaxCreated = current.MaxCreated
	default:
		e.keepListedIDs()
		return false
	}
	return true
}

// keepListedIDs reduces e to the rows that it lists by id.
func (e *Exclusion) keepListedIDs() { e.Rows = source.RowSet{IDs: e.Rows.IDs} }

// HasBound reports whether a set has a highest id or creation time.
func HasBound(s *source.RowSet) bool { return s.MaxID != nil || !s.MaxCreated.IsZero() }
