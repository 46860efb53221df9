package transform

import "github.com/outboxd/outboxd/source"

// Filter selects the rows that are events, in a table that also holds others. Without By, every row is an event.
type Filter struct {
	By    string // the column or JSON member to test, written as in Columns
	Regex string // RE2 syntax; must match the whole value, in which NULL is the empty string
}

// Selects reports whether row is an event according to its table's Filter. The caller must not route other rows.
// A row that cannot be tested counts as an event, so that Route rejects it.
func (r *Router) Selects(row *source.Row) bool {
	r.dropStalePlans()
	if row.Table != r.table {
		if err := r.selectPlan(row.Table); err != nil {
			return true
		}
	}
	p := r.plan
	if p.filterBy < 0 {
		return true
	}
	if !p.fits(row) || row.Values[p.storedColumn(p.filterBy)].State == source.Absent {
		return true
	}
	if p.derivedAt(p.filterBy) != nil {
		return r.selectsByDerived(row)
	}
	return p.rules.filter.Match(bytesOf(&row.Values[p.filterBy]))
}

func (r *Router) selectsByDerived(row *source.Row) bool {
	p := r.plan
	r.arena = arena{}
	// derive computes all derived values, and returns the row even if one of them fails. So its error matters here
	// only if the filter's own value is missing.
	derived, err := r.derive(row)
	value := bytesOf(&derived.Values[p.filterBy])
	untestable := value == nil && err != nil
	return untestable || p.rules.filter.Match(value)
}
