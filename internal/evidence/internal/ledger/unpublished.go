package ledger

import (
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// The values of Exclusion.Reason for the gaps of rows that never enter the log: those of a filled copy that is swapped
// in for an outbox table, and those of its child tables.
//
// After a table swap, a gap goes through these steps:
//
//  1. The source reports that a table was swapped for a copy. The ledger gets an unbounded gap, as a suspicion.
//  2. The engine compares the table with the tally, and calls SealGaps.
//  3. If the table has the rows 1 to 100 and all were read, the gap is removed. If it also has a row 101 that was never
//     in the log, the gap shrinks to that row and becomes a known loss, which Ledger.Unpublished reports.
//
// The texts are stored and compared, so they must not change. A separate field cannot take their place, because Parse
// refuses a ledger with an unknown field.
const (
	// suspectedReason means that a source has seen something by which rows can bypass the log.
	suspectedReason = "rows may have reached the table without being logged"
	// confirmedReason replaces it once the tally shows that some did.
	confirmedReason = "rows reached the table without being logged"
	// unexaminedReason replaces it if the table cannot be compared with the tally.
	unexaminedReason = suspectedReason + ", and it could not be examined"
	// childReason is recorded under the name of the child, which is not a configured table. The child's rows cannot be
	// listed, so the gap's set of rows is empty.
	childReason = "this child table or foreign partition of an outbox table has rows that are not published"
)

// Unaccounted describes the rows of a table that precede a position, and that the connector is not known to have read.
type Unaccounted struct {
	Rows source.RowSet
	// Certain means that at least one of them was not read, and that no exclusion explains why.
	Certain bool
	// Replaced means that the table may have other rows under the ids that were read.
	Replaced bool
}

// Unpublished names the tables that are known to have rows which are not being published, although nobody chose that.
// A recovery removes a table from these lists. A child is also removed once it is configured as an outbox table.
type Unpublished struct {
	Tables   []string // outbox tables with rows that bypassed the log
	Children []string // their child tables and foreign partitions
}

// Any reports whether u names a table.
func (u Unpublished) Any() bool { return len(u.Tables)+len(u.Children) > 0 }

// Unpublished returns the known losses, in order of name.
func (l *Ledger) Unpublished() Unpublished {
	return Unpublished{Tables: l.tablesWith(Exclusion.isConfirmedBypass), Children: l.tablesWith(Exclusion.isChild)}
}

// AddUnlogged records a known loss: some of these rows have certainly reached the table without being logged.
func (l *Ledger) AddUnlogged(table string, rows source.RowSet) {
	l.Exclude(table, Gap, confirmedReason, rows)
}

// isSuspected reports whether e is a gap in which no loss is confirmed. Like the two methods below, it considers only
// open gaps: those that no recovery has examined.
func (e Exclusion) isSuspected() bool {
	return e.isOpenGap() && (e.Reason == suspectedReason || e.Reason == unexaminedReason)
}

func (e Exclusion) isConfirmedBypass() bool { return e.isOpenGap() && e.Reason == confirmedReason }
func (e Exclusion) isChild() bool           { return e.isOpenGap() && e.Reason == childReason }

// IsChildReport reports whether start is about a child table or foreign partition with unpublished rows. A source has
// no separate report for that. It sets these three flags together, as agreed at database.TableStart.Supplement.
func IsChildReport(start database.TableStart) bool {
	return start.Unknown && start.Supplement && start.LeftOut.Partial
}

// ForgetSuspicions removes the gaps that a source has only suspected, so that Lookup shows what else explains a row.
// The ledger must not be saved afterwards.
func (l *Ledger) ForgetSuspicions() {
	for _, t := range l.Tables {
		t.Exclusions = slices.DeleteFunc(t.Exclusions, Exclusion.isSuspected)
	}
}

// awaitsComparison reports whether e is a suspected gap whose table has yet to be compared with the tally.
//
// There are two ways to seal a gap. SealGaps is exact: it keeps only the rows that the comparison cannot account for.
// Ledger.Seal is coarse: it keeps all the rows that exist now. SealGaps ignores a gap that is already sealed, so
// Ledger.Seal must leave this one alone, or a loss would never be confirmed.
func (e Exclusion) awaitsComparison() bool {
	return e.isUnsealedGap() && e.Reason == suspectedReason
}

// AwaitsComparison reports whether some table has such a gap.
func (l *Ledger) AwaitsComparison() bool { return len(l.tablesWith(Exclusion.awaitsComparison)) > 0 }

// GiveUpComparison gives unexaminedReason to the gaps that still await SealGaps, so that Ledger.Seal may limit them.
func (l *Ledger) GiveUpComparison() {
	for _, t := range l.Tables {
		for i, e := range t.Exclusions {
			if e.awaitsComparison() {
				t.Exclusions[i].Reason = unexaminedReason
			}
		}
	}
}

// SealGaps applies the result of comparing tables with the tally. For each table in it, unaccounted must hold every row
// before the position that the connector has not read. The table's unbounded gaps are limited to those rows. A
// suspected gap becomes a known loss if one of them was certainly never read, and is removed if there are none.
func (l *Ledger) SealGaps(unaccounted map[string]Unaccounted) {
	for name, found := range unaccounted {
		t := l.Tables[name]
		if t == nil {
			continue
		}
		for i := range t.Exclusions {
			e := &t.Exclusions[i]
			if !e.isUnsealedGap() {
				continue
			}
			e.Rows = found.Rows
			if found.Certain && e.isSuspected() {
				e.Reason = confirmedReason
			}
		}
		refuted := func(e Exclusion) bool { return e.isSuspected() && e.Rows.Empty() }
		t.Exclusions = slices.DeleteFunc(t.Exclusions, refuted)
	}
}
