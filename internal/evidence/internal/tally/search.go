package tally

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

// IDs is the tally of one table with integer ids, at one position. It is immutable.
type IDs struct{ t *table }

// IDsOf returns a table's IDs. It reports false unless the table is counted by integer ids.
func (t *Tally) IDsOf(table *source.Table, columns Columns) (_ IDs, ok bool) {
	l := newLayout(table, columns)
	counted := t.comparableTable(&l)
	return IDs{counted}, counted != nil && counted.integerIDs
}

// IsPartial reports whether rows may have been read before the tally began. Those can have any id.
func (s IDs) IsPartial() bool { return s.t.partial }

// Continues reports whether s has gone on counting from an earlier tally of the same stream, and has not begun again.
func (s IDs) Continues(earlier IDs) bool {
	began := earlier.t.firstCommit
	return s.t.partial == earlier.t.partial && (began == 0 || began == s.t.firstCommit)
}

// WithoutRecent returns t without the spans with holes that had a commit in its last period of that length. The tables
// that have such spans each lose their share of at most so many rows, the highest ids first.
func (t *Tally) WithoutRecent(period time.Duration, rows int64) Tally {
	since := t.LastCommit().Add(-period).UnixMicro()
	isRecent := func(s span) bool { return !s.exact && s.lastCommit >= since }
	var busy []int
	for i, table := range t.tables {
		if table.integerIDs && slices.ContainsFunc(table.spans, isRecent) {
			busy = append(busy, i)
		}
	}

	shorter := *t
	shorter.tables = slices.Clone(t.tables)
	for _, i := range busy {
		table, share := t.tables[i].clone(), rows/int64(len(busy))
		for j, s := range slices.Backward(t.tables[i].spans) {
			if isRecent(s) && s.count <= share {
				share -= s.count
				table.spans = slices.Delete(table.spans, j, j+1)
			}
		}
		shorter.tables[i] = table
	}
	return shorter
}

// A Search finds rows that were never read among some ids of a table. Unlike a [Census], it needs no other rows, and
// assumes nothing: whichever of those ids the caller lists, its result is certain.
//
// The spans "90 rows from 1 to 100" and "101 to 110, exact" need no listing if the first has been searched before, so
// Ranges has the ids up to 0 and from 111. The table has 111 to 120 there. Once the stream has passed those, all may have
// become one span of 109 rows. Of these, 100 were not listed, which leaves 9 for the 10 that were. So one was not read.
type Search struct {
	// Ranges has the ids to list, in descending order.
	Ranges []database.KeyRange

	unlisted []span // their rows were read, and are outside Ranges
}

// SearchSince returns the Search for the ids above floor, without the spans of an earlier tally that s Continues.
func (s IDs) SearchSince(earlier IDs, floor int64) Search {
	spans := slices.DeleteFunc(slices.Clone(s.t.spans), func(s span) bool { return !s.exact })
	spans = append(spans, earlier.t.spans...)
	// Spans only grow and merge, so of two that overlap, the wider has the other.
	slices.SortFunc(spans, func(a, b span) int { return cmp.Or(cmp.Compare(b.high, a.high), cmp.Compare(a.low, b.low)) })

	var search Search
	floor = max(floor, s.t.restartFloor())
	last := int64(math.MaxInt64) // of the next range
	for _, next := range spans {
		if len(search.unlisted) > 0 && next.high > last {
			continue
		}
		search.unlisted = append(search.unlisted, next)
		search.add(max(next.high, floor), last)
		last = next.low - 1
	}
	search.add(floor, last)
	return search
}

// SearchAround returns the Search that settles some ids above floor: it has their spans, or the holes that they lie in.
func (s IDs) SearchAround(ids []int64, floor int64) Search {
	var search Search
	floor = max(floor, s.t.restartFloor())
	for _, id := range slices.Backward(slices.Sorted(slices.Values(ids))) {
		if n := len(search.Ranges); id <= floor || (n > 0 && id >= search.Ranges[n-1].First) {
			continue
		}
		i, inside := s.t.search(id)
		if inside {
			if !s.t.spans[i].exact {
				search.add(max(floor, s.t.spans[i].low-1), s.t.spans[i].high)
			}
			continue
		}
		after, last := floor, int64(math.MaxInt64)
		if i > 0 {
			after = max(floor, s.t.spans[i-1].high)
		}
		if i < len(s.t.spans) {
			last = s.t.spans[i].low - 1
		}
		search.add(after, last)
	}
	return search
}

// add adds the ids above after and up to last, if there are any.
func (s *Search) add(after, last int64) {
	if after < last {
		s.Ranges = append(s.Ranges, database.KeyRange{First: after + 1, Last: last})
	}
}

// restartFloor returns the id up to which rows may have been read before the spans began again.
func (t *table) restartFloor() int64 {
	if t.restarted {
		return t.highBeforeRestart
	}
	return math.MinInt64
}

// Unread returns those of the listed ids that are in no span of a later tally, and all those of a span that has too few
// rows for them. listed is sorted and has no id twice. Unless the later tally is past the listing, it also lacks the rows
// that are still in the log.
func (s *Search) Unread(later IDs, listed []int64) (unread []int64) {
	t := later.t
	floor := t.restartFloor()
	available := make([]int64, len(t.spans)) // the rows of each span that can be among the listed ones
	for i := range t.spans {
		available[i] = t.spans[i].count
	}
	for _, earlier := range s.unlisted {
		if earlier.low <= floor { // a restart may have discarded it
			continue
		}
		i, inside := t.search(earlier.low)
		if !inside || earlier.high > t.spans[i].high {
			return nil // the later tally has not grown out of the earlier ones
		}
		available[i] -= earlier.count
	}

	for len(listed) > 0 {
		i, inside := t.search(listed[0])
		n := 1
		for inside && n < len(listed) && listed[n] <= t.spans[i].high {
			n++
		}
		if listed[0] > floor && (!inside || (!t.spans[i].exact && int64(n) > available[i])) {
			unread = append(unread, listed[:n]...)
		}
		listed = listed[n:]
	}
	return unread
}
