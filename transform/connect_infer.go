package transform

import (
	"bytes"
	"math"
	"slices"
	"strconv"
)

// An inference finds the Kafka Connect type of a JSON payload. It keeps its memory for the next payload.
type inference struct {
	scanner jsonScanner    // its text is the payload
	nodes   []jsonNode     // the values, each followed by its members or elements; the first is the whole payload
	types   []inferredType // the newest block of the memory that newType hands out
	names   []byte         // holds the names that differ from the payload's literals
}

// maxInferredDepth is the nesting at which Debezium's parser gives up.
const maxInferredDepth = 1000

// infer returns the type of payload, or nil if it is not valid JSON or no type describes it.
func (in *inference) infer(payload []byte) *inferredType {
	if len(payload) > math.MaxInt32 { // too large for a span, and for Kafka
		return nil
	}
	in.scanner = jsonScanner{text: payload}
	in.nodes = in.nodes[:0]
	in.names = in.names[:0]
	in.parse(span{})
	if !in.scanner.done() {
		return nil
	}
	root := in.newType()
	if !in.add(root, 0) {
		return nil
	}
	if root.kind == kindArray && root.items == nil { // the payload is []
		root.items = in.newType()
		root.items.kind = kindString
	}
	return root
}

// forget drops the references to the payload, and frees the types for reuse.
func (in *inference) forget() {
	in.scanner = jsonScanner{}
	clear(in.nodes)
	clear(in.types)
	in.types = in.types[:0]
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

// A jsonNode is a parsed JSON value. This loop visits the members or elements of the node at index n:
//
//	for child := n + 1; child < nodes[n].end; child = nodes[child].end
type jsonNode struct {
	kind    inferredKind
	literal span  // of a scalar
	name    span  // of an object's member, as a string literal
	end     int32 // the index after the node and all that it contains

	field *inferredType // of a member, once it has been added
}

// A span is a part of the payload.
type span struct {
	from, to int32
	plain    bool // it is a string of ASCII without escapes, which appendNormalized would only copy
}

func (in *inference) text(s span) []byte { return in.scanner.text[s.from:s.to] }

// parse consumes one value. Nesting beyond maxInferredDepth counts as a syntax error.
func (in *inference) parse(name span) {
	s := &in.scanner
	n := len(in.nodes)
	if n == cap(in.nodes) { // append would grow a large slice in small steps, and leave more garbage
		in.nodes = slices.Grow(in.nodes, n)
	}
	in.nodes = append(in.nodes, jsonNode{})
	node := &in.nodes[n]
	node.name = name
	switch s.next() {
	case '{':
		node.kind = kindStruct
	case '[':
		node.kind = kindArray
	default:
		if literal := s.value(); !s.invalid {
			node.kind = scalarKind(literal)
			node.literal = span{int32(s.pos - len(literal)), int32(s.pos), s.plain}
		}
		node.end = int32(n + 1)
		return
	}
	s.require(s.depth < maxInferredDepth)
	s.children(func(name []byte) {
		in.parse(span{int32(s.stringEnd - len(name)), int32(s.stringEnd), s.plain})
	})
	in.nodes[n].end = int32(len(in.nodes))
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
	for _, c := range literal[1:] {
		if !isDigit(c) { // a fraction or an exponent
			return kindDouble
		}
	}
	const maxInt32Digits = 9 // that always fit
	if len(literal) <= maxInt32Digits {
		return kindInt32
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
	kind  inferredKind
	items *inferredType // nil while every array has been empty

	// The fields of a struct are a list in the order of their first appearance.
	firstField, lastField *inferredType
	index                 map[string]*inferredType // of the fields by name, if there are more than maxSearchedFields

	// These describe a field.
	name      []byte // a string literal
	nextField *inferredType
	member    int32 // the node that was last its value

	// These describe the elements of an array. Debezium makes them required if they vary and none is null.
	varies  bool // they are objects whose schemas differ
	hasNull bool
}

// newType returns a type that has seen no value. A full block is replaced without copying, so types never move.
func (in *inference) newType() *inferredType {
	if len(in.types) == cap(in.types) {
		in.types = make([]inferredType, 0, max(64, 2*cap(in.types)))
	}
	in.types = in.types[:len(in.types)+1]
	return &in.types[len(in.types)-1]
}

// isKnown reports whether the values reveal a type. Nulls and empty arrays do not.
func (t *inferredType) isKnown() bool {
	if t.kind == kindArray {
		return t.items != nil
	}
	return t.kind != kindNull
}

// add extends t to describe node n, and reports whether that is possible.
func (in *inference) add(t *inferredType, n int32) bool {
	node := &in.nodes[n]
	if node.kind == kindNull {
		return true
	}
	if !t.kind.accepts(node.kind) {
		return false
	}
	t.kind = max(t.kind, node.kind) // replaces kindNull, or widens a number

	switch {
	case node.kind == kindStruct:
		return in.addMembers(t, n)
	case node.end > n+1:
		return in.addElements(t, n)
	}
	return true
}

// addMembers adds each member of object to the field of that name, and stores the field in the member.
func (in *inference) addMembers(t *inferredType, object int32) bool {
	for n := object + 1; n < in.nodes[object].end; n = in.nodes[n].end {
		member := &in.nodes[n]
		name := in.text(member.name)
		if !member.name.plain {
			from := len(in.names)
			in.names = appendNormalized(in.names, name)
			name = in.names[from:]
		}
		field := in.fieldOf(t, name)
		if field.member > object || string(name) == `""` { // a Connect struct allows no duplicate or empty name
			return false
		}
		field.member = n
		member.field = field
		if !in.add(field, n) {
			return false
		}
	}
	return true
}

// maxSearchedFields is the number of fields up to which comparing each name is faster than building a map.
const maxSearchedFields = 64

// fieldOf returns the field of the struct t that has this name, and adds it if there is none.
func (in *inference) fieldOf(t *inferredType, name []byte) *inferredType {
	searched := 0
	if t.index == nil {
		for field := t.firstField; field != nil; field = field.nextField {
			if bytes.Equal(field.name, name) {
				return field
			}
			searched++
		}
	} else if field := t.index[string(name)]; field != nil {
		return field
	}

	added := in.newType()
	added.name = name
	if t.lastField == nil {
		t.firstField = added
	} else {
		t.lastField.nextField = added
	}
	t.lastField = added

	switch {
	case t.index != nil:
		t.index[string(name)] = added
	case searched == maxSearchedFields:
		t.index = make(map[string]*inferredType, 2*maxSearchedFields)
		for field := t.firstField; field != nil; field = field.nextField {
			t.index[string(field.name)] = field
		}
	}
	return added
}

// addElements follows Debezium's rule that the elements of one array have exactly one type, so [1, 2.5] has none. The
// first element that is not null must reveal that type.
func (in *inference) addElements(t *inferredType, array int32) bool {
	if t.items == nil {
		t.items = in.newType()
	}
	previous := int32(0) // none, because node 0 is no element
	for n := array + 1; n < in.nodes[array].end; n = in.nodes[n].end {
		kind := in.nodes[n].kind
		if kind == kindNull {
			t.items.hasNull = true
			continue
		}
		if previous != 0 && in.nodes[previous].kind != kind {
			return false
		}
		if !in.add(t.items, n) {
			return false
		}
		if !t.items.isKnown() { // as in [[], [1]]
			return false
		}
		if previous != 0 && kind == kindStruct && !t.items.varies {
			t.items.varies = !in.sameSchema(previous, n)
		}
		previous = n
	}
	return t.items.isKnown()
}

// sameSchema reports whether two nodes that were added to one type would each have the same schema on their own.
// Arrays are compared by their first elements.
func (in *inference) sameSchema(a, b int32) bool {
	nodeA, nodeB := &in.nodes[a], &in.nodes[b]
	if nodeA.kind != nodeB.kind || nodeA.field != nodeB.field {
		return false
	}
	a = in.skipUnknown(a+1, nodeA.end)
	b = in.skipUnknown(b+1, nodeB.end)
	for a < nodeA.end && b < nodeB.end {
		if !in.sameSchema(a, b) {
			return false
		}
		if nodeA.kind == kindArray {
			return true
		}
		a = in.skipUnknown(in.nodes[a].end, nodeA.end)
		b = in.skipUnknown(in.nodes[b].end, nodeB.end)
	}
	return a == nodeA.end && b == nodeB.end
}

// skipUnknown returns the first node from n on that is neither null nor an empty array, or end.
func (in *inference) skipUnknown(n, end int32) int32 {
	for ; n < end; n++ {
		node := &in.nodes[n]
		isEmptyArray := node.kind == kindArray && node.end == n+1
		if node.kind != kindNull && !isEmptyArray {
			break
		}
	}
	return n
}
