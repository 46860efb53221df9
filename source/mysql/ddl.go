package mysql

import "strings"

// ddl is the effect of a statement on table names and columns. The server has
// executed the statement, so the parser assumes that it is valid.
type ddl struct {
	moves         []move // in the order of execution
	ifNotExists   bool   // the CREATE may have done nothing; it is logged either way
	droppedSchema string
	view          TableName // created by the statement
	viewBase      TableName // the first table it selects from

	altered  []TableName // by their names before the statement
	reshapes bool        // their columns may have changed in any way
	modified []string    // columns that were redefined with the same name and ordinal
	imports  bool        // they may have gained rows without row events
}

// move is a rename. It is a CREATE if from is zero, and a DROP if to is zero.
type move struct{ from, to TableName }

// destination returns the name of table t after the statement, or zero if it was dropped.
func (c *ddl) destination(t TableName) TableName {
	if c.droppedSchema == t.Schema {
		return TableName{}
	}
	for _, m := range c.moves {
		if m.from == t {
			if t = m.to; t == (TableName{}) {
				break
			}
		}
	}
	return t
}

// fills reports whether the statement leaves a created or renamed table under the name t.
func (c *ddl) fills(t TableName) bool {
	filled := false
	for _, m := range c.moves {
		filled = m.to == t || filled && m.from != t
	}
	return filled
}

type ddlParser struct {
	lexer
	ddl
	schema string // the session's default database
	server *server
}

// parseDDL returns the effect of a statement, with names as the server's table maps spell them.
// Temporary tables and statements other than DDL have none.
func parseDDL(text, schema string, v *server) ddl {
	p := ddlParser{lexer: lexer{text}, schema: schema, server: v}
	switch verb := p.begins(); {
	case verb.word("ALTER"):
		p.alter()
	case verb.word("CREATE"):
		p.create()
	case verb.word("DROP"):
		p.drop()
	case verb.word("RENAME") && p.accept("TABLE", "TABLES"):
		for more := true; more; more = p.accept(",") {
			from := p.table()
			p.accept("TO")
			p.moves = append(p.moves, move{from, p.table()})
		}
	case verb.one("OPTIMIZE", "REPAIR", "TRUNCATE"):
		p.accept("TABLE", "TABLES")
		for more := true; more; more = p.accept(",") {
			p.altered = append(p.altered, p.table())
		}
	}
	return p.ddl
}

// accept consumes the next token if it is one of the keywords.
func (l *lexer) accept(keywords ...string) bool {
	after := *l
	if !after.next().one(keywords...) {
		return false
	}
	*l = after
	return true
}

// seek consumes tokens through the first of the keywords outside parentheses, and returns it. It returns zero at the end.
func (l *lexer) seek(keywords ...string) token {
	for depth := 0; ; {
		switch t := l.next(); {
		case t == token{}, depth == 0 && t.one(keywords...):
			return t
		case t.word("("):
			depth++
		case t.word(")"):
			depth--
		}
	}
}

// condition consumes IF [NOT] EXISTS.
func (l *lexer) condition() bool { return l.accept("IF") && l.seek("EXISTS") != token{} }

// table consumes [IF EXISTS] name [WAIT n | NOWAIT].
func (p *ddlParser) table() TableName {
	p.condition()
	t := p.server.logged(p.name(p.next(), p.schema))
	if p.accept("WAIT") {
		p.next()
	}
	p.accept("NOWAIT")
	return t
}

func (p *ddlParser) create() {
	replace := p.accept("OR") && p.accept("REPLACE")
	p.accept("UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR")
	switch what := p.next(); {
	case what.word("TABLE"):
		p.ifNotExists = p.condition()
		t := p.table()
		if replace {
			p.moves = append(p.moves, move{from: t})
		}
		p.moves = append(p.moves, move{to: t})
	case what.word("INDEX"):
		p.index()
	case what.one("DATABASE", "SCHEMA") && replace:
		p.dropSchema()
	case what.word("VIEW"), what.word("ALGORITHM") && p.seek("VIEW") != token{}: // the server adds ALGORITHM when it logs a view
		p.view = p.table()
		p.seek("FROM")
		p.viewBase = p.table()
	}
}

func (p *ddlParser) drop() {
	switch what := p.next(); {
	case what.one("TABLE", "TABLES"):
		for more := true; more; more = p.accept(",") {
			p.moves = append(p.moves, move{from: p.table()})
		}
	case what.word("INDEX"):
		p.index()
	case what.one("DATABASE", "SCHEMA"):
		p.dropSchema()
	}
}

func (p *ddlParser) dropSchema() {
	p.condition()
	p.droppedSchema = p.server.logged(TableName{Schema: p.next().text}).Schema
}

func (p *ddlParser) index() {
	p.seek("ON")
	p.altered = append(p.altered, p.table())
}

func (p *ddlParser) alter() {
	what := p.next()
	for what.one("ONLINE", "OFFLINE", "IGNORE") {
		what = p.next()
	}
	if !what.word("TABLE") {
		return
	}
	p.altered = []TableName{p.table()}
	for more := true; more; {
		more = p.clause() && p.seek(",") != token{}
	}
}

// notColumns follow ADD or DROP in a clause that is not about a column. All are reserved words.
var notColumns = []string{"INDEX", "KEY", "UNIQUE", "PRIMARY", "FOREIGN", "FULLTEXT", "SPATIAL", "CONSTRAINT", "CHECK"}

// clause parses the start of one clause of ALTER TABLE and reports whether another can follow. Only the
// verbs below change columns; the rest are table options, defaults, visibility and maintenance.
func (p *ddlParser) clause() (more bool) {
	verb := p.next()
	p.imports = p.imports || verb.one("IMPORT", "EXCHANGE")
	switch {
	case p.accept("PARTITION"): // always the last clause; its commas separate partition names
		switch {
		case p.seek("TABLE") == token{}:
		case verb.word("EXCHANGE"):
			p.altered = append(p.altered, p.table())
		case verb.word("CONVERT"):
			p.moves = []move{{to: p.table()}}
		}
		return false
	case verb.word("CONVERT") && p.accept("TABLE"):
		p.moves, p.imports = []move{{from: p.table()}}, true
	case verb.one("ADD", "DROP") && p.accept(notColumns...), verb.word("RENAME") && p.accept("INDEX", "KEY"):
	case verb.word("RENAME") && !p.accept("COLUMN"):
		p.accept("TO", "AS", "=")
		p.moves = []move{{p.altered[0], p.table()}}
	case verb.one("MODIFY", "CHANGE"):
		p.accept("COLUMN")
		p.condition()
		column := p.next().text
		renamed := verb.word("CHANGE") && p.next().text != column
		rest := p.lexer
		p.reshapes = p.reshapes || renamed || rest.accept(".") || rest.seek(",", "FIRST", "AFTER").one("FIRST", "AFTER")
		p.modified = append(p.modified, strings.ToLower(column))
	case verb.one("ADD", "DROP", "RENAME", "CONVERT", "WITH"):
		p.reshapes = true
	}
	return true
}
