package ledger

import (
	"maps"
	"slices"

	"github.com/outboxd/outboxd/source"
)

// Mapping holds the settings that a table's record depends on. The JSON form is stored.
//
// Suppose that the row with id 7 was skipped, and the row id then changes from the column id to the column uuid. The
// exclusion no longer matches that row, which would look delivered. Remap therefore excludes every existing row.
type Mapping struct {
	// RowID is the field that the ids of the exclusions and parked events come from, or "" if that is unknown.
	RowID string `json:"row_id,omitempty"`
	// Filtered is set while a row filter is in use. The rows that the filter omits get no exclusion. So once it is
	// removed, any existing row may be unpublished.
	Filtered bool `json:"filtered,omitempty"`
}

// hasRowID is false until a mapping has been recorded.
func (m Mapping) hasRowID() bool { return m.RowID != "" }

// Remap adapts the records to the tables' current mappings. It excludes all existing rows of a table whose unpublished
// rows can no longer be identified, and returns the names of those tables. anyParked reports whether any event is
// parked.
func (l *Ledger) Remap(current map[string]Mapping, anyParked bool) (excluded []string) {
	for _, name := range slices.Sorted(maps.Keys(current)) {
		t := l.Tables[name]
		mapping := current[name]
		if t == nil {
			continue
		}
		rowIDChanged := t.hasRowID() && t.RowID != mapping.RowID
		idsInUse := anyParked || len(t.Exclusions) > 0
		lostIDs := rowIDChanged && idsInUse
		if lostIDs {
			l.forgetIDs(name, "the row id changed from "+t.RowID+" to "+mapping.RowID, anyParked)
		}
		if rowIDChanged && !t.Altered.Empty() {
			l.Alter(name, [][]byte{nil})
		}
		if rowIDChanged {
			for i, p := range t.Periods {
				t.Periods[i].Rows = source.RowSet{Partial: true, MaxCreated: p.Rows.MaxCreated}
			}
		}
		lostFilter := t.Filtered && !mapping.Filtered
		if lostFilter {
			l.Exclude(name, LeftOut, "a row filter was in use", unknownRows())
		}
		t.Mapping = mapping
		if lostIDs || lostFilter {
			excluded = append(excluded, name)
		}
	}
	l.FillMappings(current)
	return excluded
}

// FillMappings sets the mapping of each record that has none. A table with a filter gets a record if necessary, so that
// Remap will notice the filter's removal.
func (l *Ledger) FillMappings(current map[string]Mapping) {
	for name, mapping := range current {
		if !mapping.Filtered && l.Tables[name] == nil {
			continue
		}
		if t := l.EnsureTable(name); !t.hasRowID() {
			t.Mapping = mapping
		}
	}
}

// forgetIDs replaces a table's exclusions with ones whose rows are unknown, and which thus cover every existing row.
// If any event is parked, it adds such an exclusion too, because that event's row can no longer be identified either.
func (l *Ledger) forgetIDs(table, reason string, anyParked bool) {
	t := l.EnsureTable(table)
	old := t.Exclusions
	t.Exclusions = nil
	for _, e := range old {
		// The new exclusion must not claim that every existing row was skipped, or accepted by an operator as
		// unpublished. LeftOut says only that a row may have been omitted.
		if e.Accepted || e.Kind == Skipped {
			e.Kind = LeftOut
		}
		l.Exclude(table, e.Kind, reason, unknownRows())
	}
	if anyParked {
		l.Exclude(table, LeftOut, reason, unknownRows())
	}
}
