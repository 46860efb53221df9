package debezium

import (
	"bytes"
	"encoding/binary"
	"errors"
)

// FileOffset returns the offset for a connector and topic.prefix, or nil, from Debezium
// Server's offsets file, which is a serialized java.util.HashMap of byte arrays.
func FileOffset(file []byte, name, prefix string) (offset []byte, err error) {
	const (
		hashMap = "\xac\xed\x00\x05sr\x00\x11java.util.HashMap"
		entries = "w\x08" // an 8-byte data block follows: capacity and size
	)
	_, rest, ok := bytes.Cut(file, []byte(entries))
	if !ok || !bytes.HasPrefix(file, []byte(hashMap)) || len(rest) < 8 {
		return nil, errors.New("not a Kafka Connect FileOffsetBackingStore file")
	}
	n := binary.BigEndian.Uint32(rest[4:])
	rest = rest[8:]
	for range n {
		var key, value []byte
		key, rest, ok = javaBytes(rest)
		if ok {
			value, rest, ok = javaBytes(rest)
		}
		if !ok {
			return nil, errors.New("the file is truncated or in an unsupported format")
		}
		if IsOffsetKey(key, name, prefix) && value != nil {
			return value, nil
		}
	}
	return nil, nil
}

// javaBytes consumes a byte[] or null. The first array includes the class descriptor; later ones refer to it.
func javaBytes(b []byte) (array, rest []byte, ok bool) {
	const (
		null      = "p"
		described = "ur\x00\x02[B\xac\xf3\x17\xf8\x06\x08T\xe0\x02\x00\x00xp"
		again     = "uq"
	)
	rest, ok = bytes.CutPrefix(b, []byte(null))
	if ok {
		return nil, rest, true
	}
	rest, ok = bytes.CutPrefix(b, []byte(described))
	if !ok {
		rest, ok = bytes.CutPrefix(b, []byte(again))
		if !ok || len(rest) < 4 {
			return nil, nil, false
		}
		rest = rest[4:]
	}
	if len(rest) < 4 {
		return nil, nil, false
	}
	n := uint64(binary.BigEndian.Uint32(rest))
	rest = rest[4:]
	if uint64(len(rest)) < n {
		return nil, nil, false
	}
	return rest[:n], rest[n:], true
}
