package mysql

import (
	"strings"
)

// Lexer cuts a statement into tokens. Comments are passed over; what stands in
// one that the server executes (/*!50000 … */, /*M! … */) is read.
type Lexer struct{ Rest string }

// Token is a word or sign, or a name or text without its quotes.
type Token struct {
	Text   string
	quoted bool
}

// Is reports whether the token is that keyword.
func (t Token) Is(keyword string) bool { return !t.quoted && strings.EqualFold(t.Text, keyword) }

// IsAny reports whether the token is one of the keywords.
func (t Token) IsAny(keywords ...string) bool {
	for _, k := range keywords {
		if t.Is(k) {
			return true
		}
	}
	return false
}

// Next gives the next token; an empty one that is not quoted is the end.
func (l *Lexer) Next() Token {
	l.skipSpace()
	if l.Rest == "" {
		return Token{}
	}
	c := l.Rest[0]
	if c == '`' || c == '\'' || c == '"' {
		return Token{l.readQuoted(c), true}
	}
	n := 0
	for n < len(l.Rest) && isNameByte(l.Rest[n]) {
		n++
	}
	return Token{l.consume(max(n, 1)), false}
}

func (l *Lexer) consume(n int) string {
	s := l.Rest[:n]
	l.Rest = l.Rest[n:]
	return s
}

func isNameByte(c byte) bool {
	return c == '_' || c == '$' || c >= 0x80 || '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

// skipSpace passes over what stands between tokens.
func (l *Lexer) skipSpace() {
	for l.Rest != "" {
		switch s := l.Rest; {
		case strings.IndexByte(" \t\n\r\f\v", s[0]) >= 0:
			l.Rest = s[1:]
		case strings.HasPrefix(s, "/*!"), strings.HasPrefix(s, "/*M!"):
			l.Rest = strings.TrimLeft(s[strings.IndexByte(s, '!')+1:], "0123456789")
		case strings.HasPrefix(s, "*/"):
			l.Rest = s[2:]
		case strings.HasPrefix(s, "/*"):
			_, l.Rest, _ = strings.Cut(s[2:], "*/")
		case strings.HasPrefix(s, "-- "), strings.HasPrefix(s, "--\n"), strings.HasPrefix(s, "--\t"), s[0] == '#':
			_, l.Rest, _ = strings.Cut(s, "\n")
		default:
			return
		}
	}
}

// readQuoted reads a quoted name or text. Two quotes are one; a backslash escapes, but not in a name.
func (l *Lexer) readQuoted(quote byte) string {
	var b strings.Builder
	s := l.Rest[1:]
	for i := 0; i < len(s); i++ {
		switch {
		case s[i] == '\\' && quote != '`' && i+1 < len(s):
			i++
		case s[i] == quote && i+1 < len(s) && s[i+1] == quote:
			i++
		case s[i] == quote:
			l.Rest = s[i+1:]
			return b.String()
		}
		b.WriteByte(s[i])
	}
	l.Rest = ""
	return b.String()
}

// TableName reads [schema.]table. t is its first token.
func (l *Lexer) TableName(t Token, schema string) TableName {
	after := *l
	if !after.Next().Is(".") {
		return TableName{schema, t.Text}
	}
	name := after.Next()
	*l = after
	return TableName{t.Text, name.Text}
}

// Verb reads the statement's first word, past what MariaDB allows before it:
// SET STATEMENT variable=value, … FOR, and ANALYZE [FORMAT=JSON].
func (l *Lexer) Verb() Token {
	t := l.Next()
	for {
		after := *l
		switch {
		case t.Is("SET") && after.Next().Is("STATEMENT"):
			for t = after.Next(); !t.Is("FOR") && t != (Token{}); {
				t = after.Next()
			}
			t = after.Next()
		case t.IsAny("ANALYZE", "EXPLAIN"):
			if t = after.Next(); t.Is("FORMAT") {
				after.Next()
				after.Next()
				t = after.Next()
			}
		default:
			return t
		}
		*l = after
	}
}

// InsertTarget gives the table that a statement puts rows into: INSERT, REPLACE, LOAD, and CREATE TABLE … SELECT.
func InsertTarget(text, schema string) (TableName, bool) {
	l := &Lexer{text}
	switch t := l.Verb(); {
	case t.IsAny("INSERT", "REPLACE"):
		for t = l.Next(); t.IsAny("LOW_PRIORITY", "DELAYED", "HIGH_PRIORITY", "IGNORE", "INTO"); {
			t = l.Next()
		}
		return l.TableName(t, schema), true
	case t.Is("LOAD"):
		for ; t != (Token{}); t = l.Next() {
			if t.Is("INTO") && l.Next().Is("TABLE") {
				return l.TableName(l.Next(), schema), true
			}
		}
	case t.Is("CREATE"):
		return l.createSelectTarget(schema)
	}
	return TableName{}, false
}

// DMLTarget gives the table that a statement inserts into, updates or deletes
// from, where it names one alone at its beginning.
func DMLTarget(text, schema string) (TableName, bool) {
	l := &Lexer{text}
	t := l.Verb()
	if !t.IsAny("UPDATE", "DELETE") {
		return InsertTarget(text, schema)
	}
	for t = l.Next(); t.IsAny("LOW_PRIORITY", "QUICK", "IGNORE", "FROM"); {
		t = l.Next()
	}
	name := l.TableName(t, schema)
	after := l.Next()
	return name, name.Name != "" && !after.IsAny(",", ".", "FROM", "JOIN", "USING")
}

// createSelectTarget reads CREATE TABLE name … SELECT. Where rows are logged, its text is without the SELECT.
func (l *Lexer) createSelectTarget(schema string) (TableName, bool) {
	t := l.Next()
	for t.IsAny("OR", "REPLACE", "TEMPORARY") {
		t = l.Next()
	}
	if !t.Is("TABLE") {
		return TableName{}, false
	}
	for t = l.Next(); t.IsAny("IF", "NOT", "EXISTS"); {
		t = l.Next()
	}
	name := l.TableName(t, schema)
	for ; t != (Token{}); t = l.Next() {
		if t.Is("SELECT") {
			return name, true
		}
	}
	return TableName{}, false
}
