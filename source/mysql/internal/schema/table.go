package schema

import (
	"cmp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Table is a table's definition. Its Columns are never modified in place.
type Table struct {
	Name    sqltext.TableName // as the binlog spells it
	Charset string            // the default for new columns; "" if unknown
	Columns []sqltext.Column  // a Charset is "" if unknown
}

// ColumnsOf converts definitions from information_schema, and omits MariaDB's hidden hash columns.
func ColumnsOf(definitions []binlog.ColumnDefinition) (columns []sqltext.Column) {
	for _, d := range definitions {
		if !d.IsHash() {
			columns = append(columns, sqltext.Column{Name: d.Name, Type: d.ColumnType, Charset: d.Charset})
		}
	}
	return columns
}

// Definitions returns the columns for binlog.TableMap.Fit.
func (t Table) Definitions() (definitions []binlog.ColumnDefinition) {
	for _, c := range t.Columns {
		definitions = append(definitions, binlog.DeclaredColumn(c.Name, c.Type, c.Charset))
	}
	return definitions
}

// HasNames reports whether the table has columns of the same names, in the same order.
func (t Table) HasNames(columns []sqltext.Column) bool {
	sameName := func(a, b sqltext.Column) bool { return strings.EqualFold(a.Name, b.Name) }
	return slices.EqualFunc(t.Columns, columns, sameName)
}

func (t Table) equal(other Table) bool {
	return t.Name == other.Name && t.Charset == other.Charset && slices.Equal(t.Columns, other.Columns)
}

// alter returns the table after a statement. ok is false if the result is not certain. databaseCharset is the default
// character set of the table's database, or "".
//
// The clauses do not apply one after another. As in the server (mysql_prepare_alter_table), every old name refers to
// the table before the statement, and AFTER refers to the new names. So CHANGE a b INT, CHANGE b a INT swaps two names.
func (t Table) alter(def sqltext.Definition, databaseCharset string) (_ Table, ok bool) {
	converts := def.Converts != "" // the statement has CONVERT TO CHARACTER SET
	conflictingCharsets := converts && def.Charset != ""
	if def.Unclear || conflictingCharsets {
		return t, false
	}
	changes, ok := t.effectiveChanges(def.Changes)
	if !ok {
		return t, false
	}

	switch charset := cmp.Or(def.Converts, def.Charset); charset {
	case "": // unchanged
	case sqltext.DatabaseCharset:
		t.Charset = databaseCharset
	default:
		t.Charset = charset
	}
	ok = fillCharsets(changes, t.Charset, converts)
	if !ok {
		return t, false
	}

	existing := t.changeInPlace(changes)
	t.Columns, ok = addAndMove(existing, changes)
	if !ok {
		return t, false
	}
	if converts {
		if ok := convertCharset(t.Columns, t.Charset); !ok {
			return t, false
		}
	}
	return t, len(t.Columns) > 0 && !hasDuplicates(t.Columns)
}

// fillCharsets gives the table's character set to the new and redefined columns that declare none. converts says that
// the statement also has CONVERT TO CHARACTER SET. ok is false if a column's definition is then not certain.
func fillCharsets(changes []sqltext.ColumnChange, tableCharset string, converts bool) (ok bool) {
	for i := range changes {
		column := &changes[i].New
		if column.Type == "" { // dropped or only renamed
			continue
		}
		column.Charset = cmp.Or(column.Charset, tableCharset)

		hasOwnCharset := column.Charset != tableCharset && column.Charset != "binary"
		if hasOwnCharset && converts { // servers differ in which character set wins
			return false
		}
		if !keepsLabels(*column) {
			return false
		}
	}
	return true
}

// effectiveChanges returns the changes without those that IF [NOT] EXISTS cancels. ok is false if one does not fit
// the table, or if several concern the same column.
func (t Table) effectiveChanges(all []sqltext.ColumnChange) (changes []sqltext.ColumnChange, ok bool) {
	for _, c := range all {
		name := cmp.Or(c.Old, c.New.Name)
		adds := c.Old == ""
		exists := indexOfColumn(t.Columns, name) >= 0

		if c.Conditional { // it has IF [NOT] EXISTS
			if mentions(all, name) > 1 {
				return nil, false
			}
			if adds == exists { // it adds an existing column, or changes a missing one
				continue
			}
		}

		alreadyChanged := indexOfChange(changes, name) >= 0
		if !adds && (!exists || alreadyChanged) {
			return nil, false
		}
		changes = append(changes, c)
	}
	return changes, true
}

// mentions counts the changes that have name as their old or new name.
func mentions(changes []sqltext.ColumnChange, name string) (n int) {
	for _, c := range changes {
		if strings.EqualFold(c.Old, name) || strings.EqualFold(c.New.Name, name) {
			n++
		}
	}
	return n
}

// indexOfChange returns the index of the change to an existing column, or -1.
func indexOfChange(changes []sqltext.ColumnChange, name string) int {
	return slices.IndexFunc(changes, func(c sqltext.ColumnChange) bool { return strings.EqualFold(c.Old, name) })
}

// changeInPlace returns the existing columns after they were dropped, renamed and redefined.
func (t Table) changeInPlace(changes []sqltext.ColumnChange) (columns []sqltext.Column) {
	for _, column := range t.Columns {
		i := indexOfChange(changes, column.Name)
		switch {
		case i < 0: // unchanged
		case changes[i].New.Name == "": // dropped
			continue
		case changes[i].New.Type == "": // renamed
			column.Name = changes[i].New.Name
		default:
			column = changes[i].New
		}
		columns = append(columns, column)
	}
	return columns
}

// addAndMove adds the new columns and moves those with FIRST or AFTER, in the order of their clauses.
func addAndMove(columns []sqltext.Column, changes []sqltext.ColumnChange) (_ []sqltext.Column, ok bool) {
	for _, c := range changes {
		if c.Old != "" { // an existing column is taken out, and inserted below
			if !c.First && c.After == "" { // unless it does not move
				continue
			}
			i := indexOfColumn(columns, c.New.Name)
			if i < 0 {
				return nil, false
			}
			columns = slices.Delete(columns, i, i+1)
		}

		at := len(columns)
		switch {
		case c.First:
			at = 0
		case c.After != "":
			previous := indexOfColumn(columns, c.After)
			if previous < 0 {
				return nil, false
			}
			at = previous + 1
		}
		columns = slices.Insert(columns, at, c.New)
	}
	return columns, true
}

// convertCharset applies CONVERT TO CHARACTER SET. MySQL keeps the bytes of ENUM and SET labels and MariaDB their
// characters, so the result is certain only for labels that are the same in both character sets.
func convertCharset(columns []sqltext.Column, charset string) (ok bool) {
	for i := range columns {
		c := &columns[i]
		if c.Charset == "binary" {
			continue
		}
		hasLabels := strings.HasPrefix(c.Type, "enum") || strings.HasPrefix(c.Type, "set")
		sameBytes := extendsASCII(c.Charset) && extendsASCII(charset) && maxRune(c.Type) < utf8.RuneSelf
		if hasLabels && c.Charset != charset && !sameBytes {
			return false
		}
		c.Charset = charset
	}
	return true
}

// extendsASCII reports whether a character set is known to encode ASCII characters as ASCII does.
func extendsASCII(charset string) bool {
	return !slices.Contains([]string{"", "ucs2", "utf16", "utf16le", "utf32", "swe7"}, charset)
}

// keepsLabels reports whether the column's character set is known to have every character of its labels, which are
// part of c.Type. The server replaces any other character.
func keepsLabels(c sqltext.Column) bool {
	switch c.Charset {
	case "utf8mb4":
		return true
	case "utf8mb3", "utf8":
		return maxRune(c.Type) <= 0xffff
	case "latin1":
		return !strings.ContainsFunc(c.Type, func(r rune) bool {
			upperHalf := 0xa0 <= r && r <= 0xff // where the server's latin1 agrees with Unicode
			return r >= utf8.RuneSelf && !upperHalf
		})
	}
	return maxRune(c.Type) < utf8.RuneSelf
}

func maxRune(s string) (largest rune) {
	for _, r := range s {
		largest = max(largest, r)
	}
	return largest
}

// indexOfColumn returns the index of a column, or -1. Names of columns ignore case.
func indexOfColumn(columns []sqltext.Column, name string) int {
	return slices.IndexFunc(columns, func(c sqltext.Column) bool { return strings.EqualFold(c.Name, name) })
}

func hasDuplicates(columns []sqltext.Column) bool {
	for i, c := range columns {
		if indexOfColumn(columns, c.Name) != i {
			return true
		}
	}
	return false
}
