package boundedfile

import (
	"bytes"
	"encoding/binary"
	"unicode/utf16"
)

// ByteOrderMark is what some Windows programs write at the start of a UTF-8 file.
const ByteOrderMark = "\ufeff"

// utf16Order returns the byte order of UTF-16 text that starts with a byte order mark, or nil for other data.
// A password of random bytes can start with the same two bytes, but ASCII characters in UTF-16 also have a NUL byte.
func utf16Order(data []byte) binary.ByteOrder {
	switch {
	case len(data) > 2 && bytes.IndexByte(data, 0) < 0:
		return nil
	case bytes.HasPrefix(data, []byte{0xff, 0xfe}):
		return binary.LittleEndian
	case bytes.HasPrefix(data, []byte{0xfe, 0xff}):
		return binary.BigEndian
	}
	return nil
}

// HasByteOrderMark reports whether data starts with the byte order mark of UTF-8 or UTF-16.
func HasByteOrderMark(data []byte) bool {
	return bytes.HasPrefix(data, []byte(ByteOrderMark)) || utf16Order(data) != nil
}

// DecodeUTF16 converts UTF-16, as Windows PowerShell writes it, to UTF-8 without a byte order mark.
// It returns other data unchanged.
func DecodeUTF16(data []byte) []byte {
	order := utf16Order(data)
	if order == nil {
		return data
	}
	units := make([]uint16, len(data)/2)
	for i := range units {
		units[i] = order.Uint16(data[2*i:])
	}
	return []byte(string(utf16.Decode(units[1:]))) // the first unit is the byte order mark
}
