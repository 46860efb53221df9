package codec

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/twmb/avro"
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
	kindDecimal
	kindUUID
	kindDate
	kindTime
	kindTimestamp
	kindLocalTimestamp
)

var avroKinds = map[string]avroKind{
	"null": kindNull, "boolean": kindBoolean, "int": kindInt, "long": kindLong, "float": kindFloat, "double": kindDouble,
	"string": kindString, "bytes": kindBytes, "fixed": kindFixed, "enum": kindEnum, "array": kindArray, "map": kindMap,
	"record": kindRecord, "error": kindRecord, "union": kindUnion,
}

var logicalTypes = map[string]struct {
	kind avroKind
	unit time.Duration
}{
	"decimal":                {kind: kindDecimal},
	"uuid":                   {kind: kindUUID},
	"date":                   {kind: kindDate},
	"time-millis":            {kindTime, time.Millisecond},
	"time-micros":            {kindTime, time.Microsecond},
	"timestamp-millis":       {kindTimestamp, time.Millisecond},
	"timestamp-micros":       {kindTimestamp, time.Microsecond},
	"timestamp-nanos":        {kindTimestamp, time.Nanosecond},
	"local-timestamp-millis": {kindLocalTimestamp, time.Millisecond},
	"local-timestamp-micros": {kindLocalTimestamp, time.Microsecond},
	"local-timestamp-nanos":  {kindLocalTimestamp, time.Nanosecond},
}

// A node is a compiled Avro type. The nodes of a recursive type form a cycle.
type node struct {
	kind  avroKind
	base  avroKind // kind, without the logical type
	name  string   // the full name of a named type, otherwise the name of base
	label string   // for messages

	size             int // of a fixed
	precision, scale int
	unit             time.Duration // of a time or timestamp

	element *node // of an array or map
	fields  []field
	// index maps a record's field names and aliases, an enum's symbols or a union's branch names to their positions.
	index map[string]int

	branches   []*node
	candidates [classCount][]int // the branches to try for each class of JSON value, best first
}

type field struct {
	name string
	node *node

	defaultValue any    // decoded JSON; nil if there is none
	resolved     bool   // resolveAbsent was called
	optional     bool   // the payload may omit the field
	absent       []byte // the encoding if it does
}

// parseAvro compiles a schema and returns its root.
func parseAvro(schema string, references []Reference) (*node, error) {
	var cache avro.SchemaCache
	parse := func(text string) (*avro.Schema, error) {
		text, err := hideDefaults(text)
		if err != nil {
			return nil, err
		}
		return cache.Parse(text, avro.WithLaxNames(nil)) // names do not affect the encoding
	}
	parsed := make(map[string]bool)
	for _, r := range references {
		if parsed[r.Schema] {
			continue
		}
		parsed[r.Schema] = true
		if _, err := parse(r.Schema); err != nil {
			return nil, fmt.Errorf("invalid Avro schema in the reference %q: %w", r.Name, err)
		}
	}
	s, err := parse(schema)
	if err != nil {
		return nil, fmt.Errorf("invalid Avro schema: %w", err)
	}
	c := compiler{named: make(map[string]*node)}
	root, err := c.compile(s.Root(), "")
	if err != nil {
		return nil, fmt.Errorf("unsupported Avro schema: %w", err)
	}
	for _, name := range slices.Sorted(maps.Keys(c.named)) {
		for i := range c.named[name].fields {
			c.named[name].fields[i].resolveAbsent()
		}
	}
	return root, nil
}

type compiler struct{ named map[string]*node }

// compile converts s, which appears in namespace.
func (c *compiler) compile(s *avro.SchemaNode, namespace string) (*node, error) {
	base, ok := avroKinds[s.Type]
	isNamed := base == kindRecord || base == kindEnum || base == kindFixed
	if !ok || isNamed && s.Name == "" {
		if n := cmp.Or(c.named[fullName(s.Type, namespace)], c.named[s.Type]); n != nil {
			return n, nil
		}
		return nil, fmt.Errorf("the type %q is not defined", s.Type)
	}
	n := &node{kind: base, base: base, name: s.Type, label: s.Type, index: make(map[string]int)}
	if isNamed {
		n.name = fullName(s.Name, s.Namespace)
		n.label = s.Type + " " + n.name
		namespace = n.name[:max(0, strings.LastIndexByte(n.name, '.'))]
		c.named[n.name] = n
	}
	if logical, ok := logicalTypes[s.LogicalType]; ok && s.OkLogicalType() {
		n.kind, n.unit, n.label = logical.kind, logical.unit, s.LogicalType
		if n.kind == kindDecimal {
			n.precision, n.scale, n.label = s.Precision, s.Scale, fmt.Sprintf("decimal(%d,%d)", s.Precision, s.Scale)
		}
	}
	var err error
	switch base {
	case kindBytes:
		if s.LogicalType == "big-decimal" { // as plain bytes, "1234" would be read as base64
			err = errors.New("the logical type big-decimal is not supported; use decimal")
		}
	case kindFixed:
		n.size = s.Size
	case kindEnum:
		for i, symbol := range s.Symbols {
			n.index[symbol] = i
		}
	case kindArray:
		n.element, err = c.compile(s.Items, namespace)
	case kindMap:
		n.element, err = c.compile(s.Values, namespace)
	case kindRecord:
		err = c.compileFields(n, s.Fields, namespace)
	case kindUnion:
		n.branches = make([]*node, len(s.Branches))
		for i := range s.Branches {
			if n.branches[i], err = c.compile(&s.Branches[i], namespace); err != nil {
				return nil, err
			}
		}
		n.planUnion()
	}
	return n, err
}

func (c *compiler) compileFields(n *node, fields []avro.SchemaField, namespace string) error {
	for i, f := range fields {
		for _, alias := range f.Aliases {
			n.index[alias] = i
		}
	}
	for i, f := range fields {
		child, err := c.compile(&f.Type, namespace)
		if err != nil {
			return err
		}
		n.fields = append(n.fields, field{name: f.Name, node: child, defaultValue: f.Props[hiddenDefault]})
		n.index[f.Name] = i
	}
	return nil
}

func fullName(name, namespace string) string {
	if namespace == "" || strings.Contains(name, ".") {
		return strings.TrimPrefix(name, ".")
	}
	return namespace + "." + name
}
