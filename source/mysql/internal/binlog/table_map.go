package binlog

import (
	"bytes"
	"fmt"
	"hash/crc32"

	"github.com/outboxd/outboxd/source"
)

// TableMap is a TABLE_MAP event ("Rows_log_event / Table_map_log_event" in
// libs/mysql/binlog/event/rows_event.h), with the optional metadata the server was told to write.
type TableMap struct {
	ID            uint64
	Schema, Table string
	types         []byte
	meta          []byte
	signedness    []byte // bit per numeric column, first column first; nil: not told
	charsets      collations
	enumCharsets  collations
	nullable      []byte // bits of the columns that may be NULL
	Names         []string
	enums, sets   [][][]byte
	MariaDB       bool
}

// collations are those of the columns with text, in either of the two forms.
type collations struct {
	present   bool
	fallback  uint64         // default
	overrides map[int]uint64 // by ordinal among the columns with text
	all       []uint64       // one each
}

func (c collations) at(ordinal int) (uint64, bool) {
	switch {
	case !c.present:
		return 0, false
	case c.all != nil:
		if ordinal >= len(c.all) {
			return 0, false
		}
		return c.all[ordinal], true
	}
	if id, ok := c.overrides[ordinal]; ok {
		return id, true
	}
	return c.fallback, true
}

// ParseTableName reads only what tells one table from another.
func ParseTableName(b []byte) (id uint64, schema, table []byte, rest Reader, err error) {
	c := Reader{Data: b}
	id = c.Uint(6)
	c.Skip(2)
	schema = c.Bytes(int(c.Uint(1)))
	c.Skip(1)
	table = c.Bytes(int(c.Uint(1)))
	c.Skip(1)
	return id, schema, table, c, c.Err()
}

func ParseTableMap(b []byte) (*TableMap, error) {
	id, schema, table, c, err := ParseTableName(b)
	if err != nil {
		return nil, err
	}
	m := &TableMap{ID: id, Schema: string(schema), Table: string(table)}
	n := int(c.LengthEncoded())
	m.types = bytes.Clone(c.Bytes(n))
	m.meta = bytes.Clone(c.Bytes(int(c.LengthEncoded())))
	m.nullable = bytes.Clone(c.Bytes((n + 7) / 8))
	for len(c.Data) > 0 && !c.Truncated {
		kind := c.Uint(1)
		field := Reader{Data: c.Bytes(int(c.LengthEncoded()))}
		m.readOptional(byte(kind), &field)
		if field.Truncated {
			return nil, ErrTruncated
		}
	}
	return m, c.Err()
}

// readOptional takes one field of the optional metadata; unknown ones are passed over.
func (m *TableMap) readOptional(kind byte, f *Reader) {
	switch kind {
	case 1:
		m.signedness = bytes.Clone(f.Data)
	case 2:
		m.charsets = f.defaultCollations()
	case 3:
		m.charsets = f.collationList()
	case 4:
		for len(f.Data) > 0 && !f.Truncated {
			m.Names = append(m.Names, string(f.Bytes(int(f.LengthEncoded()))))
		}
	case 5:
		m.sets = f.labelLists()
	case 6:
		m.enums = f.labelLists()
	case 10:
		m.enumCharsets = f.defaultCollations()
	case 11:
		m.enumCharsets = f.collationList()
	}
}

func (c *Reader) defaultCollations() collations {
	l := collations{present: true, fallback: c.LengthEncoded(), overrides: map[int]uint64{}}
	for len(c.Data) > 0 && !c.Truncated {
		i := int(c.LengthEncoded())
		l.overrides[i] = c.LengthEncoded()
	}
	return l
}

func (c *Reader) collationList() collations {
	l := collations{present: true, all: []uint64{}}
	for len(c.Data) > 0 && !c.Truncated {
		l.all = append(l.all, c.LengthEncoded())
	}
	return l
}

func (c *Reader) labelLists() [][][]byte {
	var lists [][][]byte
	for len(c.Data) > 0 && !c.Truncated {
		n := int(c.LengthEncoded())
		var labels [][]byte
		for range n {
			if c.Truncated {
				break
			}
			labels = append(labels, bytes.Clone(c.Bytes(int(c.LengthEncoded()))))
		}
		lists = append(lists, labels)
	}
	return lists
}

// columns reads types and their metadata; signs, character sets and labels follow.
func (m *TableMap) columns() ([]Column, error) {
	c := Reader{Data: m.meta}
	columns := make([]Column, len(m.types))
	for i, t := range m.types {
		col := &columns[i]
		col.Type = t
		col.notNull = i/8 < len(m.nullable) && m.nullable[i/8]&(1<<(i%8)) == 0
		switch t {
		case TypeFloat, TypeDouble:
			c.Skip(1) // its size
			col.width = floatingWidth(t, m.MariaDB)
		case TypeBlob, TypeTinyBlob, TypeMediumBlob, TypeLongBlob, TypeJSON, TypeGeometry, TypeVector,
			TypeTimestamp2, TypeDatetime2, TypeTime2, TypeBlobCompressed:
			col.meta = int(c.Uint(1))
		case TypeVarchar, TypeVarString, TypeVarcharCompressed:
			col.meta = int(c.Uint(2))
		case TypeBit:
			bits := c.Uint(1)
			col.meta = int(c.Uint(1))
			if bits > 0 {
				col.meta++
			}
		case TypeNewDecimal:
			col.meta, col.scale = int(c.Uint(1)), int(c.Uint(1))
		case TypeString, TypeEnum, TypeSet:
			col.Type, col.meta = stringType(byte(c.Uint(1)), int(c.Uint(1)))
		}
		if !c.Truncated && !col.validMeta() {
			return nil, decodeError{fmt.Errorf("column %d is of type %d with %d as its length or precision, which is not known", i+1, col.Type, col.meta)}
		}
	}
	return columns, c.Err()
}

// validMeta reports whether the metadata is one that its type can have.
func (c *Column) validMeta() bool {
	switch c.Type {
	case TypeTimestamp2, TypeDatetime2, TypeTime2:
		return c.meta <= 6
	case TypeBlob, TypeTinyBlob, TypeMediumBlob, TypeLongBlob, TypeBlobCompressed, TypeJSON, TypeGeometry, TypeVector:
		return 1 <= c.meta && c.meta <= 4
	case TypeBit, TypeSet:
		return 1 <= c.meta && c.meta <= 8
	case TypeEnum:
		return 1 <= c.meta && c.meta <= 2
	case TypeNewDecimal:
		return 1 <= c.meta && c.meta <= 65 && c.scale <= c.meta
	}
	return true
}

// stringType takes the real type and length of CHAR, BINARY, ENUM and SET
// apart (Field_string::do_save_field_metadata hides two bits of the length in the type).
func stringType(t byte, length int) (byte, int) {
	if t&0x30 != 0x30 {
		return t | 0x30, length | int(t&0x30^0x30)<<4
	}
	return t, length
}

func (c *Column) isNumeric() bool {
	switch c.Type {
	case TypeTiny, TypeShort, TypeInt24, TypeLong, TypeLongLong, TypeNewDecimal, TypeFloat, TypeDouble:
		return true
	}
	return false
}

// hasSignBit reports whether the column has a bit in the list of signs. A YEAR has one, and it means nothing.
func (c *Column) hasSignBit() bool { return c.isNumeric() || c.Type == TypeYear }

func (c *Column) isText() bool {
	switch c.Type {
	case TypeString, TypeVarString, TypeVarchar, TypeBlob, TypeTinyBlob, TypeMediumBlob, TypeLongBlob, TypeBlobCompressed, TypeVarcharCompressed:
		return true
	}
	return false
}

// unsigned reports it of the n-th numeric column.
func (m *TableMap) unsigned(n int) bool {
	return n/8 < len(m.signedness) && m.signedness[n/8]&(0x80>>(n%8)) != 0
}

func (c *Column) sourceColumn(name string) source.Column {
	if c.mariaDBType != "" {
		return source.Column{Name: name, Type: c.mariaDBType, Kind: source.Text, NotNull: c.notNull}
	}
	return source.Column{Name: name, Type: c.typeString(), Kind: c.sourceKind(), NotNull: c.notNull}
}

// typeString is the type as far as a value's form depends on it.
func (c *Column) typeString() string {
	text := typeName(c.Type)
	switch {
	case c.Type == TypeNewDecimal:
		text += fmt.Sprintf("(%d,%d)", c.meta, c.scale)
	case (c.Type == TypeTime2 || c.Type == TypeDatetime2 || c.Type == TypeTimestamp2 || c.isLegacyTemporal()) && c.meta > 0:
		text += fmt.Sprintf("(%d)", c.meta)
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
	TypeTiny: "tinyint", TypeShort: "smallint", TypeInt24: "mediumint", TypeLong: "int", TypeLongLong: "bigint", TypeFloat: "float",
	TypeDouble: "double", TypeNewDecimal: "decimal", TypeYear: "year", TypeDate: "date", TypeNewDate: "date", TypeTime2: "time",
	TypeDatetime2: "datetime", TypeTimestamp2: "timestamp", TypeBit: "bit", TypeEnum: "enum", TypeSet: "set", TypeJSON: "json",
	TypeTime: "time", TypeDatetime: "datetime", TypeTimestamp: "timestamp",
	TypeString: "char", TypeVarchar: "varchar", TypeVarString: "varchar", TypeBlob: "blob", TypeTinyBlob: "blob", TypeMediumBlob: "blob",
	TypeLongBlob: "blob", TypeBlobCompressed: "blob", TypeVarcharCompressed: "varchar", TypeGeometry: "geometry", TypeVector: "vector",
}

// Fingerprint returns a hash of the column types and salt.
func (m *TableMap) Fingerprint(salt string) uint32 {
	return crc32.ChecksumIEEE(fmt.Append(nil, salt, m.types, m.meta))
}
