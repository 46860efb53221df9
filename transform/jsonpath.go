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

// A path selects a nested member of a JSON document.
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
// verbatim. The result aliases text where possible. If it is nil, instead says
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

// A scanner validates JSON in one pass and locates the value at a path. It accepts
// the same inputs as encoding/json.
type scanner struct {
	text  []byte
	pos   int
	depth int
	names []string
}

// offPath is the level of values that are not on the path.
const offPath = -1

const maxDepth = 10000

// A finding is the byte range of a scalar, or the reason there is none.
type match struct {
	reason   string
	from, to int
}

// value consumes leading whitespace and one value. level is the number of path
// names matched so far. ok is false if the text is not valid JSON.
func (s *scanner) value(level int) (f match, ok bool) {
	s.skipSpace()
	from := s.pos
	switch s.peek() {
	case '{':
		f, ok = s.object(level)
		if level == len(s.names) {
			f.reason = isObject
		}
		return f, ok
	case '[':
		f.reason = isMissing
		if level == len(s.names) {
			f.reason = isArray
		}
		return f, s.array()
	case '"':
		ok = s.string()
	case 't':
		ok = s.word("true")
	case 'f':
		ok = s.word("false")
	case 'n':
		f.reason = isNull
		ok = s.word("null")
	default:
		ok = s.number()
	}
	if level != len(s.names) {
		f.reason = isMissing
	}
	f.from, f.to = from, s.pos
	return f, ok
}

func (s *scanner) object(level int) (f match, ok bool) {
	f.reason = isMissing
	if !s.enter() {
		return f, false
	}
	if s.skipSpace(); s.accept('}') {
		return f, s.leave()
	}
	for {
		s.skipSpace()
		from := s.pos
		if !s.string() {
			return f, false
		}
		inner := offPath
		if level >= 0 && level < len(s.names) && string(unquote(s.text[from:s.pos])) == s.names[level] {
			inner = level + 1
		}
		if s.skipSpace(); !s.accept(':') {
			return f, false
		}
		in, ok := s.value(inner)
		if !ok {
			return f, false
		}
		if inner != offPath {
			f = in
		}
		if s.skipSpace(); s.accept('}') {
			return f, s.leave()
		}
		if !s.accept(',') {
			return f, false
		}
	}
}

func (s *scanner) array() bool {
	if !s.enter() {
		return false
	}
	if s.skipSpace(); s.accept(']') {
		return s.leave()
	}
	for {
		if _, ok := s.value(offPath); !ok {
			return false
		}
		if s.skipSpace(); s.accept(']') {
			return s.leave()
		}
		if !s.accept(',') {
			return false
		}
	}
}

func (s *scanner) enter() bool {
	s.pos++
	s.depth++
	return s.depth <= maxDepth
}

func (s *scanner) leave() bool {
	s.depth--
	return true
}

func (s *scanner) string() bool {
	if !s.accept('"') {
		return false
	}
	for s.pos < len(s.text) {
		c := s.text[s.pos]
		s.pos++
		switch {
		case c == '"':
			return true
		case c < ' ':
			return false
		case c == '\\' && !s.escape():
			return false
		}
	}
	return false
}

func (s *scanner) escape() bool {
	c := s.peek()
	s.pos++
	if c != 'u' {
		return strings.IndexByte(`"\/bfnrt`, c) >= 0
	}
	for range 4 {
		c := s.peek()
		if !(c >= '0' && c <= '9' || c >= 'a' && c <= 'f' || c >= 'A' && c <= 'F') {
			return false
		}
		s.pos++
	}
	return true
}

func (s *scanner) number() bool {
	s.accept('-')
	if !s.accept('0') && !s.digits() {
		return false
	}
	if s.accept('.') && !s.digits() {
		return false
	}
	if s.accept('e') || s.accept('E') {
		if !s.accept('-') {
			s.accept('+')
		}
		return s.digits()
	}
	return true
}

func (s *scanner) digits() bool {
	from := s.pos
	for c := s.peek(); c >= '0' && c <= '9'; c = s.peek() {
		s.pos++
	}
	return s.pos > from
}

func (s *scanner) word(w string) bool {
	if !bytes.HasPrefix(s.text[s.pos:], []byte(w)) {
		return false
	}
	s.pos += len(w)
	return true
}

func (s *scanner) skipSpace() {
	for s.pos < len(s.text) {
		switch s.text[s.pos] {
		case ' ', '\t', '\n', '\r':
			s.pos++
		default:
			return
		}
	}
}

func (s *scanner) accept(c byte) bool {
	if s.peek() != c {
		return false
	}
	s.pos++
	return true
}

// peek returns the next byte, or at the end of input 0, which is never valid JSON.
func (s *scanner) peek() byte {
	if s.pos < len(s.text) {
		return s.text[s.pos]
	}
	return 0
}
