package tally

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"slices"
	"sort"

	"github.com/outboxd/outboxd/source"
)

// skips are the skipped events of one table.
type skips struct {
	ranges [][2]int64 // the first and last of consecutive integer ids
	named  [][]byte   // other ids, in the order in which they were read
}

// AddSkipped states that events of a table were skipped or dropped. The set has only a hash of an id that is not an
// integer, and not the tally's hash, so such an id counts only once NameSkipped has given it.
func (c *Census) AddSkipped(name string, ids source.IDSet) {
	s := c.skipped[name]
	s.ranges = append(s.ranges, integerRanges(ids)...)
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
		t.skips, t.counted = s, nil
	}
}

// integerRanges lists the integers of a set, which shows them only in its stored form; see source.IDSet.MarshalText.
func integerRanges(ids source.IDSet) (ranges [][2]int64) {
	text, _ := ids.MarshalText() // it cannot fail
	stored, _ := base64.RawStdEncoding.AppendDecode(nil, text)
	next := func() int64 {
		n, size := binary.Varint(stored)
		stored = stored[size:]
		return n
	}
	var last int64
	for range next() {
		first := last + next()
		last = first + next()
		ranges = append(ranges, [2]int64{first, last})
	}
	return ranges
}

// deletedSkips returns the skipped rows that the table lacks. Integer ids are sorted. Other rows have no key, and are in
// the order of skips.named.
func (t *tableCensus) deletedSkips() (deleted []row) {
	if t.layout.integerIDs {
		for _, r := range t.skips.ranges {
			for id := max(r[0], t.spans[0].low); id <= min(r[1], t.spans[len(t.spans)-1].high); id++ {
				if skipped := integerRow(id, 0); !t.withheld[skipped.hash] {
					deleted = append(deleted, skipped)
				}
			}
		}
		sort.Slice(deleted, func(i, j int) bool { return deleted[i].key < deleted[j].key })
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

// addUpTo reports whether the last rows, or any of the last few, have the count and the sum of want.
func addUpTo(rows []row, want span) bool {
	if want.count > int64(len(rows)) {
		return false
	}
	var sum uint64
	for _, r := range rows[len(rows)-int(want.count):] {
		sum += r.hash
	}
	var last []uint64
	for _, r := range rows[max(0, len(rows)-maxSubset):] {
		last = append(last, r.hash)
	}
	return sum == want.sum || findSubset(last, int(want.count), want.sum) != nil
}
