package tally

import (
	"slices"
	"sort"
)

// newestRows is how many of the rows that were read last must exist for Gone.NewestKept.
const newestRows = 100

// Gone counts the rows of a table that were read and no longer exist. It omits the skipped ones, because the manual
// advises deleting those.
type Gone struct {
	// All counts them in every span. AllExact means that the tally can show each of them.
	All      int64
	AllExact bool
	// Young counts those that follow a young row (see ages), which no clean-up by age would have deleted. YoungExact
	// means that this number is known for at least the later half of the young rows.
	Young      int64
	YoungExact bool
	// NewestKept means that none of them is among the newest rows that were read.
	NewestKept bool

	skippedAtEnd bool // the newest row that was read is gone, but only skipped rows are gone after the newest one left
}

// newestFrom returns the key at which the newest rows begin. A span that is not exact cannot be split, and so is
// included as a whole.
func newestFrom(spans []span) (key int64) {
	rows := int64(newestRows)
	for _, s := range slices.Backward(spans) {
		if s.exact && s.count > rows {
			return s.high - rows + 1
		}
		key = s.low
		if rows -= s.count; rows <= 0 {
			break
		}
	}
	return key
}

// gone returns the table's Gone. It is computed once, because the verdict on each row may ask for it.
func (t *tableCensus) gone() Gone {
	if t.counted == nil {
		t.counted = new(t.countGone())
	}
	return *t.counted
}

func (t *tableCensus) countGone() (gone Gone) {
	// Without keys, the rows of a gap fall into the one span too, and make up for deleted ones.
	if len(t.groups) == 0 || !t.hasKeys() || t.witnessPresence == replaced {
		return gone
	}
	c := goneCounter{tableCensus: t, deleted: t.deletedSkips()}
	gone.All, gone.AllExact = c.from(0), !t.restarted
	gone.Young, gone.YoungExact = c.young()
	gone.NewestKept = c.newest() == 0
	gone.skippedAtEnd = c.skippedAtEnd()
	return gone
}

// goneCounter is one call of countGone. Its methods return numbers of rows that are gone and were not skipped.
type goneCounter struct {
	*tableCensus
	deleted []row // see deletedSkips
}

// deletedIn returns the deleted skipped rows that are known to have keys from low to high.
func (c goneCounter) deletedIn(low, high int64) []row {
	if !c.layout.integerIDs {
		return nil
	}
	first := sort.Search(len(c.deleted), func(i int) bool { return c.deleted[i].key >= low })
	end := sort.Search(len(c.deleted), func(i int) bool { return c.deleted[i].key > high })
	return c.deleted[first:end]
}

// from counts them in the groups from an index on.
//
// A skipped row may be in no span, because a recovery counts only the rows that exist. So if a span lacks no more rows
// than were skipped in it, their hashes must add up too.
func (c goneCounter) from(first int) (gone int64) {
	count := func(groups []group, skipped []row, allWithin bool) int64 {
		lacking := deficit(groups)
		switch {
		case lacking.count == 0, addUpTo(skipped, lacking):
			return 0
		case allWithin && lacking.count > int64(len(skipped)):
			return lacking.count - int64(len(skipped))
		}
		return lacking.count
	}
	if !c.layout.integerIDs { // nothing shows the span of a skipped row
		return count(c.groups[first:], c.deleted, first == 0)
	}
	for i := first; i < len(c.groups); i++ {
		read := c.groups[i].read
		gone += count(c.groups[i:i+1], c.deletedIn(read.low, read.high), true)
	}
	return gone
}

// deficit returns the count and the sum of the rows that some groups lack.
func deficit(groups []group) (lacking span) {
	for i := range groups {
		if g := &groups[i]; g.count < g.read.count {
			lacking.count += g.read.count - g.count
			lacking.sum += g.read.sum - g.sum
		}
	}
	return lacking
}

// inEnd counts them among the keys from low to the end of an exact span, of which the table has kept rows.
func (c goneCounter) inEnd(g *group, low, kept int64) int64 {
	return max(0, g.read.high-low+1-kept-int64(len(c.deletedIn(low, g.read.high))))
}

// newest counts them among the newest rows.
func (c goneCounter) newest() int64 {
	i, _ := c.search(c.newestFrom)
	if g := &c.groups[i]; g.read.low < c.newestFrom {
		return c.inEnd(g, c.newestFrom, g.newest) + c.from(i+1)
	}
	return c.from(i)
}

// young returns Gone.Young and Gone.YoungExact.
//
// A clean-up is working through the span of the first young row. Suppose that it ends at 100, and that the rows from 91
// on are young. If every id of the span was read, and the table has fewer than 10 young rows there, one was deleted.
// If the span has holes, a row that it lacks may have been old.
func (c goneCounter) young() (gone int64, exact bool) {
	first := slices.IndexFunc(c.groups, func(g group) bool { return g.young > 0 })
	if first < 0 {
		return 0, false
	}
	g := &c.groups[first]
	gone = c.from(first + 1)
	if g.read.exact {
		return gone + c.inEnd(g, max(g.highestOld+1, g.lowestYoung), g.young), true
	}
	return gone, g.count >= g.read.count || g.young <= total(c.spans[first+1:]).count
}

// skippedAtEnd returns Gone.skippedAtEnd.
func (c goneCounter) skippedAtEnd() bool {
	last := len(c.groups) - 1
	for last > 0 && c.groups[last].count == 0 {
		last--
	}
	if len(c.deleted) == 0 || deficit(c.groups[last:]).count == 0 {
		return false
	}
	if c.from(last) == 0 {
		return true
	}
	// Older rows of the same span may have been purged.
	g := &c.groups[last]
	return c.integerIDs && g.count > 0 && c.inEnd(g, g.highestKept, 1)+c.from(last+1) == 0
}
