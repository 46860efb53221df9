package codec

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
)

const (
	maxDepth = 1000 // of objects and arrays; it bounds every recursion over a payload

	// maxRetained is the size of the largest payload whose buffers are kept for reuse.
	maxRetained = 256 << 10
)

// A token is a JSON value or a member name. The contents of an array follow its token, and those of an object follow as
// pairs of name and value.
type token struct {
	from, to  uint32        // the text of a scalar, with its quotes
	next      uint32        // the first token after this value and its contents
	kind      jsontext.Kind // the first character of the value: n f t " { [, or numberToken
	printable bool          // a member name that an error may show
}

// rootToken is the index of the outermost value.
const rootToken = 0

// numberToken is the kind of every number.
const numberToken jsontext.Kind = '0'

func isBooleanToken(kind jsontext.Kind) bool { return kind == 't' || kind == 'f' }

// A document is a tokenized payload, whose members can be visited in any order and more than once.
// A document can be reused. Tokens are referred to by their index, and 0 is the root. For {"a":[1,2],"b":true}:
//
//	index   0   1     2   3   4   5     6
//	token   {   "a"   [   1   2   "b"   true
//	next    7   2     5   4   5   6     7
//
// This loop therefore visits the members of the object tok, each of which has its value at key+1:
//
//	for key := tok + 1; key < d.next(tok); key = d.next(key + 1)
type document struct {
	payload  []byte
	tokens   []token
	open     []int  // the enclosing objects and arrays, while parsing
	unquoted []byte // scratch for text
	input    bytes.Buffer
	decoder  jsontext.Decoder
}

// parse tokenizes payload, which must be one JSON value in UTF-8 without duplicate member names.
func (d *document) parse(payload []byte) *MismatchError {
	if len(payload) > math.MaxInt32 {
		return &MismatchError{rootPath, "larger than 2 GiB"}
	}
	d.payload = payload
	d.tokens = d.tokens[:0]
	d.open = d.open[:0]
	d.input = *bytes.NewBuffer(payload) // the decoder reads a bytes.Buffer in place
	d.decoder.Reset(&d.input)

	from := 0                                   // the end of the previous token
	for len(d.tokens) == 0 || len(d.open) > 0 { // until the root value is complete
		t, err := d.decoder.ReadToken()
		if err != nil {
			return d.syntaxError(err)
		}
		kind := t.Kind()
		to := int(d.decoder.InputOffset())
		if kind == '}' || kind == ']' { // gets no token, but ends the contents of the open one
			last := len(d.open) - 1
			d.tokens[d.open[last]].next = uint32(len(d.tokens))
			d.open = d.open[:last]
			from = to
			continue
		}
		if kind == '{' || kind == '[' {
			d.open = append(d.open, len(d.tokens))
			if len(d.open) > maxDepth {
				return &MismatchError{rootPath, fmt.Sprintf("nested more than %d levels deep", maxDepth)}
			}
		}

		for isSeparator(payload[from]) { // the decoder reports only where a token ends
			from++
		}
		d.tokens = append(d.tokens, token{
			from: uint32(from),
			to:   uint32(to),
			next: uint32(len(d.tokens) + 1),
			kind: kind,
		})
		from = to
	}

	if end := d.decoder.InputOffset(); len(bytes.TrimLeft(payload[end:], " \t\r\n")) > 0 {
		reason := fmt.Sprintf("not valid JSON: more text follows the value that ends at byte %d", end)
		return &MismatchError{rootPath, reason}
	}
	return nil
}

// isSeparator reports whether c, in valid JSON, is whitespace or punctuation between tokens.
func isSeparator(c byte) bool {
	return c <= ' ' || c == ',' || c == ':'
}

// syntaxError replaces the tokenizer's error, which quotes the payload.
func (d *document) syntaxError(err error) *MismatchError {
	var syntax *jsontext.SyntacticError
	switch {
	case errors.Is(err, io.EOF):
		return &MismatchError{rootPath, "not valid JSON: it is empty"}
	case !errors.As(err, &syntax):
		return &MismatchError{rootPath, "not valid JSON"}
	case errors.Is(err, jsontext.ErrDuplicateName):
		reason := fmt.Sprintf("an object has a duplicate member name at byte %d", syntax.ByteOffset)
		return &MismatchError{rootPath, reason}
	}
	return &MismatchError{rootPath, fmt.Sprintf("not valid JSON at byte %d", syntax.ByteOffset)}
}

// release drops the references to the payload and reports whether d is small enough to reuse.
func (d *document) release() bool {
	small := len(d.payload) <= maxRetained
	d.payload = nil
	d.input = bytes.Buffer{}
	d.decoder.Reset(&d.input)
	return small
}

// next returns the first token after tok and its contents.
func (d *document) next(tok int) int { return int(d.tokens[tok].next) }

// text returns the text of a number or the contents of a string. It is valid until the next call.
func (d *document) text(tok int) []byte {
	t := d.tokens[tok]
	text := d.payload[t.from:t.to]
	if t.kind != '"' {
		return text
	}
	if bytes.IndexByte(text, '\\') < 0 {
		return text[1 : len(text)-1]
	}
	d.unquoted, _ = jsontext.AppendUnquote(d.unquoted[:0], text) // parse has validated it
	return d.unquoted
}

// children returns the number of tokens directly inside an array or object.
func (d *document) children(tok int) (n int) {
	for child := tok + 1; child < d.next(tok); child = d.next(child) {
		n++
	}
	return n
}

// child returns the token of the member or item of tok that step names, or tok if there is none.
func (d *document) child(tok int, step string) int {
	switch d.tokens[tok].kind {
	case '[':
		index := 0
		for item := tok + 1; item < d.next(tok); item = d.next(item) {
			if strconv.Itoa(index) == step {
				return item
			}
			index++
		}
	case '{':
		for key := tok + 1; key < d.next(tok); key = d.next(key + 1) {
			if string(d.text(key)) == step {
				return key + 1
			}
		}
	}
	return tok
}

// describe names the JSON type of tok.
func (d *document) describe(tok int) string {
	switch d.tokens[tok].kind {
	case 'n':
		return "null"
	case '"':
		return "a string"
	case numberToken:
		return "a number"
	case '{':
		return "an object"
	case '[':
		return "an array"
	}
	return "a boolean"
}
