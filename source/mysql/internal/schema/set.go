// Package schema tells the decoder which columns a table had when a row was logged. The binlog may omit column names,
// and information_schema shows only the current ones, which an ALTER TABLE may have changed since.
//
// A [Set] therefore holds the definitions as of one binlog position, and [Set.Apply] follows the statements after
// it. A table is either known exactly or not at all: a statement that is not fully understood makes it unknown.
//
// An outbox is a table whose rows are published. Labels are the values of an ENUM or SET type.
//
// The package does no I/O. See docs/development/adr/0023-column-lists.md.
package schema

import (
	"maps"
	"slices"

	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Set holds the outbox tables, and the tables that may be renamed to one, such as the copy that an online schema change
// makes. The zero Set is empty.
type Set struct {
	tables    []Table             // least recently defined first
	databases map[string]string   // the default character set of each database, by its name
	vacant    []sqltext.TableName // see IsVacant
}

// Clone returns an independent copy.
func (s *Set) Clone() *Set {
	return &Set{tables: slices.Clone(s.tables), databases: maps.Clone(s.databases), vacant: slices.Clone(s.vacant)}
}

// IsEmpty reports whether the set knows nothing.
func (s *Set) IsEmpty() bool {
	return len(s.tables) == 0 && len(s.databases) == 0 && len(s.vacant) == 0
}

// Table returns a table, if it is known.
func (s *Set) Table(name sqltext.TableName) (Table, bool) {
	i := slices.IndexFunc(s.tables, func(t Table) bool { return t.Name == name })
	if i < 0 {
		return Table{}, false
	}
	return s.tables[i], true
}

// IsComplete reports whether a table is known, with the character sets of its columns, itself and its database.
func (s *Set) IsComplete(name sqltext.TableName) bool {
	t, _ := s.Table(name)
	if t.Charset == "" || s.databases[name.Schema] == "" {
		return false
	}
	return !slices.ContainsFunc(t.Columns, func(c sqltext.Column) bool { return c.Charset == "" })
}

// Put adds or replaces a table.
func (s *Set) Put(t Table) {
	s.Forget(t.Name)
	s.tables = append(s.tables, t)
}

// PutDatabase records the default character set of a database.
func (s *Set) PutDatabase(name, charset string) {
	if s.databases == nil {
		s.databases = map[string]string{}
	}
	s.databases[name] = charset
}

// CopyFrom takes a table and the character set of its database from another set, if that has the table.
func (s *Set) CopyFrom(other *Set, name sqltext.TableName) {
	if t, ok := other.Table(name); ok {
		s.Put(t)
		s.PutDatabase(name.Schema, other.databases[name.Schema])
	}
}

// CopyAll is CopyFrom for every table of the other set.
func (s *Set) CopyAll(other *Set) {
	for _, t := range other.tables {
		s.CopyFrom(other, t.Name)
	}
}

// IsVacant reports whether it is known that no table has an outbox's name. After RENAME TABLE outbox TO old, the name
// outbox is vacant until another table takes it. That differs from an unknown table, which may exist.
func (s *Set) IsVacant(name sqltext.TableName) bool { return slices.Contains(s.vacant, name) }

// Forget makes a table unknown.
func (s *Set) Forget(name sqltext.TableName) {
	s.tables = slices.DeleteFunc(s.tables, func(t Table) bool { return t.Name == name })
	s.vacant = slices.DeleteFunc(s.vacant, func(vacant sqltext.TableName) bool { return vacant == name })
}

func (s *Set) equal(other *Set) bool {
	return maps.Equal(s.databases, other.databases) &&
		slices.Equal(s.vacant, other.vacant) &&
		slices.EqualFunc(s.tables, other.tables, Table.equal)
}

// KeepCommon forgets the tables that another set lacks or defines differently.
func (s *Set) KeepCommon(other *Set) {
	s.tables = slices.DeleteFunc(s.tables, func(t Table) bool { return !slices.ContainsFunc(other.tables, t.equal) })
}
