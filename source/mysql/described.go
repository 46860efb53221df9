package mysql

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// ColumnDefinition is a column as information_schema has it, for servers that
// do not write names into the log (binlog_row_metadata=MINIMAL).
type ColumnDefinition struct {
	name, dataType, columnType, charset string
	notNull                             bool
	octets                              int  // longest value of a string
	precision, scale                    int  // of a DECIMAL
	fraction                            int  // digits of a time's seconds
	hash                                bool // MariaDB's hidden column for a long unique key
}

// MismatchError says why a described table is not the one that the log has rows of.
type MismatchError string

func (m MismatchError) Error() string { return string(m) }

// resolveWith lays the described columns over the event's types. It refuses
// wherever both don't agree: a guess would put values under wrong names.
func (m *TableMap) resolveWith(definitions []ColumnDefinition, charset func(string) (*Charset, error)) (*source.Table, []Column, error) {
	columns, err := m.columns()
	if err != nil {
		return nil, nil, err
	}
	if len(definitions) != len(columns) {
		return nil, nil, MismatchError(fmt.Sprintf("the log has %d columns, the table now has %d", len(columns), len(definitions)))
	}
	names := make([]string, len(columns))
	for i := range columns {
		c, d := &columns[i], definitions[i]
		names[i] = d.name
		c.unsigned = strings.Contains(d.columnType, "unsigned")
		if c.Type == TypeEnum || c.Type == TypeSet {
			c.labels, c.ambiguousLabels = parseLabels(d.columnType), beyondBMP(d.charset)
		}
		if !c.matches(d) {
			return nil, nil, MismatchError(fmt.Sprintf("column %d is %s in the log, and %q of type %s now", i+1, typeName(c.Type), d.name, d.columnType))
		}
		c.resolveMariaDBType(d.dataType)
		c.format = d.numberFormat()
		if c.isText() {
			if c.charset, err = charset(d.charset); err != nil {
				return nil, nil, err
			}
		}
	}
	if err := m.checkSigns(columns, definitions); err != nil {
		return nil, nil, err
	}
	return m.SourceTable(names, columns), columns, nil
}

// withLoggedHashes adjusts the number of MariaDB's hash columns to the table map, because it changes with the
// indexes. Columns are added only if the binlog shows DDL that can have removed them.
func (m *TableMap) withLoggedHashes(definitions []ColumnDefinition, altered bool) []ColumnDefinition {
	columns := slices.DeleteFunc(slices.Clone(definitions), func(d ColumnDefinition) bool { return d.hash })
	for n := 1; m.MariaDB && len(columns) < len(m.types) && (altered || len(columns) < len(definitions)); n++ {
		columns = append(columns, hashColumn(n))
	}
	return columns
}

// checkModified requires the table map to prove that redefined columns still decode as they did.
func (m *TableMap) checkModified(t *Table, modified []string, collation func(uint64) (*Charset, error)) error {
	texts := 0
	for i := range t.columns {
		c, name := &t.columns[i], t.Columns[i].Name
		if slices.Contains(modified, strings.ToLower(name)) {
			proven := c.Type != TypeEnum && c.Type != TypeSet && !c.isLegacyTemporal() && (!c.isNumeric() || m.signedness != nil)
			if c.isText() {
				id, ok := m.charsets.at(texts)
				logged, err := collation(id)
				proven = ok && err == nil && logged == c.charset && (!m.MariaDB || c.Type != TypeString)
			}
			if !proven {
				return MismatchError(fmt.Sprintf("column %q was redefined, and its sign, character set or labels may differ", name))
			}
		}
		if c.isText() || c.Type == TypeVector || c.Type == TypeGeometry && m.MariaDB {
			texts++
		}
	}
	return nil
}

// matches reports whether a column the log shows can be the described one.
func (c *Column) matches(d ColumnDefinition) bool {
	if strings.HasSuffix(d.columnType, " COMPRESSED*/") { // MariaDB
		return c.Type == TypeBlobCompressed || c.Type == TypeVarcharCompressed
	}
	switch d.dataType {
	case "char", "binary":
		return c.Type == TypeString && c.meta == d.octets
	case "uuid", "inet6", "inet4": // MariaDB
		return c.Type == TypeString
	case "varchar", "varbinary":
		return (c.Type == TypeVarchar || c.Type == TypeVarString) && c.meta == d.octets
	case "vector": // MariaDB logs it as VARBINARY
		return c.Type == TypeVector || c.Type == TypeVarchar && c.meta == d.octets
	case "tinytext", "tinyblob":
		return c.isBlob() && c.meta == 1
	case "text", "blob":
		return c.isBlob() && c.meta == 2
	case "mediumtext", "mediumblob":
		return c.isBlob() && c.meta == 3
	case "longtext", "longblob":
		return c.isBlob() && c.meta == 4
	case "point", "linestring", "polygon", "multipoint", "multilinestring", "multipolygon", "geomcollection", "geometrycollection":
		return c.Type == TypeGeometry
	case "decimal":
		return c.Type == TypeNewDecimal && c.meta == d.precision && c.scale == d.scale
	case "time", "datetime", "timestamp":
		if c.isLegacyTemporal() {
			return c.resolveLegacy(d)
		}
		return typeName(c.Type) == d.dataType && c.meta == d.fraction
	case "enum":
		return c.Type == TypeEnum && (len(c.labels) > 255) == (c.meta > 1)
	case "set":
		return c.Type == TypeSet && len(c.labels) <= 8*c.meta
	}
	return typeName(c.Type) == d.dataType
}

// numberFormat is how a number is shown, of which the log tells nothing. All of it is deprecated.
type numberFormat struct {
	fixed  bool // FLOAT(M,D), DOUBLE(M,D): so many digits behind the point
	digits int
	width  int // ZEROFILL: so many characters, zeros in front
}

func (d ColumnDefinition) numberFormat() numberFormat {
	var f numberFormat
	declared, _, _ := strings.Cut(d.columnType, " ")
	switch d.dataType {
	case "float", "double":
		if strings.Contains(declared, ",") {
			f.fixed, f.digits = true, d.scale
		}
	}
	if !strings.HasSuffix(d.columnType, " zerofill") {
		return f
	}
	f.width = d.precision
	switch d.dataType {
	case "decimal":
		if d.scale > 0 {
			f.width++ // the point
		}
	case "float", "double":
	default: // int(6)
		_, width, _ := strings.Cut(strings.TrimSuffix(declared, ")"), "(")
		f.width, _ = strconv.Atoi(width)
	}
	return f
}

// zeroFill puts the zeros in front of the number at dst[start:].
func (f numberFormat) zeroFill(dst []byte, start int) []byte {
	if n := f.width - (len(dst) - start); n > 0 {
		dst = slices.Insert(dst, start, bytes.Repeat([]byte{'0'}, n)...)
	}
	return dst
}

// mayHaveFormat reports whether the number's form may be one that the log does not tell: ZEROFILL makes it unsigned.
func (c *Column) mayHaveFormat() bool {
	return c.Type == TypeFloat || c.Type == TypeDouble || c.unsigned && c.isNumeric()
}

func (c *Column) isBlob() bool {
	switch c.Type {
	case TypeBlob, TypeTinyBlob, TypeMediumBlob, TypeLongBlob:
		return true
	}
	return false
}

// checkSigns compares the signs, which MINIMAL metadata tell too (MariaDB's default is to tell nothing).
func (m *TableMap) checkSigns(columns []Column, definitions []ColumnDefinition) error {
	numbers := 0
	for i := range columns {
		if m.signedness == nil || !columns[i].hasSignBit() {
			continue
		}
		if columns[i].isNumeric() && m.unsigned(numbers) != columns[i].unsigned {
			return MismatchError(fmt.Sprintf("column %d has another sign in the log than %q has now", i+1, definitions[i].name))
		}
		numbers++
	}
	return nil
}

// beyondBMP reports whether a label of that character set can hold characters
// that information_schema, which speaks utf8mb3, shows as '?'.
func beyondBMP(charset string) bool {
	switch charset {
	case "utf8mb4", "utf16", "utf16le", "utf32", "gb18030":
		return true
	}
	return false
}

// parseLabels parses a type such as enum('a','b') as information_schema prints it, in UTF-8
// (append_unescaped in sql/sql_show.cc: quotes are doubled, four other bytes have a backslash).
func parseLabels(columnType string) []string {
	var labels []string
	var label []byte
	quoted := false
	for i := 0; i < len(columnType); i++ {
		c := columnType[i]
		switch {
		case !quoted && c == '\'':
			quoted, label = true, nil
		case !quoted:
		case c == '\\' && i+1 < len(columnType):
			i++
			label = append(label, unescape(columnType[i]))
		case c == '\'' && i+1 < len(columnType) && columnType[i+1] == '\'':
			label = append(label, c)
			i++
		case c == '\'':
			quoted = false
			labels = append(labels, string(label))
		default:
			label = append(label, c)
		}
	}
	return labels
}

// unescape is the byte that a backslash and c stand for.
func unescape(c byte) byte {
	switch c {
	case '0':
		return 0
	case 'n':
		return '\n'
	case 'r':
		return '\r'
	}
	return c
}
