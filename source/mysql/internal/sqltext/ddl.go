package sqltext

import (
	"slices"
	"strings"
)

// DDL is the effect of a statement on table names and columns. ParseDDL returns it.
type DDL struct {
	Moves       []Move // in the order of execution
	IfNotExists bool   // the CREATE may have done nothing; it is logged either way

	DroppedSchema string
	CreatedSchema string // not with IF NOT EXISTS
	SchemaCharset string // the default of CreatedSchema; "" for the server's
	AltersSchema  bool   // ALTER DATABASE

	View     TableName // the view that the statement creates
	ViewBase TableName // the first table it selects from

	Altered        []TableName // the altered tables, by their names before the statement
	ChangesColumns bool        // their columns may have changed in any way
	Modified       []string    // columns that were redefined with the same name and ordinal, in lower case
	ImportsRows    bool        // they may have gained rows without row events

	converted bool // the created table was a partition of Altered[0]
}

// Move is a rename. It is a CREATE if from is zero, and a DROP if to is zero.
//
// RENAME TABLE a TO old, b TO a has two. Afterwards Destination(a) is old, Occupies(a) is true, and Origin(a) is b.
type Move struct{ from, to TableName }

// MovesTables reports whether the statement creates, renames or drops a table, or drops a database.
func (d *DDL) MovesTables() bool { return d.Moves != nil || d.DroppedSchema != "" }

// Destination returns the name of table t after the statement, or zero if it was dropped.
func (d *DDL) Destination(t TableName) TableName {
	if d.DroppedSchema == t.Schema {
		return TableName{}
	}
	for _, m := range d.Moves {
		if m.from == t {
			t = m.to
			if t == (TableName{}) {
				break
			}
		}
	}
	return t
}

// Occupies reports whether the statement leaves a created or renamed table under the name t.
func (d *DDL) Occupies(t TableName) bool {
	occupied := false
	for _, m := range d.Moves {
		switch t {
		case m.to:
			occupied = true
		case m.from:
			occupied = false
		}
	}
	return occupied
}

// Targets returns the names under which the statement leaves a created or renamed table.
func (d *DDL) Targets() (names []TableName) {
	for _, m := range d.Moves {
		if m.to != (TableName{}) && d.Occupies(m.to) {
			names = append(names, m.to)
		}
	}
	return names
}

// Touches reports whether the statement alters, renames or drops table t, or gives its name to another.
func (d *DDL) Touches(t TableName) bool {
	return d.Destination(t) != t || d.Occupies(t) || slices.Contains(d.Altered, t)
}

// Origin returns the earlier name of the table that is called t after the statement. If the statement converts a
// partition to the table t, origin is the partition's table. moved is false if the statement gives the name t to no
// table, or to a new one.
func (d *DDL) Origin(t TableName) (origin TableName, moved bool) {
	if !d.Occupies(t) {
		return TableName{}, false
	}
	if d.converted {
		return d.Altered[0], true
	}
	for _, m := range slices.Backward(d.Moves) {
		if m.to != t {
			continue
		}
		if m.from == (TableName{}) {
			return TableName{}, false
		}
		t = m.from
	}
	return t, true
}

// ddlParser fills in a DDL.
type ddlParser struct {
	Lexer
	DDL
	schema    string // the session's default database
	foldNames bool   // see TableName.Fold
}

// ParseDDL returns the effect of a statement, with names as the server's table maps spell them.
// Temporary tables and statements other than DDL have none.
func ParseDDL(text, schema string, foldNames bool) DDL {
	p := ddlParser{Lexer: Lexer{text}, schema: schema, foldNames: foldNames}
	verb := p.Verb()
	switch {
	case verb.Is("ALTER"):
		p.alter()
	case verb.Is("CREATE"):
		p.create()
	case verb.Is("DROP"):
		p.drop()
	case verb.Is("RENAME"):
		p.rename()
	case verb.IsAny("OPTIMIZE", "REPAIR", "TRUNCATE"): // each may rebuild the table
		p.accept("TABLE", "TABLES")
		p.Altered = p.tables()
	}
	return p.DDL
}

// table consumes [IF EXISTS] name [WAIT n | NOWAIT].
func (p *ddlParser) table() TableName {
	p.acceptIfExists()
	t := p.TableName(p.schema).Fold(p.foldNames)
	if p.accept("WAIT") {
		p.Next()
	}
	p.accept("NOWAIT")
	return t
}

// tables consumes a list of tables.
func (p *ddlParser) tables() []TableName {
	names := []TableName{p.table()}
	for p.accept(",") {
		names = append(names, p.table())
	}
	return names
}

// schemaName consumes the name of a database.
func (p *ddlParser) schemaName() string {
	return TableName{Schema: p.Next().Text}.Fold(p.foldNames).Schema
}

// rename parses RENAME TABLE a TO b, c TO d, ….
func (p *ddlParser) rename() {
	if !p.accept("TABLE", "TABLES") {
		return
	}
	for {
		from := p.table()
		p.accept("TO")
		p.Moves = append(p.Moves, Move{from: from, to: p.table()})
		if !p.accept(",") {
			return
		}
	}
}

func (p *ddlParser) create() {
	replace := false
	if p.accept("OR") {
		replace = p.accept("REPLACE")
	}
	p.accept("UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR") // kinds of indexes

	what := p.Next()
	switch {
	case what.Is("TABLE"):
		p.IfNotExists = p.acceptIfExists()
		t := p.table()
		if replace {
			p.Moves = append(p.Moves, Move{from: t})
		}
		p.Moves = append(p.Moves, Move{to: t})
	case what.Is("INDEX"):
		p.index()
	case what.IsAny("DATABASE", "SCHEMA"):
		p.createSchema(replace)
	case what.Is("VIEW"):
		p.createView()
	case what.Is("ALGORITHM"): // the server adds this and other options when it logs a view
		if p.skipPast("VIEW") {
			p.createView()
		}
	}
}

func (p *ddlParser) createView() {
	p.View = p.table()
	p.seek("FROM")
	p.ViewBase = p.table()
}

func (p *ddlParser) createSchema(replace bool) {
	if p.acceptIfExists() { // the database may exist, with another character set
		return
	}
	p.CreatedSchema = p.schemaName()
	if replace {
		p.DroppedSchema = p.CreatedSchema
	}

	var options definitionParser // a database has the same character set options as a table
	options.options(p.nextClause())
	if options.def.Charset != DatabaseCharset {
		p.SchemaCharset = options.def.Charset
	}
}

func (p *ddlParser) drop() {
	what := p.Next()
	switch {
	case what.IsAny("TABLE", "TABLES"):
		for _, t := range p.tables() {
			p.Moves = append(p.Moves, Move{from: t})
		}
	case what.Is("INDEX"):
		p.index()
	case what.IsAny("DATABASE", "SCHEMA"):
		p.acceptIfExists()
		p.DroppedSchema = p.schemaName()
	}
}

// index parses the rest of CREATE INDEX or DROP INDEX: name … ON table.
func (p *ddlParser) index() {
	p.seek("ON")
	p.Altered = append(p.Altered, p.table())
}

func (p *ddlParser) alter() {
	what := p.Next()
	for what.IsAny("ONLINE", "OFFLINE", "IGNORE") {
		what = p.Next()
	}
	if !what.Is("TABLE") {
		p.AltersSchema = what.IsAny("DATABASE", "SCHEMA")
		return
	}

	p.Altered = []TableName{p.table()}
	for {
		verb := p.Next()
		if verb.IsAny("IMPORT", "EXCHANGE") {
			p.ImportsRows = true
		}
		if p.accept("PARTITION") { // always the last clause; its commas separate partition names
			p.partitionClause(verb)
			return
		}
		p.alterClause(verb)
		if !p.skipPast(",") {
			return
		}
	}
}

// partitionClause parses the two clauses about a partition that involve another table:
// EXCHANGE PARTITION p WITH TABLE t, and MariaDB's CONVERT PARTITION p TO TABLE t.
func (p *ddlParser) partitionClause(verb Token) {
	if !p.skipPast("TABLE") {
		return
	}
	switch {
	case verb.Is("EXCHANGE"):
		p.Altered = append(p.Altered, p.table())
	case verb.Is("CONVERT"):
		p.Moves = []Move{{to: p.table()}}
		p.converted = true
	}
}

// indexKeywords follow ADD or DROP in a clause that is not about a column. All are reserved words.
var indexKeywords = []string{
	"INDEX", "KEY", "UNIQUE", "PRIMARY", "FOREIGN", "FULLTEXT", "SPATIAL", "CONSTRAINT", "CHECK",
}

// alterClause parses the start of one clause of ALTER TABLE. Only the verbs below change columns or names; the rest are
// table options, defaults, visibility and maintenance.
func (p *ddlParser) alterClause(verb Token) {
	switch {
	case verb.IsAny("ADD", "DROP"):
		if !p.accept(indexKeywords...) {
			p.ChangesColumns = true
		}
	case verb.IsAny("MODIFY", "CHANGE"):
		p.modifyClause(verb)
	case verb.Is("RENAME"):
		p.renameClause()
	case verb.Is("CONVERT"):
		if p.accept("TABLE") { // MariaDB's CONVERT TABLE t TO PARTITION, after which t is gone
			p.Moves = []Move{{from: p.table()}}
			p.ImportsRows = true
		} else { // CONVERT TO CHARACTER SET
			p.ChangesColumns = true
		}
	case verb.Is("WITH"): // such as WITH SYSTEM VERSIONING, which adds columns
		p.ChangesColumns = true
	}
}

// renameClause parses the renaming of an index, a column or the table.
func (p *ddlParser) renameClause() {
	if p.accept("INDEX", "KEY") {
		return
	}
	if p.accept("COLUMN") {
		p.ChangesColumns = true
		return
	}
	p.accept("TO", "AS", "=")
	p.Moves = []Move{{from: p.Altered[0], to: p.table()}}
}

// modifyClause parses MODIFY name … or CHANGE name new_name ….
func (p *ddlParser) modifyClause(verb Token) {
	p.accept("COLUMN")
	p.acceptIfExists()
	column := p.Next().Text
	p.Modified = append(p.Modified, strings.ToLower(column))

	renamed := false
	if verb.Is("CHANGE") {
		renamed = p.Next().Text != column
	}

	// In MODIFY t.c, the name that was read is the table's. The column is then unknown, so assume a change.
	qualified := p.peek().Is(".")

	// Look ahead in a copy of the lexer, because the caller needs the comma that ends the clause.
	ahead := p.Lexer
	moved := ahead.seek(",", "FIRST", "AFTER").IsAny("FIRST", "AFTER")

	if qualified || renamed || moved {
		p.ChangesColumns = true
	}
}
