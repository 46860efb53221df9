package binlog

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// ColumnDefinition is a row of information_schema.COLUMNS. It supplies what the binlog omits, above all the names under
// binlog_row_metadata=MINIMAL.
type ColumnDefinition struct {
	Name, DataType, ColumnType, Charset string
	NotNull                             bool
	Octets                              int  // maximum length of a string
	Precision, Scale                    int  // of a DECIMAL
	Fraction                            int  // fractional digits of a time
	hash                                bool // MariaDB's hidden column for a long unique key
}

// DeclaredColumn returns the definition of a column from its COLUMN_TYPE, such as "decimal(10,2) unsigned". It serves
// when information_schema no longer describes the table that a row was written to. charset is "" if unknown. The result
// lacks the sizes that [TableMap.Fit] adds.
func DeclaredColumn(name, columnType, charset string) ColumnDefinition {
	declared, _, _ := strings.Cut(columnType, " ")
	dataType, arguments, _ := strings.Cut(strings.TrimSuffix(declared, ")"), "(")
	precision, scale, hasScale := strings.Cut(arguments, ",")

	d := ColumnDefinition{Name: name, DataType: dataType, ColumnType: columnType, Charset: charset}
	d.Precision, _ = strconv.Atoi(precision) // 0 if the type declares none
	d.Scale, _ = strconv.Atoi(scale)

	// The precisions that information_schema shows if the type declares none.
	const decimalPrecision, floatPrecision, doublePrecision = 10, 12, 22
	switch {
	case dataType == "decimal" && d.Precision == 0:
		d.Precision = decimalPrecision
	case dataType == "float" && !hasScale:
		d.Precision = floatPrecision
	case dataType == "double" && !hasScale:
		d.Precision = doublePrecision
	case dataType == "time", dataType == "datetime", dataType == "timestamp":
		d.Fraction = d.Precision
	}
	return d
}

// HashColumnPrefix begins the names of MariaDB's hidden hash columns.
const HashColumnPrefix = "DB_ROW_HASH_"

// HashColumn returns the definition of MariaDB's nth hidden hash column.
func HashColumn(n int) ColumnDefinition {
	return ColumnDefinition{
		Name:       HashColumnPrefix + strconv.Itoa(n),
		DataType:   "bigint",
		ColumnType: "bigint unsigned",
		Charset:    "binary",
		hash:       true,
	}
}

// IsHash reports whether the column is one of MariaDB's hidden hash columns.
func (d ColumnDefinition) IsHash() bool { return d.hash }

// IsInteger reports whether the column holds only whole numbers.
func (d ColumnDefinition) IsInteger() bool {
	switch d.DataType {
	case "tinyint", "smallint", "mediumint", "int", "bigint":
		return true
	}
	return d.DataType == "decimal" && d.Scale == 0
}

// IsTimestamp reports whether the column is a DATETIME or TIMESTAMP.
func (d ColumnDefinition) IsTimestamp() bool {
	return d.DataType == "datetime" || d.DataType == "timestamp"
}

// Kind returns the kind of the column's values.
func (d ColumnDefinition) Kind() source.Kind {
	switch d.DataType {
	case "json":
		return source.JSON
	case "tinyint", "smallint", "mediumint", "int", "bigint", "float", "double", "decimal", "year":
		return source.Number
	case "date", "time", "datetime", "timestamp":
		return source.Time
	case "binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob", "bit", "geometry", "vector":
		return source.Bytes
	}
	return source.Text
}

// SourceColumn describes the column in the same way as a table map would.
func (d ColumnDefinition) SourceColumn(mariadb bool) source.Column {
	column := source.Column{Name: d.Name, Type: d.DataType, Kind: d.Kind(), NotNull: d.NotNull}
	switch d.DataType {
	case "decimal":
		column.Type += fmt.Sprintf("(%d,%d)", d.Precision, d.Scale)
	case "time", "datetime", "timestamp":
		if d.Fraction > 0 {
			column.Type += fmt.Sprintf("(%d)", d.Fraction)
		}
	case "binary":
		column.Type = "char"
	case "varbinary":
		column.Type = "varchar"
	case "tinytext", "text", "mediumtext", "longtext", "tinyblob", "mediumblob", "longblob":
		column.Type = "blob"
	case "point", "linestring", "polygon", "multipoint", "multilinestring", "multipolygon",
		"geomcollection", "geometrycollection":
		column.Type = "geometry"
		column.Kind = source.Bytes
	case "vector":
		if mariadb {
			column.Type = "varchar"
		}
	}
	if strings.Contains(d.ColumnType, "unsigned") {
		column.Type += " unsigned"
	}
	return column
}

func (d ColumnDefinition) numberFormat() numberFormat {
	var f numberFormat
	declared, _, _ := strings.Cut(d.ColumnType, " ")
	switch d.DataType {
	case "float", "double":
		if strings.Contains(declared, ",") {
			f.fixed = true
			f.digits = d.Scale
		}
	}
	if !strings.HasSuffix(d.ColumnType, " zerofill") {
		return f
	}
	f.width = d.Precision
	switch d.DataType {
	case "decimal":
		if d.Scale > 0 {
			f.width++ // the decimal point
		}
	case "float", "double": // the precision is the width
	default: // such as int(6)
		_, width, _ := strings.Cut(strings.TrimSuffix(declared, ")"), "(")
		f.width, _ = strconv.Atoi(width)
	}
	return f
}

// compressedMarker ends the COLUMN_TYPE of a COMPRESSED column in MariaDB.
const compressedMarker = " COMPRESSED*/"

// matches reports whether the logged column is compatible with a definition. c.meta is the length, precision or number
// of fractional digits that the binlog gives, depending on the type. The binlog omits it for a time in a legacy format,
// so matches then also updates c from d.
func (c *Column) matches(d ColumnDefinition) bool {
	if strings.HasSuffix(d.ColumnType, compressedMarker) {
		return c.Type == TypeBlobCompressed || c.Type == TypeVarcharCompressed
	}
	switch d.DataType {
	case "char", "binary":
		return c.Type == TypeString && c.meta == d.Octets
	case "uuid", "inet6", "inet4": // MariaDB
		return c.Type == TypeString
	case "varchar", "varbinary":
		return (c.Type == TypeVarchar || c.Type == TypeVarString) && c.meta == d.Octets
	case "vector": // MariaDB logs it as VARBINARY
		return c.Type == TypeVector || (c.Type == TypeVarchar && c.meta == d.Octets)
	case "tinytext", "tinyblob": // for these types, meta is the size of the length prefix
		return c.isBlob() && c.meta == 1
	case "text", "blob":
		return c.isBlob() && c.meta == 2
	case "mediumtext", "mediumblob":
		return c.isBlob() && c.meta == 3
	case "longtext", "longblob":
		return c.isBlob() && c.meta == 4
	case "point", "linestring", "polygon", "multipoint", "multilinestring", "multipolygon",
		"geomcollection", "geometrycollection":
		return c.Type == TypeGeometry
	case "decimal":
		return c.Type == TypeNewDecimal && c.meta == d.Precision && c.scale == d.Scale
	case "time", "datetime", "timestamp":
		if c.isLegacyTemporal() {
			return c.resolveLegacy(d)
		}
		return typeName(c.Type) == d.DataType && c.meta == d.Fraction
	case "enum":
		needsTwoBytes := len(c.labels) > 255
		hasTwoBytes := c.meta > 1
		return c.Type == TypeEnum && needsTwoBytes == hasTwoBytes
	case "set": // a bit for each label
		return c.Type == TypeSet && len(c.labels) <= 8*c.meta
	}
	return typeName(c.Type) == d.DataType
}

// beyondBMP reports whether a character set has characters that information_schema, which uses utf8mb3, shows as '?'.
func beyondBMP(charset string) bool {
	return slices.Contains([]string{"utf8mb4", "utf16", "utf16le", "utf32", "gb18030"}, charset)
}

// parseLabels parses a type such as enum('a','b') as information_schema prints it, in UTF-8. Quotes are doubled, and
// four other bytes are escaped with a backslash (append_unescaped in sql/sql_show.cc).
func parseLabels(columnType string) []string {
	var labels []string
	var label []byte
	quoted := false
	for i := 0; i < len(columnType); i++ {
		c := columnType[i]
		switch {
		case !quoted && c == '\'':
			quoted = true
			label = nil
		case !quoted: // between labels
		case c == '\\' && i+1 < len(columnType):
			i++
			label = append(label, unescape(columnType[i]))
		case strings.HasPrefix(columnType[i:], "''"):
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

// unescape returns the byte that a backslash followed by c represents.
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
