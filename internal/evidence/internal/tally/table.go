package tally

import (
	"cmp"
	"slices"
)

// table is the tally of one table: a list of spans, and what is known about the rows that they do not cover. Commit
// times are in Unix microseconds.
//
// The ids 1, 2 and 4 make the spans 1 to 2 and 4 to 4. When 3 commits late, they join into 1 to 4. If there are too
// many spans, neighbors are merged even across such a hole. The result is no longer exact: it has only the number of
// its rows and a checksum.
type table struct {
	name string
	keying
	spans []span // sorted and disjoint

	// partial means that rows were read before this tally began. They are assumed to have keys up to floor.
	//
	// The tally begins at 09:00 with id 500, and has reached id 800 an hour (SettlingTime) later. The floor rises to
	// 800 and then stays. An id up to 800 that is in no span may have been read before 09:00; a higher one was not.
	partial     bool
	firstCommit int64 // the commit time of the first row that a partial tally counted
	floor       int64
	floorCommit int64 // the last commit time of a row with a key up to floor

	// restarted means that an id was read twice, as after TRUNCATE. The spans then begin again, and the ids up to
	// highBeforeRestart may have been read for earlier rows.
	restarted         bool
	highBeforeRestart int64

	lastCommit    int64 // of any row
	newestCreated int64 // the latest creation time of any row, or 0

	// witness is the row with the highest integer id, unless Counter.HoldWitness has kept an earlier one.
	witness Witness

	bySequence *table // the same rows by their sequence column, or nil; see addBySequence

	shared bool // a copy of the Tally refers to it too, so it must be cloned before a change
}

// A span counts the rows that were read with a key from low to high.
type span struct {
	low, high  int64
	count      int64
	sum        uint64 // of the hashes of their ids
	lastCommit int64  // of those rows
	exact      bool   // the keys are ids, and every one of them was read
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

// add counts a row whose transaction committed at the given time. It may leave some more spans than limit allows,
// so call reduce after the last row.
func (t *table) add(r row, commit int64, limit budget) {
	i, inside := t.search(r.key)
	idWasRead := inside && t.spans[i].exact
	if idWasRead && t.isNew(r, commit) { // another row has the id now
		t.restart()
		i = 0
		inside = false
	}
	if t.partial {
		t.raiseFloor(r.key, commit)
	}
	t.lastCommit = max(t.lastCommit, commit)
	t.newestCreated = max(t.newestCreated, r.created)

	switch {
	case inside && t.spans[i].exact: // the log is being read again, and the row is already counted
	case inside:
		t.spans[i].include(r, commit)
	case i > 0 && t.extends(&t.spans[i-1], r.key):
		t.spans[i-1].high = r.key
		t.spans[i-1].include(r, commit)
		t.joinIfAdjacent(i - 1)
	default:
		single := span{low: r.key, high: r.key, count: 1, sum: r.hash, lastCommit: commit, exact: t.integerIDs}
		t.spans = slices.Insert(t.spans, i, single)
		t.joinIfAdjacent(i)
		if len(t.spans) > 2*limit.narrow+limit.wide { // merging many at once is faster
			t.reduce(limit)
		}
	}
}

// search returns the index of the span that holds key, or else of the first span above it.
func (t *table) search(key int64) (i int, inside bool) {
	if n := len(t.spans); n == 0 || key > t.spans[n-1].high {
		return n, false
	}
	i, _ = slices.BinarySearchFunc(t.spans, key, func(s span, key int64) int { return cmp.Compare(s.high, key) })
	return i, t.spans[i].low <= key
}

// extends reports whether s, which is below key, may grow to include it. An id must be the next one after an exact
// span. A creation time must be less than timeGrain after the span's start.
func (t *table) extends(s *span, key int64) bool {
	if t.integerIDs {
		return s.exact && key-1 == s.high
	}
	return key-timeGrain < s.low
}

// joinIfAdjacent merges span i with the next one if no id is between them.
func (t *table) joinIfAdjacent(i int) {
	if i+1 >= len(t.spans) {
		return
	}
	left := &t.spans[i]
	right := &t.spans[i+1]
	if left.exact && right.exact && left.high+1 == right.low {
		t.merge(i)
		t.spans[i].exact = true
	}
}

// merge replaces span i and the next one with a span that is not exact.
func (t *table) merge(i int) {
	a := t.spans[i]
	b := t.spans[i+1]
	t.spans[i] = span{
		low:        a.low,
		high:       max(a.high, b.high),
		count:      a.count + b.count,
		sum:        a.sum + b.sum,
		lastCommit: max(a.lastCommit, b.lastCommit),
	}
	t.spans = slices.Delete(t.spans, i+1, i+2)
}

// settled reports whether the table's last commit is at least SettlingTime after the given one.
func (t *table) settled(lastCommit int64) bool {
	return t.lastCommit-lastCommit >= SettlingTime.Microseconds()
}
