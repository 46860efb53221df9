package transform

import (
	"bytes"
	"strings"
)

// A jsonScanner validates JSON in one pass and locates the value at a path. It accepts the same inputs as
// encoding/json. The methods that are named after a part of JSON's grammar consume that part and report whether it
// is valid.
//
// A value's level is the number of path names that lead to it. For the path $.a.b in {"x":1,"a":{"b":2}}, the whole
// document has level 0, {"b":2} has level 1, and 2 has level 2, which makes it the match. 1 is offPath.
type jsonScanner struct {
	text  []byte
	pos   int      // of the next byte in text
	depth int      // the number of open objects and arrays
	names []string // the path
}

// offPath is the level of values that are not on the path. At this level, the scanner only validates.
const offPath = -1

// maxDepth is encoding/json's limit on nesting.
const maxDepth = 10000

// A match is what was found at the path.
type match struct {
	reason   string // why it is no string, number or boolean: isMissing, isNull, isObject or isArray; else ""
	from, to int    // the value is text[from:to], unless it is missing
}

// validJSON reports whether text is exactly one valid JSON value.
func validJSON(text []byte) bool {
	s := jsonScanner{text: text}
	_, ok := s.value(offPath)
	s.skipSpace()
	return ok && s.pos == len(text)
}

// eachMember calls visit with the unescaped name and raw value of every member of a JSON object. It returns "" on
// success. Otherwise reason says what text holds instead, such as "invalid JSON".
func eachMember(text []byte, visit func(name, value []byte)) (reason string) {
	const invalid = "invalid JSON"
	s := jsonScanner{text: text}
	s.skipSpace()
	if s.peek() != '{' {
		if !validJSON(text) {
			return invalid
		}
		return "JSON that is not an object"
	}

	if !s.visitMembers(visit) {
		return invalid
	}
	s.skipSpace()
	if s.pos < len(text) {
		return invalid
	}
	return ""
}

// visitMembers consumes an object, calls visit for each member, and reports whether the object is valid.
func (s *jsonScanner) visitMembers(visit func(name, value []byte)) bool {
	s.enter()
	s.skipSpace()
	if s.accept('}') {
		return true
	}
	for {
		s.skipSpace()
		nameStart := s.pos
		if !s.string() {
			return false
		}
		name := unquote(s.text[nameStart:s.pos])
		s.skipSpace()
		if !s.accept(':') {
			return false
		}

		s.skipSpace()
		valueStart := s.pos
		if _, ok := s.value(offPath); !ok {
			return false
		}
		visit(name, s.text[valueStart:s.pos])

		s.skipSpace()
		if s.accept('}') {
			return true
		}
		if !s.accept(',') {
			return false
		}
	}
}

// value consumes leading whitespace and one value. It returns the match, which may be that value or one inside it.
func (s *jsonScanner) value(level int) (found match, ok bool) {
	s.skipSpace()
	from := s.pos
	isTarget := level == len(s.names)

	reason := ""
	switch s.peek() {
	case '{':
		found, ok = s.object(level)
		if !isTarget {
			return found, ok
		}
		reason = isObject
	case '[':
		ok = s.array()
		reason = isArray
	case '"':
		ok = s.string()
	case 't':
		ok = s.word("true")
	case 'f':
		ok = s.word("false")
	case 'n':
		ok = s.word("null")
		reason = isNull
	default:
		ok = s.number()
	}

	if !isTarget {
		reason = isMissing
	}
	return match{reason: reason, from: from, to: s.pos}, ok
}

// object returns the match inside the member that has the path's next name. If the name is repeated, the last one wins.
func (s *jsonScanner) object(level int) (found match, ok bool) {
	found.reason = isMissing
	if !s.enter() {
		return found, false
	}
	s.skipSpace()
	if s.accept('}') {
		s.leave()
		return found, true
	}

	pathContinues := level != offPath && level < len(s.names)
	for {
		s.skipSpace()
		nameStart := s.pos
		if !s.string() {
			return found, false
		}
		memberLevel := offPath
		if pathContinues && string(unquote(s.text[nameStart:s.pos])) == s.names[level] {
			memberLevel = level + 1
		}
		s.skipSpace()
		if !s.accept(':') {
			return found, false
		}

		inMember, ok := s.value(memberLevel)
		if !ok {
			return found, false
		}
		if memberLevel != offPath {
			found = inMember
		}

		s.skipSpace()
		if s.accept('}') {
			s.leave()
			return found, true
		}
		if !s.accept(',') {
			return found, false
		}
	}
}

func (s *jsonScanner) array() bool {
	if !s.enter() {
		return false
	}
	s.skipSpace()
	if s.accept(']') {
		s.leave()
		return true
	}
	for {
		if _, ok := s.value(offPath); !ok { // a path cannot select an element
			return false
		}
		s.skipSpace()
		if s.accept(']') {
			s.leave()
			return true
		}
		if !s.accept(',') {
			return false
		}
	}
}

// enter consumes an opening bracket, and reports whether the nesting is still within maxDepth.
func (s *jsonScanner) enter() bool {
	s.pos++
	s.depth++
	return s.depth <= maxDepth
}

// leave is called after a closing bracket.
func (s *jsonScanner) leave() { s.depth-- }

func (s *jsonScanner) string() bool {
	if !s.accept('"') {
		return false
	}
	for s.pos < len(s.text) {
		c := s.text[s.pos]
		s.pos++
		switch {
		case c == '"':
			return true
		case c < ' ': // a control character must be escaped
			return false
		case c == '\\':
			if !s.escape() {
				return false
			}
		}
	}
	return false
}

// escape consumes what follows a backslash: one character, or u and four hexadecimal digits.
func (s *jsonScanner) escape() bool {
	c := s.peek()
	s.pos++
	if c != 'u' {
		return strings.IndexByte(`"\/bfnrt`, c) >= 0
	}
	for range 4 {
		if !isHexDigit(s.peek()) {
			return false
		}
		s.pos++
	}
	return true
}

// number consumes a number such as 0, -12.5 or 1e+3.
func (s *jsonScanner) number() bool {
	s.accept('-')
	if s.peek() == '0' { // no digit may follow a leading zero
		s.pos++
	} else if !s.digits() {
		return false
	}

	if s.accept('.') && !s.digits() {
		return false
	}

	if c := s.peek(); c != 'e' && c != 'E' {
		return true
	}
	s.pos++
	if c := s.peek(); c == '-' || c == '+' {
		s.pos++
	}
	return s.digits()
}

// digits consumes any digits, and reports whether there was at least one.
func (s *jsonScanner) digits() bool {
	from := s.pos
	for isDigit(s.peek()) {
		s.pos++
	}
	return s.pos > from
}

func (s *jsonScanner) word(w string) bool {
	if !bytes.HasPrefix(s.text[s.pos:], []byte(w)) {
		return false
	}
	s.pos += len(w)
	return true
}

func (s *jsonScanner) skipSpace() {
	for s.pos < len(s.text) {
		switch s.text[s.pos] {
		case ' ', '\t', '\n', '\r':
			s.pos++
		default:
			return
		}
	}
}

// accept consumes the next byte if it is c.
func (s *jsonScanner) accept(c byte) bool {
	if s.peek() != c {
		return false
	}
	s.pos++
	return true
}

// peek returns the next byte, or at the end of input 0, which is never valid JSON.
func (s *jsonScanner) peek() byte {
	if s.pos < len(s.text) {
		return s.text[s.pos]
	}
	return 0
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func isLetter(c byte) bool { return isLower(c) || isUpper(c) }

func isLower(c byte) bool { return c >= 'a' && c <= 'z' }

func isUpper(c byte) bool { return c >= 'A' && c <= 'Z' }

func isHexDigit(c byte) bool { return isDigit(c) || (c >= 'a' && c <= 'f') || (c >= 'A' && c <= 'F') }
