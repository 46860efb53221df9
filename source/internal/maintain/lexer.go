package maintain

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
)

// Dialect selects the rules for names and strings.
type Dialect uint8

// The dialects. MySQL includes MariaDB.
const (
	Postgres Dialect = iota
	MySQL
)

type tokenKind uint8

const (
	word tokenKind = iota // a keyword, number or unquoted name
	quotedName
	text   // a string literal
	symbol // one character
)

type token struct {
	kind       tokenKind
	value      string // unquoted; a word is in lower case on Postgres
	start, end int    // byte offsets in the SQL
}

func (t token) isSymbol(s string) bool { return t.kind == symbol && t.value == s }
func (t token) isName() bool           { return t.kind == word || t.kind == quotedName }

func (t token) isWord(words ...string) bool {
	return t.kind == word && slices.ContainsFunc(words, func(w string) bool { return strings.EqualFold(t.value, w) })
}

// isPartOfCast reports whether t can occur in ::schema.type.
func (t token) isPartOfCast() bool { return t.isName() || t.isSymbol(":") || t.isSymbol(".") }

// isPartOfNumber reports whether t can occur in a number such as -1.5.
func (t token) isPartOfNumber() bool {
	if t.kind == word {
		return '0' <= t.value[0] && t.value[0] <= '9'
	}
	return t.isSymbol("-") || t.isSymbol(".")
}

// SameName reports whether two unquoted column names are the same.
func (d Dialect) SameName(a, b string) bool { return a == b || (d == MySQL && strings.EqualFold(a, b)) }

// isWordByte reports whether c can be part of a word. Bytes from 0x80 on belong to characters outside ASCII.
func isWordByte(c byte) bool {
	return c == '_' || c >= 0x80 || ('0' <= c && c <= '9') || ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z')
}

func lowerASCII(r rune) rune {
	if 'A' <= r && r <= 'Z' {
		return r + 'a' - 'A'
	}
	return r
}

// dollarQuote matches the start of a Postgres string such as $v$sent$v$.
var dollarQuote = regexp.MustCompile(`^\$([A-Za-z_]\w*)?\$`)

var errUnclosedQuote = errors.New("has an unclosed quote")

// lex is just enough to examine what an operator writes: a SET clause or a table's name. It knows neither comments nor
// backslash escapes.
func (d Dialect) lex(sql string) (tokens []token, err error) {
	for i := 0; i < len(sql); {
		t := token{kind: symbol, value: sql[i : i+1], start: i, end: i + 1}
		c := sql[i]
		switch {
		case strings.IndexByte(" \t\r\n", c) >= 0:
			i++
			continue
		case c == '\'', c == '"' && d == MySQL:
			t.kind = text
			t.value, t.end, err = unquote(sql, i)
		case c == '"', c == '`' && d == MySQL:
			t.kind = quotedName
			t.value, t.end, err = unquote(sql, i)
		case c == '$' && d == Postgres && (i == 0 || !isWordByte(sql[i-1])): // after a word, $ continues the name
			if quote := dollarQuote.FindString(sql[i:]); quote != "" {
				value, rest, closed := strings.Cut(sql[i+len(quote):], quote)
				if !closed {
					return nil, errUnclosedQuote
				}
				t.kind, t.value, t.end = text, value, len(sql)-len(rest)
			}
		case isWordByte(c):
			for t.end < len(sql) && isWordByte(sql[t.end]) {
				t.end++
			}
			t.kind = word
			t.value = sql[i:t.end]
			if d == Postgres {
				t.value = strings.Map(lowerASCII, t.value)
			}
		}
		if err != nil {
			return nil, err
		}
		tokens = append(tokens, t)
		i = t.end
	}
	return tokens, nil
}

// unquote reads the quoted text that starts at sql[start], in which a doubled quote stands for one.
func unquote(sql string, start int) (value string, end int, err error) {
	quote := sql[start : start+1]
	for i := start + 1; i < len(sql); i++ {
		if sql[i] != quote[0] {
			continue
		}
		if strings.HasPrefix(sql[i+1:], quote) {
			i++
			continue
		}
		return strings.ReplaceAll(sql[start+1:i], quote+quote, quote), i + 1, nil
	}
	return "", 0, errUnclosedQuote
}

// Mentions reports whether an SQL expression may refer to a column.
func (d Dialect) Mentions(expression, column string) bool {
	tokens, err := d.lex(expression)
	if err != nil {
		return true // it cannot be ruled out
	}
	for i, t := range tokens {
		isCall := i+1 < len(tokens) && tokens[i+1].isSymbol("(")
		isType := i > 0 && tokens[i-1].isSymbol(":") // as in x::text
		if isCall || isType {
			continue
		}
		if t.isName() && d.SameName(t.value, column) {
			return true
		}
	}
	return false
}

// ParseTableName parses name or schema.name, where each part may be quoted. schema is "" if it is omitted.
func (d Dialect) ParseTableName(written string) (schema, name string, err error) {
	tokens, _ := d.lex(written) // after an error there are none, which is rejected below
	isName := func(i int) bool { return tokens[i].isName() && tokens[i].value != "" }
	if len(tokens) == 1 && isName(0) {
		return "", tokens[0].value, nil
	}
	if len(tokens) == 3 && isName(0) && tokens[1].isSymbol(".") && isName(2) {
		return tokens[0].value, tokens[2].value, nil
	}
	return "", "", UnusableArchiveError(`"`+written+`"`, "is not a valid name", nil,
		fault.Do("Write --archive-to as name or schema.name, and quote a part with special characters as in SQL."))
}
