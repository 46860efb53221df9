package tally

import (
	"cmp"
	"slices"
)

// A span counts the rows that were read with a key from low to high.
type span struct {
	low, high  int64
	count      int64
	sum        uint64 // of the hashes of their ids
	lastCommit int64  // of those rows, in Unix microseconds like all commit times here
	exact      bool   // the keys are ids, and every one of them was read
}

// table is the tally of one table. With integer ids, its spans grow like this:
//
//	read   spans
//	1, 2   1-2        an id that follows an exact span extends it
//	4      1-2, 4-4   an id after a hole begins a span, because 3 may commit late or never
//	3      1-4        an id that fills the hole joins the two
//	4      1-4        the same row again is not counted twice; a newer row with that id would cause a restart
//
// Holes that stay would make ever more spans, so reduce merges some across them.
type table struct {
	name   string
	keying        // which column supplies the keys
	spans  []span // sorted and disjoint

	lastCommit    int64 // of any row
	newestCreated int64 // the latest creation time of any row, or 0
	// witness is the row with the highest integer id, unless Counter.HoldWitness has kept an earlier one.
	witness Witness

	// These describe the rows that were read, but that no span counts.
	lateStart // those from before the tally began
	restarts  // those from before the ids were reused

	bySequence *table // the second tally, which has the same rows by their sequence column, or nil

	shared bool // a copy of the Tally refers to it too, so it must be cloned before a change
}

func emptyTable(name string, keys keying, partial bool) *table {
	return &table{name: name, keying: keys, lateStart: lateStart{partial: partial}}
}

// add counts a row whose transaction committed at the given time. Merging many spans at once is faster, so add allows
// twice the budget of narrow (recent) spans before it merges. The factor is a judgement. Call reduce after the last row.
func (t *table) add(r row, commit int64, limit budget) {
	i, inside := t.search(r.key)
	idWasRead := inside && t.spans[i].exact
	if inside && t.mayBeNew(r, commit) && t.repeatsID(&t.spans[i], r) {
		t.restart()
		i, inside, idWasRead = 0, false, false
	}
	if t.partial {
		t.raiseFloor(r.key, commit)
	}
	t.lastCommit = max(t.lastCommit, commit)
	t.newestCreated = max(t.newestCreated, r.created)

	switch {
	case idWasRead: // it is the same row again
	case inside:
		t.spans[i].include(r, commit)
	case i > 0 && t.canExtend(&t.spans[i-1], r.key):
		t.spans[i-1].high = r.key
		t.spans[i-1].include(r, commit)
		t.joinIfAdjacent(i - 1)
	default:
		single := span{low: r.key, high: r.key, count: 1, sum: r.hash, lastCommit: commit, exact: t.integerIDs}
		t.spans = slices.Insert(t.spans, i, single)
		t.joinIfAdjacent(i)
		if len(t.spans) > 2*limit.narrow+limit.wide {
			t.reduce(limit)
		}
	}
}

// repeatsID reports whether a later row shows that s no longer describes the rows that have its ids.
//
// An Old row with an id that was read is the same event, as from a dump. An exact span ignores it. Any other counts it
// again, which shows once that has as many rows as ids.
func (t *table) repeatsID(s *span, r row) bool {
	if t.ageOf(r) != Old {
		return s.exact
	}
	return t.integerIDs && !s.exact && s.count > s.high-s.low
}

// search returns the index of the span that holds key, or else of the first span above it.
func (t *table) search(key int64) (i int, inside bool) {
	if len(t.spans) == 0 || key > t.highestKey() {
		return len(t.spans), false
	}
	i, _ = slices.BinarySearchFunc(t.spans, key, func(s span, key int64) int { return cmp.Compare(s.high, key) })
	return i, t.spans[i].low <= key
}

// highestKey returns the end of the last span. There must be one.
func (t *table) highestKey() int64 { return t.spans[len(t.spans)-1].high }

// timeGrain is in the unit of the creation times, so it is a millisecond for timestamps. A row that was created less
// than that after the start of a span extends it, and a later one begins a span. It is a judgement: a coarser grain
// leaves fewer spans to merge, but a late commit then more often falls inside one, where its key does not reveal it.
const timeGrain = 1000

// canExtend reports whether s, which is below key, may grow to include it.
func (t *table) canExtend(s *span, key int64) bool {
	if t.integerIDs {
		return s.exact && key-1 == s.high
	}
	return key-timeGrain < s.low
}

// joinIfAdjacent merges span i with the next one if both are exact and no id is between them.
func (t *table) joinIfAdjacent(i int) {
	if i+1 >= len(t.spans) {
		return
	}
	left, right := &t.spans[i], &t.spans[i+1]
	if left.exact && right.exact && left.high+1 == right.low {
		t.merge(i, i+1)
		t.spans[i].exact = true
	}
}

// merge replaces the spans from first to last with one that is not exact. The spans 1-2 and 4-4 become "3 rows from 1
// to 4", and only the sum of their hashes still says which three.
func (t *table) merge(first, last int) {
	merged := &t.spans[first]
	for _, s := range t.spans[first+1 : last+1] {
		merged.high = max(merged.high, s.high)
		merged.count += s.count
		merged.sum += s.sum
		merged.lastCommit = max(merged.lastCommit, s.lastCommit)
	}
	merged.exact = false
	t.spans = slices.Delete(t.spans, first+1, last+1)
}

func (s *span) include(r row, commit int64) {
	s.count++
	s.sum += r.hash
	s.lastCommit = max(s.lastCommit, commit)
}

// total returns a span that has only the count and the sum of all the spans.
func total(spans []span) (all span) {
	for _, s := range spans {
		all.count += s.count
		all.sum += s.sum
	}
	return all
}
