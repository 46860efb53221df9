package source

import (
	"iter"
	"math"
	"math/bits"
	"sort"
)

// IDWordShift turns an id into the number of its word. A word has one bit for each of 64 consecutive ids.
const IDWordShift = 6

const (
	lastBit = 1<<IDWordShift - 1
	allBits = math.MaxUint64
)

// IDBitmap is a set of ids that are not negative. It is a bitmap in which a series of equal words is stored once, so
// consecutive ids take no room, and holes take little. Ids must be added in ascending order. The zero value is empty.
type IDBitmap struct {
	blocks []block
	count  int64
}

// A block says that the words numbered first to last all have the same bits.
type block struct {
	first, last int64
	bits        uint64
}

// AddWord adds the id number<<IDWordShift + i for each bit i of word.
func (s *IDBitmap) AddWord(number int64, word uint64) { s.add(block{number, number, word}) }

// AddRange adds the ids from first to last.
func (s *IDBitmap) AddRange(first, last int64) {
	if first > last {
		return
	}
	firstWord := first >> IDWordShift
	lastWord := last >> IDWordShift
	fromFirst := uint64(allBits) << (first & lastBit)
	upToLast := uint64(allBits) >> (lastBit - last&lastBit)
	if firstWord == lastWord {
		s.AddWord(firstWord, fromFirst&upToLast)
		return
	}
	s.AddWord(firstWord, fromFirst)
	s.add(block{firstWord + 1, lastWord - 1, allBits})
	s.AddWord(lastWord, upToLast)
}

// add appends b. Its first word may be the previous block's last, with higher bits.
func (s *IDBitmap) add(b block) {
	if b.bits == 0 || b.first > b.last {
		return
	}
	s.count += (b.last - b.first + 1) * int64(bits.OnesCount64(b.bits))
	if len(s.blocks) > 0 {
		previous := &s.blocks[len(s.blocks)-1]
		switch {
		case previous.last+1 == b.first && previous.bits == b.bits:
			previous.last = b.last
			return
		case previous.first == b.last:
			previous.bits |= b.bits
			return
		}
	}
	s.blocks = append(s.blocks, b)
}

// Len returns the number of ids.
func (s *IDBitmap) Len() int64 { return s.count }

// Contains reports whether id was added.
func (s *IDBitmap) Contains(id int64) bool {
	number := id >> IDWordShift
	i := sort.Search(len(s.blocks), func(i int) bool { return s.blocks[i].last >= number })
	for ; i < len(s.blocks) && s.blocks[i].first <= number; i++ { // two blocks can share a word
		if s.blocks[i].bits>>(id&lastBit)&1 != 0 {
			return true
		}
	}
	return false
}

// Ranges yields the first and the last id of each longest series of consecutive ids, in ascending order.
func (s *IDBitmap) Ranges() iter.Seq2[int64, int64] {
	return func(yield func(first, last int64) bool) {
		first, last := int64(-1), int64(-1)
		for from, to := range s.pieces {
			if first >= 0 && from-1 != last {
				if !yield(first, last) {
					return
				}
				first = -1
			}
			if first < 0 {
				first = from
			}
			last = to
		}
		if first >= 0 {
			yield(first, last)
		}
	}
}

// pieces yields the series of consecutive ids within each word.
func (s *IDBitmap) pieces(yield func(first, last int64) bool) {
	for _, b := range s.blocks {
		for number := b.first; number <= b.last; number++ {
			for word := b.bits; word != 0; {
				start := bits.TrailingZeros64(word)
				length := bits.TrailingZeros64(^(word >> start))
				first := number<<IDWordShift + int64(start)
				if !yield(first, first+int64(length-1)) {
					return
				}
				word &= allBits << (start + length)
			}
		}
	}
}
