package binlog

import (
	"strings"
	"time"
)

// Dates and times are formatted as the server prints them. The packed formats are defined in sql-common/my_time.cc
// (my_datetime_packed_from_binary and related functions). The 2 in a name such as appendTime2 is part of the server's
// name for the format with fractional seconds. us is a number of microseconds, and digits the column's precision.

// appendFraction appends the first n digits (0 to 6) of a microsecond count.
func appendFraction(dst []byte, us uint32, n int) []byte {
	if n == 0 {
		return dst
	}
	for range 6 - n {
		us /= 10
	}
	return appendDigits(append(dst, '.'), us, n)
}

func appendDate(dst []byte, year, month, day uint32) []byte {
	dst = append(appendDigits(dst, year, 4), '-')
	dst = append(appendDigits(dst, month, 2), '-')
	return appendDigits(dst, day, 2)
}

func appendClock(dst []byte, hour, minute, second uint32) []byte {
	if hour >= 100 {
		dst = appendDigits(dst, hour, 3)
	} else {
		dst = appendDigits(dst, hour, 2)
	}
	dst = append(appendDigits(append(dst, ':'), minute, 2), ':')
	return appendDigits(dst, second, 2)
}

// appendPackedDatetime formats the bit fields of a DATETIME. From the most significant, they are:
//
//	17 bits  year*13 + month
//	 5 bits  day
//	 5 bits  hour
//	 6 bits  minute
//	 6 bits  second
func appendPackedDatetime(dst []byte, packed uint64, us uint32, digits int) []byte {
	ymd := packed >> 17
	hms := packed & (1<<17 - 1)
	ym := ymd >> 5
	dst = append(appendDate(dst, uint32(ym/13), uint32(ym%13), uint32(ymd&31)), ' ')
	dst = appendClock(dst, uint32(hms>>12), uint32(hms>>6&63), uint32(hms&63))
	return appendFraction(dst, us, digits)
}

// fraction returns the microseconds in the (digits+1)/2 bytes that end a temporal value. Each byte adds two digits of
// precision: one byte counts hundredths of a second, and three count microseconds.
func fraction(b []byte, digits int) uint32 {
	switch n := (digits + 1) / 2; n {
	case 1:
		return uint32(b[0]) * 10000
	case 2:
		return uint32(bigEndian(b[:2])) * 100
	case 3:
		return uint32(bigEndian(b[:3]))
	}
	return 0
}

// appendDatetime2 prints DATETIME(digits) from its 5 + (digits+1)/2 bytes.
func appendDatetime2(dst, b []byte, digits int) []byte {
	const signBit = 1 << 39 // always set
	packed := bigEndian(b[:5]) - signBit
	return appendPackedDatetime(dst, packed, fraction(b[5:], digits), digits)
}

// appendTimestamp2 prints TIMESTAMP(digits) in UTC from its 4 + (digits+1)/2 bytes.
func appendTimestamp2(dst, b []byte, digits int) []byte {
	return appendTimestamp(dst, int64(bigEndian(b[:4])), fraction(b[4:], digits), digits)
}

func appendTimestamp(dst []byte, seconds int64, us uint32, digits int) []byte {
	if seconds == 0 && us == 0 {
		return appendPackedDatetime(dst, 0, 0, digits) // the zero value, not 1970
	}
	year, month, day := time.Unix(seconds, 0).UTC().Date()
	dst = append(appendDate(dst, uint32(year), uint32(month), uint32(day)), ' ')
	rest := uint32(seconds % 86400)
	dst = appendClock(dst, rest/3600, rest/60%60, rest%60)
	return appendFraction(dst, us, digits)
}

// appendTime2 prints TIME(digits) from its 3 + (digits+1)/2 bytes. They form one big-endian number with a bias, so that
// negative times sort first. Its absolute value has 10 bits of hours, 6 of minutes, 6 of seconds, and the fraction.
func appendTime2(dst, b []byte, digits int) []byte {
	fractionBytes := (digits + 1) / 2
	fractionBits := 8 * fractionBytes
	bias := int64(0x800000) << fractionBits
	v := int64(bigEndian(b[:3+fractionBytes])) - bias
	if v < 0 {
		v = -v
		dst = append(dst, '-')
	}

	hms := v >> fractionBits
	us := uint32(v & (1<<fractionBits - 1))
	for range 3 - fractionBytes {
		us *= 100
	}
	dst = appendClock(dst, uint32(hms>>12&1023), uint32(hms>>6&63), uint32(hms&63))
	return appendFraction(dst, us, digits)
}

// appendPackedTime prints a TIME inside a JSON document: hms << 24 + microseconds, signed.
func appendPackedTime(dst []byte, v int64) []byte {
	if v < 0 {
		v = -v
		dst = append(dst, '-')
	}
	hms := v >> 24
	dst = appendClock(dst, uint32(hms>>12&1023), uint32(hms>>6&63), uint32(hms&63))
	return appendFraction(dst, uint32(v&(1<<24-1)), 6)
}

// appendDate3 prints DATE from its three little-endian bytes. From the least significant, they hold 5 bits of day,
// 4 bits of month, and the year.
func appendDate3(dst, b []byte) []byte {
	v := Uint24(b)
	return appendDate(dst, v>>9, v>>5&15, v&31)
}

const legacyMarker = "/* mariadb-5.3 */" // ends the COLUMN_TYPE of a column in a legacy format

// isLegacyTemporal reports whether the column has one of the formats of tables that were created before MariaDB 10.1,
// or with mysql56_temporal_format=OFF (Field_time, Field_datetime, Field_timestamp and their *_hires variants in
// sql/field.cc). The binlog omits their number of fractional digits, so even the length of a value must come from
// information_schema.
func (c *Column) isLegacyTemporal() bool {
	switch c.Type {
	case TypeTime, TypeDatetime, TypeTimestamp:
		return true
	}
	return false
}

// resolveLegacy takes the number of fractional digits from d. It reports whether d matches the column.
func (c *Column) resolveLegacy(d ColumnDefinition) bool {
	sameType := typeNames[c.Type] == d.DataType && strings.HasSuffix(d.ColumnType, legacyMarker)
	if !sameType || d.Fraction > 6 {
		return false
	}
	c.meta = d.Fraction
	return true
}

// legacySizes holds the encoded length of each type, indexed by fractional digits.
var legacySizes = map[byte][7]int{
	TypeTime:      {3, 4, 4, 5, 5, 5, 6},
	TypeDatetime:  {8, 6, 6, 7, 7, 7, 8},
	TypeTimestamp: {4, 5, 5, 6, 6, 7, 7},
}

// appendLegacy prints a value in an old format. Each type has two: a little-endian one without fractional digits, and a
// big-endian one with them. c.meta is the number of those digits.
func (c *Column) appendLegacy(dst, b []byte) []byte {
	switch c.Type {
	case TypeTimestamp:
		return c.appendLegacyTimestamp(dst, b)
	case TypeDatetime:
		return c.appendLegacyDatetime(dst, b)
	}
	return c.appendLegacyTime(dst, b)
}

// appendLegacyTimestamp prints four bytes of Unix time, and the fraction that may follow.
func (c *Column) appendLegacyTimestamp(dst, b []byte) []byte {
	if c.meta == 0 {
		return appendTimestamp(dst, int64(le.Uint32(b)), 0, 0)
	}
	return appendTimestamp(dst, int64(bigEndian(b[:4])), c.micros(bigEndian(b[4:])), c.meta)
}

func (c *Column) appendLegacyDatetime(dst, b []byte) []byte {
	if c.meta == 0 { // YYYYMMDDhhmmss as a number
		n := le.Uint64(b)
		date := uint32(n / 1e6)
		clock := uint32(n % 1e6)
		dst = append(appendDate(dst, date/10000, date/100%100, date%100), ' ')
		return appendClock(dst, clock/10000, clock/100%100, clock%100)
	}

	// A count of the column's smallest units, in a calendar of 13 months of 32 days. Month 0 and day 0 are valid.
	us := bigEndian(b) * uint64(c.micros(1))
	seconds := us / 1e6
	days := seconds / 86400
	dst = append(appendDate(dst, uint32(days/32/13), uint32(days/32%13), uint32(days%32)), ' ')
	dst = appendClock(dst, uint32(seconds/3600%24), uint32(seconds/60%60), uint32(seconds%60))
	return appendFraction(dst, uint32(us%1e6), c.meta)
}

func (c *Column) appendLegacyTime(dst, b []byte) []byte {
	if c.meta == 0 { // hhmmss as a signed 24-bit number
		n := int32(Uint24(b)<<8) >> 8 // extends the sign
		if n < 0 {
			dst = append(dst, '-')
			n = -n
		}
		return appendClock(dst, uint32(n/10000), uint32(n/100%100), uint32(n%100))
	}

	// A count of the column's smallest units. A bias just above the largest time, 838:59:59, keeps it positive.
	const zero = (838*3600 + 59*60 + 59 + 1) * 1e6
	us := (int64(bigEndian(b)) - zero/int64(c.micros(1))) * int64(c.micros(1))
	if us < 0 {
		dst = append(dst, '-')
		us = -us
	}
	seconds := uint32(us / 1e6)
	dst = appendClock(dst, seconds/3600, seconds/60%60, seconds%60)
	return appendFraction(dst, uint32(us%1e6), c.meta)
}

// micros converts a count of the column's smallest units to microseconds.
func (c *Column) micros(n uint64) uint32 {
	for range 6 - c.meta {
		n *= 10
	}
	return uint32(n)
}
