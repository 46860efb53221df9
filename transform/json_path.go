package transform

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// A jsonPath selects a nested member of a JSON document.
type jsonPath struct {
	names    []string // outermost first: $.a.b is a, b
	verbatim bool     // a string keeps its quotes, and null is a value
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
			name, rest, err = cutBracketedName(rest)
		case rest[0] == '.':
			name, rest = cutShorthandName(rest[1:])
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

// cutShorthandName consumes the name after a dot: "a.b" gives "a" and ".b". name is "" if s does not begin with one.
func cutShorthandName(s string) (name, rest string) {
	if s == "" || isDigit(s[0]) {
		return "", s
	}
	end := 0
	for end < len(s) && isNameByte(s[end]) {
		end++
	}
	return s[:end], s[end:]
}

// isNameByte reports whether c may be part of an unquoted name. Every character outside ASCII may.
func isNameByte(c byte) bool {
	return isLetter(c) || isDigit(c) || c == '_' || c >= utf8.RuneSelf
}

// cutBracketedName consumes ['name'] or ["name"]. The name may have JSON's escapes and \'. It is rewritten as a JSON
// string, which encoding/json then decodes.
func cutBracketedName(s string) (name, rest string, err error) {
	quote := s[1]
	literal := []byte{'"'}
	for i := 2; i < len(s); i++ {
		switch c := s[i]; {
		case c == quote:
			rest, closed := strings.CutPrefix(s[i+1:], "]")
			err := json.Unmarshal(append(literal, '"'), &name)
			if err != nil || !closed {
				return "", "", fmt.Errorf("has a malformed %c…%c]", s[0], quote)
			}
			return name, rest, nil
		case c == '\\' && i+1 < len(s):
			i++
			if s[i] != '\'' { // JSON has no \'
				literal = append(literal, '\\')
			}
			literal = append(literal, s[i])
		case c == '"': // between single quotes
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

// find returns the value at the path: a string unescaped, anything else verbatim. If scalar is set, an object or array
// is no value. The result aliases text where possible. If it is nil, reason says why. The last of several duplicate
// members wins, as in Postgres and MySQL.
func (p *jsonPath) find(text []byte, scalar bool) (value []byte, reason string) {
	s := jsonScanner{text: text}
	value = descend(&s, p.names)
	switch {
	case !s.done():
		return nil, isInvalid
	case value == nil:
		return nil, isMissing
	case value[0] == '{' && scalar:
		return nil, isObject
	case value[0] == '[' && scalar:
		return nil, isArray
	case value[0] == 'n' && !p.verbatim:
		return nil, isNull
	case value[0] == '"' && !p.verbatim:
		return unquote(value), ""
	}
	return value, ""
}

// descend consumes one value, and returns the value that names lead to within it, or nil.
func descend(s *jsonScanner, names []string) (found []byte) {
	if len(names) == 0 {
		return s.value()
	}
	if s.next() != '{' { // a path cannot select an element
		s.value()
		return nil
	}
	s.children(func(name []byte) {
		if string(unquote(name)) == names[0] {
			found = descend(s, names[1:])
		} else {
			s.value()
		}
	})
	return found
}
