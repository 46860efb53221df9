package schema

import (
	"cmp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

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

// mayBecomeOutbox reports whether a new table is a copy of another, is an outbox, or has a name such as _outbox_new.
func mayBecomeOutbox(def sqltext.Definition, outboxes []sqltext.TableName) bool {
	if def.Like != (sqltext.TableName{}) {
		return true
	}
	return slices.ContainsFunc(outboxes, func(outbox sqltext.TableName) bool {
		return def.Table.Schema == outbox.Schema && strings.Contains(def.Table.Name, outbox.Name)
	})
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
