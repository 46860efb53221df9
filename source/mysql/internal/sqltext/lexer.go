package sqltext

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// Lexer splits a statement into tokens. It skips comments, except those that the server executes
// (/*!50000 … */, /*M! … */).
type Lexer struct{ Rest string }

// Token is a word, a punctuation character, or a quoted name or string without its quotes.
type Token struct {
	Text   string
	quoted bool
}

// Is reports whether the token is the keyword, ignoring case.
func (t Token) Is(keyword string) bool { return !t.quoted && strings.EqualFold(t.Text, keyword) }

// IsAny reports whether the token is one of the keywords.
func (t Token) IsAny(keywords ...string) bool { return slices.ContainsFunc(keywords, t.Is) }

// isEnd reports whether t is the zero Token, which stands for the end of the text.
func (t Token) isEnd() bool { return t == Token{} }

// Next consumes a token. It returns the zero Token at the end.
func (l *Lexer) Next() Token {
	l.skipSpace()
	if l.Rest == "" {
		return Token{}
	}
	switch c := l.Rest[0]; c {
	case '`', '\'', '"':
		return Token{Text: l.readQuoted(c), quoted: true}
	}

	n := 0
	for n < len(l.Rest) && isNameByte(l.Rest[n]) {
		n++
	}
	word := l.Rest[:max(n, 1)] // a word, or else one punctuation character
	l.Rest = l.Rest[len(word):]
	return Token{Text: word}
}

// isNameByte reports whether c can be a part of an unquoted name. Every byte of a non-ASCII character can.
func isNameByte(c byte) bool {
	switch {
	case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		return true
	case c == '_', c == '$':
		return true
	}
	return c >= utf8.RuneSelf
}

// skipSpace consumes white space and comments.
func (l *Lexer) skipSpace() {
	for l.Rest != "" {
		switch s := l.Rest; {
		case strings.IndexByte(" \t\n\r\f\v", s[0]) >= 0:
			l.Rest = s[1:]
		case strings.HasPrefix(s, "/*!"), strings.HasPrefix(s, "/*M!"): // skip only the opening and the version number
			l.Rest = strings.TrimLeft(s[strings.IndexByte(s, '!')+1:], "0123456789")
		case strings.HasPrefix(s, "*/"): // the end of such a comment
			l.Rest = s[2:]
		case strings.HasPrefix(s, "/*"):
			_, l.Rest, _ = strings.Cut(s[2:], "*/")
		case startsLineComment(s):
			_, l.Rest, _ = strings.Cut(s, "\n")
		default:
			return
		}
	}
}

// startsLineComment reports whether s begins with # or with two dashes before a space or any control character.
func startsLineComment(s string) bool {
	if s[0] == '#' {
		return true
	}
	rest, dashes := strings.CutPrefix(s, "--")
	if !dashes {
		return false
	}
	const del = 0x7f
	return rest == "" || rest[0] <= ' ' || rest[0] == del
}

// readQuoted consumes a quoted name or string. A doubled quote is a literal one, and a backslash escapes except within
// backticks.
func (l *Lexer) readQuoted(quote byte) string {
	var text strings.Builder
	s := l.Rest[1:]
	for i := 0; i < len(s); i++ {
		hasNext := i+1 < len(s)
		escapes := s[i] == '\\' && quote != '`'
		switch {
		case escapes && hasNext:
			i++
			text.WriteString(unescape(s[i : i+1]))
		case s[i] != quote:
			text.WriteByte(s[i])
		case hasNext && s[i+1] == quote:
			i++
			text.WriteByte(quote)
		default: // the closing quote
			l.Rest = s[i+1:]
			return text.String()
		}
	}
	l.Rest = ""
	return text.String()
}

// unescape returns what a backslash followed by c means in a string.
func unescape(c string) string {
	const letters, meanings = "0bnrtZ", "\x00\b\n\r\t\x1a"
	if i := strings.Index(letters, c); i >= 0 {
		return meanings[i : i+1]
	}
	if c == "%" || c == "_" { // the backslash stays, for LIKE
		return `\` + c
	}
	return c
}

// TableName skips any number of the given keywords, and then consumes [schema.]table. If the text names no schema, the
// result has the given one.
func (l *Lexer) TableName(schema string, keywords ...string) TableName {
	first := l.Next()
	for first.IsAny(keywords...) {
		first = l.Next()
	}
	if l.accept(".") {
		return TableName{first.Text, l.Next().Text}
	}
	return TableName{schema, first.Text}
}

// Verb consumes and returns the statement's first keyword, such as INSERT. It first skips these prefixes:
//
//	SET STATEMENT variable=value, … FOR    (MariaDB)
//	ANALYZE [FORMAT=JSON]                  (MariaDB)
//	EXPLAIN [FORMAT=JSON]
func (l *Lexer) Verb() Token {
	t := l.Next()
	for {
		switch {
		case t.Is("SET") && l.peek().Is("STATEMENT"):
			for !t.Is("FOR") && !t.isEnd() {
				t = l.Next()
			}
		case t.IsAny("ANALYZE", "EXPLAIN"):
			if l.accept("FORMAT") {
				l.Next() // =
				l.Next() // the format
			}
		default:
			return t
		}
		t = l.Next()
	}
}

// peek returns the next token without consuming it.
func (l *Lexer) peek() Token {
	ahead := *l
	return ahead.Next()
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

// seek consumes tokens through the first of the keywords outside parentheses, and returns it. If there is none, it
// consumes everything and returns the zero Token.
func (l *Lexer) seek(keywords ...string) Token {
	depth := 0
	for {
		t := l.Next()
		switch {
		case t.isEnd(), depth == 0 && t.IsAny(keywords...):
			return t
		case t.Is("("):
			depth++
		case t.Is(")"):
			depth--
		}
	}
}

// skipPast is seek for one keyword. It reports whether that was found.
func (l *Lexer) skipPast(keyword string) bool { return !l.seek(keyword).isEnd() }

// acceptIfExists consumes IF [NOT] EXISTS.
func (l *Lexer) acceptIfExists() bool {
	if !l.accept("IF") {
		return false
	}
	return l.skipPast("EXISTS")
}

// Savepoint consumes what may follow ROLLBACK: [WORK] TO [SAVEPOINT] name.
func (l *Lexer) Savepoint() (name string, ok bool) {
	l.accept("WORK")
	if !l.accept("TO") {
		return "", false
	}
	l.accept("SAVEPOINT")
	return l.Next().Text, true
}

// Balanced reports whether an expression stays within parentheses that are put around it. "a) OR (b" does not.
func Balanced(expression string) bool {
	l := Lexer{expression}
	depth := 0
	for t := l.Next(); !t.isEnd() && depth >= 0; t = l.Next() {
		switch {
		case t.Is("("):
			depth++
		case t.Is(")"):
			depth--
		}
	}
	return depth == 0
}
