package codec

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"slices"
	"uuid"
)

// The work for a payload is limited by a budget, because nested unions of similar records could otherwise take
// exponential time. Visiting a value, a member or a byte of text costs 1.
const (
	baseBudget    = 1 << 16
	budgetPerByte = 64
)

// An encoder writes a document in Avro's binary encoding. Most of its methods take a type typ and the index tok of a
// token. They append that token's value to out, or set failure and return false. A failure is a plain value, not an
// error, because unions try branches that fail and must not allocate for each.
type encoder struct {
	document
	out     []byte
	failure failure
	budget  int // the remaining work; see baseBudget
	ignored int // counts the null members that the schema lacks; a union prefers the branch with the fewest

	// slots is a stack with one slot for each field of the records that are being written. A slot holds the token of
	// the field's value, or 0 if the payload omits the field.
	slots []int

	digits []byte // scratch for the digits of a number
	raw    []byte // scratch for a binary value

	truncate     bool // a time may lose the digits below its type's unit
	sawFinerTime bool // a time had such digits while truncate was false
}

// A failure says why a token does not fit a type.
type failure struct {
	token    int
	member   string // a missing field of the token
	expected *node  // nil if detail is the whole reason
	detail   string // what was found; empty if the JSON type is wrong
}

// encode appends payload to dst as the type root.
func (e *encoder) encode(dst []byte, root *node, payload []byte) ([]byte, *MismatchError) {
	if mismatch := e.parse(payload); mismatch != nil {
		return nil, mismatch
	}

	// Truncating times is the last resort. Given a union of time-millis and time-micros, the first attempt puts
	// 12:00:00.000001 into the branch that holds all of its digits. Given time-millis alone, the second truncates it.
	e.truncate = false
	ok := e.attempt(dst, root)
	if !ok && e.sawFinerTime {
		e.truncate = true
		ok = e.attempt(dst, root)
	}

	if e.budget < 0 { // a branch that ran out of budget may have been the right one
		return nil, &MismatchError{rootPath, `too many union branches to try; name each branch, as in {"TYPE": value}`}
	}
	if !ok {
		return nil, e.explainFailure()
	}
	return e.out, nil
}

func (e *encoder) explainFailure() *MismatchError {
	f := e.failure
	reason := f.detail
	switch {
	case f.detail == reasonUnknown: // the error may show the unknown member's name, unless it looks like data
		e.revealUnknown(f.token - 1) // a member's name precedes its value
	case f.expected != nil:
		reason = "expected " + f.expected.label + ", found " + cmp.Or(f.detail, e.describe(f.token))
	}
	return e.mismatch(f.token, f.member, reason)
}

// attempt writes the whole document, starting afresh from dst.
func (e *encoder) attempt(dst []byte, root *node) bool {
	e.out = dst
	e.budget = baseBudget + budgetPerByte*len(e.payload)
	e.ignored = 0
	e.sawFinerTime = false
	return e.value(root, rootToken)
}

// fail records that tok does not fit typ, and returns false. found describes tok, or is "" if tok simply has the wrong
// JSON type. If typ is nil, found is the whole reason.
func (e *encoder) fail(typ *node, tok int, found string) bool {
	e.failure = failure{token: tok, expected: typ, detail: found}
	return false
}

func (e *encoder) value(typ *node, tok int) bool {
	e.budget--
	if e.budget < 0 {
		return false
	}

	kind := e.tokens[tok].kind
	switch {
	case typ.kind == kindUnion:
		return e.union(typ, tok)
	case kind == '"':
		return e.string(typ, tok)
	case kind == numberToken:
		return e.number(typ, tok)
	case kind == '{' && typ.kind == kindRecord:
		return e.record(typ, tok)
	case kind == '{' && typ.kind == kindMap:
		return e.entries(typ, tok)
	case kind == '[' && typ.kind == kindArray:
		return e.items(typ, tok)
	case isBooleanToken(kind) && typ.kind == kindBoolean:
		e.out = appendBoolean(e.out, kind == 't')
		return true
	case kind == 'n' && typ.kind == kindNull:
		return true
	}
	return e.fail(typ, tok, "")
}

// read returns the text of a token, and subtracts its length from the budget.
func (e *encoder) read(tok int) []byte {
	e.budget -= int(e.tokens[tok].to - e.tokens[tok].from)
	return e.text(tok)
}

// record writes an object's members in the order of typ's fields.
func (e *encoder) record(typ *node, tok int) bool {
	base := len(e.slots)
	e.slots = slices.Grow(e.slots, len(typ.fields))[:base+len(typ.fields)]
	clear(e.slots[base:])

	ok := e.matchFields(typ, tok, e.slots[base:])
	for i := 0; ok && i < len(typ.fields); i++ {
		// A nested record may reallocate e.slots, so it is indexed again each time.
		if value := e.slots[base+i]; value != 0 {
			ok = e.value(typ.fields[i].node, value)
		} else {
			e.out = append(e.out, typ.fields[i].absent...)
		}
	}

	e.slots = e.slots[:base]
	return ok
}

// matchFields assigns each member of an object to the slot of its field. A null member needs no field:
// it holds no information, and Debezium leaves it out of the schemas that it derives.
func (e *encoder) matchFields(typ *node, tok int, slots []int) bool {
	for key := tok + 1; key < e.next(tok); key = e.next(key + 1) {
		e.budget--
		value := key + 1
		position, known := typ.index[string(e.text(key))]
		if !known && e.tokens[value].kind == 'n' {
			e.ignored++
			continue
		}
		if !known {
			return e.fail(nil, value, reasonUnknown)
		}
		e.tokens[key].printable = true // the name is the schema's, so an error may show it
		if slots[position] != 0 {
			return e.fail(nil, value, "the field is also present under another of its names")
		}
		slots[position] = value
	}

	for position, value := range slots {
		if f := &typ.fields[position]; value == 0 && !f.optional {
			e.failure = failure{token: tok, member: f.name, expected: f.node, detail: "no such member"}
			return false
		}
	}
	return true
}

// items writes an array.
func (e *encoder) items(typ *node, tok int) bool {
	count := e.children(tok)
	e.out = appendBlockStart(e.out, count)
	e.budget -= count
	for item := tok + 1; item < e.next(tok); item = e.next(item) {
		if !e.value(typ.element, item) {
			return false
		}
	}
	e.out = append(e.out, endOfBlocks)
	return true
}

// entries writes a map in the payload's order.
func (e *encoder) entries(typ *node, tok int) bool {
	count := e.children(tok) / 2 // a name and a value for each entry
	e.out = appendBlockStart(e.out, count)
	e.budget -= count
	for key := tok + 1; key < e.next(tok); key = e.next(key + 1) {
		e.out = appendBytes(e.out, e.read(key))
		if !e.value(typ.element, key+1) {
			return false
		}
	}
	e.out = append(e.out, endOfBlocks)
	return true
}

var strictBase64 = base64.StdEncoding.Strict()

// string writes a JSON string as any of the types that have a text form.
func (e *encoder) string(typ *node, tok int) bool {
	text := e.read(tok)
	switch typ.kind {
	case kindString:
		e.out = appendBytes(e.out, text)
	case kindEnum:
		symbol, ok := typ.index[string(text)]
		if !ok {
			return e.fail(typ, tok, "a string that is not one of its symbols")
		}
		e.out = binary.AppendVarint(e.out, int64(symbol))
	case kindBytes, kindFixed:
		// Consumers read a type with an invalid decimal declaration as plain bytes. "1234" is valid base64 for it, but
		// was meant as a number.
		if typ.invalidDecimal && isNumber(text) {
			return e.fail(typ, tok, "a number in a string")
		}
		var err error
		e.raw, err = strictBase64.AppendDecode(e.raw[:0], text)
		if err != nil {
			return e.fail(typ, tok, "a string that is not base64")
		}
		if typ.kind == kindFixed && len(e.raw) != typ.size {
			return e.fail(typ, tok, "base64 of another size")
		}
		e.out = appendBinary(e.out, typ, e.raw)
	case kindUUID:
		id, ok := parseUUID(text)
		if !ok {
			return e.fail(typ, tok, "a string that is not a UUID")
		}
		if typ.base == kindFixed {
			e.out = append(e.out, id[:]...)
		} else {
			e.out = appendBytes(e.out, text)
		}
	case kindFloat, kindDouble: // JSON has no number for NaN and the infinities
		f, ok := nonFinite[string(text)]
		if !ok {
			return e.fail(typ, tok, "")
		}
		e.out = appendFloat(e.out, typ, f)
	case kindDecimal:
		return e.decimal(typ, tok, text)
	case kindDate, kindTime, kindTimestamp, kindLocalTimestamp:
		v, problem := e.parseTemporal(typ, text)
		if problem != "" {
			return e.fail(typ, tok, problem)
		}
		e.out = binary.AppendVarint(e.out, v)
	default:
		return e.fail(typ, tok, "")
	}
	return true
}

// parseUUID accepts only the form that every consumer can read, such as 0190c2a4-7b1e-7c3d-9f20-5a6b7c8d9e0f.
func parseUUID(text []byte) (id uuid.UUID, ok bool) {
	err := id.UnmarshalText(text)
	return id, err == nil && len(text) == 36
}

func appendBoolean(dst []byte, v bool) []byte {
	if v {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// appendBinary appends raw as the bytes or fixed type typ.
func appendBinary(dst []byte, typ *node, raw []byte) []byte {
	if typ.base == kindFixed {
		return append(dst, raw...)
	}
	return appendBytes(dst, raw)
}

// Avro writes an array or map as blocks, each a count followed by that many items. A count of zero ends them.
const endOfBlocks = 0

// appendBlockStart begins the only block of an array or map. An empty one has no block.
func appendBlockStart(dst []byte, count int) []byte {
	if count == 0 {
		return dst
	}
	return binary.AppendVarint(dst, int64(count))
}
