package binlog

import (
	"errors"
	"fmt"
	"math"
	"math/bits"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// Column types of a table map event (include/field_types.h).
const (
	TypeTiny              = 1
	TypeShort             = 2
	TypeLong              = 3
	TypeFloat             = 4
	TypeDouble            = 5
	TypeTimestamp         = 7
	TypeLongLong          = 8
	TypeInt24             = 9
	TypeDate              = 10
	TypeTime              = 11
	TypeDatetime          = 12
	TypeYear              = 13
	TypeNewDate           = 14
	TypeVarchar           = 15
	TypeBit               = 16
	TypeTimestamp2        = 17
	TypeDatetime2         = 18
	TypeTime2             = 19
	TypeBlobCompressed    = 140 // MariaDB
	TypeVarcharCompressed = 141 // MariaDB
	TypeVector            = 242
	TypeJSON              = 245
	TypeNewDecimal        = 246
	TypeEnum              = 247
	TypeSet               = 248
	TypeTinyBlob          = 249
	TypeMediumBlob        = 250
	TypeLongBlob          = 251
	TypeBlob              = 252
	TypeVarString         = 253
	TypeString            = 254
	TypeGeometry          = 255
)

// Column holds what is needed to decode one column's values.
type Column struct {
	Type            byte // ENUM and SET are already distinguished from STRING
	meta            int  // length, precision or fractional digits, depending on the type; see readMeta
	scale           int  // of a DECIMAL
	width           int  // maximum length of a FLOAT's or DOUBLE's text
	unsigned        bool
	notNull         bool
	charset         *Charset // nil unless the column is a string
	labels          []string // of ENUM and SET
	ambiguousLabels bool     // a '?' in a label may replace another character
	format          numberFormat
	mariaDBType     string // uuid, inet6 or inet4, which MariaDB logs as BINARY
}

// AppendValue appends the text of the value at the start of b to dst. n is the value's encoded length.
func (c *Column) AppendValue(dst, b []byte) (out []byte, n int, err error) {
	n, data, err := c.split(b)
	if err != nil {
		return dst, 0, err
	}
	out, err = c.appendText(dst, data)
	return out, n, err
}

// ReadValue consumes a value of column c, and returns it undecoded, with its length prefix.
func (c *Column) ReadValue(r *Reader) (encoded []byte, empty bool, err error) {
	n, data, err := c.split(r.Data)
	return r.Bytes(n), len(data) == 0, err
}

// split returns the value's encoded length, and its bytes without the length prefix. A value has either a size that
// follows from its column, or a little-endian length prefix of 1 to 4 bytes.
func (c *Column) split(b []byte) (n int, data []byte, err error) {
	prefix := 0
	size := 0
	switch c.Type {
	case TypeTiny, TypeYear:
		size = 1
	case TypeShort:
		size = 2
	case TypeInt24, TypeDate, TypeNewDate:
		size = 3
	case TypeLong, TypeFloat:
		size = 4
	case TypeLongLong, TypeDouble:
		size = 8
	case TypeNewDecimal:
		size = decimalSize(c.meta, c.scale)
	case TypeBit, TypeEnum, TypeSet:
		size = c.meta
	case TypeTime, TypeDatetime, TypeTimestamp:
		size = legacySizes[c.Type][c.meta]
	case TypeTimestamp2:
		size = 4 + (c.meta+1)/2 // a byte for every two fractional digits
	case TypeDatetime2:
		size = 5 + (c.meta+1)/2
	case TypeTime2:
		size = 3 + (c.meta+1)/2
	case TypeVarchar, TypeVarString, TypeString, TypeVarcharCompressed:
		prefix = 1
		if c.meta > 255 {
			prefix = 2
		}
	case TypeBlob, TypeTinyBlob, TypeMediumBlob, TypeLongBlob, TypeBlobCompressed, TypeJSON, TypeGeometry, TypeVector:
		prefix = c.meta
	default:
		return 0, nil, fmt.Errorf("column type %d is not supported", c.Type)
	}
	if prefix > 0 {
		if prefix > 4 || len(b) < prefix {
			return 0, nil, ErrTruncated
		}
		size = int(littleEndian(b[:prefix]))
	}
	if len(b) < prefix+size {
		return 0, nil, ErrTruncated
	}
	return prefix + size, b[prefix : prefix+size], nil
}

// appendText appends the text that the server would print, or the raw bytes of a binary value.
func (c *Column) appendText(dst, b []byte) (out []byte, err error) {
	switch c.Type {
	case TypeTiny, TypeShort, TypeInt24, TypeLong, TypeLongLong, TypeFloat, TypeDouble, TypeNewDecimal:
		start := len(dst)
		out, err = c.appendNumber(dst, b)
		return c.format.zeroFill(out, start), err
	case TypeYear: // years since 1900, or 0 for the zero year
		if b[0] == 0 {
			return append(dst, "0000"...), nil
		}
		return strconv.AppendInt(dst, 1900+int64(b[0]), 10), nil
	case TypeDate, TypeNewDate:
		return appendDate3(dst, b), nil
	case TypeTime2:
		return appendTime2(dst, b, c.meta), nil
	case TypeDatetime2:
		return appendDatetime2(dst, b, c.meta), nil
	case TypeTime, TypeDatetime, TypeTimestamp:
		return c.appendLegacy(dst, b), nil
	case TypeTimestamp2:
		return appendTimestamp2(dst, b, c.meta), nil
	case TypeJSON:
		return appendJSON(dst, b)
	case TypeEnum:
		return c.appendEnum(dst, b)
	case TypeSet:
		return c.appendSet(dst, b)
	case TypeString:
		return c.appendChar(dst, b)
	case TypeBlobCompressed, TypeVarcharCompressed:
		b, err = decompressValue(b)
		if err != nil {
			return dst, err
		}
	}
	if c.charset == nil {
		return append(dst, b...), nil
	}
	return c.charset.AppendUTF8(dst, b)
}

func (c *Column) appendNumber(dst, b []byte) ([]byte, error) {
	switch c.Type {
	case TypeFloat:
		f := math.Float32frombits(le.Uint32(b))
		if c.format.fixed {
			return appendFixed(dst, float64(f), c.format.digits), nil
		}
		return appendFloat(dst, f, c.width), nil
	case TypeDouble:
		f := math.Float64frombits(le.Uint64(b))
		if c.format.fixed {
			return appendFixed(dst, f, c.format.digits), nil
		}
		return appendDouble(dst, f, c.width), nil
	case TypeNewDecimal:
		return appendDecimal(dst, b, c.meta, c.scale)
	}
	return c.appendInteger(dst, b), nil
}

func (c *Column) appendInteger(dst, b []byte) []byte {
	v := littleEndian(b)
	if c.unsigned {
		return strconv.AppendUint(dst, v, 10)
	}
	shift := 64 - 8*len(b) // shifting left and back extends the sign
	return strconv.AppendInt(dst, int64(v<<shift)>>shift, 10)
}

// appendChar decodes CHAR and BINARY. The binlog omits the trailing zero bytes of a BINARY value, so they are restored.
func (c *Column) appendChar(dst, b []byte) ([]byte, error) {
	if !c.charset.binary {
		return c.charset.AppendUTF8(dst, b)
	}
	if c.mariaDBType != "" {
		var whole [16]byte
		copy(whole[:], b)
		return appendMariaDBType(dst, whole[:min(c.meta, len(whole))], c.mariaDBType), nil
	}
	dst = append(dst, b...)
	for range c.meta - len(b) {
		dst = append(dst, 0)
	}
	return dst, nil
}

func (c *Column) appendEnum(dst, b []byte) ([]byte, error) {
	i := int(littleEndian(b))
	if i == 0 { // the error value, which is the empty string
		return dst, nil
	}
	return c.appendLabel(dst, i)
}

// ErrAmbiguousLabel means that an ENUM or SET label from information_schema may differ from the real one.
var ErrAmbiguousLabel = errors.New("a label may contain characters that information_schema shows as '?'")

// appendLabel appends label i, counting from 1.
func (c *Column) appendLabel(dst []byte, i int) ([]byte, error) {
	if i > len(c.labels) {
		return dst, fmt.Errorf("label %d of %d does not exist", i, len(c.labels))
	}
	label := c.labels[i-1]
	if c.ambiguousLabels && strings.IndexByte(label, '?') >= 0 {
		return dst, ErrAmbiguousLabel
	}
	return append(dst, label...), nil
}

// appendSet appends the labels of a SET, which is stored with one bit for each label.
func (c *Column) appendSet(dst, b []byte) ([]byte, error) {
	start := len(dst)
	for set := littleEndian(b); set != 0; set &= set - 1 { // each round clears the lowest bit
		if len(dst) > start { // an empty first label gets no comma, as on the server
			dst = append(dst, ',')
		}
		var err error
		dst, err = c.appendLabel(dst, bits.TrailingZeros64(set)+1)
		if err != nil {
			return dst, err
		}
	}
	return dst, nil
}

func (c *Column) isNumeric() bool {
	switch c.Type {
	case TypeTiny, TypeShort, TypeInt24, TypeLong, TypeLongLong, TypeNewDecimal, TypeFloat, TypeDouble:
		return true
	}
	return false
}

// hasSignBit reports whether the column has a bit in the signedness bitmap. YEAR has one, although it is meaningless.
func (c *Column) hasSignBit() bool { return c.isNumeric() || c.Type == TypeYear }

// isText reports whether the column is a string with a character set, which may be "binary".
func (c *Column) isText() bool {
	switch c.Type {
	case TypeString, TypeVarString, TypeVarchar, TypeVarcharCompressed,
		TypeBlob, TypeTinyBlob, TypeMediumBlob, TypeLongBlob, TypeBlobCompressed:
		return true
	}
	return false
}

func (c *Column) hasLabels() bool { return c.Type == TypeEnum || c.Type == TypeSet }

func (c *Column) isBlob() bool { return TypeTinyBlob <= c.Type && c.Type <= TypeBlob }

// hasCollation reports whether a table map's list of collations has an entry for the column.
func (c *Column) hasCollation(mariaDB bool) bool {
	if c.Type == TypeGeometry {
		return mariaDB
	}
	return c.isText() || c.Type == TypeVector
}

// mayHaveFormat reports whether the column can have a numberFormat.
func (c *Column) mayHaveFormat() bool {
	if c.Type == TypeFloat || c.Type == TypeDouble {
		return true
	}
	return c.unsigned && c.isNumeric() // ZEROFILL implies UNSIGNED
}

// sourceKind returns the kind of the decoded values.
func (c *Column) sourceKind() source.Kind {
	switch c.Type {
	case TypeTiny, TypeShort, TypeInt24, TypeLong, TypeLongLong, TypeFloat, TypeDouble, TypeNewDecimal, TypeYear:
		return source.Number
	case TypeJSON:
		return source.JSON
	case TypeDate, TypeNewDate, TypeTime2, TypeDatetime2, TypeTimestamp2, TypeTime, TypeDatetime, TypeTimestamp:
		return source.Time
	case TypeBit, TypeGeometry, TypeVector:
		return source.Bytes
	}
	if c.charset != nil && c.charset.binary {
		return source.Bytes
	}
	return source.Text
}

func (c *Column) sourceColumn(name string) source.Column {
	if c.mariaDBType != "" { // uuid, inet4 or inet6, which are logged as BINARY but decoded to text
		return source.Column{Name: name, Type: c.mariaDBType, Kind: source.Text, NotNull: c.notNull}
	}
	return source.Column{Name: name, Type: c.typeString(), Kind: c.sourceKind(), NotNull: c.notNull}
}

// typeString returns the type with the attributes that affect the text of its values.
func (c *Column) typeString() string {
	text := typeName(c.Type)
	switch c.Type {
	case TypeNewDecimal: // meta is the precision
		text += fmt.Sprintf("(%d,%d)", c.meta, c.scale)
	case TypeTime2, TypeDatetime2, TypeTimestamp2, TypeTime, TypeDatetime, TypeTimestamp:
		if c.meta > 0 { // the number of fractional digits
			text += fmt.Sprintf("(%d)", c.meta)
		}
	}
	if c.unsigned {
		text += " unsigned"
	}
	return text
}

func typeName(kind byte) string {
	if n, ok := typeNames[kind]; ok {
		return n
	}
	return fmt.Sprintf("type %d", kind)
}

var typeNames = map[byte]string{
	TypeTiny:       "tinyint",
	TypeShort:      "smallint",
	TypeInt24:      "mediumint",
	TypeLong:       "int",
	TypeLongLong:   "bigint",
	TypeFloat:      "float",
	TypeDouble:     "double",
	TypeNewDecimal: "decimal",

	TypeYear:       "year",
	TypeDate:       "date",
	TypeNewDate:    "date",
	TypeTime:       "time",
	TypeTime2:      "time",
	TypeDatetime:   "datetime",
	TypeDatetime2:  "datetime",
	TypeTimestamp:  "timestamp",
	TypeTimestamp2: "timestamp",

	TypeString:            "char",
	TypeVarchar:           "varchar",
	TypeVarString:         "varchar",
	TypeVarcharCompressed: "varchar",
	TypeBlob:              "blob",
	TypeTinyBlob:          "blob",
	TypeMediumBlob:        "blob",
	TypeLongBlob:          "blob",
	TypeBlobCompressed:    "blob",

	TypeBit:      "bit",
	TypeEnum:     "enum",
	TypeSet:      "set",
	TypeJSON:     "json",
	TypeGeometry: "geometry",
	TypeVector:   "vector",
}
