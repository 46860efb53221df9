package poller

import (
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// weighedRows is how many marked rows, and how many unmarked ones, decide on a mark.
const weighedRows = 100

// verdict is what the topics say about a table's candidates.
type verdict struct {
	// confirmed are marks whose rows are in the topics. The first selects the rows, and the poller sets all of them.
	confirmed []mark
	// possible are those that the topics neither confirm nor refute.
	possible []mark
}

// weigh returns the verdict on marks, which are in the order of their forms.
func weigh(marks []mark, events []*event) (v verdict) {
	marks = slices.DeleteFunc(slices.Clone(marks), func(m mark) bool { return m.isRefuted(events) })
	for _, m := range marks {
		found := m.allFound(events)
		switch {
		case len(v.confirmed) > 0:
			if m.assignable() && m.accompanies(v.confirmed, events) {
				v.confirmed = append(v.confirmed, m)
			}
		case found && m.assignable() && (m.form != codedStatus || m.hasOpposite(events)):
			v.confirmed = []mark{m}
		case m.form != codedStatus || (found && m.column.Kind == source.Number && m.value != "0"):
			v.possible = append(v.possible, m)
		}
	}
	return v
}

// split returns the newest marked events whose records can be recognized, and the unmarked ones that are older than half
// of them. A newer one may have been sent since it was read.
func (m mark) split(events []*event) (marked, passedOver []*event) {
	var places []int // of the marked ones
	for i, e := range events {
		if e.isRecognizable() && m.isOn(e) && len(marked) < weighedRows {
			marked, places = append(marked, e), append(places, i)
		}
	}
	if len(marked) == 0 {
		return nil, nil
	}
	for _, e := range events[places[len(places)/2]:] {
		if e.isRecognizable() && !m.isOn(e) && len(passedOver) < weighedRows {
			passedOver = append(passedOver, e)
		}
	}
	return marked, passedOver
}

// allFound reports whether the newest marked rows are in the topics, back to the oldest that has not expired.
func (m mark) allFound(events []*event) bool {
	marked, _ := m.split(events)
	found := slices.IndexFunc(marked, func(e *event) bool { return !e.isFound() })
	if found < 0 {
		return len(marked) > 0
	}
	return found > 0 && !slices.ContainsFunc(marked[found:], (*event).isFound)
}

// isRefuted reports whether most of the old rows without the mark are in the topics too. One such row can be a poller's
// that has timed out.
func (m mark) isRefuted(events []*event) bool {
	_, passedOver := m.split(events)
	found := 0
	for _, e := range passedOver {
		if e.isFound() {
			found++
		}
	}
	return found >= 2 && 2*found > len(passedOver)
}

// hasOpposite reports whether rows are known to have another value before they are sent.
func (m mark) hasOpposite(events []*event) bool {
	return m.notDefault || slices.ContainsFunc(events, func(e *event) bool { return e.isRecognizable() && !e.isFound() && !m.isOn(e) })
}

// accompanies reports whether m is on another column than the confirmed marks, and on every row that has the first.
func (m mark) accompanies(confirmed []mark, events []*event) bool {
	if slices.ContainsFunc(confirmed, func(other mark) bool { return other.index == m.index }) {
		return false
	}
	marked, _ := confirmed[0].split(events)
	return !slices.ContainsFunc(marked, func(e *event) bool { return !m.isOn(e) })
}

// settings returns the values of OUTBOXD_SNAPSHOT_WHERE and OUTBOXD_MARK_DELIVERED.
//
// A poller may set its time or flag for a failed row too, and tell that from a sent one by a coded status. So unless a
// status says "sent", the condition excludes only the rows that have all the marks.
func (v verdict) settings(mysql bool) (where, assignment string) {
	d := newDialect(mysql, v.confirmed)
	var conditions, assignments []string
	for i, m := range v.confirmed {
		if i == 0 || (m.form == codedStatus && v.confirmed[0].form != namedStatus) {
			conditions = append(conditions, d.lacks(m))
		}
		assignments = append(assignments, d.sets(m))
	}
	return strings.Join(conditions, " OR "), strings.Join(assignments, ", ")
}

// otherStatuses returns the values that the events have besides that of the confirmed status, if there is one.
func (v verdict) otherStatuses(events []*event) (others []string) {
	i := slices.IndexFunc(v.confirmed, func(m mark) bool { return m.form == namedStatus || m.form == codedStatus })
	if i < 0 {
		return nil
	}
	status := v.confirmed[i]
	for _, e := range events {
		if value, _ := status.of(e.row); value != status.value && plainValue.MatchString(value) && !slices.Contains(others, value) {
			others = append(others, value)
		}
	}
	slices.Sort(others)
	return others
}
