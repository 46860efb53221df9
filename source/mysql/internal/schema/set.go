// Package schema keeps the columns of tables as they were at one binlog position, and follows the statements after it.
// It does no I/O. A table is either known exactly or not at all: a statement that is not fully understood makes it
// unknown. See docs/development/adr/0023-column-lists.md.
package schema

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/mysql/internal/binlog"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Table is a table's definition. Its Columns are never modified in place.
type Table struct {
	Name    sqltext.TableName // as the binlog spells it
	Charset string            // the default for new columns; "" if unknown
	Columns []sqltext.Column  // a Charset is "" if unknown
}

// ColumnsOf converts definitions from information_schema.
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
	return slices.EqualFunc(t.Columns, columns, func(a, b sqltext.Column) bool { return strings.EqualFold(a.Name, b.Name) })
}

// Set holds the outbox tables, and the tables that may take their places. The zero Set is empty.
type Set struct {
	tables    []Table             // least recently defined first
	databases map[string]string   // their default character sets
	vacant    []sqltext.TableName // names of outboxes that no table has now
}

// Clone returns an independent copy.
func (s *Set) Clone() *Set {
	return &Set{slices.Clone(s.tables), maps.Clone(s.databases), slices.Clone(s.vacant)}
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

// IsComplete reports whether a table and all the character sets that it has or defaults to are known.
func (s *Set) IsComplete(name sqltext.TableName) bool {
	t, _ := s.Table(name)
	return t.Charset != "" && s.databases[name.Schema] != "" && !slices.ContainsFunc(t.Columns, func(c sqltext.Column) bool { return c.Charset == "" })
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

// IsVacant reports whether no table has the name of an outbox.
func (s *Set) IsVacant(name sqltext.TableName) bool { return slices.Contains(s.vacant, name) }

// Forget makes a table unknown.
func (s *Set) Forget(name sqltext.TableName) {
	s.tables = slices.DeleteFunc(s.tables, func(t Table) bool { return t.Name == name })
	s.vacant = slices.DeleteFunc(s.vacant, func(vacant sqltext.TableName) bool { return vacant == name })
}

// Statement is a statement that the server has executed.
type Statement struct {
	DDL           *sqltext.DDL
	Definition    sqltext.Definition // zero unless it is CREATE TABLE or ALTER TABLE
	ServerCharset string             // the session's character_set_server; "" if unknown
	ForTenants    bool               // it creates a database that may hold tenants
}

// spareTables is how many more other tables than outboxes a set keeps.
const spareTables = 4

// Apply follows a statement, and reports whether the set may have changed. Besides the outboxes, it follows new tables that are
// copies of a known one or are named after an outbox, because online schema change tools later swap those in.
func (s *Set) Apply(st Statement, outboxes []sqltext.TableName) (changed bool) {
	def := st.Definition
	isAboutDatabase := st.DDL.CreatedSchema != "" || st.DDL.DroppedSchema != "" || st.DDL.AltersSchema
	if def.Table == (sqltext.TableName{}) && st.DDL.Moves == nil && !isAboutDatabase {
		return false
	}
	before := s.Clone()
	created, isKnown := s.create(def)
	if t, ok := s.Table(def.Table); ok && !def.Creates {
		s.Forget(t.Name)
		t, ok = t.alter(def, s.databases[t.Name.Schema])
		if ok {
			s.Put(t)
		}
	}
	s.move(st.DDL)
	// With IF NOT EXISTS, the statement is logged even if a table with other columns exists.
	tookEffect := !st.DDL.IfNotExists || slices.Contains(s.vacant, def.Table)
	isWanted := def.Like != (sqltext.TableName{}) || slices.ContainsFunc(outboxes, func(o sqltext.TableName) bool { return resembles(def.Table, o) })
	if isKnown && isWanted && tookEffect {
		s.Put(created)
	}
	s.followVacancies(st.DDL, outboxes)
	s.followDatabases(st, outboxes)
	s.evict(outboxes)
	return !s.equal(before)
}

func (s *Set) followVacancies(ddl *sqltext.DDL, outboxes []sqltext.TableName) {
	for _, name := range outboxes {
		if ddl.Destination(name) != name && !slices.Contains(s.vacant, name) {
			s.vacant = append(s.vacant, name)
		}
	}
	s.vacant = slices.DeleteFunc(s.vacant, func(name sqltext.TableName) bool { return ddl.Occupies(name) || !slices.Contains(outboxes, name) })
}

func (s *Set) followDatabases(st Statement, outboxes []sqltext.TableName) {
	if st.DDL.AltersSchema {
		clear(s.databases)
	}
	delete(s.databases, st.DDL.DroppedSchema)
	if st.ForTenants || slices.ContainsFunc(outboxes, func(o sqltext.TableName) bool { return o.Schema == st.DDL.CreatedSchema }) {
		s.PutDatabase(st.DDL.CreatedSchema, cmp.Or(st.DDL.SchemaCharset, st.ServerCharset))
	}
}

func (s *Set) equal(other *Set) bool {
	return maps.Equal(s.databases, other.databases) && slices.Equal(s.vacant, other.vacant) && slices.EqualFunc(s.tables, other.tables, Table.equal)
}

func (t Table) equal(other Table) bool {
	return t.Name == other.Name && t.Charset == other.Charset && slices.Equal(t.Columns, other.Columns)
}

// KeepCommon forgets the tables that another set lacks or defines differently.
func (s *Set) KeepCommon(other *Set) {
	s.tables = slices.DeleteFunc(s.tables, func(t Table) bool { return !slices.ContainsFunc(other.tables, t.equal) })
}

// resembles reports whether t is an outbox, or has a name such as _outbox_new.
func resembles(t, outbox sqltext.TableName) bool {
	return t.Schema == outbox.Schema && strings.Contains(t.Name, outbox.Name)
}

// create returns the table that a statement creates, if it creates one whose columns are known.
func (s *Set) create(def sqltext.Definition) (Table, bool) {
	switch {
	case !def.Creates:
		return Table{}, false
	case def.Like != sqltext.TableName{}:
		t, ok := s.Table(def.Like)
		t.Name = def.Table
		return t, ok && !def.Unclear
	}
	database := s.databases[def.Table.Schema]
	return Table{Name: def.Table, Charset: database}.alter(def, database)
}

// move follows renames, and forgets the tables that were dropped or replaced.
func (s *Set) move(ddl *sqltext.DDL) {
	var kept []Table
	for _, t := range s.tables {
		to := ddl.Destination(t.Name)
		origin, _ := ddl.Origin(to)
		replaced := ddl.Occupies(to) && origin != t.Name && !ddl.IfNotExists
		if to != (sqltext.TableName{}) && !replaced {
			t.Name = to
			kept = append(kept, t)
		}
	}
	s.tables = kept
}

// evict limits the number of tables that are not outboxes.
func (s *Set) evict(outboxes []sqltext.TableName) {
	room := len(outboxes) + spareTables
	if len(s.tables) <= room {
		return
	}
	for i, t := range slices.Backward(s.tables) {
		if slices.Contains(outboxes, t.Name) {
			continue
		}
		room--
		if room < 0 {
			s.tables = slices.Delete(s.tables, i, i+1)
		}
	}
}
