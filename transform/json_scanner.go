package transform

import (
	"bytes"
	"encoding/json/jsontext"
	"strings"
	"unicode/utf8"
)

// A jsonScanner validates JSON in the same pass in which its caller selects values. It accepts the same inputs as
// encoding/json. The methods that are named after a part of JSON's grammar consume that part.
//
// A jsontext.Decoder could do this, but takes more than twice as long for a small document or for text outside ASCII.
type jsonScanner struct {
	text    []byte
	pos     int  // of the next byte in text
	depth   int  // the number of open objects and arrays
	invalid bool // there was a syntax error; results are then meaningless, but the caller needs to check only once

	// These describe the last string.
	stringEnd int  // the position after it
	plain     bool // it is ASCII without escapes
}

// maxDepth is encoding/json's limit on nesting.
const maxDepth = 10000

// validJSON reports whether text is exactly one valid JSON value.
func validJSON(text []byte) bool {
	s := jsonScanner{text: text}
	s.value()
	return s.done()
}

// done reports whether the whole text was consumed without an error.
func (s *jsonScanner) done() bool {
	s.next()
	return !s.invalid && s.pos == len(s.text)
}

// value consumes one value, and returns its text without the whitespace before it.
func (s *jsonScanner) value() []byte {
	first := s.next()
	from := s.pos
	switch first {
	case '{', '[':
		s.children(func([]byte) { s.value() })
	case '"':
		s.string()
	case 't':
		s.word("true")
	case 'f':
		s.word("false")
	case 'n':
		s.word("null")
	default:
		s.number()
	}
	return s.text[from:s.pos:s.pos]
}

// children consumes the object or array whose bracket is the next byte. It calls consume for each value inside, which
// must consume that value. name is a member's name as a valid string literal, or nil in an array.
func (s *jsonScanner) children(consume func(name []byte)) {
	end := byte(']')
	if s.peek() == '{' {
		end = '}'
	}
	s.pos++
	s.depth++
	s.require(s.depth <= maxDepth)

	for more := s.next() != end; more; more = s.accept(',') {
		var name []byte
		if end == '}' {
			s.next()
			name = s.string()
			s.next()
			s.expect(':')
		}
		if s.invalid {
			return
		}
		consume(name)
		s.next()
	}
	s.expect(end)
	s.depth--
}

// string returns the literal with its quotes.
func (s *jsonScanner) string() []byte {
	from := s.pos
	if !s.accept('"') {
		s.invalid = true
		return nil
	}
	text := s.text
	s.plain = true
	for i := s.pos; i < len(text); i++ {
		switch c := text[i]; {
		case int8(c) > '"' && c != '\\': // the usual case; a byte outside ASCII is negative
		case c >= utf8.RuneSelf:
			s.plain = false
		case c == '"':
			s.pos = i + 1
			s.stringEnd = s.pos
			return text[from:s.pos]
		case c == '\\':
			s.require(startsEscape(text[i+1:]))
			s.plain = false
			i++ // it may be a quote
		case c < ' ': // a control character must be escaped
			s.invalid = true
		}
	}
	s.invalid = true
	return nil
}

// startsEscape reports whether text may follow a backslash: one character, or u and four hexadecimal digits.
func startsEscape(text []byte) bool {
	if len(text) > 4 && text[0] == 'u' {
		return isHexDigit(text[1]) && isHexDigit(text[2]) && isHexDigit(text[3]) && isHexDigit(text[4])
	}
	return len(text) > 0 && strings.IndexByte(`"\/bfnrt`, text[0]) >= 0
}

// number consumes a number such as 0, -12.5 or 1e+3.
func (s *jsonScanner) number() {
	s.accept('-')
	if !s.accept('0') { // no digit may follow a leading zero
		s.digits()
	}
	if s.accept('.') {
		s.digits()
	}
	if s.accept('e') || s.accept('E') {
		if !s.accept('-') {
			s.accept('+')
		}
		s.digits()
	}
}

// digits consumes at least one digit.
func (s *jsonScanner) digits() {
	from := s.pos
	for isDigit(s.peek()) {
		s.pos++
	}
	s.require(s.pos > from)
}

func (s *jsonScanner) word(w string) {
	for i := range len(w) {
		s.expect(w[i])
	}
}

// next consumes whitespace, and then is like peek.
func (s *jsonScanner) next() byte {
	for ; s.pos < len(s.text); s.pos++ {
		if c := s.text[s.pos]; c > ' ' || (c != ' ' && c != '\t' && c != '\n' && c != '\r') {
			return c
		}
	}
	return 0
}

// peek returns the next byte, or at the end of input 0, which is never valid JSON.
func (s *jsonScanner) peek() byte {
	if s.pos < len(s.text) {
		return s.text[s.pos]
	}
	return 0
}

// accept consumes the next byte if it is c.
func (s *jsonScanner) accept(c byte) bool {
	if s.peek() != c {
		return false
	}
	s.pos++
	return true
}

// expect is like accept, but any other byte is an error.
func (s *jsonScanner) expect(c byte) { s.require(s.accept(c)) }

func (s *jsonScanner) require(ok bool) {
	if !ok {
		s.invalid = true
	}
}

// unquote decodes a valid string literal. It copies only if the literal has escapes, and then replaces lone surrogates
// and invalid UTF-8 with U+FFFD.
func unquote(literal []byte) []byte {
	if bytes.IndexByte(literal, '\\') < 0 {
		return literal[1 : len(literal)-1]
	}
	text, _ := jsontext.AppendUnquote(nil, literal) // the error only reports a replacement
	return text
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func isLower(c byte) bool { return c >= 'a' && c <= 'z' }

func isLetter(c byte) bool { return isLower(c) || (c >= 'A' && c <= 'Z') }

func isHexDigit(c byte) bool { return isDigit(c) || (c >= 'a' && c <= 'f') || (c >= 'A' && c <= 'F') }
