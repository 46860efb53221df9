package codec

import (
	"encoding/binary"
	"encoding/json"
	"maps"
	"math"
	"slices"
	"strconv"
)

// resolveAbsent sets f.absent, the bytes to write when a payload omits the field: its default, or else null if its type
// allows that. If neither is valid, f.optional stays false, and every payload must have the field.
func (f *field) resolveAbsent() {
	if f.resolved {
		return
	}
	f.resolved = true // set first, so that a default that depends on itself ends the recursion and is invalid
	value := f.defaultValue
	if f.node.isFloat() {
		// Java accepts a quoted number such as "1.5" as the default of a float, though not within a union.
		if text, ok := value.(string); ok && isNumber([]byte(text)) {
			value = json.Number(text)
		}
	}

	absent, ok := appendDefault(nil, f.node, value)
	if !ok { // try null instead
		absent, ok = appendDefault(nil, f.node, nil)
	}
	f.absent = absent
	f.optional = ok
}

// appendDefault appends a default value. Unlike a payload, it is in the form that the Avro specification prescribes,
// which ignores logical types.
//
// It and its helpers report whether the default is valid for the type. If it is not, the bytes are meaningless.
func appendDefault(dst []byte, typ *node, value any) ([]byte, bool) {
	if typ.base == kindUnion {
		for i, branch := range typ.branches {
			if out, ok := appendDefault(binary.AppendVarint(dst, int64(i)), branch, value); ok {
				return out, true
			}
		}
		return dst, false
	}
	switch v := value.(type) {
	case nil:
		return dst, typ.base == kindNull
	case bool:
		return appendBoolean(dst, v), typ.base == kindBoolean
	case json.Number:
		return appendDefaultNumber(dst, typ, string(v))
	case string:
		return appendDefaultString(dst, typ, v)
	case []any:
		return appendDefaultArray(dst, typ, v)
	case map[string]any:
		if typ.base == kindMap {
			return appendDefaultMap(dst, typ, v)
		}
		return appendDefaultRecord(dst, typ, v)
	}
	return dst, false
}

func appendDefaultNumber(dst []byte, typ *node, text string) ([]byte, bool) {
	if typ.base == kindInt || typ.base == kindLong {
		// Use the payload encoder's range checks, without the logical type. The token serves only for an error message,
		// which is discarded.
		e := encoder{out: dst}
		ok := e.integer(&node{kind: typ.base, base: typ.base}, rootToken, []byte(text))
		return e.out, ok
	}
	if text == "-0" { // an integer, which has no negative zero
		text = "0"
	}
	f, err := strconv.ParseFloat(text, 64)
	return appendFloat(dst, typ, f), typ.isFloat() && err == nil
}

func appendDefaultString(dst []byte, typ *node, value string) ([]byte, bool) {
	switch typ.base {
	case kindString:
		return appendBytes(dst, value), true
	case kindEnum:
		i, ok := typ.index[value]
		return binary.AppendVarint(dst, int64(i)), ok
	case kindFloat, kindDouble:
		f, ok := nonFinite[value]
		return appendFloat(dst, typ, f), ok
	case kindBytes, kindFixed:
		var raw []byte
		for _, r := range value { // one code point per byte
			if r > math.MaxUint8 {
				return dst, false
			}
			raw = append(raw, byte(r))
		}
		return appendBinary(dst, typ, raw), typ.base == kindBytes || len(raw) == typ.size
	}
	return dst, false
}

func appendDefaultArray(dst []byte, typ *node, items []any) ([]byte, bool) {
	if typ.base != kindArray {
		return dst, false
	}
	dst = appendBlockStart(dst, len(items))
	for _, item := range items {
		var ok bool
		dst, ok = appendDefault(dst, typ.element, item)
		if !ok {
			return dst, false
		}
	}
	return append(dst, endOfBlocks), true
}

func appendDefaultMap(dst []byte, typ *node, members map[string]any) ([]byte, bool) {
	dst = appendBlockStart(dst, len(members))
	for _, key := range slices.Sorted(maps.Keys(members)) {
		var ok bool
		dst, ok = appendDefault(appendBytes(dst, key), typ.element, members[key])
		if !ok {
			return dst, false
		}
	}
	return append(dst, endOfBlocks), true
}

// appendDefaultRecord uses a field's own default where members lacks the field.
func appendDefaultRecord(dst []byte, typ *node, members map[string]any) ([]byte, bool) {
	if typ.base != kindRecord {
		return dst, false
	}
	for i := range typ.fields {
		f := &typ.fields[i]
		var ok bool
		if value, present := members[f.name]; present {
			dst, ok = appendDefault(dst, f.node, value)
		} else {
			f.resolveAbsent()
			dst = append(dst, f.absent...)
			ok = f.optional
		}
		if !ok {
			return dst, false
		}
	}
	return dst, true
}
