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
