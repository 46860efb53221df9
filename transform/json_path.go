package transform

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// keyPathPrefix is the prefix that marks Columns.AggregateID as a JSONPath.
const keyPathPrefix = "payload:"

// A jsonPath selects a nested member of a JSON document.
type jsonPath struct {
	text  string // as configured
	names []string
}

// parsePath parses a JSONPath of member names: $.a.b, $['a name'], $["a name"].
func parsePath(text string) (*jsonPath, error) {
	p := &jsonPath{text: text}
	rest, ok := strings.CutPrefix(text, "$")
	if !ok || !utf8.ValidString(text) {
		return nil, errors.New("does not begin with $")
	}
	for rest != "" {
		var name string
		var err error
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
			return nil, err
		}
		p.names = append(p.names, name)
	}
	if len(p.names) == 0 {
		return nil, errors.New("selects no member")
	}
	return p, nil
}

// shorthand consumes an unquoted name.
func shorthand(s string) (name, rest string) {
	end := strings.IndexFunc(s, func(r rune) bool {
		return !(r == '_' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || r > 0x7f)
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
			if i++; s[i] != '\'' {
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

// Reasons why a path yields no key. Each completes the sentence "the key is …".
const (
	isMissing = "missing"
	isNull    = "null"
	isObject  = "an object"
	isArray   = "an array"
	isInvalid = "unreadable because the column is not valid JSON"
)

// find returns the scalar at the path: a string unescaped, a number or boolean
// verbatim. The result aliases text where possible. If it is nil, reason says
// why. The last of several duplicate members wins, as in Postgres and MySQL.
func (p *jsonPath) find(text []byte) (value []byte, reason string) {
	s := scanner{text: text, names: p.names}
	f, ok := s.value(0)
	s.skipSpace()
	switch {
	case !ok || s.pos < len(text):
		return nil, isInvalid
	case f.reason != "":
		return nil, f.reason
	case text[f.from] == '"':
		return unquote(text[f.from:f.to]), ""
	}
	return text[f.from:f.to], ""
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
