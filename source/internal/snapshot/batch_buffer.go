package snapshot

import "github.com/outboxd/outboxd/source"

// batchBuffer holds the rows of a batch, and the progress after each of them.
type batchBuffer struct {
	rows  []source.Row
	bytes int       // the sum of their sizes
	marks []rowMark // parallel to rows
	keys  []byte    // their packed sort keys, one after another
}

type rowMark struct {
	keyEnd int   // offset in keys
	read   int64 // batcher.read after the row
}

func (b *batchBuffer) add(row source.Row, key packedKey, read int64) {
	b.rows, b.bytes = append(b.rows, row), b.bytes+int(row.Size)
	b.keys = append(b.keys, key...)
	b.marks = append(b.marks, rowMark{len(b.keys), read})
}

// key returns the sort key of row i.
func (b *batchBuffer) key(i int) packedKey {
	start := 0
	if i > 0 {
		start = b.marks[i-1].keyEnd
	}
	return b.keys[start:b.marks[i].keyEnd]
}

// newAlike returns an empty buffer with space for a slightly larger batch.
func (b *batchBuffer) newAlike() *batchBuffer {
	n := len(b.rows) + len(b.rows)/16 + 1
	return &batchBuffer{rows: make([]source.Row, 0, n), marks: make([]rowMark, 0, n), keys: make([]byte, 0, len(b.keys)+len(b.keys)/8)}
}

func (b *batchBuffer) reset() {
	clear(b.rows) // they may refer to a large value
	*b = batchBuffer{rows: b.rows[:0], marks: b.marks[:0], keys: b.keys[:0]}
}
