package transform

import (
	"bytes"
	"strconv"
	"unicode/utf16"
)

// An expansion is a JSON payload in the form that Debezium publishes: its outbox router infers a schema for the
// payload, and Kafka Connect's JsonConverter writes that schema and the value. For {"n": 1.50} in the column payload,
// the value is {"n":1.5}, and the schema, without its closing brace, is
//
//	{"type":"struct","fields":[{"type":"double","optional":true,"field":"n"}],"optional":true,"name":"payload"
//
// It differs from Debezium's only where that drops data or fails:
//   - Null members and empty arrays stay in the value, although the schema has no field for them. JsonConverter
//     ignores such members when it reads.
//   - Numbers keep the digits that a double would lose.
//   - The objects in an array get the union of their fields at every depth, with the widest numeric type.
type expansion struct {
	schema []byte // without its closing brace, so that an envelope can add the field's name
	value  []byte

	// budget is how many more bytes of names may be written; the expansion fails if it becomes negative. Nested structs
	// repeat their parents' names, and every object in an array has the fields of all the others. Without a limit, the
	// output would be quadratic for some inputs.
	budget int
}

// maxInferredDepth is the nesting at which Debezium's parser gives up.
const maxInferredDepth = 1000

// expand infers the schema of payload, which must be a valid JSON object or array. column names the outermost struct.
// It returns nil if no schema describes the payload. Like Debezium, the caller then sends the payload as a string.
func expand(payload []byte, column string) *expansion {
	if payload[0] != '{' && payload[0] != '[' { // Debezium does not skip leading whitespace
		return nil
	}
	var root jsonNode
	s := jsonScanner{text: payload}
	root.parse(&s)
	if s.invalid { // it is nested too deeply
		return nil
	}
	var rootType inferredType
	if !rootType.add(&root) {
		return nil
	}
	if rootType.kind == kindArray && rootType.items == nil { // the payload is []
		rootType.items = &inferredType{kind: kindString}
	}

	x := &expansion{
		schema: make([]byte, 0, 1024),
		value:  make([]byte, 0, len(payload)),
		budget: 32*len(payload) + 1<<20,
	}
	x.writeSchema(&rootType, appendEscaped(nil, []byte(column)), true)
	x.writeValue(&root, &rootType)
	if x.budget < 0 {
		return nil
	}
	return x
}

// writeSchema appends t's schema without its closing brace. A struct is named after its path, such as
// payload.customer.address. named is false for the items of an array of arrays, where Debezium restarts the path.
func (x *expansion) writeSchema(t *inferredType, path []byte, named bool) {
	x.schema = append(x.schema, `{"type":"`...)
	x.schema = append(x.schema, kindNames[t.kind]...)
	x.schema = append(x.schema, '"')

	switch t.kind {
	case kindArray:
		x.schema = append(x.schema, `,"items":`...)
		if t.items.kind != kindStruct {
			path = nil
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
	var prefix []byte
	if len(bytes.TrimSpace(path)) > 0 {
		prefix = make([]byte, 0, len(path)+32) // with room for a field's name
		prefix = append(prefix, path...)
		prefix = append(prefix, '.')
	}

	x.schema = append(x.schema, `,"fields":[`...)
	for _, field := range t.fields {
		if !field.isKnown() { // its values are all null or empty arrays, which reveal no type
			continue
		}
		x.budget -= len(prefix)
		if x.budget < 0 {
			return
		}
		unquotedName := field.name[1 : len(field.name)-1]
		x.writeSchema(&field.inferredType, append(prefix, unquotedName...), true)
		x.schema = append(x.schema, `,"field":`...)
		x.schema = append(x.schema, field.name...)
		x.schema = append(x.schema, "},"...)
	}
	x.schema = closeList(x.schema, ']')
}

func (x *expansion) writeValue(n *jsonNode, t *inferredType) {
	if x.budget < 0 {
		return
	}
	switch {
	case n.kind == kindStruct:
		x.writeMembers(n, t)
	case n.kind == kindArray:
		x.value = append(x.value, '[')
		for i := range n.children {
			x.writeValue(&n.children[i], t.items)
			x.value = append(x.value, ',')
		}
		x.value = closeList(x.value, ']')
	case n.kind == kindString:
		x.value = appendNormalized(x.value, n.literal)
	case n.kind == kindDouble:
		x.value = appendDouble(x.value, n.literal)
	case string(n.literal) == "-0": // an integer has no negative zero
		x.value = append(x.value, '0')
	default:
		x.value = append(x.value, n.literal...)
	}
}

// writeMembers appends an object in the order of t's fields, with null for those that it lacks.
func (x *expansion) writeMembers(object *jsonNode, t *inferredType) {
	members := make([]*jsonNode, len(t.fields)) // by the index of their field; nil if the object lacks it
	for i := range object.children {
		members[object.children[i].field] = &object.children[i]
	}
	x.value = append(x.value, '{')
	for i, f := range t.fields {
		x.budget -= len(f.name)
		switch {
		case members[i] != nil:
			x.value = append(append(x.value, f.name...), ':')
			x.writeValue(members[i], &f.inferredType)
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

// An inferredKind is a Kafka Connect type. The numeric ones are ordered by width.
type inferredKind uint8

const (
	kindNull inferredKind = iota
	kindInt32
	kindInt64
	kindDouble
	kindBoolean
	kindString
	kindArray
	kindStruct
)

var kindNames = [...]string{"null", "int32", "int64", "double", "boolean", "string", "array", "struct"}

func (k inferredKind) isNumber() bool { return k >= kindInt32 && k <= kindDouble }

// accepts reports whether a type of kind k can be extended to a value of kind other. kindNull is the kind of a type
// that has seen no value yet.
func (k inferredKind) accepts(other inferredKind) bool {
	return k == kindNull || k == other || (k.isNumber() && other.isNumber())
}

// A jsonNode is a parsed JSON value.
type jsonNode struct {
	kind     inferredKind
	literal  []byte     // of a scalar
	name     []byte     // of an object's member, as a string literal
	field    int        // a member's index in its inferredType's fields
	children []jsonNode // members or elements
}

// parse consumes one valid value. Nesting beyond maxInferredDepth counts as a syntax error.
func (n *jsonNode) parse(s *jsonScanner) {
	switch s.next() {
	case '{':
		n.kind = kindStruct
	case '[':
		n.kind = kindArray
	default:
		n.literal = s.value()
		n.kind = scalarKind(n.literal)
		return
	}
	s.require(s.depth < maxInferredDepth)
	s.children(func(name []byte) {
		n.children = append(n.children, jsonNode{name: name})
		n.children[len(n.children)-1].parse(s)
	})
}

func scalarKind(literal []byte) inferredKind {
	switch literal[0] {
	case 'n':
		return kindNull
	case 't', 'f':
		return kindBoolean
	case '"':
		return kindString
	}
	if bytes.ContainsAny(literal, ".eE") {
		return kindDouble
	}
	n, err := strconv.ParseInt(string(literal), 10, 64)
	if err != nil { // too large for an int64
		return kindDouble
	}
	if n != int64(int32(n)) {
		return kindInt64
	}
	return kindInt32
}

// An inferredType describes all the values that were added to it, by the rules of Debezium's outbox router:
//
//	{"n":1,"tags":["a"]}   struct{n int32, tags array of string}
//	[{"a":1},{"b":2.5}]    array of struct{a int32, b double}
//	[1,"a"]                no type
type inferredType struct {
	kind   inferredKind
	items  *inferredType // nil while every array has been empty
	fields []*inferredField
	index  map[string]int // of fields, by name

	// These describe the elements of an array. Debezium makes them required if they vary and none is null.
	varies  bool // they are objects whose schemas differ
	hasNull bool
}

type inferredField struct {
	inferredType
	name   string    // a string literal
	object *jsonNode // the last object that had this member, to detect a duplicate name
}

// isKnown reports whether the values reveal a type. Nulls and empty arrays do not.
func (t *inferredType) isKnown() bool {
	if t.kind == kindArray {
		return t.items != nil
	}
	return t.kind != kindNull
}

// add extends t to describe n, and reports whether that is possible.
func (t *inferredType) add(n *jsonNode) bool {
	if n.kind == kindNull {
		return true
	}
	if !t.kind.accepts(n.kind) {
		return false
	}
	t.kind = max(t.kind, n.kind) // replaces kindNull, or widens a number

	switch {
	case n.kind == kindStruct:
		return t.addMembers(n)
	case len(n.children) > 0:
		return t.addElements(n.children)
	}
	return true
}

// addMembers adds each member of object to the field of that name, and stores the field's index in the member.
func (t *inferredType) addMembers(object *jsonNode) bool {
	if t.index == nil {
		t.index = make(map[string]int, len(object.children))
	}
	var scratch [64]byte
	for i := range object.children {
		member := &object.children[i]
		name := appendNormalized(scratch[:0], member.name)
		index, found := t.index[string(name)]
		if !found {
			added := &inferredField{name: string(name)}
			index = len(t.fields)
			t.index[added.name] = index
			t.fields = append(t.fields, added)
		}
		member.field = index

		field := t.fields[index]
		if field.object == object || field.name == `""` { // a Connect struct allows no duplicate or empty name
			return false
		}
		if !field.add(member) {
			return false
		}
		field.object = object
	}
	return true
}

// addElements follows Debezium's rule that the elements of one array have exactly one type, so [1, 2.5] has none. The
// first element that is not null must reveal that type.
func (t *inferredType) addElements(elements []jsonNode) bool {
	if t.items == nil {
		t.items = &inferredType{}
	}
	var previous *jsonNode
	for i := range elements {
		element := &elements[i]
		if element.kind == kindNull {
			t.items.hasNull = true
			continue
		}
		if previous != nil && previous.kind != element.kind {
			return false
		}
		if !t.items.add(element) {
			return false
		}
		if !t.items.isKnown() { // as in [[], [1]]
			return false
		}
		if previous != nil && previous.kind == kindStruct && !sameSchema(previous, element) {
			t.items.varies = true
		}
		previous = element
	}
	return t.items.isKnown()
}

// sameSchema reports whether two values that were added to one type would each have the same schema on their own.
// Arrays are compared by their first elements.
func sameSchema(a, b *jsonNode) bool {
	if a.kind != b.kind || a.field != b.field {
		return false
	}
	restA := skipUnknown(a.children)
	restB := skipUnknown(b.children)
	for len(restA) > 0 && len(restB) > 0 {
		if !sameSchema(&restA[0], &restB[0]) {
			return false
		}
		if a.kind == kindArray {
			return true
		}
		restA = skipUnknown(restA[1:])
		restB = skipUnknown(restB[1:])
	}
	return len(restA) == len(restB)
}

// skipUnknown removes leading nulls and empty arrays.
func skipUnknown(nodes []jsonNode) []jsonNode {
	for len(nodes) > 0 && nodes[0].isNullOrEmptyArray() {
		nodes = nodes[1:]
	}
	return nodes
}

func (n *jsonNode) isNullOrEmptyArray() bool {
	if n.kind == kindArray {
		return len(n.children) == 0
	}
	return n.kind == kindNull
}
