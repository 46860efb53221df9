package transform

import (
	"bytes"
	"math"
	"time"
)

// The unit of a Unix time is inferred from its magnitude: seconds, milliseconds or microseconds below these limits,
// nanoseconds above. maxSeconds is in the year 5138.
const (
	maxSeconds = 1e11
	maxMillis  = 1e14
	maxMicros  = 1e17
)

// parseTime parses a database timestamp, an RFC 3339 time or a Unix time, without allocating:
//
//	2026-03-01 12:00:00.5+01
//	2026-03-01T11:00Z
//	2026-03-01
//	1772362800000
//
// A time without a zone is UTC. ok is false for infinity, BC dates, and dates that do not exist, such as 0000-00-00.
func parseTime(text []byte) (at time.Time, ok bool) { return parseTimeIn(text, time.UTC) }

// parseTimeIn is like parseTime but interprets a time without a zone in zone.
func parseTimeIn(text []byte, zone *time.Location) (at time.Time, ok bool) {
	if n, ok := parseInt(text); ok {
		return fromEpoch(n), true
	}

	s := timeScanner{text: text}
	year := s.number(4, 6)
	month := s.twoDigitsAfter('-')
	day := s.twoDigitsAfter('-')
	if s.invalid || !isValidDate(year, month, day) {
		return at, false
	}

	var hour, minute, second, nanos int
	if s.accept(' ') || s.accept('T') {
		hour = s.number(2, 2)
		minute = s.twoDigitsAfter(':')
		if s.accept(':') {
			second = s.number(2, 2)
			nanos = s.fraction()
		}
	}
	if !isValidClock(hour, minute, second, nanos) {
		return at, false
	}

	if len(s.text) > 0 {
		zone = time.UTC // the rest is the text's own offset, which is subtracted below
	}
	offset := s.zone()
	if !s.done() {
		return at, false
	}
	return time.Date(year, time.Month(month), day, hour, minute, second-offset, nanos, zone).UTC(), true
}

// isValidDate reports whether a day exists. time.Date would carry 31 February into March.
func isValidDate(year, month, day int) bool {
	if month < 1 || month > 12 || day < 1 {
		return false
	}
	return day <= 28 || time.Date(year, time.Month(month), day, 0, 0, 0, 0, time.UTC).Day() == day
}

// isValidClock checks the ranges of a time of day. It allows 24:00 and a leap second.
func isValidClock(hour, minute, second, nanos int) bool {
	if hour == 24 {
		return minute == 0 && second == 0 && nanos == 0
	}
	return hour <= 23 && minute <= 59 && second <= 60
}

// parseInt parses an int64. Unlike strconv, it does not allocate on failure.
func parseInt(text []byte) (n int64, ok bool) {
	const (
		maxDigits      = 19
		maxBeforeDigit = (math.MaxInt64 - 9) / 10 // any digit can be appended to this without overflow
	)
	unsigned := bytes.TrimPrefix(text, []byte("-"))
	if len(unsigned) == 0 || len(unsigned) > maxDigits {
		return 0, false
	}
	for _, c := range unsigned {
		if !isDigit(c) || n > maxBeforeDigit {
			return 0, false
		}
		n = 10*n + int64(c-'0')
	}
	if len(unsigned) < len(text) {
		n = -n
	}
	return n, true
}

func fromEpoch(n int64) time.Time {
	size := n
	if size < 0 {
		size = -size
	}
	switch {
	case size < maxSeconds:
		return time.Unix(n, 0)
	case size < maxMillis:
		return time.UnixMilli(n)
	case size < maxMicros:
		return time.UnixMicro(n)
	}
	return time.Unix(0, n)
}

// timeScanner consumes a date or time from left to right. After a syntax error it carries on with meaningless
// results, so that the caller needs to check only once.
type timeScanner struct {
	text    []byte // what is left
	invalid bool   // there was a syntax error
}

// done reports whether the whole text was consumed without an error.
func (s *timeScanner) done() bool { return !s.invalid && len(s.text) == 0 }

// accept consumes the next byte if it is c.
func (s *timeScanner) accept(c byte) bool {
	if len(s.text) == 0 || s.text[0] != c {
		return false
	}
	s.text = s.text[1:]
	return true
}

// number consumes up to maxDigits digits. Fewer than minDigits are an error.
func (s *timeScanner) number(minDigits, maxDigits int) int {
	limit := min(maxDigits, len(s.text))
	n := 0
	digits := 0
	for digits < limit && isDigit(s.text[digits]) {
		n = 10*n + int(s.text[digits]-'0')
		digits++
	}
	s.invalid = s.invalid || digits < minDigits
	s.text = s.text[digits:]
	return n
}

// twoDigitsAfter consumes c followed by two digits.
func (s *timeScanner) twoDigitsAfter(c byte) int {
	if !s.accept(c) {
		s.invalid = true
	}
	return s.number(2, 2)
}

// fraction consumes fractional seconds and returns them truncated to nanoseconds: .25 gives 250000000.
func (s *timeScanner) fraction() int {
	const nanoDigits = 9
	if !s.accept('.') {
		return 0
	}
	nanos := 0
	digits := 0
	for digits < len(s.text) && isDigit(s.text[digits]) {
		if digits < nanoDigits {
			nanos = 10*nanos + int(s.text[digits]-'0')
		}
		digits++
	}
	s.invalid = s.invalid || digits == 0
	s.text = s.text[digits:]

	for range nanoDigits - digits {
		nanos *= 10
	}
	return nanos
}

// zone consumes Z, +HH, +HHMM, +HH:MM, +HH:MM:SS or nothing, and returns the UTC offset in seconds.
func (s *timeScanner) zone() int {
	if len(s.text) == 0 {
		return 0
	}
	sign := 1
	switch s.text[0] {
	case 'Z':
		s.text = s.text[1:]
		return 0
	case '-':
		sign = -1
	case '+':
	default:
		s.invalid = true
		return 0
	}
	s.text = s.text[1:]

	hours := s.number(2, 2)
	var minutes, seconds int
	if len(s.text) > 0 {
		s.accept(':') // optional
		minutes = s.number(2, 2)
	}
	if s.accept(':') {
		seconds = s.number(2, 2)
	}
	s.invalid = s.invalid || hours > 23 || minutes > 59 || seconds > 59
	return sign * (3600*hours + 60*minutes + seconds)
}
