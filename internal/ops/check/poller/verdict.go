package poller

import (
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// weighedRows is how many of the newest marked rows are expected in every partition, whatever its retention.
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
		case found && m.assignable() && (m.form != codedStatus || m.hasOpposite(events)) && !m.hasPredecessor(events):
			v.confirmed = []mark{m}
		case m.form != codedStatus || (found && m.column.Kind == source.Number && m.value != "0"):
			v.possible = append(v.possible, m)
		}
	}
	// A status with two words for "sent" leaves open which of them the poller sets.
	if len(v.confirmed) > 0 && slices.ContainsFunc(marks, func(m mark) bool {
		return m.form == namedStatus && m.index == v.confirmed[0].index && m.value != v.confirmed[0].value && m.allFound(events)
	}) {
		return verdict{possible: v.confirmed[:1]}
	}
	return v
}

// marked returns the events with the mark whose records can be recognized, the newest first.
func (m mark) marked(events []*event) []*event {
	return slices.DeleteFunc(slices.Clone(events), func(e *event) bool { return !e.isRecognizable() || !m.isOn(e) })
}

// unmarked returns the old events without the mark: those between marked ones, and those before all of them. It leaves
// out the newer ones, which may have been sent since they were read.
func (m mark) unmarked(events []*event) (passedOver, earlier []*event) {
	marked := m.marked(events)
	if len(marked) == 0 {
		return nil, nil
	}
	lacking := func(events []*event) []*event {
		return slices.DeleteFunc(slices.Clone(events), func(e *event) bool { return !e.isRecognizable() || m.isOn(e) })
	}
	from, last := slices.Index(events, marked[min(len(marked), weighedRows)/2]), slices.Index(events, marked[len(marked)-1])
	return lacking(events[from:last]), lacking(events[last:])
}

// missing returns the number of marked rows that have no record, although an older row has one. Beyond the newest
// marked rows, each partition must have such a record, because partitions expire and are read to different depths.
func (m mark) missing(events []*event) (n int) {
	type partition struct {
		topic  string
		number int32
	}
	oldest, last := map[partition]int{}, -1 // the places of the oldest events that were found
	for i, e := range events {
		if e.isFound() {
			oldest[partition{e.topic, e.record.Partition}], last = i, i
		}
	}
	complete := last // up to here, no partition lacks a record for its age
	for _, i := range oldest {
		complete = min(complete, i)
	}
	marked := 0
	for i, e := range events[:last+1] {
		if !e.isRecognizable() || !m.isOn(e) {
			continue
		}
		if marked++; !e.isFound() && (marked <= weighedRows || i < complete) {
			n++
		}
	}
	return n
}

// allFound reports whether the marked rows are in the topics, back to the oldest that has not expired.
func (m mark) allFound(events []*event) bool {
	marked := m.marked(events)
	return len(marked) > 0 && marked[0].isFound() && m.missing(events) == 0
}

// isRefuted reports whether most of the rows that the poller would have passed over are in the topics too. One such row
// can be one whose acknowledgement has timed out.
func (m mark) isRefuted(events []*event) bool {
	passedOver, _ := m.unmarked(events)
	return areMostlyFound(passedOver)
}

// hasPredecessor reports whether the rows before the marked ones were sent too, and marked in another way or not at all.
func (m mark) hasPredecessor(events []*event) bool {
	_, earlier := m.unmarked(events)
	return areMostlyFound(earlier[:min(len(earlier), weighedRows)])
}

func areMostlyFound(events []*event) bool {
	found := 0
	for _, e := range events {
		if e.isFound() {
			found++
		}
	}
	return found >= 2 && 2*found > len(events)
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
	marked := confirmed[0].marked(events)
	return !slices.ContainsFunc(marked[:min(len(marked), weighedRows)], func(e *event) bool { return !m.isOn(e) })
}

// settings returns the values of OUTBOXD_SNAPSHOT_WHERE and OUTBOXD_MARK_DELIVERED. rows are all that were sampled.
//
// A poller may set one mark when it claims a row or gives up on it, and another when it has sent it. So unless a status
// says "sent", the condition excludes only the rows that have all the marks, apart from a column that older rows lack.
func (v verdict) settings(mysql bool, rows []source.Row) (where, assignment string) {
	d := newDialect(mysql, v.confirmed)
	var conditions, assignments []string
	for i, m := range v.confirmed {
		isYounger := slices.ContainsFunc(rows, func(row source.Row) bool { return v.confirmed[0].isOnRow(&row) && !m.isOnRow(&row) })
		if i == 0 || (v.confirmed[0].form != namedStatus && (m.form == codedStatus || !isYounger)) {
			conditions = append(conditions, d.lacks(m))
		}
		assignments = append(assignments, d.sets(m))
	}
	return strings.Join(conditions, " OR "), strings.Join(assignments, ", ")
}

// otherStatuses returns the values that the rows have besides that of the confirmed status, if there is one.
func (v verdict) otherStatuses(rows []source.Row) (others []string) {
	i := slices.IndexFunc(v.confirmed, func(m mark) bool { return m.form == namedStatus || m.form == codedStatus })
	if i < 0 {
		return nil
	}
	status := v.confirmed[i]
	for _, row := range rows {
		if value, _ := status.of(&row); value != status.value && plainValue.MatchString(value) && !slices.Contains(others, value) {
			others = append(others, value)
		}
	}
	slices.Sort(others)
	return others
}
