package mysql

import "strings"

// DDL is the effect of a statement on table names and columns. The server has
// executed the statement, so the parser assumes that it is valid.
type DDL struct {
	moves         []Move // in the order of execution
	ifNotExists   bool   // the CREATE may have done nothing; it is logged either way
	droppedSchema string
	view          TableName // created by the statement
	viewBase      TableName // the first table it selects from

	altered        []TableName // by their names before the statement
	ChangesColumns bool        // their columns may have changed in any way
	modified       []string    // columns that were redefined with the same name and ordinal
	ImportsRows    bool        // they may have gained rows without row events
}

// Move is a rename. It is a CREATE if from is zero, and a DROP if to is zero.
type Move struct{ from, to TableName }

// destination returns the name of table t after the statement, or zero if it was dropped.
func (c *DDL) destination(t TableName) TableName {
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

// Occupies reports whether the statement leaves a created or renamed table under the name t.
func (c *DDL) Occupies(t TableName) bool {
	filled := false
	for _, m := range c.moves {
		filled = m.to == t || filled && m.from != t
	}
	return filled
}

type ddlParser struct {
	Lexer
	DDL
	schema string // the session's default database
	server *Server
}

// ParseDDL returns the effect of a statement, with names as the server's table maps spell them.
// Temporary tables and statements other than DDL have none.
func ParseDDL(text, schema string, v *Server) DDL {
	p := ddlParser{Lexer: Lexer{text}, schema: schema, server: v}
	switch verb := p.Verb(); {
	case verb.Is("ALTER"):
		p.alter()
	case verb.Is("CREATE"):
		p.create()
	case verb.Is("DROP"):
		p.drop()
	case verb.Is("RENAME") && p.accept("TABLE", "TABLES"):
		for more := true; more; more = p.accept(",") {
			from := p.table()
			p.accept("TO")
			p.moves = append(p.moves, Move{from, p.table()})
		}
	case verb.IsAny("OPTIMIZE", "REPAIR", "TRUNCATE"):
		p.accept("TABLE", "TABLES")
		for more := true; more; more = p.accept(",") {
			p.altered = append(p.altered, p.table())
		}
	}
	return p.DDL
}

// accept consumes the next token if it is one of the keywords.
func (l *Lexer) accept(keywords ...string) bool {
	after := *l
	if !after.Next().IsAny(keywords...) {
		return false
	}
	*l = after
	return true
}

// seek consumes tokens through the first of the keywords outside parentheses, and returns it. It returns zero at the end.
func (l *Lexer) seek(keywords ...string) Token {
	for depth := 0; ; {
		switch t := l.Next(); {
		case t == Token{}, depth == 0 && t.IsAny(keywords...):
			return t
		case t.Is("("):
			depth++
		case t.Is(")"):
			depth--
		}
	}
}

// acceptIfExists consumes IF [NOT] EXISTS.
func (l *Lexer) acceptIfExists() bool { return l.accept("IF") && l.seek("EXISTS") != Token{} }

// table consumes [IF EXISTS] name [WAIT n | NOWAIT].
func (p *ddlParser) table() TableName {
	p.acceptIfExists()
	t := p.server.BinlogName(p.TableName(p.Next(), p.schema))
	if p.accept("WAIT") {
		p.Next()
	}
	p.accept("NOWAIT")
	return t
}

func (p *ddlParser) create() {
	replace := p.accept("OR") && p.accept("REPLACE")
	p.accept("UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR")
	switch what := p.Next(); {
	case what.Is("TABLE"):
		p.ifNotExists = p.acceptIfExists()
		t := p.table()
		if replace {
			p.moves = append(p.moves, Move{from: t})
		}
		p.moves = append(p.moves, Move{to: t})
	case what.Is("INDEX"):
		p.index()
	case what.IsAny("DATABASE", "SCHEMA") && replace:
		p.dropSchema()
	case what.Is("VIEW"), what.Is("ALGORITHM") && p.seek("VIEW") != Token{}: // the server adds ALGORITHM when it logs a view
		p.view = p.table()
		p.seek("FROM")
		p.viewBase = p.table()
	}
}

func (p *ddlParser) drop() {
	switch what := p.Next(); {
	case what.IsAny("TABLE", "TABLES"):
		for more := true; more; more = p.accept(",") {
			p.moves = append(p.moves, Move{from: p.table()})
		}
	case what.Is("INDEX"):
		p.index()
	case what.IsAny("DATABASE", "SCHEMA"):
		p.dropSchema()
	}
}

func (p *ddlParser) dropSchema() {
	p.acceptIfExists()
	p.droppedSchema = p.server.BinlogName(TableName{Schema: p.Next().Text}).Schema
}

func (p *ddlParser) index() {
	p.seek("ON")
	p.altered = append(p.altered, p.table())
}

func (p *ddlParser) alter() {
	what := p.Next()
	for what.IsAny("ONLINE", "OFFLINE", "IGNORE") {
		what = p.Next()
	}
	if !what.Is("TABLE") {
		return
	}
	p.altered = []TableName{p.table()}
	for more := true; more; {
		more = p.clause() && p.seek(",") != Token{}
	}
}

// indexKeywords follow ADD or DROP in a clause that is not about a column. All are reserved words.
var indexKeywords = []string{"INDEX", "KEY", "UNIQUE", "PRIMARY", "FOREIGN", "FULLTEXT", "SPATIAL", "CONSTRAINT", "CHECK"}

// clause parses the start of one clause of ALTER TABLE and reports whether another can follow. Only the
// verbs below change columns; the rest are table options, defaults, visibility and maintenance.
func (p *ddlParser) clause() (more bool) {
	verb := p.Next()
	p.ImportsRows = p.ImportsRows || verb.IsAny("IMPORT", "EXCHANGE")
	switch {
	case p.accept("PARTITION"): // always the last clause; its commas separate partition names
		switch {
		case p.seek("TABLE") == Token{}:
		case verb.Is("EXCHANGE"):
			p.altered = append(p.altered, p.table())
		case verb.Is("CONVERT"):
			p.moves = []Move{{to: p.table()}}
		}
		return false
	case verb.Is("CONVERT") && p.accept("TABLE"):
		p.moves, p.ImportsRows = []Move{{from: p.table()}}, true
	case verb.IsAny("ADD", "DROP") && p.accept(indexKeywords...), verb.Is("RENAME") && p.accept("INDEX", "KEY"):
	case verb.Is("RENAME") && !p.accept("COLUMN"):
		p.accept("TO", "AS", "=")
		p.moves = []Move{{p.altered[0], p.table()}}
	case verb.IsAny("MODIFY", "CHANGE"):
		p.accept("COLUMN")
		p.acceptIfExists()
		column := p.Next().Text
		renamed := verb.Is("CHANGE") && p.Next().Text != column
		rest := p.Lexer
		p.ChangesColumns = p.ChangesColumns || renamed || rest.accept(".") || rest.seek(",", "FIRST", "AFTER").IsAny("FIRST", "AFTER")
		p.modified = append(p.modified, strings.ToLower(column))
	case verb.IsAny("ADD", "DROP", "RENAME", "CONVERT", "WITH"):
		p.ChangesColumns = true
	}
	return true
}
