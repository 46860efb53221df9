package snapshot

import "encoding/binary"

// packedKey is a sort key in one piece of memory: each value follows its length. Every row has a sort key, but few
// become part of a position, so the others should cost no allocation.
type packedKey []byte

// appendPacked appends the packed form of values to k.
func appendPacked(k packedKey, values [][]byte) packedKey {
	for _, v := range values {
		k = append(binary.AppendUvarint(k, uint64(len(v))), v...)
	}
	return k
}

func (k packedKey) values() (values []string) {
	for len(k) > 0 {
		length, n := binary.Uvarint(k)
		end := n + int(length)
		values, k = append(values, string(k[n:end])), k[end:]
	}
	return values
}

// rowMarks records the progress after each row of a batch.
type rowMarks struct {
	keys  []byte // the packed sort keys, one after another
	marks []rowMark
}

type rowMark struct {
	keyEnd int   // offset in keys
	read   int64 // batcher.read after the row
}

func (m *rowMarks) add(key packedKey, read int64) {
	m.keys = append(m.keys, key...)
	m.marks = append(m.marks, rowMark{len(m.keys), read})
}

// key returns the sort key of row i.
func (m *rowMarks) key(i int) packedKey {
	start := 0
	if i > 0 {
		start = m.marks[i-1].keyEnd
	}
	return m.keys[start:m.marks[i].keyEnd]
}
