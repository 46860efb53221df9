package tally

import (
	"math"
	"math/bits"
	"slices"

	"github.com/outboxd/outboxd/source"
)

// maxSubset is the number of rows up to which every subset of a group is tried.
const maxSubset = 16

// A group accumulates the rows that a table has now within one span, and seeks those of them that were read: a set with
// the span's count and sum of hashes.
//
// Say that the span from 10 to 20 has counted 3 rows, and the table has the rows 10, 15, 17 and 20. Two searches exist:
//
//  1. The first rows of the listing are tried, here 10, 15 and 17. This works for any number of rows.
//  2. Every subset is tried, if there are few rows. If the hashes of 10, 15 and 20 add up to the span's sum, then those
//     were read and 17 was not.
type group struct {
	ages      // which of them are too young to have been purged
	read span // the rows that were read
	// erased has the count and the sum of those among them that were erased, and have not been added.
	erased span

	// These describe the table's rows in the span.
	count          int64
	sum            uint64 // of their hashes
	anyDoubtful    bool   // one of them has the standing Doubtful, so the tally may lack it for a known reason
	committedLater int64  // how many were committed after every row that was read
	newest         int64  // how many have keys from tableCensus.newestFrom on
	highestKept    int64  // their highest key

	// matchedAt is the result of search 1: the ordinal of the row after which count and sum equaled the span's, or 0
	// if they never did. An ordinal is a row's number in the listing of its table, from 1.
	matchedAt int64

	// These serve search 2.
	hashes   []uint64 // of the first maxSubset rows
	searched bool     // the search is done, or was found impossible
	subset   []uint64 // the hashes of the rows that were read; nil if they were not found
}

// add adds the next row of the listing that lies in the span, and performs search 1.
func (g *group) add(r row, ordinal int64, standing Standing) {
	if g.count == 0 || r.key > g.highestKept {
		g.highestKept = r.key
	}
	g.count++
	g.sum += r.hash
	if standing == Doubtful {
		g.anyDoubtful = true
	}
	if g.matches() {
		g.matchedAt = ordinal
	}
	if len(g.hashes) < maxSubset {
		g.hashes = append(g.hashes, r.hash)
	}
}

// matches reports whether the group has exactly the rows that were read, or all but the erased ones.
func (g *group) matches() bool {
	return (g.count == g.read.count && g.sum == g.read.sum) || g.lacking() == span{}
}

// lacking returns the count and the sum by which the group falls short of the rows that were read and not erased.
func (g *group) lacking() span {
	return span{count: g.read.count - g.erased.count - g.count, sum: g.read.sum - g.erased.sum - g.sum}
}

// findInSubset reports whether a row of the group was read. known is false if search 2, which the first call performs,
// does not find the rows that were read.
func (g *group) findInSubset(r row) (read, known bool) {
	canSearch := g.read.count < g.count && g.count <= maxSubset // there are rows to leave out, but not too many to try
	if !g.searched && canSearch {
		g.subset = findSubset(g.hashes, int(g.read.count), g.read.sum)
	}
	g.searched = true
	return slices.Contains(g.subset, r.hash), g.subset != nil
}

// findSubset returns a subset of hashes that has count elements and the given sum, or nil if there is none.
func findSubset(hashes []uint64, count int, sum uint64) []uint64 {
	var chosen []uint64
	for set := range uint(1) << len(hashes) { // bit i of set chooses hashes[i]
		if bits.OnesCount(set) != count {
			continue
		}
		total := uint64(0)
		chosen = chosen[:0]
		for i, h := range hashes {
			if set&(1<<i) != 0 {
				chosen = append(chosen, h)
				total += h
			}
		}
		if total == sum {
			return chosen
		}
	}
	return nil
}

// The results of Group, besides the indexes of spans.
const (
	outsideSpans = -1
	beforeTally  = -2 // outside the spans, but it may have been read before the tally began
	tooYoung     = -3 // within a span, but created after every row that was read
)

// IsSpan reports whether a result of Group is the index of a span.
func IsSpan(group int) bool { return group >= 0 }

// Group returns the group of a row of the named table: the index of its span, or one of the constants above. With the
// spans 1 to 100 and 200 to 300, row 50 is in group 0, row 250 in group 1, and row 150 in outsideSpans.
//
// Whether a row was read is known only once the whole table has been counted. A caller that cannot keep every row until
// then, for Find, notes each row's group instead, and afterwards asks Accounted once for each group.
func (c *Census) Group(name string, id []byte, traits Traits) int {
	t, r, ok := c.locate(name, id, traits)
	if !ok { // the row has no usable id
		return outsideSpans
	}
	return t.groupOf(r)
}

func (t *tableCensus) groupOf(r row) int {
	i, inside := t.search(r.key)
	// A row that was created after every row that was read is none of them, even if its id was read.
	youngerThanAllRead := t.integerIDs && t.isNewerThanAllRead(r)
	switch {
	case youngerThanAllRead && inside:
		return tooYoung
	case youngerThanAllRead:
		return outsideSpans
	case inside:
		return i
	case t.mayPredateTally(r.key) && !t.mayPredateRestart(r.key):
		return beforeTally
	}
	return outsideSpans
}

// Accounted reports whether every row of a group was read, or can be assumed to have been.
//
// Some groups cannot be checked, because rows were deleted from them or are older than the tally. Their rows are
// assumed to have been read once they are settled: none of their keys has had a commit for SettlingTime.
func (c *Census) Accounted(name string, group int) bool {
	t := c.tables[name]
	switch {
	case group == outsideSpans, group == tooYoung, t.idsMayBeReused():
		return false
	case group == beforeTally:
		return t.settled(t.floorCommit) // floorCommit is the last commit of a row with such a key
	}
	return t.groups[group].allRead() || t.explainMismatch(&t.groups[group]) == Settled
}

// allRead reports whether every row of the group was read, unless ids were used again.
func (g *group) allRead() bool {
	everyIDWasRead := g.read.exact && g.count <= g.read.count
	return g.matches() || everyIDWasRead
}

// RecentFrom returns the key at which the last rows that were read begin, given about how many are wanted. If the ids
// 1 to 1000 were read and rows is 100, that is 901. It returns math.MinInt64 if no more than rows were read. It may be
// called before any row is added to the census.
func (c *Census) RecentFrom(table *source.Table, rows int64) int64 {
	for _, g := range slices.Backward(c.ensureTable(c.layouts.of(table)).groups) {
		switch {
		case g.read.count <= rows:
			rows -= g.read.count
		case g.read.exact:
			return g.read.high - rows + 1
		default: // the span does not say which of its keys were read, so it cannot be split and is omitted
			return g.read.high + 1
		}
	}
	return math.MinInt64
}

// LacksKeys reports whether the rows that were read from the named table all have the key 0. Its one span can then
// identify them only if they are the first rows of the listing, or very few.
func (c *Census) LacksKeys(name string) bool {
	t := c.tables[name]
	return t != nil && t.table != nil && len(t.spans) > 0 && !t.hasKeys()
}

// Key returns a row's key, if the tally has one for it.
func (c *Census) Key(name string, id []byte, traits Traits) (key int64, ok bool) {
	_, r, ok := c.locate(name, id, traits)
	return r.key, ok
}

// HasNeverReadRow reports whether the group of the given row certainly has a row that was not read, which may be
// another row than the given one.
func (c *Census) HasNeverReadRow(name string, id []byte, traits Traits) bool {
	t := c.tables[name]
	group := c.Group(name, id, traits)
	if IsSpan(group) {
		return t.hasCertainSurplus(&t.groups[group])
	}

	// There are no counts to compare, so the row is examined by itself.
	found := c.Find(name, id, traits)
	if found == Reused {
		// The id was read, but the row is too young to be the one that was read. Its creation time may merely have been
		// changed, by an update or a migration. That is plausible if the witness still has its content.
		mayBeRedated := group == tooYoung && t.sameContent
		return !mayBeRedated
	}
	return found == NeverRead
}

// hasCertainSurplus reports whether the table has more rows in a span than were read there, for no innocent reason.
func (t *tableCensus) hasCertainSurplus(g *group) bool {
	if g.count <= g.read.count {
		return false
	}

	// If the table as a whole has exactly the rows that were read, updates of creation times have only moved rows from
	// one span to another.
	if t.whole.matchedAt == t.whole.count {
		return false
	}

	// The span may also have rows that the tally could not count: Doubtful ones, and those from before the tally began
	// or before its restart.
	mayPrecedeTally := t.mayPredateTally(g.read.low) || t.floorMayRise()
	return !g.anyDoubtful && !mayPrecedeTally && !t.mayPredateRestart(g.read.low)
}

// IDsMayBeReused reports whether the named table may have been emptied and filled again, as after TRUNCATE. An id that
// was read may then belong to a new row.
func (c *Census) IDsMayBeReused(name string) bool {
	t := c.tables[name]
	return t != nil && t.table != nil && t.idsMayBeReused()
}
