package codec

import (
	"bytes"
	"encoding/binary"
	"math"
	"slices"
	"strconv"
	"time"
)

// What was found instead of the expected number.
const (
	foundOutOfRange = "a number that is out of range"
	foundFraction   = "a number with a fraction"
	foundExcess     = "a number with more decimal places"
	foundInexact    = "an integer that it cannot hold exactly"
	foundNoNumber   = "a string that is not a number"
	foundSeconds    = "a decimal number that may count seconds; write the time as text, or as an integer in the unit of the type"
)

const (
	noPlaces       = 0 // for loadDigits: the number must be whole
	maxInt64Digits = 19
	// The time to convert a decimal is quadratic in its digits, and an exponent can ask for many.
	maxDecimalDigits = 1 << 16
)

// nonFinite holds the strings that stand for the floating-point values that JSON lacks.
var nonFinite = map[string]float64{
	"NaN":       math.Float64frombits(0x7ff8 << 48), // Java's bits; those of math.NaN differ
	"Infinity":  math.Inf(1),
	"-Infinity": math.Inf(-1),
}

// number writes a JSON number as an integer, a float or a decimal. Integers and decimals are converted digit by digit,
// never through a float64, and a number that would change is rejected.
func (e *encoder) number(typ *node, tok int) bool {
	text := e.read(tok)
	switch {
	case typ.unit != 0 && mayBeSeconds(typ, text): // only times and timestamps have a unit
		return e.fail(typ, tok, foundSeconds)
	case typ.base == kindInt, typ.base == kindLong:
		return e.integer(typ, tok, text)
	case typ.isFloat():
		return e.float(typ, tok, text)
	case typ.kind == kindDecimal:
		return e.decimal(typ, tok, text)
	}
	return e.fail(typ, tok, "")
}

// integer accepts any notation of a whole number, such as 1.0 or 1e3.
func (e *encoder) integer(typ *node, tok int, text []byte) bool {
	negative, problem := e.loadDigits(text, noPlaces, maxInt64Digits)
	if problem == foundExcess {
		problem = foundFraction
	}
	if problem != "" {
		return e.fail(typ, tok, problem)
	}

	var magnitude uint64 // 19 digits cannot overflow it
	for _, digit := range e.digits {
		magnitude = 10*magnitude + uint64(digit-'0')
	}
	v := int64(magnitude)
	limit := uint64(math.MaxInt64)
	if typ.base == kindInt {
		limit = math.MaxInt32
	}
	if negative {
		v = -v
		limit++ // the range is -2^n to 2^n-1
	}
	if magnitude > limit {
		return e.fail(typ, tok, foundOutOfRange)
	}
	if typ.kind == kindTime && !isWithinDay(v, typ.unit) {
		return e.fail(typ, tok, foundOutOfRange)
	}
	e.out = binary.AppendVarint(e.out, v)
	return true
}

// isWithinDay reports whether v units after midnight are still the same day.
func isWithinDay(v int64, unit time.Duration) bool { return v >= 0 && v < int64(24*time.Hour/unit) }

// float rounds to the nearest value. It rejects overflow, underflow to zero, and the rounding of an integer that may be
// an identifier: as a double, 9007199254740993 would become 9007199254740992.
func (e *encoder) float(typ *node, tok int, text []byte) bool {
	bits := 64
	exactBelow := float64(1 << 53) // the type holds every integer below this
	if typ.base == kindFloat {
		bits = 32
		exactBelow = 1 << 24
	}
	f, err := strconv.ParseFloat(string(text), bits)
	if err != nil {
		return e.fail(typ, tok, foundOutOfRange)
	}

	if f == 0 {
		// Tell a true zero from an underflow, such as 1e-999. Only the former has no significant digits.
		const maxDigits = 0
		if _, problem := e.loadDigits(text, noPlaces, maxDigits); problem != "" {
			return e.fail(typ, tok, foundOutOfRange)
		}
	}

	size := math.Abs(f)
	mayBeRoundedID := size >= exactBelow && size <= 1<<64 // an identifier has at most 64 bits
	if mayBeRoundedID && isIntegerLiteral(text) {
		// Producers print a large float either exactly or with the fewest digits that identify it.
		// Any other text was not a float to begin with.
		e.raw = strconv.AppendFloat(e.raw[:0], f, 'f', 0, bits)        // exactly
		e.digits = strconv.AppendFloat(e.digits[:0], f, 'f', -1, bits) // with the fewest digits
		if !bytes.Equal(text, e.raw) && !bytes.Equal(text, e.digits) {
			return e.fail(typ, tok, foundInexact)
		}
	}

	e.out = appendFloat(e.out, typ, f)
	return true
}

func appendFloat(dst []byte, typ *node, f float64) []byte {
	if typ.base == kindFloat {
		return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(f)))
	}
	return binary.LittleEndian.AppendUint64(dst, math.Float64bits(f))
}

// decimal writes the unscaled value in big-endian two's complement. As decimal(5,2), 1.28 is 128, or the bytes 00 80.
// Avro's big-decimal type declares no scale. The scale of the text is used instead, and follows the unscaled value.
func (e *encoder) decimal(typ *node, tok int, text []byte) bool {
	scale := typ.scale
	precision := min(typ.precision, maxDecimalDigits)
	isBig := typ.precision == 0
	if isBig {
		number, _ := splitNumber(text)
		textScale := int64(len(number.fraction)) - number.exponent
		if textScale < math.MinInt32 || textScale > math.MaxInt32 {
			return e.fail(typ, tok, foundOutOfRange)
		}
		scale = int(textScale)
		precision = maxDecimalDigits
	}

	negative, problem := e.loadDigits(text, scale, precision)
	if problem != "" {
		return e.fail(typ, tok, problem)
	}
	raw := e.twosComplement(negative, typ.size)
	if typ.base == kindFixed && len(raw) != typ.size {
		return e.fail(typ, tok, foundOutOfRange)
	}

	if isBig { // e.digits is no longer needed, and serves as the buffer
		e.digits = binary.AppendVarint(appendBytes(e.digits[:0], raw), int64(scale))
		raw = e.digits
	}
	e.out = appendBinary(e.out, typ, raw)
	return true
}

// twosComplement converts e.digits to the fewest big-endian bytes, but at least minSize. The result aliases e.raw.
func (e *encoder) twosComplement(negative bool, minSize int) []byte {
	size := max(len(e.digits)/2+2, minSize) // two digits fit a byte, and the sign needs room
	e.raw = slices.Grow(e.raw[:0], size)[:size]
	raw := e.raw
	clear(raw)

	// For each digit, raw becomes 10*raw + digit, or 10*raw - digit for a negative number.
	for _, digit := range e.digits {
		carry := int(digit - '0')
		if negative {
			carry = -carry
		}
		for i := size - 1; i >= 0; i-- {
			carry += 10 * int(raw[i])
			raw[i] = byte(carry)
			carry >>= 8
		}
	}

	// Drop leading bytes that only repeat the sign: 00 7F becomes 7F and FF 80 becomes 80, but 00 80 stays.
	for len(raw) > max(minSize, 1) && raw[0] == signExtension(raw[1]) {
		raw = raw[1:]
	}
	return raw
}

// signExtension returns FF if the top bit of b is set, and otherwise 00.
func signExtension(b byte) byte { return byte(int8(b) >> 7) }

// loadDigits sets e.digits to the magnitude of text × 10^places, without leading zeros. That must be a whole number of
// at most maxDigits digits; otherwise problem says what was found. With two places:
//
//	01.5    150
//	-2e1    2000, negative
//	0.00    no digits
//	1.234   foundExcess
func (e *encoder) loadDigits(text []byte, places, maxDigits int) (negative bool, problem string) {
	number, ok := splitNumber(text)
	if !ok {
		return false, foundNoNumber
	}

	// Reduce the number to its significant digits, and count the zeros that must follow them.
	e.digits = append(e.digits[:0], number.whole...)
	e.digits = append(e.digits, number.fraction...)
	significant := bytes.TrimRight(e.digits, "0")
	trimmedZeros := len(e.digits) - len(significant)
	zeros := number.exponent + int64(places-len(number.fraction)+trimmedZeros)
	e.digits = append(e.digits[:0], bytes.TrimLeft(significant, "0")...)

	switch {
	case len(e.digits) == 0:
		return false, ""
	case zeros < 0:
		return false, foundExcess
	case zeros > int64(maxDigits-len(e.digits)):
		return false, foundOutOfRange
	}
	for range zeros {
		e.digits = append(e.digits, '0')
	}
	return number.negative, ""
}

// numberParts is a decimal number as it is written. -12.50e3 has the whole 12, the fraction 50 and the exponent 3.
type numberParts struct {
	negative        bool
	whole, fraction []byte
	exponent        int64
}

// splitNumber accepts more than JSON does, such as +1 and .5, because a decimal may come as a string.
func splitNumber(text []byte) (n numberParts, ok bool) {
	n.negative, text = cutSign(text)
	n.whole, text = cutDigits(text)
	if len(text) > 0 && text[0] == '.' {
		n.fraction, text = cutDigits(text[1:])
	}
	n.exponent, ok = parseExponent(text)
	return n, ok && len(n.whole)+len(n.fraction) > 0
}

// isIntegerLiteral reports whether a JSON number has neither a point nor an exponent.
func isIntegerLiteral(number []byte) bool {
	_, rest := cutDigits(number[1:]) // the first byte is a digit or a sign
	return len(rest) == 0
}

func isNumber(text []byte) bool {
	_, ok := splitNumber(text)
	return ok
}

// parseExponent parses the end of a number: nothing, or an exponent. A huge exponent saturates.
func parseExponent(text []byte) (exponent int64, ok bool) {
	if len(text) == 0 {
		return 0, true
	}
	const maxExponent = 1 << 40 // beyond any valid number, and far from overflow
	negative, rest := cutSign(text[1:])
	digits, rest := cutDigits(rest)
	for _, digit := range digits {
		exponent = min(10*exponent+int64(digit-'0'), maxExponent)
	}
	if negative {
		exponent = -exponent
	}
	return exponent, (text[0] == 'e' || text[0] == 'E') && len(digits) > 0 && len(rest) == 0
}

func cutSign(text []byte) (negative bool, rest []byte) {
	if len(text) > 0 && (text[0] == '-' || text[0] == '+') {
		return text[0] == '-', text[1:]
	}
	return false, text
}

func cutDigits(text []byte) (digits, rest []byte) {
	n := 0
	for n < len(text) && isDigit(text[n]) {
		n++
	}
	return text[:n], text[n:]
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }
