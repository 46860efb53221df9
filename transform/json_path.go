package transform

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// A jsonPath selects a nested member of a JSON document.
type jsonPath struct {
	names    []string
	verbatim bool // a string keeps its quotes, and null is a value
}

// cutPath consumes a JSONPath of member names, up to a | or the end: $.a.b, $['a name'], $["a name"].
func cutPath(text string) (p *jsonPath, rest string, err error) {
	p = &jsonPath{}
	rest, ok := strings.CutPrefix(text, "$")
	if !ok || !utf8.ValidString(text) {
		return nil, "", errors.New("does not begin with $")
	}
	for rest != "" && rest[0] != '|' {
		var name string
		switch {
		case strings.HasPrefix(rest, "['"), strings.HasPrefix(rest, `["`):
			name, rest, err = bracketed(rest)
		case rest[0] == '.':
			name, rest = shorthand(rest[1:])
			if name == "" {
				err = errors.New("has no valid member name after a dot")
			}
		default:
			err = errors.New("has an unsupported selector: only .name and ['name'] are allowed")
		}
		if err != nil {
			return nil, "", err
		}
		p.names = append(p.names, name)
	}
	if len(p.names) == 0 {
		return nil, "", errors.New("selects no member")
	}
	return p, rest, nil
}

// shorthand consumes an unquoted name.
func shorthand(s string) (name, rest string) {
	end := strings.IndexFunc(s, func(r rune) bool {
		alphanumeric := (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z') || (r >= '0' && r <= '9')
		return !alphanumeric && r != '_' && r <= 0x7f
	})
	if end < 0 {
		end = len(s)
	}
	if end > 0 && s[0] >= '0' && s[0] <= '9' {
		end = 0
	}
	return s[:end], s[end:]
}

// bracketed consumes ['name'] or ["name"], with JSON escapes.
func bracketed(s string) (name, rest string, err error) {
	quote := s[1]
	literal := []byte{'"'}
	for i := 2; i < len(s); i++ {
		switch c := s[i]; {
		case c == quote:
			rest, ok := strings.CutPrefix(s[i+1:], "]")
			if !ok || json.Unmarshal(append(literal, '"'), &name) != nil {
				return "", "", fmt.Errorf("has a malformed %c…%c]", s[0], quote)
			}
			return name, rest, nil
		case c == '\\' && i+1 < len(s):
			i++
			if s[i] != '\'' {
				literal = append(literal, '\\')
			}
			literal = append(literal, s[i])
		case c == '"':
			literal = append(literal, '\\', c)
		default:
			literal = append(literal, c)
		}
	}
	return "", "", errors.New("has an unterminated bracket or quote")
}

// Reasons why a path yields no value. Each completes the sentence "the field is …".
const (
	isMissing = "missing"
	isNull    = "null"
	isObject  = "an object"
	isArray   = "an array"
	isInvalid = "unreadable because the column is not valid JSON"
)

// find returns the value at the path: a string unescaped, anything else verbatim.
// If scalar is set, an object or array is no value. The result aliases text where
// possible. If it is nil, reason says why. The last of several duplicate members
// wins, as in Postgres and MySQL.
func (p *jsonPath) find(text []byte, scalar bool) (value []byte, reason string) {
	s := scanner{text: text, names: p.names}
	f, ok := s.value(0)
	s.skipSpace()
	switch {
	case !ok || s.pos < len(text):
		return nil, isInvalid
	case p.verbatim && f.reason == isNull:
		return []byte("null"), ""
	case !scalar && (f.reason == isObject || f.reason == isArray):
	case f.reason != "":
		return nil, f.reason
	case text[f.from] == '"' && !p.verbatim:
		return unquote(text[f.from:f.to]), ""
	}
	return text[f.from:f.to:f.to], ""
}

// unquote decodes a valid JSON string literal.
func unquote(literal []byte) []byte {
	inner := literal[1 : len(literal)-1]
	if bytes.IndexByte(inner, '\\') < 0 {
		return inner
	}
	var s string
	_ = json.Unmarshal(literal, &s) // already validated
	return []byte(s)
}
