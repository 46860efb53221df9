package tally

import (
	"slices"
	"sort"
)

// Gone counts the rows of a table that were read and no longer exist. A recovery tells from it whether the application
// deletes rows, in which case it may have deleted unpublished ones too. Skipped rows do not count, because the manual
// advises deleting those, and nor do erased ones.
//
// A row is young if it was created well after the purge cutoff, or if there is no cutoff. Say that the rows 1 to 1000 were
// read, and row 700 was skipped. Purging has deleted 1 to 400, and those from 501 on are young. Somebody has deleted 600
// and 700. Then:
//
//	All         401    1 to 400, and 600
//	Young       1      600
//	NewestKept  true   901 to 1000 exist
type Gone struct {
	All      int64
	AllExact bool // the spans count every row that was read, which they do not after a restart
	// Young counts the gone rows with higher keys than a young row, which no clean-up by age would have deleted.
	// YoungExact means that Young covers enough of the young rows to be relied on; see amongYoung.
	Young      int64
	YoungExact bool
	// NewestKept means that no gone row is among the newestRows.
	NewestKept bool

	endIsExcused bool // the table lacks its last rows, but they were all skipped or erased, so that is no sign of a loss
}

// newestRows is how many of the last rows must all exist for Gone.NewestKept. A deletion among them may be a habit
// that has just begun, and stops an automatic recovery. One before them may pass as a single case. The number is a
// choice: a larger one notices the deletion of rarer types of events, but lets more single erasures stop a recovery.
const newestRows = 100

// firstOfNewest returns the key at which the newestRows begin. A span that is not exact cannot be split, and so is
// included as a whole.
func firstOfNewest(spans []span) (key int64) {
	wanted := int64(newestRows)
	for _, s := range slices.Backward(spans) {
		if s.exact && s.count > wanted {
			return s.high - wanted + 1
		}
		key = s.low
		if wanted -= s.count; wanted <= 0 {
			break
		}
	}
	return key
}

// gone caches its result, because the verdict on each row may ask for it.
func (t *tableCensus) gone() Gone {
	// The counts show nothing if other rows can make up for deleted ones. Without keys, the rows of a gap do that,
	// because they fall into the one span too. So do the new rows of a table that was emptied.
	if len(t.groups) == 0 || !t.hasKeys() || t.witnessPresence == replaced {
		return Gone{}
	}
	if t.cachedGone == nil {
		c := goneCounter{tableCensus: t, skipped: t.deletedSkips()}
		gone := Gone{All: c.fromSpan(0), AllExact: !t.restarted, NewestKept: c.amongNewest() == 0, endIsExcused: c.isEndExcused()}
		gone.Young, gone.YoungExact = c.amongYoung()
		t.cachedGone = &gone
	}
	return *t.cachedGone
}

// goneCounter counts, in parts of a table, the rows that are gone and were neither skipped nor erased.
type goneCounter struct {
	*tableCensus
	skipped deletedSkips
}

// fromSpan counts the gone rows in the span with the given index and in all later ones.
func (c goneCounter) fromSpan(first int) (gone int64) {
	if !c.layout.integerIDs { // nothing shows the span of a skipped row, so the spans are judged together
		wholeTable := first == 0
		return c.skipped.deductFrom(deficit(c.groups[first:]), wholeTable)
	}
	for i := first; i < len(c.groups); i++ {
		read := c.groups[i].read
		const allWithinSpan = true
		gone += c.skippedBetween(read.low, read.high).deductFrom(deficit(c.groups[i:i+1]), allWithinSpan)
	}
	return gone
}

// fromID counts the gone rows from an id to the end of its span. kept is how many of those ids the table has. If it has 7
// of the ids 91 to 100, and the deleted row 95 was skipped, the result is 2. For an inexact span, it is an upper bound.
func (c goneCounter) fromID(id int64, g *group, kept int64) int64 {
	read := g.read.high - id + 1
	skipped := int64(len(c.skippedBetween(id, g.read.high)))
	return max(0, read-kept-skipped-c.erased.between(id, g.read.high))
}

func (c goneCounter) amongNewest() int64 {
	i, _ := c.search(c.newestFrom)
	if g := &c.groups[i]; g.read.low < c.newestFrom { // the newestRows begin within this span
		return c.fromID(c.newestFrom, g, g.newest) + c.fromSpan(i+1)
	}
	return c.fromSpan(i)
}

// amongYoung counts whatever the spans after the first young row lack. That row's own span is the one that a clean-up is
// working through. If it is exact, its ids show which rows are gone. Otherwise a row that it lacks may have been old, and
// the span is not counted. The result then passes for exact if the later spans have at least half of the young rows. Half
// is a choice: with that many, a habit of deleting would show there too. With fewer, a recovery cannot rule one out.
func (c goneCounter) amongYoung() (gone int64, exact bool) {
	first := slices.IndexFunc(c.groups, func(g group) bool { return g.young > 0 })
	if first < 0 {
		return 0, false
	}
	g := &c.groups[first]
	gone = c.fromSpan(first + 1)
	if g.read.exact {
		youngFrom := max(g.highestOld+1, g.lowestYoung) // an old row may have a higher id than a young one
		return gone + c.fromID(youngFrom, g, g.young), true
	}
	lacksNothing := g.lacking().count <= 0
	laterSpansHaveHalf := total(c.spans[first+1:]).count >= g.young
	return gone, lacksNothing || laterSpansHaveHalf
}

// isEndExcused is true if the rows 1 to 100 were read, the table ends at 98, and 99 and 100 were skipped or erased.
func (c goneCounter) isEndExcused() bool {
	last := len(c.groups) - 1 // the last span that still has a row, or else the first
	for last > 0 && c.groups[last].count == 0 {
		last--
	}
	if !c.newestIsErased() && (len(c.skipped) == 0 || deficit(c.groups[last:]).count == 0) {
		return false
	}
	if c.fromSpan(last) == 0 {
		return true
	}
	// Older rows of that span may have been purged, so count only from its highest row on. That needs integer keys,
	// which may be sequence numbers. layout.integerIDs, in contrast, is about the id column, by which skips are known.
	g := &c.groups[last]
	return c.integerIDs && g.count > 0 && c.fromID(g.highestKept, g, 1)+c.fromSpan(last+1) == 0
}

// skippedBetween returns the deleted skipped rows that are known to have keys from low to high.
func (c goneCounter) skippedBetween(low, high int64) deletedSkips {
	if !c.layout.integerIDs {
		return nil
	}
	first := sort.Search(len(c.skipped), func(i int) bool { return c.skipped[i].key >= low })
	end := sort.Search(len(c.skipped), func(i int) bool { return c.skipped[i].key > high })
	return c.skipped[first:end]
}

// deficit returns the count and the sum of the rows that some groups lack.
func deficit(groups []group) (lacking span) {
	for i := range groups {
		if own := groups[i].lacking(); own.count > 0 {
			lacking.count += own.count
			lacking.sum += own.sum
		}
	}
	return lacking
}
