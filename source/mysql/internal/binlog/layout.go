package binlog

import (
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source"
)

// Layout describes the rows of one table.
//
// A table map always has the column types, but names, signs, character sets and labels only if binlog_row_metadata says
// so. A Layout is therefore made in one of two ways:
//
//   - [TableMap.Resolve] uses a table map with full metadata. [Layout.Complete] then adds what even that lacks.
//   - [TableMap.ResolveWith] combines a table map with column definitions from elsewhere, such as information_schema.
type Layout struct {
	Table   *source.Table
	Columns []Column // parallel to Table.Columns
	mariaDB bool
}

func (m *TableMap) layout(names []string, columns []Column) Layout {
	table := &source.Table{Schema: m.Schema, Name: m.Table}
	for i := range columns {
		table.Columns = append(table.Columns, columns[i].sourceColumn(names[i]))
	}
	return Layout{Table: table, Columns: columns, mariaDB: m.MariaDB}
}

// errorf returns an error about an inconsistent table map.
func (m *TableMap) errorf(format string, args ...any) error {
	return decodeError{fmt.Errorf("table %s.%s: %s", m.Schema, m.Table, fmt.Sprintf(format, args...))}
}

// Resolve returns the layout from the table map's own metadata (binlog_row_metadata=FULL). collation returns the
// character set of a collation ID.
func (m *TableMap) Resolve(collation func(uint64) (*Charset, error)) (Layout, error) {
	columns, err := m.columns()
	if err != nil {
		return Layout{}, err
	}
	if len(m.Names) != len(columns) {
		return Layout{}, m.errorf("%d names for %d columns", len(m.Names), len(columns))
	}

	// Each list in the metadata has entries only for the columns that it applies to, so each has its own counter.
	var numbers, texts, enums, sets int
	for i := range columns {
		c := &columns[i]
		switch {
		case c.hasSignBit():
			c.unsigned = c.isNumeric() && m.unsigned(numbers)
			numbers++
		case c.isText():
			id, ok := m.charsets.at(texts)
			if !ok {
				return Layout{}, m.errorf("no character set for column %q", m.Names[i])
			}
			c.charset, err = collation(id)
			texts++
		case c.hasCollation(m.MariaDB): // not text, but listed among the character sets
			texts++
		case c.Type == TypeEnum:
			c.labels, err = m.labels(m.Names[i], m.enums, enums, enums+sets, collation)
			enums++
		case c.Type == TypeSet:
			c.labels, err = m.labels(m.Names[i], m.sets, sets, enums+sets, collation)
			sets++
		}
		if err != nil {
			return Layout{}, err
		}
	}
	return m.layout(m.Names, columns), nil
}

// labels returns the labels of an ENUM or SET column in UTF-8. They are lists[ordinal], and their character set is at
// charsetOrdinal in the list that both types share.
func (m *TableMap) labels(column string, lists [][][]byte, ordinal, charsetOrdinal int, collation func(uint64) (*Charset, error)) ([]string, error) {
	id, ok := m.enumCharsets.at(charsetOrdinal)
	if !ok || ordinal >= len(lists) {
		return nil, m.errorf("no labels for column %q", column)
	}
	charset, err := collation(id)
	if err != nil {
		return nil, err
	}
	return decodeLabels(charset, lists[ordinal])
}

func decodeLabels(c *Charset, labels [][]byte) ([]string, error) {
	out := make([]string, len(labels))
	for i, l := range labels {
		b, err := c.AppendUTF8(nil, l)
		if err != nil {
			return nil, decodeError{fmt.Errorf("label %d: %w", i+1, err)}
		}
		out[i] = string(b)
	}
	return out, nil
}

// MismatchError explains why column definitions do not match a table map.
type MismatchError string

func (m MismatchError) Error() string { return string(m) }

func mismatchf(format string, args ...any) error { return MismatchError(fmt.Sprintf(format, args...)) }

// ResolveWith returns the layout from the table map's types and the given definitions. It fails on any mismatch,
// because a guess could publish values under the wrong names. altered means that the binlog shows DDL on the table.
func (m *TableMap) ResolveWith(definitions []ColumnDefinition, altered bool, charset func(name string) (*Charset, error)) (Layout, error) {
	definitions = m.withLoggedHashes(definitions, altered)
	columns, err := m.columns()
	if err != nil {
		return Layout{}, err
	}
	if len(definitions) != len(columns) {
		return Layout{}, mismatchf("the binlog has %d columns, the table now has %d", len(columns), len(definitions))
	}

	names := make([]string, len(columns))
	for i := range columns {
		c := &columns[i]
		def := definitions[i]
		names[i] = def.Name
		c.unsigned = c.isNumeric() && strings.Contains(def.ColumnType, "unsigned")
		if c.hasLabels() {
			c.labels = parseLabels(def.ColumnType)
			c.ambiguousLabels = beyondBMP(def.Charset) // information_schema shows such characters as '?'
		}
		if !c.matches(def) {
			return Layout{}, mismatchf("column %d is %s in the binlog, but is now %q of type %s",
				i+1, typeName(c.Type), def.Name, def.ColumnType)
		}

		c.resolveMariaDBType(def.DataType)
		c.format = def.numberFormat()
		if c.isText() {
			c.charset, err = charset(def.Charset)
			if err != nil {
				return Layout{}, err
			}
		}
	}

	if err := m.checkSigns(columns, definitions); err != nil {
		return Layout{}, err
	}
	return m.layout(names, columns), nil
}

// withLoggedHashes returns the definitions with as many hash columns as the table map needs. MariaDB adds such a hidden
// column for each long unique key, so their number changes with the indexes. The result is longer than definitions only
// if altered is set, because only DDL can have removed hash columns since the table map was logged.
func (m *TableMap) withLoggedHashes(definitions []ColumnDefinition, altered bool) []ColumnDefinition {
	columns := slices.DeleteFunc(slices.Clone(definitions), ColumnDefinition.IsHash)
	if !m.MariaDB {
		return columns
	}

	want := len(m.types)
	if !altered {
		want = min(want, len(definitions))
	}
	for n := 1; len(columns) < want; n++ {
		columns = append(columns, HashColumn(n))
	}
	return columns
}

// checkSigns compares signedness, which MINIMAL metadata includes. MariaDB logs no metadata by default.
func (m *TableMap) checkSigns(columns []Column, definitions []ColumnDefinition) error {
	if m.signedness == nil {
		return nil
	}
	numbers := 0
	for i := range columns {
		if !columns[i].hasSignBit() {
			continue
		}
		if columns[i].isNumeric() && m.unsigned(numbers) != columns[i].unsigned {
			return mismatchf("column %d differs in signedness between the binlog and %q", i+1, definitions[i].Name)
		}
		numbers++
	}
	return nil
}

// Fit completes definitions from DeclaredColumn with what the server derives and the table map shows: the sizes of
// strings and floating-point numbers, and any logged character sets. charsets maps collation IDs to their names.
func (m *TableMap) Fit(definitions []ColumnDefinition, charsets map[uint64]string) error {
	columns, err := m.columns()
	if err != nil {
		return err
	}

	collationIndex := 0 // the table map lists collations only for the columns that have one
	for i := range min(len(columns), len(definitions)) {
		c := &columns[i]
		d := &definitions[i]
		c.fit(d)
		if id, logged := m.charsets.at(collationIndex); logged && c.isText() {
			d.Charset = charsets[id]
		}
		if c.isText() && d.Charset == "" {
			return mismatchf("the character set of column %q is unknown", d.Name)
		}
		if c.hasCollation(m.MariaDB) {
			collationIndex++
		}
	}
	return nil
}

// fit gives the declared column d the size of the logged column c. If their types are of one family, such as the BLOBs,
// it also gives d the variant that the server chose.
func (c *Column) fit(d *ColumnDefinition) {
	d.Octets = c.meta

	declaredBlob := strings.HasSuffix(d.DataType, "text") || strings.HasSuffix(d.DataType, "blob")
	declaredVarchar := strings.HasPrefix(d.DataType, "var")
	switch {
	case c.Type == TypeBlobCompressed && declaredBlob, c.Type == TypeVarcharCompressed && declaredVarchar:
		d.ColumnType += compressedMarker
	case c.isBlob() && declaredBlob: // the server may have chosen another size, as for TEXT(n)
		d.DataType = blobTypes[c.meta]
	case c.Type == TypeDouble && d.DataType == "float", c.Type == TypeFloat && d.DataType == "double":
		// FLOAT(p) is a DOUBLE if p is large, and REAL is a FLOAT under REAL_AS_FLOAT.
		modifiers := strings.TrimPrefix(d.ColumnType, d.DataType) // such as "(10,2) unsigned"
		*d = DeclaredColumn(d.Name, typeName(c.Type)+modifiers, d.Charset)
	}
}

// blobTypes holds the name of each BLOB type by the size of its length prefix.
var blobTypes = [...]string{1: "tinyblob", 2: "blob", 3: "mediumblob", 4: "longblob"}

// CheckModified checks a layout from ResolveWith whose definitions are newer than the table map. modified has the names
// of the columns that were redefined in between, in lower case. It fails unless the table map shows that the new
// definition of each decodes the logged values as the old one would.
func (m *TableMap) CheckModified(layout Layout, modified []string, collation func(uint64) (*Charset, error)) error {
	texts := 0
	for i := range layout.Columns {
		c := &layout.Columns[i]
		name := layout.Table.Columns[i].Name
		if slices.Contains(modified, strings.ToLower(name)) {
			if !m.confirms(c, texts, collation) {
				return mismatchf("column %q was redefined, and its sign, character set or labels may differ", name)
			}
		}
		if c.hasCollation(m.MariaDB) {
			texts++
		}
	}
	return nil
}

// confirms reports whether the table map has everything that decoding c depends on, and agrees with it. textOrdinal is
// the column's place in the list of collations.
func (m *TableMap) confirms(c *Column, textOrdinal int, collation func(uint64) (*Charset, error)) bool {
	switch {
	case c.hasLabels(), c.isLegacyTemporal(): // labels and fractional digits are not logged
		return false
	case c.isNumeric():
		return m.signedness != nil // checkSigns has compared it
	case c.isText():
		id, ok := m.charsets.at(textOrdinal) // if !ok, the result of the next call is ignored
		logged, err := collation(id)
		if !ok || err != nil {
			return false
		}
		mayBeOtherType := m.MariaDB && c.Type == TypeString // such as UUID, which is logged as BINARY
		return logged == c.charset && !mayBeOtherType
	}
	return true
}

// NeedsDefinitions reports what a layout from Resolve lacks, which only the column definitions can supply:
//
//   - types: MariaDB logs some types as BINARY or without their length. The rows cannot be decoded yet.
//   - formats: the rows can be decoded, but numbers would lose ZEROFILL and a fixed number of digits.
func (l Layout) NeedsDefinitions() (types, formats bool) {
	types = slices.ContainsFunc(l.Columns, l.lacksType)
	formats = slices.ContainsFunc(l.Columns, func(c Column) bool { return c.mayHaveFormat() })
	return types, formats
}

func (l Layout) lacksType(c Column) bool {
	return c.isLegacyTemporal() || (l.mariaDB && c.mayBeMariaDBType())
}

// Complete fills in what NeedsDefinitions reported. Its error is a MismatchError.
func (l Layout) Complete(definitions []ColumnDefinition) error {
	for i := range l.Columns {
		c := &l.Columns[i]
		name := l.Table.Columns[i].Name
		at := slices.IndexFunc(definitions, func(d ColumnDefinition) bool { return d.Name == name })
		if at < 0 {
			if l.lacksType(*c) {
				return mismatchf("column %q no longer exists, and the binlog has only part of its type", name)
			}
			continue
		}

		def := definitions[at]
		switch {
		case c.isLegacyTemporal():
			if ok := c.resolveLegacy(def); !ok {
				return mismatchf("column %q was a %s in MariaDB's old format and is now %s",
					name, typeName(c.Type), def.ColumnType)
			}
			l.Table.Columns[i] = c.sourceColumn(name)
		case l.lacksType(*c):
			c.resolveMariaDBType(def.DataType)
			l.Table.Columns[i] = c.sourceColumn(name)
		case c.mayHaveFormat() && c.matches(def):
			c.format = def.numberFormat()
		}
	}
	return nil
}
