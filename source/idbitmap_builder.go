package source

import (
	"maps"
	"slices"
)

// maxBuilderWords limits a IDBitmapBuilder to about 25 MB. That is enough for 38 million consecutive ids.
const maxBuilderWords = 600_000

// An IDBitmapBuilder makes an IDBitmap from ids that come in any order. It gives up if one is negative, or if they need
// too much memory. The zero value is empty.
type IDBitmapBuilder struct {
	words  map[int64]uint64
	number int64  // of the last id's word
	word   uint64 // its bits that words does not have yet
	gaveUp bool
	ids    *IDBitmap
}

// Add adds an id. It must not follow IDs.
func (b *IDBitmapBuilder) Add(id int64) {
	if number := id >> IDWordShift; number != b.number {
		b.flush()
		b.number = number
	}
	b.word |= 1 << (id & lastBit)
}

func (b *IDBitmapBuilder) flush() {
	b.gaveUp = b.gaveUp || b.number < 0 || len(b.words) == maxBuilderWords
	switch {
	case b.gaveUp:
		b.words = nil
	case b.words == nil:
		b.words = map[int64]uint64{b.number: b.word}
	default:
		b.words[b.number] |= b.word
	}
	b.word = 0
}

// IDs returns the result, or nil if the builder has given up.
func (b *IDBitmapBuilder) IDs() *IDBitmap {
	if b.ids != nil {
		return b.ids
	}
	if b.flush(); !b.gaveUp {
		b.ids = &IDBitmap{}
		for _, number := range slices.Sorted(maps.Keys(b.words)) {
			b.ids.AddWord(number, b.words[number])
		}
		b.words = nil
	}
	return b.ids
}
