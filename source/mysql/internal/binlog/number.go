package binlog

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strconv"
)

// The server prints floating-point numbers with my_gcvt (strings/dtoa.cc). It uses the shortest digits that round-trip,
// at most six for a FLOAT. It uses plain notation if the decimal point is near those digits and the result fits the
// width, and otherwise an exponent, which fits every width.
const (
	floatDigits      = 6  // FLT_DIG
	maxPlainExponent = 15 // MAX_DECPT_FOR_F_FORMAT: the largest distance from the first digit to the point

	floatWidth  = 12 // MySQL's CAST of a FLOAT (MAX_FLOAT_STR_LENGTH)
	doubleWidth = 24 // MySQL's CAST of a DOUBLE (MAX_DOUBLE_STR_LENGTH)
	wideWidth   = 34 // fits any plain notation: JSON (MY_GCVT_MAX_FIELD_WIDTH), and everything in MariaDB
)

// floatingWidth returns the maximum length of a FLOAT's or DOUBLE's text.
func floatingWidth(kind byte, mariadb bool) int {
	switch {
	case mariadb:
		return wideWidth
	case kind == TypeFloat:
		return floatWidth
	}
	return doubleWidth
}

// shortest, given as a number of digits, asks for the fewest digits that parse back to the same value, as in strconv.
const shortest = -1

// appendDouble formats f as the server formats a DOUBLE within width characters.
func appendDouble(dst []byte, f float64, width int) []byte {
	return appendFloating(dst, f, shortest, width)
}

// appendFloat formats f as the server formats a FLOAT, with at most six digits.
func appendFloat(dst []byte, f float32, width int) []byte {
	return appendFloating(dst, float64(f), floatDigits, width)
}

func appendFloating(dst []byte, f float64, maxDigits, width int) []byte {
	if math.Signbit(f) {
		dst = append(dst, '-')
		f = -f
		if f != 0 {
			width--
		}
	}
	if f == 0 {
		return append(dst, '0')
	}
	var buf [32]byte
	digits, point := significantDigits(buf[:0], f, maxDigits)
	if usePlainNotation(len(digits), point, width) {
		return appendPlain(dst, digits, point)
	}
	dst = append(dst, digits[0])
	if len(digits) > 1 {
		dst = append(append(dst, '.'), digits[1:]...)
	}
	return strconv.AppendInt(append(dst, 'e'), int64(point-1), 10)
}

// appendFixed formats f with a fixed number of fractional digits. Like my_fcvt, it prints zeros instead of digits
// beyond f's precision.
func appendFixed(dst []byte, f float64, digits int) []byte {
	start := len(dst)
	dst = strconv.AppendFloat(dst, f, 'f', shortest, 64)
	_, fraction, hasPoint := bytes.Cut(dst[start:], []byte{'.'})
	if len(fraction) > digits { // format it again, rounded
		return strconv.AppendFloat(dst[:start], f, 'f', digits, 64)
	}
	if !hasPoint && digits > 0 {
		dst = append(dst, '.')
	}
	return appendZeros(dst, digits-len(fraction))
}

func appendZeros(dst []byte, n int) []byte {
	for range n {
		dst = append(dst, '0')
	}
	return dst
}

// significantDigits returns at most maxDigits digits of f without trailing zeros; maxDigits may be shortest. point is
// the number of digits before the decimal point: 12.5 is "125" and 2, and 0.05 is "5" and -1.
func significantDigits(buf []byte, f float64, maxDigits int) (digits []byte, point int) {
	precision := max(maxDigits-1, shortest)                 // strconv counts only the digits after the first
	text := strconv.AppendFloat(buf, f, 'e', precision, 64) // d.ddde±dd, or de±dd
	mantissa, exponentText, _ := bytes.Cut(text, []byte{'e'})
	exponent, _ := strconv.Atoi(string(exponentText))
	fraction := bytes.TrimRight(mantissa[min(2, len(mantissa)):], "0") // what follows "d.", if anything
	return append(mantissa[:1], fraction...), exponent + 1
}

// usePlainNotation reports whether my_gcvt would omit the exponent.
func usePlainNotation(digits, point, width int) bool {
	tooSmall := point <= -maxPlainExponent
	tooLarge := point > maxPlainExponent && digits <= point // a number with a fraction is never too large
	if tooSmall || tooLarge {
		return false
	}
	return plainLength(digits, point) <= width
}

// plainLength returns the length of the result of appendPlain.
func plainLength(digits, point int) int {
	switch {
	case point <= 0: // 0.00ddd
		return 2 - point + digits
	case point < digits: // dd.ddd
		return digits + 1
	}
	return point // ddd00
}

func appendPlain(dst, digits []byte, point int) []byte {
	switch {
	case point <= 0:
		dst = append(dst, '0', '.')
		return append(appendZeros(dst, -point), digits...)
	case len(digits) <= point:
		return appendZeros(append(dst, digits...), point-len(digits))
	}
	dst = append(dst, digits[:point]...)
	return append(append(dst, '.'), digits[point:]...)
}

// appendDigits appends v, padded with zeros to n digits.
func appendDigits(dst []byte, v uint32, n int) []byte {
	var buf [10]byte
	for i := n - 1; i >= 0; i-- {
		buf[i] = byte('0' + v%10)
		v /= 10
	}
	return append(dst, buf[:n]...)
}

// decimalBytes is the number of bytes that hold 0 to 9 decimal digits.
var decimalBytes = [...]int{0, 1, 1, 2, 2, 3, 3, 4, 4, 4}

// decimalSize returns the encoded length of a DECIMAL(precision, scale) (decimal_bin_size in strings/decimal.cc).
func decimalSize(precision, scale int) int {
	whole := precision - scale
	return whole/9*4 + decimalBytes[whole%9] + scale/9*4 + decimalBytes[scale%9]
}

// appendDecimal formats a DECIMAL from its binary form (decimal2bin in strings/decimal.cc).
//
// It is stored in groups of nine digits, each a big-endian number of four bytes. The groups are counted from the
// decimal point, so the first and the last may have fewer digits, and then take fewer bytes. DECIMAL(14,4) stores
// 1234567890.1234 as 1, 234567890 and 1234, in 1, 4 and 2 bytes.
//
// The first bit is inverted, so that it is set for a positive number. In a negative one, all bits are then inverted.
func appendDecimal(dst, data []byte, precision, scale int) ([]byte, error) {
	validType := precision > 0 && 0 <= scale && scale <= precision
	if !validType || len(data) < decimalSize(precision, scale) {
		return dst, fmt.Errorf("decode DECIMAL(%d,%d): %d bytes", precision, scale, len(data))
	}

	var invert byte // applies to every byte
	if data[0]&0x80 == 0 {
		invert = 0xff
		dst = append(dst, '-')
	}
	flip := byte(0x80) // applies to the first byte only

	// group consumes a group of n bytes.
	group := func(n int) uint32 {
		var v uint32
		for _, b := range data[:n] {
			v = v<<8 | uint32(b^flip^invert)
			flip = 0
		}
		data = data[n:]
		return v
	}

	start := len(dst)
	whole := precision - scale
	if n := whole % 9; n > 0 {
		dst = appendDigits(dst, group(decimalBytes[n]), n)
	}
	for range whole / 9 {
		dst = appendDigits(dst, group(4), 9)
	}
	dst = trimZeros(dst, start)
	if scale == 0 {
		return dst, nil
	}

	dst = append(dst, '.')
	for range scale / 9 {
		dst = appendDigits(dst, group(4), 9)
	}
	if n := scale % 9; n > 0 {
		dst = appendDigits(dst, group(decimalBytes[n]), n)
	}
	return dst, nil
}

// trimZeros removes leading zeros from dst[start:], keeping at least one digit.
func trimZeros(dst []byte, start int) []byte {
	if digits := bytes.TrimLeft(dst[start:], "0"); len(digits) > 0 {
		return append(dst[:start], digits...)
	}
	return append(dst[:start], '0')
}

// numberFormat holds the deprecated display attributes of a number, which the binlog never includes.
type numberFormat struct {
	fixed  bool // FLOAT(M,D) or DOUBLE(M,D): exactly digits after the decimal point
	digits int
	width  int // ZEROFILL: pad with leading zeros to this length
}

// zeroFill pads the number at dst[start:].
func (f numberFormat) zeroFill(dst []byte, start int) []byte {
	if n := f.width - (len(dst) - start); n > 0 {
		dst = slices.Insert(dst, start, bytes.Repeat([]byte{'0'}, n)...)
	}
	return dst
}
