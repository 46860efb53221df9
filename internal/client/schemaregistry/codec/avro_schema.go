package codec

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"time"
)

// avroKind is an Avro type, or a logical type that has a JSON form of its own.
type avroKind uint8

const (
	kindNull avroKind = iota
	kindBoolean
	kindInt
	kindLong
	kindFloat
	kindDouble
	kindString
	kindBytes
	kindFixed
	kindEnum
	kindArray
	kindMap
	kindRecord
	kindUnion

	// The logical types.
	kindDecimal
	kindUUID
	kindDate
	kindTime
	kindTimestamp
	kindLocalTimestamp
)

// avroTypes has the built-in type names.
var avroTypes = map[string]struct {
	kind     avroKind
	contents string // the attribute that a definition needs; empty for a primitive type
}{
	"null":    {kind: kindNull},
	"boolean": {kind: kindBoolean},
	"int":     {kind: kindInt},
	"long":    {kind: kindLong},
	"float":   {kind: kindFloat},
	"double":  {kind: kindDouble},
	"string":  {kind: kindString},
	"bytes":   {kind: kindBytes},
	"fixed":   {kind: kindFixed, contents: "size"},
	"enum":    {kind: kindEnum, contents: "symbols"},
	"array":   {kind: kindArray, contents: "items"},
	"map":     {kind: kindMap, contents: "values"},
	"record":  {kind: kindRecord, contents: "fields"},
	"error":   {kind: kindRecord, contents: "fields"},
}

// A node is a compiled Avro type. The nodes of a recursive type form a cycle.
type node struct {
	kind  avroKind
	base  avroKind // kind, without the logical type
	name  string   // the full name of a named type, otherwise the name of base
	label string   // for messages

	size             int           // of a fixed
	precision, scale int           // both 0 for a big-decimal
	invalidDecimal   bool          // declared as a decimal, but read by consumers as plain bytes
	unit             time.Duration // of a time or timestamp

	element *node // of an array or map
	fields  []field
	// index maps a record's field names and aliases, an enum's symbols or a union's branch names to their positions.
	index map[string]int

	branches   []*node           // of a union
	candidates [classCount][]int // for each class (type) of JSON value, the indexes of the branches to try, best first
}

// A field is one field of a record.
type field struct {
	name string
	node *node

	defaultValue any    // decoded JSON; nil if there is none
	resolved     bool   // resolveAbsent, which sets the next two fields, was called
	optional     bool   // the payload may omit the field
	absent       []byte // what to write if the payload omits the field
}

func newNode(kind avroKind, name string) *node {
	return &node{kind: kind, base: kind, name: name, label: name, index: make(map[string]int)}
}

func (n *node) isNamed() bool {
	switch n.base {
	case kindRecord, kindEnum, kindFixed:
		return true
	}
	return false
}

func (n *node) isFloat() bool { return n.base == kindFloat || n.base == kindDouble }

// isOpaque reports whether n is a string or bytes that was not declared as a decimal or a UUID. Those have kinds of
// their own, except that a decimal with an invalid precision or scale keeps kindBytes.
func (n *node) isOpaque() bool {
	if n.kind == kindBytes {
		return !n.invalidDecimal
	}
	return n.kind == kindString
}

// sameDefinition reports whether two types encode alike, provided that the named types in them do.
func sameDefinition(a, b *node) bool {
	if a.base != b.base || a.label != b.label || a.size != b.size { // the label includes the name and the logical type
		return false
	}
	switch a.base {
	case kindEnum:
		return maps.Equal(a.index, b.index)
	case kindArray, kindMap:
		return sameType(a.element, b.element)
	case kindUnion:
		return slices.EqualFunc(a.branches, b.branches, sameType)
	}
	return slices.EqualFunc(a.fields, b.fields, sameField)
}

func sameField(a, b field) bool {
	return a.name == b.name && sameType(a.node, b.node) && reflect.DeepEqual(a.defaultValue, b.defaultValue)
}

// sameType compares named types by their names alone, so that the comparison of a recursive type ends.
func sameType(a, b *node) bool {
	if a.isNamed() && b.isNamed() {
		return a.name == b.name
	}
	return sameDefinition(a, b)
}

// temporalTypes has, for each date and time type, the type that it must annotate, its kind and the unit that it counts.
var temporalTypes = map[string]struct {
	base, kind avroKind
	unit       time.Duration
}{
	"date":                   {kindInt, kindDate, 0},
	"time-millis":            {kindInt, kindTime, time.Millisecond},
	"time-micros":            {kindLong, kindTime, time.Microsecond},
	"timestamp-millis":       {kindLong, kindTimestamp, time.Millisecond},
	"timestamp-micros":       {kindLong, kindTimestamp, time.Microsecond},
	"timestamp-nanos":        {kindLong, kindTimestamp, time.Nanosecond},
	"local-timestamp-millis": {kindLong, kindLocalTimestamp, time.Millisecond},
	"local-timestamp-micros": {kindLong, kindLocalTimestamp, time.Microsecond},
	"local-timestamp-nanos":  {kindLong, kindLocalTimestamp, time.Nanosecond},
}

// setLogicalType applies the logical type of a definition, as in {"type":"long","logicalType":"timestamp-millis"}. The
// encoder then also accepts the value as text, such as 2026-03-01T12:00:00Z. As the specification requires, an invalid
// logical type is ignored.
func (n *node) setLogicalType(object map[string]any) {
	name, _ := object["logicalType"].(string)
	temporal, isTemporal := temporalTypes[name]
	canHoldUUID := n.base == kindString || n.size == 16 // a string, or the Avro type fixed with 16 bytes
	canHoldDecimal := n.base == kindBytes || n.base == kindFixed
	switch {
	case isTemporal && n.base == temporal.base:
		n.kind = temporal.kind
		n.unit = temporal.unit
		n.label = name
	case name == "uuid" && canHoldUUID:
		n.kind = kindUUID
		n.label = name
	case name == "big-decimal" && n.base == kindBytes:
		n.kind = kindDecimal
		n.label = name
	case name == "decimal" && canHoldDecimal:
		n.setDecimal(object)
	}
}

func (n *node) setDecimal(object map[string]any) {
	precision := decimalAttribute(object, "precision")
	scale := decimalAttribute(object, "scale")
	if precision <= 0 || !n.holdsDigits(precision) || scale < 0 || scale > precision {
		n.invalidDecimal = true
		n.label += " (the decimal's precision or scale is invalid)"
		return
	}
	n.kind = kindDecimal
	n.precision = precision
	n.scale = scale
	n.label = fmt.Sprintf("decimal(%d,%d)", precision, scale)
}

// holdsDigits reports whether a bytes or fixed type has room for every decimal of that many digits.
func (n *node) holdsDigits(precision int) bool {
	if n.base == kindBytes {
		return true
	}
	valueBits := 8*float64(n.size) - 1 // one bit is the sign
	return float64(precision) <= math.Log10(2)*valueBits
}

// decimalAttribute returns 0 if the attribute is missing, and -1 if it is not an int.
func decimalAttribute(object map[string]any, name string) int {
	value, ok := object[name]
	if !ok {
		return 0
	}
	number, _ := value.(json.Number)
	n, err := strconv.ParseInt(string(number), 10, 32)
	if err != nil {
		return -1
	}
	return int(n)
}
