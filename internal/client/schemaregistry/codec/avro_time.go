package codec

import (
	"bytes"
	"math"
	"strconv"
	"strings"
	"time"
)

const (
	secondsPerDay = 24 * 60 * 60
	year10000     = 253402300800 // in Unix seconds; as milliseconds it is in January 1978
	jacksonDigits = 9            // of the fraction, when Java's Jackson writes an Instant or a Duration as seconds
)

// mayBeSeconds reports whether a number for a time or timestamp is written like fractional seconds. Avro would count
// it in the type's unit instead, so that 1772366400.0 as timestamp-millis would be in January 1970 rather than in 2026.
// Milliseconds that passed through a double, such as 1.7723664E12, are too large to be taken for seconds.
func mayBeSeconds(typ *node, text []byte) bool {
	number, _ := splitNumber(text)
	if len(number.fraction) == 0 && number.exponent == 0 {
		return false
	}
	value, _ := strconv.ParseFloat(string(text), 64)
	likeJackson := len(number.fraction) == jacksonDigits && number.exponent == 0
	likeUnixTime := typ.kind != kindTime && math.Abs(value) <= year10000
	return (likeJackson || likeUnixTime) && value != 0 // zero is the same time in every unit
}

// parseTemporal converts text to the number that Avro stores for a date, time or timestamp type.
// If it cannot, problem describes the text.
func (e *encoder) parseTemporal(typ *node, text []byte) (v int64, problem string) {
	s := timeScanner{text: text}
	var seconds, nanos int64
	switch typ.kind {
	case kindDate:
		seconds = s.date()
		if !s.done() {
			return 0, "a string that is not a date such as 2006-01-02"
		}
		return seconds / secondsPerDay, ""
	case kindTime:
		seconds, nanos = s.clock()
		if !s.done() {
			return 0, "a string that is not a time such as 15:04:05"
		}
	case kindLocalTimestamp:
		seconds, nanos = s.dateTime()
		if !s.done() {
			return 0, "a string that is not a time without an offset, such as 2006-01-02T15:04:05"
		}
	default:
		seconds, nanos = s.dateTime()
		seconds -= s.offset()
		if !s.done() {
			return 0, "a string that is not a time with an offset, such as 2006-01-02T15:04:05Z"
		}
	}

	finerThanUnit := s.belowNanos || nanos%int64(typ.unit) != 0
	if finerThanUnit && !e.truncate {
		e.sawFinerTime = true // encode then tries again with truncation
		return 0, "a time with more fractional digits"
	}
	if typ.unit == time.Nanosecond && !fitsUnixNano(seconds, nanos) { // the other units cover all four-digit years
		return 0, "a time that is out of range"
	}
	return seconds*int64(time.Second/typ.unit) + nanos/int64(typ.unit), ""
}

// fitsUnixNano reports whether a Unix time fits an int64 of nanoseconds, which reaches from 1677 to 2262.
func fitsUnixNano(seconds, nanos int64) bool {
	at := time.Unix(seconds, nanos)
	return !at.Before(time.Unix(0, math.MinInt64)) && !at.After(time.Unix(0, math.MaxInt64))
}

// timeScanner reads RFC 3339 and the variants that databases and Java print: a space for the T, no seconds, and offsets
// such as +02 or +0200. Unlike time.Parse, it neither allocates nor truncates.
type timeScanner struct {
	text       []byte // what is left
	invalid    bool   // there was a syntax error; the scanner carries on, so that the caller checks only once
	belowNanos bool   // the fraction has a nonzero digit after the ninth
}

func (s *timeScanner) done() bool { return !s.invalid && len(s.text) == 0 }

// accept consumes the next byte if it is in set.
func (s *timeScanner) accept(set string) bool {
	if len(s.text) == 0 || strings.IndexByte(set, s.text[0]) < 0 {
		return false
	}
	s.text = s.text[1:]
	return true
}

// expect is like accept, but any other byte is an error.
func (s *timeScanner) expect(set string) {
	if !s.accept(set) {
		s.invalid = true
	}
}

// number consumes width digits with a value of at most limit.
func (s *timeScanner) number(width int, limit int64) (v int64) {
	digits, _ := cutDigits(s.text[:min(width, len(s.text))])
	for _, digit := range digits {
		v = 10*v + int64(digit-'0')
	}
	s.text = s.text[len(digits):]
	if len(digits) < width || v > limit {
		s.invalid = true
	}
	return v
}

// date consumes 2006-01-02 and returns the Unix time of its midnight.
func (s *timeScanner) date() int64 {
	year := s.number(4, 9999)
	s.expect("-")
	month := time.Month(s.number(2, 12))
	s.expect("-")
	at := time.Date(int(year), month, int(s.number(2, 31)), 0, 0, 0, 0, time.UTC)
	s.invalid = s.invalid || at.Month() != month // time.Date carries a day that does not exist into another month
	return at.Unix()
}

// clock consumes 15:04, 15:04:05 or 15:04:05.999 and returns the time since midnight.
func (s *timeScanner) clock() (seconds, nanos int64) {
	seconds = 3600 * s.number(2, 23)
	s.expect(":")
	seconds += 60 * s.number(2, 59)
	if !s.accept(":") {
		return seconds, 0
	}
	seconds += s.number(2, 59)
	if !s.accept(".") {
		return seconds, 0
	}

	const nanoDigits = 9
	var digits []byte
	digits, s.text = cutDigits(s.text)
	s.invalid = s.invalid || len(digits) == 0
	s.belowNanos = len(bytes.TrimRight(digits, "0")) > nanoDigits
	for i := range nanoDigits {
		nanos *= 10
		if i < len(digits) {
			nanos += int64(digits[i] - '0')
		}
	}
	return seconds, nanos
}

func (s *timeScanner) dateTime() (seconds, nanos int64) {
	midnight := s.date()
	s.expect("Tt ")
	seconds, nanos = s.clock()
	return midnight + seconds, nanos
}

// offset consumes Z, +02, +0200 or +02:00 and returns the seconds east of UTC.
func (s *timeScanner) offset() int64 {
	if s.accept("Zz") {
		return 0
	}
	sign := int64(-1)
	if !s.accept("-") {
		sign = 1
		s.expect("+")
	}
	seconds := 3600 * s.number(2, 23)
	if len(s.text) > 0 {
		s.accept(":") // optional
		seconds += 60 * s.number(2, 59)
	}
	return sign * seconds
}
