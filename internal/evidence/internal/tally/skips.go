package tally

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"slices"

	"github.com/outboxd/outboxd/source"
)

// skips are the skipped events of one table.
type skips struct {
	ranges [][2]int64 // the first and last of consecutive integer ids
	named  [][]byte   // other ids, in the order in which they were read
}

// AddSkipped states that events of a table were skipped or dropped. It takes only the integer ids of the set. Any other id
// needs NameSkipped, because the set has only a hash of it, which differs from the tally's.
func (c *Census) AddSkipped(name string, ids source.IDSet) {
	s := c.skipped[name]
	for first, last := range ids.Ranges() {
		s.ranges = append(s.ranges, [2]int64{first, last})
	}
	c.setSkips(name, s)
}

// NameSkipped gives the id of an event that was skipped or dropped. Call it in the order in which they were read.
func (c *Census) NameSkipped(name string, id []byte) {
	s := c.skipped[name]
	s.named = append(s.named, bytes.Clone(id))
	c.setSkips(name, s)
}

func (c *Census) setSkips(name string, s skips) {
	c.skipped[name] = s
	if t := c.tables[name]; t != nil {
		t.skips, t.cachedGone = s, nil
	}
}

// deletedSkips are skipped rows that a table lacks. Those with integer ids are sorted. Others have no key, and are in the
// order of skips.named.
type deletedSkips []row

// deletedSkips returns the table's skips without t.withheld, which has those whose rows still exist.
func (t *tableCensus) deletedSkips() (deleted deletedSkips) {
	if t.layout.integerIDs {
		for _, r := range t.skips.ranges {
			for id := max(r[0], t.spans[0].low); id <= min(r[1], t.highestKey()); id++ {
				if skipped := integerRow(id, 0); !t.withheld[skipped.hash] {
					deleted = append(deleted, skipped)
				}
			}
		}
		slices.SortFunc(deleted, func(a, b row) int { return cmp.Compare(a.key, b.key) })
		return slices.Compact(deleted)
	}

	isBinary := t.layout.table.Columns[t.layout.id].Kind == source.Bytes
	seen := map[uint64]bool{}
	for _, id := range t.skips.named {
		if digits, ok := bytes.CutPrefix(id, []byte("0x")); ok && isBinary {
			id, _ = hex.AppendDecode(nil, digits) // a wrong result matches no row
		}
		if hash := hashBytes(0, id); !t.withheld[hash] && !seen[hash] {
			seen[hash] = true
			deleted = append(deleted, row{hash: hash})
		}
	}
	return deleted
}

// deductFrom returns how many of the rows that some spans lack were not skipped. allWithin means that all of d lie
// within the keys of those spans.
//
// If a span lacks 5 rows, and 2 were skipped in it, the result is 3. If it lacks only 2, they may still be other rows: a
// recovery rebuilds the spans from the table, and so without the skipped rows that were deleted before it. The result is
// then 0 only if the hashes add up too.
func (d deletedSkips) deductFrom(lacking span, allWithin bool) int64 {
	switch skipped := int64(len(d)); {
	case lacking.count == 0:
		return 0
	case lacking.count <= skipped && d.addUpTo(lacking):
		return 0
	case lacking.count > skipped && allWithin:
		return lacking.count - skipped
	}
	return lacking.count
}

// addUpTo reports whether some of d, which has at least want.count rows, have the count and the sum of want. There are too
// many subsets to try, so it tries the last want.count rows, and every subset of the last maxSubset. If it misses a
// match, skipped rows count as gone, which is the safe side.
func (d deletedSkips) addUpTo(want span) bool {
	var sum uint64
	for _, r := range d[len(d)-int(want.count):] {
		sum += r.hash
	}
	var last []uint64
	for _, r := range d[max(0, len(d)-maxSubset):] {
		last = append(last, r.hash)
	}
	return sum == want.sum || findSubset(last, int(want.count), want.sum) != nil
}
