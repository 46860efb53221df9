package transform

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"math"
	"math/big"
	"math/bits"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// An encoding is one of the ways Debezium and Kafka Connect serialize a value.
type encoding uint8

const (
	asText    encoding = iota // a JSON string
	asJSON                    // JSON, verbatim
	asNumber                  // a number, verbatim
	asBool                    // true or false
	asBase64                  // a base64 string
	asFloat                   // a number as Java prints a double
	asFloat32                 // a number as Java prints a float
	asDecimal                 // base64 of the unscaled number's bytes
	asDays                    // days since 1970
	asMillis                  // milliseconds since 1970, or since midnight
	asMicros                  // microseconds since 1970, or since midnight
	asZoned                   // ISO 8601
)

// A connectType is the Kafka Connect type that Debezium gives a column. Its methods write a value of the column with
// the same bytes as Connect's converters: JsonConverter writes JSON, and SimpleHeaderConverter plain text.
type connectType struct {
	typ       string // the Connect type, such as int64 or string
	name      string // the logical type, such as io.debezium.time.Date; "": none
	extra     string // additional schema members, each preceded by a comma
	encoding  encoding
	scale     int  // of a decimal
	digits    int  // fractional digits of a zoned timestamp
	timeOfDay bool // asMillis and asMicros count from midnight
}

// schema returns the schema as JsonConverter writes it, such as {"type":"int64","optional":false,"field":"total"}.
// field is the column's name within a struct, or "" at the top level.
func (t connectType) schema(optional bool, field string) string {
	s := fmt.Sprintf(`{"type":%q,"optional":%t`, t.typ, optional)
	if t.name != "" {
		s += fmt.Sprintf(`,"name":%q,"version":1%s`, t.name, t.extra)
	}
	if field != "" {
		s += `,"field":` + string(appendString(nil, []byte(field), escapeSurrogates))
	}
	return s + "}"
}

// stringType returns Connect's string with the logical type name, which may be "".
func stringType(name string) connectType {
	return connectType{typ: "string", name: name, encoding: asText}
}

// connectTypeOf returns the type that Debezium's default settings assign to column, and whether outboxd supports it.
// mysql selects MySQL's type names.
//
// For an unknown type it returns a plain string, which suffices for a format without schemas. For a decimal without
// a precision it returns the zero value, which suits no format.
func connectTypeOf(column *source.Column, mysql bool) (t connectType, supported bool) {
	switch column.Kind {
	case source.Bytes:
		return connectType{typ: "bytes", encoding: asBase64}, true
	case source.JSON:
		return stringType("io.debezium.data.Json"), true
	case source.Boolean:
		return connectType{typ: "boolean", encoding: asBool}, true
	}

	base, args := parseTypeName(column.Type)
	unsigned := strings.Contains(column.Type, "unsigned")
	if typ := integerTypeName(base, unsigned); typ != "" {
		return connectType{typ: typ, encoding: asNumber}, true
	}
	if temporal, ok := temporalType(base, args, mysql); ok {
		return temporal, true
	}

	switch base {
	case "float4", "real", "float":
		return connectType{typ: "float", encoding: asFloat32}, true
	case "float8", "double precision", "double":
		return connectType{typ: "double", encoding: asFloat}, true
	case "numeric", "decimal":
		return decimalType(args)
	case "uuid":
		if mysql { // Debezium maps MariaDB's uuid to a plain string
			return stringType(""), true
		}
		return stringType("io.debezium.data.Uuid"), true
	case "text", "varchar", "character varying", "bpchar", "character", "char", "name", "citext",
		"blob", "tinytext", "mediumtext", "longtext", "tinyblob", "mediumblob", "longblob",
		"inet", "cidr", "macaddr", "macaddr8", "inet4", "inet6":
		return stringType(""), true
	}
	return stringType(""), false
}

// integerTypeName returns the Connect type of an integer column, or "" if base is not an integer type. Connect's
// integers are signed, so an unsigned smallint or int needs the next wider one.
func integerTypeName(base string, unsigned bool) string {
	switch base {
	case "int2", "smallint", "tinyint":
		if unsigned && base == "smallint" {
			return "int32"
		}
		return "int16"
	case "int4", "integer", "int", "mediumint":
		if unsigned && base != "mediumint" {
			return "int64"
		}
		return "int32"
	case "int8", "bigint", "oid":
		return "int64"
	}
	return ""
}

// decimalType returns the type of numeric(precision) or numeric(precision, scale), whose arguments are args.
func decimalType(args []int) (t connectType, supported bool) {
	if len(args) == 0 {
		return connectType{}, false
	}
	t = connectType{typ: "bytes", name: "org.apache.kafka.connect.data.Decimal", encoding: asDecimal}
	if len(args) > 1 {
		t.scale = args[1]
	}
	t.extra = fmt.Sprintf(`,"parameters":{"scale":"%d","connect.decimal.precision":"%d"}`, t.scale, args[0])
	return t, true
}

// temporalType returns the type of a date or time column. ok is false if base is another type.
func temporalType(base string, args []int, mysql bool) (t connectType, ok bool) {
	digits := 6 // of the fraction of a second; this is the default in Postgres
	if len(args) > 0 {
		digits = args[0]
	} else if mysql {
		digits = 0
	}
	fitsMillis := digits <= 3

	switch base {
	case "year":
		return connectType{typ: "int32", name: "io.debezium.time.Year", encoding: asNumber}, true
	case "date":
		return connectType{typ: "int32", name: "io.debezium.time.Date", encoding: asDays}, true
	case "time", "time without time zone":
		if fitsMillis && !mysql {
			return connectType{typ: "int32", name: "io.debezium.time.Time", encoding: asMillis, timeOfDay: true}, true
		}
		return connectType{typ: "int64", name: "io.debezium.time.MicroTime", encoding: asMicros, timeOfDay: true}, true
	case "timestamptz", "timestamp with time zone":
		return zonedType(6), true
	case "timestamp", "timestamp without time zone", "datetime":
		if mysql && base == "timestamp" { // an instant, like timestamptz
			return zonedType(digits), true
		}
		if fitsMillis {
			return connectType{typ: "int64", name: "io.debezium.time.Timestamp", encoding: asMillis}, true
		}
		return connectType{typ: "int64", name: "io.debezium.time.MicroTimestamp", encoding: asMicros}, true
	}
	return connectType{}, false
}

func zonedType(digits int) connectType {
	return connectType{typ: "string", name: "io.debezium.time.ZonedTimestamp", encoding: asZoned, digits: digits}
}

// parseTypeName splits a type name into its base and its numeric arguments:
//
//	numeric(10,2)                    "numeric", [10 2]
//	timestamp(3) without time zone   "timestamp without time zone", [3]
//	int unsigned                     "int", nil
//	enum('a','b')                    "enum", nil
func parseTypeName(typ string) (base string, args []int) {
	base = strings.TrimSuffix(strings.TrimSuffix(strings.ToLower(typ), " zerofill"), " unsigned")
	open := strings.IndexByte(base, '(')
	if open < 0 {
		return base, nil
	}
	end := strings.IndexByte(base[open:], ')')
	if end < 0 {
		return base, nil
	}
	for a := range strings.SplitSeq(base[open+1:open+end], ",") {
		n, err := strconv.Atoi(strings.TrimSpace(a))
		if err != nil {
			return base[:open], nil
		}
		args = append(args, n)
	}
	return base[:open] + base[open+end+1:], args
}

// appendJSON appends v as JsonConverter writes it. It returns false if the type cannot represent v, such as an infinite
// timestamp.
func (t connectType) appendJSON(b []byte, v *source.Value) ([]byte, bool) {
	if v.State != source.Present {
		return append(b, "null"...), true
	}
	switch t.encoding {
	case asText:
		return appendString(b, v.Data, escapeSurrogates), true
	case asBase64:
		return appendBase64(b, v.Data), true
	case asDecimal:
		var scratch [32]byte
		raw, ok := appendUnscaled(scratch[:0], v.Data, t.scale)
		if !ok {
			return b, false
		}
		return appendBase64(b, raw), true
	case asZoned:
		return t.appendQuoted(b, v.Data)
	case asFloat, asFloat32:
		if isNonFinite(v.Data) { // JSON has no such numbers
			return t.appendQuoted(b, v.Data)
		}
	}
	return t.appendPlain(b, v.Data)
}

// appendQuoted is appendPlain in quotes, for text that needs no escapes.
func (t connectType) appendQuoted(b, data []byte) ([]byte, bool) {
	b = append(b, '"')
	b, ok := t.appendPlain(b, data)
	return append(b, '"'), ok
}

// isPlainAsStored reports whether appendPlain would only copy a value of this type.
func (t connectType) isPlainAsStored() bool {
	switch t.encoding {
	case asText, asJSON, asNumber, asDecimal:
		return true
	}
	return false
}

// appendPlain appends a value as SimpleHeaderConverter writes it, without quotes.
func (t connectType) appendPlain(b, data []byte) ([]byte, bool) {
	switch t.encoding {
	case asBase64:
		return base64.StdEncoding.AppendEncode(b, data), true
	case asBool:
		return strconv.AppendBool(b, isTrue(data)), true
	case asFloat:
		return appendJavaFloat(b, data, 64)
	case asFloat32:
		return appendJavaFloat(b, data, 32)
	case asDays, asMillis, asMicros, asZoned:
		return t.appendTime(b, data)
	}
	return append(b, data...), true
}

// isTrue reports whether the text of a boolean column means true: t, true or 1.
func isTrue(data []byte) bool {
	return len(data) > 0 && (data[0] == 't' || data[0] == '1')
}

// appendTime appends a date or time. For 1970-01-02 00:00:00.5, that is 1 asDays, 86400500 asMillis, and
// 1970-01-02T00:00:00.500Z asZoned with three digits.
func (t connectType) appendTime(b, data []byte) ([]byte, bool) {
	if t.timeOfDay {
		micros, ok := parseTimeOfDay(data)
		if t.encoding == asMillis {
			return strconv.AppendInt(b, micros/1000, 10), ok
		}
		return strconv.AppendInt(b, micros, 10), ok
	}

	at, ok := parseTime(data)
	if !ok {
		return b, false
	}
	switch t.encoding {
	case asDays:
		const secondsPerDay = 24 * 60 * 60
		return strconv.AppendInt(b, floorDiv(at.Unix(), secondsPerDay), 10), true
	case asMillis:
		return strconv.AppendInt(b, at.UnixMilli(), 10), true
	case asMicros:
		return strconv.AppendInt(b, at.UnixMicro(), 10), true
	}

	b = at.AppendFormat(b, "2006-01-02T15:04:05")
	if t.digits > 0 {
		b = append(b, '.')
		const tenthOfSecond = 100_000_000 // in nanoseconds
		nanos := at.Nanosecond()
		for range t.digits { // write the leading digit, and shift the next one into its place
			b = append(b, '0'+byte(nanos/tenthOfSecond))
			nanos = nanos % tenthOfSecond * 10
		}
	}
	return append(b, 'Z'), true
}

// floorDiv divides by a positive b and rounds down, so that a time before 1970 belongs to the right day.
func floorDiv(a, b int64) int64 {
	q := a / b
	if a%b < 0 {
		q--
	}
	return q
}

// parseTimeOfDay parses [-]HH:MM:SS[.ffffff] into microseconds. MySQL allows three-digit hours.
func parseTimeOfDay(text []byte) (int64, bool) {
	s := timeScanner{text: text}
	sign := int64(1)
	if s.accept('-') {
		sign = -1
	}
	seconds := int64(s.number(2, 3)) * 3600
	seconds += int64(s.twoDigitsAfter(':')) * 60
	seconds += int64(s.twoDigitsAfter(':'))
	micros := seconds*1e6 + int64(s.fraction()/1000)
	return sign * micros, s.done()
}

// isNonFinite reports whether text is NaN or an infinity, which Java spells the same way.
func isNonFinite(text []byte) bool {
	switch string(text) {
	case "NaN", "Infinity", "-Infinity":
		return true
	}
	return false
}

// appendJavaFloat formats like Java's Double.toString (JDK 19 and later): the shortest representation that round-trips,
// always with a decimal point. 5 becomes 5.0, 12000000 becomes 1.2E7, and 0.0001 becomes 1.0E-4.
func appendJavaFloat(b, text []byte, bitSize int) ([]byte, bool) {
	if isNonFinite(text) {
		return append(b, text...), true
	}
	f, err := strconv.ParseFloat(string(text), bitSize)
	if err != nil {
		return b, false
	}

	abs := math.Abs(f)
	if abs == 0 || (abs >= 1e-3 && abs < 1e7) { // Java writes no exponent for these
		from := len(b)
		b = strconv.AppendFloat(b, f, 'f', -1, bitSize)
		if bytes.IndexByte(b[from:], '.') < 0 {
			b = append(b, ".0"...)
		}
		return b, true
	}

	// Go writes 1e-04 where Java writes 1.0E-4.
	var scratch [32]byte
	digits, exponent, _ := bytes.Cut(strconv.AppendFloat(scratch[:0], f, 'e', -1, bitSize), []byte("e"))
	b = append(b, digits...)
	if bytes.IndexByte(digits, '.') < 0 {
		b = append(b, ".0"...)
	}
	n, _ := strconv.Atoi(string(exponent))
	return strconv.AppendInt(append(b, 'E'), int64(n), 10), true
}

// appendUnscaled appends a decimal as Kafka Connect's Decimal requires: its unscaled value, which is text × 10^scale,
// in the fewest bytes of big-endian two's complement. It returns false if text is not a decimal of that scale.
//
//	text   scale  unscaled  bytes
//	1.27   2      127       7F
//	1.28   2      128       00 80
//	-1.5   2      -150      FF 6A
func appendUnscaled(b, text []byte, scale int) ([]byte, bool) {
	unscaled, ok := parseSmallDecimal(text, scale)
	if !ok {
		return appendUnscaledBig(b, text, scale)
	}

	size := bits.Len64(uint64(max(unscaled, ^unscaled)))/8 + 1 // with room for the sign bit
	for i := size - 1; i >= 0; i-- {
		b = append(b, byte(unscaled>>(8*i)))
	}
	return b, true
}

// maxSmallDigits is the number of decimal digits that always fit an int64.
const maxSmallDigits = 18

// parseSmallDecimal returns the unscaled value without allocating. ok is false if that needs more than maxSmallDigits
// digits, or text is not a decimal of that scale.
func parseSmallDecimal(text []byte, scale int) (unscaled int64, ok bool) {
	unsigned := bytes.TrimPrefix(text, []byte("-"))
	digits := 0
	fractionDigits := 0
	afterPoint := false
	for _, c := range unsigned {
		switch {
		case c == '.' && !afterPoint:
			afterPoint = true
			continue
		case !isDigit(c):
			return 0, false
		case afterPoint:
			fractionDigits++
		}
		unscaled = 10*unscaled + int64(c-'0')
		digits++
		if digits > maxSmallDigits {
			return 0, false
		}
	}
	if digits == 0 || fractionDigits > scale {
		return 0, false
	}

	missingZeros := scale - fractionDigits
	if digits+missingZeros > maxSmallDigits {
		return 0, false
	}
	for range missingZeros {
		unscaled *= 10
	}
	if len(unsigned) < len(text) {
		unscaled = -unscaled
	}
	return unscaled, true
}

// appendUnscaledBig is appendUnscaled for a decimal of any length. It allocates.
func appendUnscaledBig(b, text []byte, scale int) ([]byte, bool) {
	whole, fraction, _ := strings.Cut(string(text), ".")
	if len(fraction) > scale {
		return b, false
	}
	n, ok := new(big.Int).SetString(whole+fraction+strings.Repeat("0", scale-len(fraction)), 10)
	if !ok {
		return b, false
	}

	if n.Sign() >= 0 {
		raw := n.Bytes()
		if len(raw) == 0 || raw[0] >= 0x80 { // zero needs one byte, and a set top bit would mean negative
			b = append(b, 0)
		}
		return append(b, raw...), true
	}

	// A negative n needs the bits of -n-1 and a sign bit. Its two's complement is n + 2^(8*size).
	size := new(big.Int).Not(n).BitLen()/8 + 1
	n.Add(n, new(big.Int).Lsh(big.NewInt(1), uint(8*size)))
	return append(b, n.FillBytes(make([]byte, size))...), true
}
