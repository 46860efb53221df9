package binlog

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"strconv"
)

// The type byte of a value. Small containers have 2-byte offsets, and large ones 4-byte offsets.
const (
	jsonSmallObject = 0x00
	jsonLargeObject = 0x01
	jsonSmallArray  = 0x02
	jsonLargeArray  = 0x03
	jsonLiteral     = 0x04
	jsonInt16       = 0x05
	jsonUint16      = 0x06
	jsonInt32       = 0x07
	jsonUint32      = 0x08
	jsonInt64       = 0x09
	jsonUint64      = 0x0a
	jsonDouble      = 0x0b
	jsonString      = 0x0c
	jsonOpaque      = 0x0f

	jsonMaxDepth = 100 // the server's own limit
)

var errJSON = errors.New("decode JSON: the document is damaged")

// appendJSON appends the text of a MySQL JSON column's value, which is a type byte and a value of that type
// (sql-common/json_binary.h).
//
// The text matches what the server prints for CAST(column AS CHAR) (Json_wrapper::to_string): keys in stored order, ",
// " and ": " as separators, and exact numbers.
func appendJSON(dst, doc []byte) ([]byte, error) {
	if len(doc) == 0 { // the server stores this for a NULL forced into a NOT NULL column
		return append(dst, "null"...), nil
	}
	p := jsonPrinter{limit: len(dst) + 8*len(doc) + 64}
	return p.value(dst, doc[0], doc[1:], 0)
}

// jsonPrinter prints one document. The offsets in a damaged one can point to the same bytes repeatedly, so the output
// is limited to about eight times the input. No valid byte expands to more than six.
type jsonPrinter struct{ limit int }

// value prints the value of the given type at the start of b.
func (p jsonPrinter) value(dst []byte, kind byte, b []byte, depth int) ([]byte, error) {
	if depth > jsonMaxDepth {
		return dst, errJSON
	}
	switch kind {
	case jsonSmallObject, jsonSmallArray:
		return p.container(dst, kind == jsonSmallObject, b, 2, depth)
	case jsonLargeObject, jsonLargeArray:
		return p.container(dst, kind == jsonLargeObject, b, 4, depth)
	case jsonString:
		text, err := jsonBytes(b)
		if err != nil {
			return dst, err
		}
		return appendJSONString(dst, text), nil
	case jsonOpaque:
		return appendJSONOpaque(dst, b)
	}
	return appendJSONScalar(dst, kind, b)
}

func appendJSONScalar(dst []byte, kind byte, b []byte) ([]byte, error) {
	size := jsonScalarSize(kind)
	if size == 0 || len(b) < size {
		return dst, errJSON
	}
	switch kind {
	case jsonLiteral:
		if int(b[0]) >= len(jsonLiterals) {
			return dst, errJSON
		}
		return append(dst, jsonLiterals[b[0]]...), nil
	case jsonInt16:
		return strconv.AppendInt(dst, int64(int16(le.Uint16(b))), 10), nil
	case jsonUint16:
		return strconv.AppendUint(dst, uint64(le.Uint16(b)), 10), nil
	case jsonInt32:
		return strconv.AppendInt(dst, int64(int32(le.Uint32(b))), 10), nil
	case jsonUint32:
		return strconv.AppendUint(dst, uint64(le.Uint32(b)), 10), nil
	case jsonInt64:
		return strconv.AppendInt(dst, int64(le.Uint64(b)), 10), nil
	case jsonUint64:
		return strconv.AppendUint(dst, le.Uint64(b), 10), nil
	}
	return appendJSONDouble(dst, math.Float64frombits(le.Uint64(b))), nil
}

// jsonScalarSize returns the size of a fixed-size scalar, and 0 for other types.
func jsonScalarSize(kind byte) int {
	if int(kind) >= len(jsonSizes) {
		return 0
	}
	return jsonSizes[kind]
}

var jsonSizes = [...]int{
	jsonLiteral: 1,
	jsonInt16:   2,
	jsonUint16:  2,
	jsonInt32:   4,
	jsonUint32:  4,
	jsonInt64:   8,
	jsonUint64:  8,
	jsonDouble:  8,
}

var jsonLiterals = [...]string{"null", "true", "false"}

// appendJSONDouble appends ".0" to a whole number, as the server does.
func appendJSONDouble(dst []byte, f float64) []byte {
	start := len(dst)
	dst = appendDouble(dst, f, wideWidth)
	for _, c := range dst[start:] {
		if c == '.' || c == 'e' {
			return dst
		}
	}
	return append(dst, ".0"...)
}

// container prints an object or array. Its counts and offsets have the given width, 2 or 4 bytes, and the offsets are
// relative to b. It consists of:
//
//	the number of elements
//	its size in bytes
//	in an object, a key entry for each element: an offset and a 2-byte length
//	a value entry for each element: a type byte, and an offset or a small scalar
//	the keys and values that the offsets point to
func (p jsonPrinter) container(dst []byte, object bool, b []byte, width, depth int) ([]byte, error) {
	if len(b) < 2*width {
		return dst, errJSON
	}
	count := jsonUint(b, width)
	size := jsonUint(b[width:], width)

	keyEntrySize := width + 2
	valueEntrySize := 1 + width
	keyEntries := 2 * width // this and valueEntries are offsets in b
	valueEntries := keyEntries
	opener := byte('[')
	closer := byte(']')
	if object {
		valueEntries += count * keyEntrySize
		opener = '{'
		closer = '}'
	}
	entriesFit := count >= 0 && valueEntries+count*valueEntrySize <= size
	if !entriesFit || size > len(b) {
		return dst, errJSON
	}
	b = b[:size]

	dst = append(dst, opener)
	for i := range count {
		if i > 0 {
			dst = append(dst, ',', ' ')
		}
		if len(dst) > p.limit {
			return dst, errJSON
		}
		var err error
		if object {
			dst, err = appendJSONKey(dst, b, b[keyEntries+i*keyEntrySize:], width)
			if err != nil {
				return dst, err
			}
		}
		dst, err = p.entry(dst, b, b[valueEntries+i*valueEntrySize:], width, depth)
		if err != nil {
			return dst, err
		}
	}
	return append(dst, closer), nil
}

// appendJSONKey prints the key that a key entry of object b points to.
func appendJSONKey(dst, b, entry []byte, width int) ([]byte, error) {
	at := jsonUint(entry, width)
	length := int(le.Uint16(entry[width:]))
	if at < 0 || at+length > len(b) {
		return dst, errJSON
	}
	return append(appendJSONString(dst, b[at:at+length]), ':', ' '), nil
}

// entry prints the value of a value entry of container b. A scalar that fits is stored in place of the offset.
func (p jsonPrinter) entry(dst, b, entry []byte, width, depth int) ([]byte, error) {
	kind := entry[0]
	if size := jsonScalarSize(kind); size > 0 && size <= width {
		return appendJSONScalar(dst, kind, entry[1:1+width])
	}
	at := jsonUint(entry[1:], width)
	if at <= 0 || at >= len(b) {
		return dst, errJSON
	}
	return p.value(dst, kind, b[at:], depth+1)
}

func jsonUint(b []byte, width int) int {
	if width == 2 {
		return int(le.Uint16(b))
	}
	return int(le.Uint32(b))
}

// jsonBytes returns the content of a string or opaque value, which follows its length in groups of 7 bits.
func jsonBytes(b []byte) ([]byte, error) {
	length, n := binary.Uvarint(b)
	if n <= 0 || n > binary.MaxVarintLen32 || length > uint64(len(b)-n) {
		return nil, errJSON
	}
	return b[n : n+int(length)], nil
}

// appendJSONString quotes text as the server does, escaping only quotes, backslashes and control characters.
func appendJSONString(dst, text []byte) []byte {
	dst = append(dst, '"')
	for {
		n := unescapedPrefix(text)
		dst = append(dst, text[:n]...)
		if n == len(text) {
			return append(dst, '"')
		}
		c := text[n]
		text = text[n+1:]
		switch c {
		case '"', '\\':
			dst = append(dst, '\\', c)
		case '\b':
			dst = append(dst, '\\', 'b')
		case '\f':
			dst = append(dst, '\\', 'f')
		case '\n':
			dst = append(dst, '\\', 'n')
		case '\r':
			dst = append(dst, '\\', 'r')
		case '\t':
			dst = append(dst, '\\', 't')
		default:
			dst = append(dst, '\\', 'u', '0', '0', hexDigits[c>>4], hexDigits[c&15])
		}
	}
}

// unescapedPrefix returns the number of leading bytes that need no escaping.
//
// It tests eight bytes at a time (H. S. Warren, "Hacker's Delight", 6-1). Subtracting n from each byte of a word sets
// the high bit of those that are less than n, and &^ clears it where it was set before. A byte equals c if it is less
// than 1 after an XOR with c. A borrow can misreport the bytes after the first match, so this is used only to skip
// words without any.
func unescapedPrefix(text []byte) int {
	const ones, highs = 0x0101010101010101, 0x8080808080808080
	i := 0
	for ; i+8 <= len(text); i += 8 {
		word := le.Uint64(text[i:])
		quote := word ^ ones*'"'
		backslash := word ^ ones*'\\'

		controls := (word - ones*0x20) &^ word
		quotes := (quote - ones) &^ quote
		backslashes := (backslash - ones) &^ backslash
		if (controls|quotes|backslashes)&highs != 0 {
			break
		}
	}

	for ; i < len(text); i++ {
		if needsEscape(text[i]) {
			break
		}
	}
	return i
}

func needsEscape(c byte) bool { return c < 0x20 || c == '"' || c == '\\' }

const hexDigits = "0123456789abcdef"

// appendJSONOpaque prints a value of an SQL type that has no JSON counterpart. It is a column type byte, a length and
// the data. The data of a DECIMAL begins with its precision and scale.
func appendJSONOpaque(dst, b []byte) ([]byte, error) {
	if len(b) < 2 {
		return dst, errJSON
	}
	data, err := jsonBytes(b[1:])
	if err != nil {
		return dst, err
	}
	switch kind := b[0]; kind {
	case TypeNewDecimal:
		if len(data) < 2 {
			return dst, errJSON
		}
		return appendDecimal(dst, data[2:], int(data[0]), int(data[1]))
	case TypeDate, TypeTime, TypeDatetime, TypeTimestamp:
		if len(data) != 8 {
			return dst, errJSON
		}
		return append(appendPackedTemporal(append(dst, '"'), kind, int64(le.Uint64(data))), '"'), nil
	default:
		dst = fmt.Appendf(dst, `"base64:type%d:`, kind)
		return append(base64.StdEncoding.AppendEncode(dst, data), '"'), nil
	}
}

// appendPackedTemporal prints a date or time inside a document. The low 24 bits of v are microseconds, and the others
// are the bit fields that appendPackedDatetime describes.
func appendPackedTemporal(dst []byte, kind byte, v int64) []byte {
	switch kind {
	case TypeTime:
		return appendPackedTime(dst, v)
	case TypeDate:
		// Drop the microseconds and the 17 bits of the time. That leaves year*13 + month, and 5 bits for the day.
		ymd := uint64(v) >> 24 >> 17
		return appendDate(dst, uint32(ymd>>5/13), uint32(ymd>>5%13), uint32(ymd&31))
	}
	const fractionDigits = 6
	return appendPackedDatetime(dst, uint64(v)>>24, uint32(v&(1<<24-1)), fractionDigits)
}
