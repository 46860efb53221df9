// Package schema tells the decoder which columns a table had when a row was logged. The binlog may omit column names,
// and information_schema shows only the current ones, which an ALTER TABLE may have changed since.
//
// A Set therefore holds the definitions as of one binlog position, and follows the statements after it. A table is
// either known exactly or not at all: a statement that is not fully understood makes it unknown.
//
// An outbox is a table whose rows are published. Labels are the values of an ENUM or SET type.
//
// The package does no I/O. See docs/development/adr/0023-column-lists.md.
package schema

import (
	"cmp"
	"maps"
	"slices"
	"strings"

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

// Statement is a statement that the server has executed.
type Statement struct {
	DDL           *sqltext.DDL       // the tables and databases that it creates, renames or drops
	Definition    sqltext.Definition // what it says about columns; zero unless it is CREATE TABLE or ALTER TABLE
	ServerCharset string             // the session's character_set_server; "" if unknown
	ForTenants    bool               // it creates a database that a pattern in OUTBOXD_TABLES matches
}

// spareTables limits the tables that are not outboxes: a set keeps one for each outbox, and this many more.
const spareTables = 4

// Apply changes the set as the statement has changed the server's tables, and reports whether the set may have changed.
//
// Besides the outboxes, it follows new tables that are copies of a known one or are named after an outbox. An online
// schema change tool creates _outbox_new LIKE outbox, alters it, and renames it to outbox, whose columns are then still
// known.
func (s *Set) Apply(st Statement, outboxes []sqltext.TableName) (changed bool) {
	if !st.concernsTables() {
		return false
	}
	before := s.Clone()
	def := st.Definition

	// The new table is built first, because LIKE refers to the tables before the statement. It is added after
	// followMoves, which forgets the table that had its name.
	created, columnsKnown := s.createdTable(def)
	if !def.Creates {
		s.followAlter(def)
	}
	s.followMoves(st.DDL)

	// With IF NOT EXISTS, the statement is logged even if a table with other columns exists. So it counts only if the
	// name is known to be vacant: the table that had it was dropped or renamed.
	tookEffect := !st.DDL.IfNotExists || s.IsVacant(def.Table)
	if columnsKnown && tookEffect && mayBecomeOutbox(def, outboxes) {
		s.Put(created)
	}

	s.followVacancies(st.DDL, outboxes)
	s.followDatabases(st, outboxes)
	s.evict(outboxes)
	return !s.equal(before)
}

// concernsTables reports whether the statement defines, renames or drops a table, or changes a database.
func (st Statement) concernsTables() bool {
	definesTable := st.Definition.Table != sqltext.TableName{}
	definesDatabase := st.DDL.CreatedSchema != "" || st.DDL.AltersSchema
	return definesTable || definesDatabase || st.DDL.MovesTables()
}

// followAlter applies ALTER TABLE to a known table. If the result is not certain, the table becomes unknown.
func (s *Set) followAlter(def sqltext.Definition) {
	t, known := s.Table(def.Table)
	if !known {
		return
	}
	s.Forget(t.Name)
	if altered, ok := t.alter(def, s.databases[t.Name.Schema]); ok {
		s.Put(altered)
	}
}

// followVacancies updates the list of outbox names that no table has.
func (s *Set) followVacancies(ddl *sqltext.DDL, outboxes []sqltext.TableName) {
	for _, name := range outboxes {
		if ddl.Destination(name) != name && !s.IsVacant(name) { // it was dropped or renamed
			s.vacant = append(s.vacant, name)
		}
	}
	// Remove a name that the statement has given to another table, or that is no longer an outbox's.
	s.vacant = slices.DeleteFunc(s.vacant, func(name sqltext.TableName) bool {
		return ddl.Occupies(name) || !slices.Contains(outboxes, name)
	})
}

// followDatabases updates the default character sets of the databases that hold outboxes.
func (s *Set) followDatabases(st Statement, outboxes []sqltext.TableName) {
	if st.DDL.AltersSchema { // the parser does not say which database, or how
		clear(s.databases)
	}
	delete(s.databases, st.DDL.DroppedSchema)

	inCreated := func(outbox sqltext.TableName) bool { return outbox.Schema == st.DDL.CreatedSchema }
	if st.ForTenants || slices.ContainsFunc(outboxes, inCreated) {
		s.PutDatabase(st.DDL.CreatedSchema, cmp.Or(st.DDL.SchemaCharset, st.ServerCharset))
	}
}

// mayBecomeOutbox reports whether a new table is a copy of another, is an outbox, or has a name such as _outbox_new.
func mayBecomeOutbox(def sqltext.Definition, outboxes []sqltext.TableName) bool {
	if def.Like != (sqltext.TableName{}) {
		return true
	}
	return slices.ContainsFunc(outboxes, func(outbox sqltext.TableName) bool {
		return def.Table.Schema == outbox.Schema && strings.Contains(def.Table.Name, outbox.Name)
	})
}

// createdTable returns the table that a statement creates, if its columns are known. It does not change the set.
func (s *Set) createdTable(def sqltext.Definition) (Table, bool) {
	switch {
	case !def.Creates:
		return Table{}, false
	case def.Like != sqltext.TableName{}:
		t, ok := s.Table(def.Like)
		t.Name = def.Table
		return t, ok && !def.Unclear
	}

	// CREATE TABLE is treated like ALTER TABLE of a table without columns.
	databaseCharset := s.databases[def.Table.Schema]
	empty := Table{Name: def.Table, Charset: databaseCharset}
	return empty.alter(def, databaseCharset)
}

// followMoves applies renames, and forgets the tables that were dropped or replaced.
func (s *Set) followMoves(ddl *sqltext.DDL) {
	var kept []Table
	for _, t := range s.tables {
		to := ddl.Destination(t.Name)
		dropped := to == sqltext.TableName{}
		// The statement may give the name to a new or renamed table other than t, which then replaces t.
		origin, _ := ddl.Origin(to) // the earlier name of the table that now has the name
		replaced := ddl.Occupies(to) && origin != t.Name && !ddl.IfNotExists
		if !dropped && !replaced {
			t.Name = to
			kept = append(kept, t)
		}
	}
	s.tables = kept
}

// evict limits the number of tables that are not outboxes. It keeps those that were defined most recently.
func (s *Set) evict(outboxes []sqltext.TableName) {
	room := len(outboxes) + spareTables
	if len(s.tables) <= room {
		return
	}
	for i, t := range slices.Backward(s.tables) { // newest first; a deletion moves only tables that were visited
		if slices.Contains(outboxes, t.Name) {
			continue
		}
		room--
		if room < 0 {
			s.tables = slices.Delete(s.tables, i, i+1)
		}
	}
}
