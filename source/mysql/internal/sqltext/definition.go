package sqltext

import (
	"cmp"
	"strings"
)

// Definition is what a CREATE TABLE or ALTER TABLE statement says about a table's columns.
type Definition struct {
	Table   TableName // by its name before the statement
	Creates bool
	Like    TableName // CREATE TABLE … LIKE
	Changes []ColumnChange

	Charset  string // the table's new default, or DatabaseCharset; "" if the statement has none
	Converts string // CONVERT TO CHARACTER SET, likewise

	// Unclear means that a part of the statement may change columns in a way that this type does not describe.
	Unclear bool
}

// DatabaseCharset is the character set DEFAULT.
const DatabaseCharset = "default"

// ColumnChange is a clause about one column. It adds the column if Old is "", drops it if New.Name is "", and only
// renames it if New.Type is "".
type ColumnChange struct {
	Old         string
	New         Column // its Charset is "" if it takes the table's default
	Conditional bool   // IF [NOT] EXISTS
	First       bool
	After       string
}

// definitionParser fills in a Definition. It reads the statement one clause at a time.
type definitionParser struct {
	ddlParser
	def     Definition
	mariaDB bool
}

// ParseDefinition parses a CREATE TABLE or ALTER TABLE statement that the server has executed. ok is false for any
// other statement. schema is the session's default database, and foldNames puts table names in lower case.
func ParseDefinition(text, schema string, foldNames, mariaDB bool) (def Definition, ok bool) {
	p := definitionParser{
		ddlParser: ddlParser{Lexer: Lexer{text}, schema: schema, foldNames: foldNames},
		mariaDB:   mariaDB,
	}
	verb := p.Verb()
	what := p.Next()
	for what.IsAny("OR", "REPLACE", "ONLINE", "OFFLINE", "IGNORE") {
		what = p.Next()
	}
	if !verb.IsAny("CREATE", "ALTER") || !what.Is("TABLE") {
		return Definition{}, false
	}

	p.def.Table = p.table()
	p.def.Creates = verb.Is("CREATE")
	if p.def.Creates {
		p.createBody()
	} else {
		p.alterClauses()
	}

	// The lexer reads MariaDB's executable comments, which MySQL ignores.
	if !mariaDB && strings.Contains(text, "/*M!") {
		p.def.Unclear = true
	}
	return p.def, true
}

// createBody parses what follows the name in CREATE TABLE: LIKE other, (LIKE other), or (columns) and options.
func (p *definitionParser) createBody() {
	if p.accept("LIKE") {
		p.def.Like = p.table()
		return
	}

	c := p.nextClause()
	list := c.next()
	if !list.Is("(") {
		p.def.Unclear = true
		return
	}
	inner := Lexer{list.inner}
	if inner.accept("LIKE") {
		p.def.Like = inner.TableName(p.schema).Fold(p.foldNames)
		return
	}

	p.columnList(list.inner, false)
	for len(c) > 0 { // options may be separated by commas
		p.options(c)
		c = p.nextClause()
	}
}

// columnList parses the columns and keys between the parentheses of CREATE TABLE or ADD. conditional stands for ADD IF
// NOT EXISTS.
func (p *definitionParser) columnList(text string, conditional bool) {
	l := Lexer{text}
	for c := l.nextClause(); len(c) > 0; c = l.nextClause() {
		if !c.startsKey() {
			p.column(ColumnChange{Conditional: conditional}, c)
		}
	}
}

// options parses table options, and ignores a partitioning clause after them.
func (p *definitionParser) options(c clause) {
	for len(c) > 0 && !c.startsWith("PARTITION") {
		charset, found := c.acceptCharset()
		if !found {
			charset, found = c.acceptCollation()
		}
		if found {
			p.def.Charset = cmp.Or(charset, p.def.Charset)
			continue
		}

		if other := c.next(); other.IsAny("VERSIONING", "SELECT", "AS", "TABLE", "VALUES") { // each can add columns
			p.def.Unclear = true
		}
	}
}

func (p *definitionParser) alterClauses() {
	for c := p.nextClause(); len(c) > 0; c = p.nextClause() {
		// ORDER BY a, b and DROP PARTITION p1, p2 always come last, and their commas do not begin new clauses.
		if c.startsWith("ORDER", "BY") || c.peek(1).Is("PARTITION") {
			return
		}
		p.alterClause(c)
	}
}

func (p *definitionParser) alterClause(c clause) {
	whole := c
	verb := c.next()
	switch {
	case verb.Is("ADD"):
		p.add(c)
	case verb.Is("DROP"):
		p.dropColumn(c)
	case verb.Is("MODIFY"):
		c.accept("COLUMN")
		conditional := c.acceptIfExists()
		p.column(ColumnChange{Old: c.peek(0).Text, Conditional: conditional}, c)
	case verb.Is("CHANGE"):
		c.accept("COLUMN")
		conditional := c.acceptIfExists()
		old := c.next().Text
		p.column(ColumnChange{Old: old, Conditional: conditional}, c)
	case whole.startsWith("RENAME", "COLUMN"):
		c.next() // COLUMN
		p.renameColumn(c)
	case whole.startsWith("CONVERT", "TO"):
		c.next() // TO
		p.def.Converts, _ = c.acceptCharset()
	case verb.IsAny("RENAME", "ALTER", "CONVERT"):
		// These concern the table's name, an index, a default, visibility or a partition.
	default:
		p.options(whole)
	}
}

// renameColumn parses [IF EXISTS] old TO new.
func (p *definitionParser) renameColumn(c clause) {
	change := ColumnChange{Conditional: c.acceptIfExists()}
	change.Old = c.peek(0).Text
	change.New.Name = c.peek(2).Text
	p.def.Changes = append(p.def.Changes, change)
	if !c.peek(1).Is("TO") {
		p.def.Unclear = true
	}
}

func (p *definitionParser) add(c clause) {
	if c.startsKey() {
		return
	}
	c.accept("COLUMN")
	conditional := c.acceptIfExists()
	if c.peek(0).Is("(") {
		p.columnList(c.peek(0).inner, conditional)
		return
	}
	p.column(ColumnChange{Conditional: conditional}, c)
}

func (p *definitionParser) dropColumn(c clause) {
	if c.startsKey() {
		return
	}
	c.accept("COLUMN")
	conditional := c.acceptIfExists()
	p.def.Changes = append(p.def.Changes, ColumnChange{Old: c.next().Text, Conditional: conditional})
	if len(c) > 0 && !c.peek(0).IsAny("RESTRICT", "CASCADE", "PARTITION", "REMOVE") { // such as DROP SYSTEM VERSIONING
		p.def.Unclear = true
	}
}

// column parses a column's name, type, attributes and place, and adds them to the definition as change.New.
func (p *definitionParser) column(change ColumnChange, c clause) {
	name := c.next().Text
	column, understood := c.columnType(p.mariaDB)
	column.Name = name

	for len(c) > 0 {
		if c.startsWith("PARTITION") || c.startsWith("REMOVE", "PARTITIONING") { // these follow without a comma
			break
		}
		if charset, found := c.acceptCollation(); found {
			column.Charset = cmp.Or(column.Charset, charset)
			continue
		}

		t := c.next()
		switch {
		case t.IsAny("DEFAULT", "REFERENCES", "CONSTRAINT", "FOR", "."): // a name may follow, and look like a keyword
			c.next()
		case t.Is("FIRST"):
			change.First = true
		case t.Is("AFTER"):
			change.After = c.next().Text
		case t.IsAny("VERSIONING", "CHARSET", "CHARACTER", "UNSIGNED", "ZEROFILL"):
			understood = false // system versioning, or a part of the type in an unexpected place
		}
	}

	change.New = column
	p.def.Changes = append(p.def.Changes, change)
	if !understood {
		p.def.Unclear = true
	}
}
