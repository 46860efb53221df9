package compare

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"math/bits"
	"math/rand/v2"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// A digest stands for a key and a value. It is only compared with those of the same topic and id, so 64 bits suffice.
// It means nothing to another process.
type digest int64

var (
	digestSeed = maphash.MakeSeed()
	mixKeys    = [2]uint64{rand.Uint64(), rand.Uint64()}
)

// These keep the hashes of different types apart.
const (
	tagNil = iota
	tagBytes
	tagWord
	tagNumber
	tagJSONString
	tagArray
	tagObject
)

// maxDepth bounds the recursion. JSON that is nested more deeply is compared byte for byte.
const maxDepth = 1000

// A digester computes digests in one pass, without allocating.
//
// A value that is a JSON object, array or string is hashed as data, because databases and Debezium rewrite JSON.
// Spacing, escapes, the order of members and the notation of numbers do not count: 100, 100.0 and 1e2 are equal, but no
// digit is rounded away. The same goes for an object or array inside a string, which is how Kafka Connect writes a
// payload that it does not expand. Keys and all other values, such as the text 1.10, are hashed as bytes.
//
// The methods that are named after a part of JSON's grammar hash the part that begins at text[i]. They also return the
// index after it, or invalid.
type digester struct {
	scratch []byte // a stack of unescaped strings and digits

	onlyBytes bool // Options.OnlyBytes

	// These serve lenientDigest.
	lenient       bool
	ignored       uint64
	untypedArrays int // how many arrays had no schema
}

const invalid = -1

func (d *digester) digest(key, value []byte) digest {
	if !d.onlyBytes {
		if hash, isJSON := d.document(value, 0); isJSON {
			return digest(mix(hashBytes(key), hash))
		}
	}
	return digest(HashOfBytes(key, value))
}

// HashOfBytes returns the hash by which a key and a value are compared byte for byte.
func HashOfBytes(key, value []byte) uint64 { return mix(hashBytes(key), hashBytes(value)) }

// hashBytes distinguishes nil from empty.
func hashBytes(b []byte) uint64 {
	if b == nil {
		return mix(tagNil, 0)
	}
	return mix(tagBytes, maphash.Bytes(digestSeed, b))
}

// mix combines two hashes, in that order, by folding a product as wyhash does.
func mix(a, b uint64) uint64 {
	high, low := bits.Mul64(a^mixKeys[0], b^mixKeys[1])
	return high ^ low
}

func (d *digester) document(text []byte, depth int) (hash uint64, isJSON bool) {
	first, i := nextToken(text, 0)
	if first != '{' && first != '[' && first != '"' {
		return 0, false
	}
	hash, i = d.value(text, i, depth)
	if i == invalid {
		return 0, false
	}
	_, i = nextToken(text, i)
	return hash, i == len(text)
}

// nextToken skips spacing, and returns the next byte with its index. At the end, it returns 0 and len(text).
func nextToken(text []byte, i int) (byte, int) {
	for ; i < len(text); i++ {
		if c := text[i]; c > ' ' || c != ' ' && c != '\n' && c != '\t' && c != '\r' {
			return c, i
		}
	}
	return 0, i
}

func (d *digester) value(text []byte, i, depth int) (uint64, int) {
	first, i := nextToken(text, i)
	switch first {
	case '"':
		return d.string(text, i, depth)
	case '{':
		return d.object(text, i, depth+1)
	case '[':
		return d.array(text, i, depth+1)
	case 't':
		return word(text, i, "true")
	case 'f':
		return word(text, i, "false")
	case 'n':
		return word(text, i, "null")
	}
	if d.lenient {
		return d.roundedNumber(text, i)
	}
	return d.number(text, i)
}

func word(text []byte, i int, want string) (uint64, int) {
	end := i + len(want)
	if end > len(text) || string(text[i:end]) != want {
		return 0, invalid
	}
	return mix(tagWord, uint64(want[0])), end
}

// object adds up the hashes of the members, so that their order does not count.
func (d *digester) object(text []byte, i, depth int) (uint64, int) {
	var sum, name, value uint64
	next, i := nextToken(text, i+1)
	if next == '}' {
		return mix(tagObject, sum), i + 1
	}
	for next == '"' && depth <= maxDepth {
		if name, i = d.string(text, i, maxDepth); i == invalid { // at that depth, a name is never taken for JSON
			break
		}
		if next, i = nextToken(text, i); next != ':' {
			break
		}
		if value, i = d.value(text, i+1, depth); i == invalid {
			break
		}
		if d.lenient && (value == nullHash || value == emptyArrayHash) {
			d.ignored += mix(name, value)
		} else {
			sum += mix(name, value)
		}

		if next, i = nextToken(text, i); next == '}' {
			return mix(tagObject, sum), i + 1
		}
		if next != ',' {
			break
		}
		next, i = nextToken(text, i+1)
	}
	return 0, invalid
}

func (d *digester) array(text []byte, i, depth int) (uint64, int) {
	hash := emptyArrayHash
	var types uint
	next, i := nextToken(text, i+1)
	if next == ']' {
		return hash, i + 1
	}
	for depth <= maxDepth {
		element, end := d.value(text, i, depth)
		if end == invalid {
			break
		}
		hash = mix(hash, element)
		if d.lenient {
			types |= schemaTypeOf(text[i:end], element)
		}

		if next, i = nextToken(text, end); next == ']' {
			if d.lenient && bits.OnesCount(types) != 1 {
				d.untypedArrays++
			}
			return hash, i + 1
		}
		if next != ',' {
			break
		}
		i++
	}
	return 0, invalid
}

func (d *digester) string(text []byte, i, depth int) (uint64, int) {
	end := skipPlain(text, i+1)
	content := text[i+1 : end]
	base := len(d.scratch)
	if end < len(text) && text[end] == '\\' {
		end = d.pushUnescaped(text, i+1)
		content = d.scratch[base:]
	}
	if end == invalid || end == len(text) || text[end] != '"' {
		d.scratch = d.scratch[:base]
		return 0, invalid
	}

	var hash uint64
	isJSON := false
	if depth < maxDepth && len(content) > 0 && (content[0] == '{' || content[0] == '[') {
		before := d.untypedArrays
		hash, isJSON = d.document(content, depth)
		if d.lenient && (d.untypedArrays > before || hash == emptyArrayHash) { // Debezium cannot expand it
			d.ignored++
		} else {
			hash = mix(tagJSONString, hash)
		}
	}
	if !isJSON {
		hash = maphash.Bytes(digestSeed, content)
	}
	d.scratch = d.scratch[:base]
	return hash, end + 1
}

// skipPlain returns the index of the next quote, backslash or control character, or len(text).
func skipPlain(text []byte, i int) int {
	// Of eight bytes at once, a subtraction sets the high bit of the first that is below what is subtracted from it.
	const ones, highs = 0x0101010101010101, 0x8080808080808080
	for ; i+8 <= len(text); i += 8 {
		w := binary.LittleEndian.Uint64(text[i:])
		if found := ((w ^ '"'*ones - ones) | (w ^ '\\'*ones - ones) | (w - ' '*ones)) &^ w & highs; found != 0 {
			return i + bits.TrailingZeros64(found)/8
		}
	}
	for i < len(text) && text[i] != '"' && text[i] != '\\' && text[i] >= ' ' {
		i++
	}
	return i
}

// pushUnescaped appends a string's content to d.scratch, and returns where it ends, or invalid. An unpaired surrogate
// is invalid, because it has no UTF-8.
func (d *digester) pushUnescaped(text []byte, i int) int {
	for {
		end := skipPlain(text, i)
		d.scratch = append(d.scratch, text[i:end]...)
		if end+1 >= len(text) || text[end] != '\\' {
			return end
		}
		if n := strings.IndexByte(`"\/bfnrt`, text[end+1]); n >= 0 {
			d.scratch = append(d.scratch, "\"\\/\b\f\n\r\t"[n])
			i = end + 2
			continue
		}
		r := codeUnit(text, end)
		i = end + len(`\u0000`)
		if utf16.IsSurrogate(r) {
			if r = utf16.DecodeRune(r, codeUnit(text, i)); r == utf8.RuneError {
				return invalid
			}
			i += len(`\u0000`)
		}
		if r == invalid {
			return invalid
		}
		d.scratch = utf8.AppendRune(d.scratch, r)
	}
}

// codeUnit returns the value of an escape such as \u00fc, or invalid.
func codeUnit(text []byte, i int) rune {
	if i+len(`\u0000`) > len(text) || text[i] != '\\' || text[i+1] != 'u' {
		return invalid
	}
	unit, err := strconv.ParseUint(string(text[i+2:i+6]), 16, 16)
	if err != nil {
		return invalid
	}
	return rune(unit)
}

// number hashes the sign, the digits without zeros at either end, and the power of ten: -10.50 is -, 105 and -1.
func (d *digester) number(text []byte, i int) (uint64, int) {
	var sign uint64
	if i < len(text) && text[i] == '-' {
		sign = 1
		i++
	}
	end := skipDigits(text, i)
	digits := text[i:end]
	if len(digits) == 0 || len(digits) > 1 && digits[0] == '0' {
		return 0, invalid
	}

	var exponent int64
	if end < len(text) && text[end] == '.' {
		i, end = end+1, skipDigits(text, end+1)
		if i == end {
			return 0, invalid
		}
		base := len(d.scratch)
		joined := append(append(d.scratch, digits...), text[i:end]...)
		d.scratch, digits = joined[:base], joined[base:]
		exponent = int64(i - end)
	}
	if end+1 < len(text) && (text[end] == 'e' || text[end] == 'E') {
		i, end = end+1, skipDigits(text, end+2) // ParseInt checks the sign or first digit
		power, err := strconv.ParseInt(string(text[i:end]), 10, 32)
		if err != nil {
			return 0, invalid
		}
		exponent += power
	}

	significant := bytes.TrimRight(digits, "0")
	if len(significant) == 0 {
		return mix(tagNumber, 0), end
	}
	exponent += int64(len(digits) - len(significant))
	hash := maphash.Bytes(digestSeed, bytes.TrimLeft(significant, "0"))
	return mix(mix(tagNumber, hash), uint64(exponent)<<1|sign), end
}

func skipDigits(text []byte, i int) int {
	for i < len(text) && '0' <= text[i] && text[i] <= '9' {
		i++
	}
	return i
}
