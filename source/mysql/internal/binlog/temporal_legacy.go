package binlog

import "strings"

// MariaDB's dates and times of before 10.1, which tables keep that were made then, or with
// mysql56_temporal_format=OFF. The log tells their type and not how many digits of a second they have,
// so that even their length is known from information_schema alone (Field_time, Field_datetime, Field_timestamp
// and their *_hires in sql/field.cc).

const legacyMarker = "/* mariadb-5.3 */" // as information_schema marks them

// isLegacyTemporal reports whether the column is of one of these types.
func (c *Column) isLegacyTemporal() bool {
	return c.Type == TypeTime || c.Type == TypeDatetime || c.Type == TypeTimestamp
}

// resolveLegacy takes the number of digits from the column as it is described now.
func (c *Column) resolveLegacy(d ColumnDefinition) bool {
	if typeNames[c.Type] != d.DataType || !strings.HasSuffix(d.ColumnType, legacyMarker) || d.Fraction > 6 {
		return false
	}
	c.meta = d.Fraction
	return true
}

// legacySizes are the bytes of each type by its digits.
var legacySizes = map[byte][7]int{
	TypeTime:      {3, 4, 4, 5, 5, 5, 6},
	TypeDatetime:  {8, 6, 6, 7, 7, 7, 8},
	TypeTimestamp: {4, 5, 5, 6, 6, 7, 7},
}

func (c *Column) appendLegacy(dst, b []byte) []byte {
	switch {
	case c.Type == TypeTimestamp && c.meta == 0:
		return appendTimestamp(dst, int64(le.Uint32(b)), 0, 0)
	case c.Type == TypeTimestamp:
		return appendTimestamp(dst, int64(bigEndian(b[:4])), c.micros(bigEndian(b[4:])), c.meta)
	case c.Type == TypeDatetime && c.meta == 0: // YYYYMMDDhhmmss as a number
		n := le.Uint64(b)
		date, clock := uint32(n/1e6), uint32(n%1e6)
		dst = append(appendDate(dst, date/10000, date/100%100, date%100), ' ')
		return appendClock(dst, clock/10000, clock/100%100, clock%100)
	case c.Type == TypeDatetime:
		us := bigEndian(b) * uint64(c.micros(1))
		s := us / 1e6
		days := s / 86400
		dst = append(appendDate(dst, uint32(days/32/13), uint32(days/32%13), uint32(days%32)), ' ')
		dst = appendClock(dst, uint32(s/3600%24), uint32(s/60%60), uint32(s%60))
		return appendFraction(dst, uint32(us%1e6), c.meta)
	}
	return c.appendLegacyTime(dst, b)
}

func (c *Column) appendLegacyTime(dst, b []byte) []byte {
	if c.meta == 0 { // hhmmss as a number of 24 bits with a sign
		n := int32(Uint24(b)<<8) >> 8
		if n < 0 {
			dst, n = append(dst, '-'), -n
		}
		return appendClock(dst, uint32(n/10000), uint32(n/100%100), uint32(n%100))
	}
	const zero = (838*3600 + 59*60 + 59 + 1) * 1e6 // so that it sorts by its bytes
	us := (int64(bigEndian(b)) - zero/int64(c.micros(1))) * int64(c.micros(1))
	if us < 0 {
		dst, us = append(dst, '-'), -us
	}
	s := uint32(us / 1e6)
	dst = appendClock(dst, s/3600, s/60%60, s%60)
	return appendFraction(dst, uint32(us%1e6), c.meta)
}

// micros turns a number of the column's smallest parts of a second into microseconds.
func (c *Column) micros(n uint64) uint32 {
	for range 6 - c.meta {
		n *= 10
	}
	return uint32(n)
}
