package transform

import (
	"bytes"
	"slices"
	"strconv"
	"unicode/utf16"
)

// An expansion is a JSON payload in the form that Debezium publishes: its outbox router infers a schema for the
// payload, and Kafka Connect's JsonConverter writes that schema and the value. For {"n": 1.50} in the column payload,
// the value is {"n":1.5}, and the schema, without its closing brace, is
//
//	{"type":"struct","fields":[{"type":"double","optional":true,"field":"n"}],"optional":true,"name":"payload"
//
// It differs from Debezium 3.6's only where that drops data or fails:
//   - Null members and empty arrays stay in the value, although the schema has no field for them. JsonConverter
//     ignores such members when it reads.
//   - Numbers keep the digits that a double would lose.
//   - The objects in an array get the union of their fields at every depth, with the widest numeric type.
//
// An expansion can be reused after release, and then needs no new memory.
type expansion struct {
	inference
	schema []byte // without its closing brace, so that an envelope can add the field's name
	value  []byte

	// budget is how many more bytes of names may be written; the expansion fails if it becomes negative. Nested structs
	// repeat their parents' names, and every object in an array has the fields of all the others. Without a limit, the
	// output would be quadratic for some inputs.
	budget int

	path [256]byte // scratch for the name of a struct
}

// expand infers the schema of payload, and sets x.schema and x.value. column names the outermost struct. It returns
// false if the payload is not a valid JSON object or array, or no schema describes it. Like Debezium, the caller then
// sends the payload as a string.
func (x *expansion) expand(payload []byte, column string) bool {
	if len(payload) == 0 || (payload[0] != '{' && payload[0] != '[') { // Debezium does not skip leading whitespace
		return false
	}
	root := x.infer(payload)
	if root == nil {
		return false
	}
	x.value = slices.Grow(x.value, len(payload))
	x.budget = 32*len(payload) + 1<<20
	x.writeSchema(root, appendEscaped(x.path[:0], []byte(column)), true)
	x.writeValue(0, root)
	return x.budget >= 0
}

// maxRetainedExpansion limits the size of a payload and its expansion whose memory is kept for the next one.
const maxRetainedExpansion = 128 << 10

// release must follow each call of expand, once its results have been copied.
func (x *expansion) release() {
	if len(x.scanner.text)+len(x.schema)+len(x.value) > maxRetainedExpansion {
		*x = expansion{}
		return
	}
	x.forget()
	x.schema = x.schema[:0]
	x.value = x.value[:0]
}

// writeSchema appends t's schema without its closing brace. A struct is named after its path, such as
// payload.customer.address. named is false for the items of an array of arrays, where Debezium restarts the path.
// The capacity of path beyond its length is scratch.
func (x *expansion) writeSchema(t *inferredType, path []byte, named bool) {
	x.schema = append(x.schema, `{"type":"`...)
	x.schema = append(x.schema, kindNames[t.kind]...)
	x.schema = append(x.schema, '"')

	switch t.kind {
	case kindArray:
		x.schema = append(x.schema, `,"items":`...)
		if t.items.kind != kindStruct {
			path = path[len(path):]
			named = false
		}
		x.writeSchema(t.items, path, named)
		x.schema = append(x.schema, '}')
	case kindStruct:
		x.writeFields(t, path)
	}

	// Debezium makes everything optional, except the items of an array if their schemas vary and none is null.
	optional := !t.varies || t.hasNull
	x.schema = append(x.schema, `,"optional":`...)
	x.schema = strconv.AppendBool(x.schema, optional)
	if t.kind == kindStruct && named {
		x.budget -= len(path)
		x.schema = append(x.schema, `,"name":"`...)
		x.schema = append(x.schema, path...)
		x.schema = append(x.schema, '"')
	}
}

// writeFields appends the schemas of the fields of the struct at path.
func (x *expansion) writeFields(t *inferredType, path []byte) {
	prefix := path
	if len(bytes.TrimSpace(path)) > 0 {
		prefix = append(prefix, '.')
	} else {
		prefix = prefix[len(prefix):]
	}

	x.schema = append(x.schema, `,"fields":[`...)
	for field := t.firstField; field != nil; field = field.nextField {
		if !field.isKnown() { // its values are all null or empty arrays, which reveal no type
			continue
		}
		x.budget -= len(prefix)
		if x.budget < 0 {
			return
		}
		unquotedName := field.name[1 : len(field.name)-1]
		x.writeSchema(field, append(prefix, unquotedName...), true)
		x.schema = append(x.schema, `,"field":`...)
		x.schema = append(x.schema, field.name...)
		x.schema = append(x.schema, "},"...)
	}
	x.schema = closeList(x.schema, ']')
}

// writeValue appends node n, whose type is t.
func (x *expansion) writeValue(n int32, t *inferredType) {
	if x.budget < 0 {
		return
	}
	node := &x.nodes[n]
	literal := x.text(node.literal)
	switch {
	case node.kind == kindStruct:
		x.writeMembers(n, t)
	case node.kind == kindArray:
		x.value = append(x.value, '[')
		for element := n + 1; element < node.end; element = x.nodes[element].end {
			x.writeValue(element, t.items)
			x.value = append(x.value, ',')
		}
		x.value = closeList(x.value, ']')
	case node.kind == kindString && !node.literal.plain:
		x.value = appendNormalized(x.value, literal)
	case node.kind == kindDouble:
		x.value = appendDouble(x.value, literal)
	case string(literal) == "-0": // an integer has no negative zero
		x.value = append(x.value, '0')
	default:
		x.value = append(x.value, literal...)
	}
}

// writeMembers appends an object in the order of t's fields, with null for those that it lacks.
func (x *expansion) writeMembers(object int32, t *inferredType) {
	end := x.nodes[object].end
	for n := object + 1; n < end; n = x.nodes[n].end {
		x.nodes[n].field.member = n
	}
	x.value = append(x.value, '{')
	for f := t.firstField; f != nil; f = f.nextField {
		x.budget -= len(f.name)
		switch {
		case f.member > object && f.member < end: // otherwise it belongs to another object
			x.value = append(append(x.value, f.name...), ':')
			x.writeValue(f.member, f)
			x.value = append(x.value, ',')
		case f.isKnown():
			x.value = append(append(x.value, f.name...), ":null,"...)
		}
	}
	x.value = closeList(x.value, '}')
}

// closeList ends a list in which every item is followed by a comma.
func closeList(b []byte, bracket byte) []byte {
	return append(bytes.TrimSuffix(b, []byte(",")), bracket)
}

// appendDouble appends a number as Java prints a double, or unchanged if that would be a different number.
// 1.50 becomes 1.5, but 0.12345678901234567890123 stays as it is.
func appendDouble(b, literal []byte) []byte {
	if short, ok := trimShortDecimal(literal); ok {
		return append(b, short...)
	}
	withDouble, ok := appendJavaFloat(b, literal, 64)
	if !ok {
		return append(b, literal...)
	}
	var scratchBefore, scratchAfter [32]byte
	digitsBefore := appendSignificand(scratchBefore[:0], literal)
	digitsAfter := appendSignificand(scratchAfter[:0], withDouble[len(b):])
	if bytes.Equal(digitsBefore, digitsAfter) {
		return withDouble
	}
	return append(b, literal...) // overwrites the double
}

// trimShortDecimal is appendDouble without a conversion, for a number such as a price. A double keeps any 15 digits,
// and Java writes no exponent from 0.001 up to 10,000,000, so only the trailing zeros of such a number change.
func trimShortDecimal(literal []byte) (short []byte, ok bool) {
	const maxDigits, maxWholeDigits = 15, 7
	unsigned := bytes.TrimPrefix(literal, []byte("-"))
	point := -1
	end := 0 // of the digits that stay
	for i, c := range unsigned {
		switch {
		case c == '.':
			point = i
			end = i + 2 // Java writes 5.0
		case !isDigit(c): // an exponent
			return nil, false
		case c != '0':
			end = i + 1
		}
	}
	if point < 0 || point > maxWholeDigits || end-1 > maxDigits || bytes.HasPrefix(unsigned[:end], []byte("0.000")) {
		return nil, false
	}
	return literal[:len(literal)-len(unsigned)+end], true
}

// appendSignificand appends the digits of a number from the first to the last that is not zero. b must be empty.
func appendSignificand(b, number []byte) []byte {
	for _, c := range number {
		if c == 'e' || c == 'E' {
			break
		}
		if isDigit(c) {
			b = append(b, c)
		}
	}
	return bytes.Trim(b, "0")
}

// appendNormalized appends a valid string literal with the escapes that Jackson, Connect's JSON library, writes:
// "\u0041\/" becomes "A/". Unlike decoding and encoding it again, this preserves an unpaired surrogate.
func appendNormalized(b, literal []byte) []byte {
	b = append(b, '"')
	rest := literal[1 : len(literal)-1]
	for {
		text, escape, found := bytes.Cut(rest, []byte(`\`))
		b = appendEscaped(b, text)
		if !found {
			return append(b, '"')
		}

		rest = escape[1:]
		switch escape[0] {
		case '/':
			b = append(b, '/')
		case 'u':
			unit, _ := strconv.ParseUint(string(rest[:4]), 16, 16) // already validated
			rest = rest[4:]
			if utf16.IsSurrogate(rune(unit)) {
				b = appendUnicodeEscape(b, rune(unit))
			} else {
				b = appendEscaped(b, []byte(string(rune(unit))))
			}
		default:
			b = append(b, '\\', escape[0])
		}
	}
}
