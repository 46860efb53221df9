package sqltext

import "strings"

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

// Savepoint reads what stands behind ROLLBACK: [WORK] TO [SAVEPOINT] name.
func (l *Lexer) Savepoint() (name string, ok bool) {
	t := l.Next()
	if t.Is("WORK") {
		t = l.Next()
	}
	if !t.Is("TO") {
		return "", false
	}
	if t = l.Next(); t.Is("SAVEPOINT") {
		t = l.Next()
	}
	return t.Text, true
}
