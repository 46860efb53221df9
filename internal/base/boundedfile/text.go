package boundedfile

import (
	"bytes"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// ByteOrderMark is what some Windows programs write at the start of a UTF-8 file.
const ByteOrderMark = "\ufeff"

// HasByteOrderMark reports whether data starts with the byte order mark of UTF-8 or UTF-16.
func HasByteOrderMark(data []byte) bool {
	return bytes.HasPrefix(data, []byte(ByteOrderMark)) || !bytes.Equal(DecodeUTF16(data), data)
}

// DecodeUTF16 converts UTF-16, as Windows PowerShell writes it, to UTF-8 without a byte order mark. It returns other
// data unchanged, even UTF-8 with a byte order mark, because that may be part of a password.
func DecodeUTF16(data []byte) []byte {
	// A password of random bytes can start like UTF-16, but ASCII characters in UTF-16 also have a NUL byte.
	if bytes.HasPrefix(data, []byte(ByteOrderMark)) || (len(data) > 2 && bytes.IndexByte(data, 0) < 0) {
		return data
	}
	units := data[:len(data)&^1] // without the single byte of a line break that a Unix tool has appended
	text, _, err := transform.Bytes(unicode.BOMOverride(transform.Nop), units)
	if err != nil || bytes.Equal(text, units) {
		return data
	}
	return text
}
