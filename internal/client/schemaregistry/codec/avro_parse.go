package codec

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
)

// parseAvro compiles a schema and returns its root.
func parseAvro(schema string, references []Reference) (*node, error) {
	named := make(map[string]*node)
	for _, r := range references {
		if _, err := parseAvroText(r.Schema, named); err != nil {
			return nil, fmt.Errorf("invalid Avro schema in the reference %q: %w", r.Name, err)
		}
	}
	root, err := parseAvroText(schema, named)
	if err != nil {
		return nil, fmt.Errorf("invalid Avro schema: %w", err)
	}
	return root, nil
}

// An avroParser compiles one schema text. The JSON is first decoded into a tree of maps and slices. parse then builds a
// node for each type, and link resolves the names that were used before their definitions. It checks only what affects
// the encoding.
type avroParser struct {
	named   map[string]*node // the first definition of each full name, in this text or an earlier one
	defined []*node          // the definitions in this text
	unions  []*node          // the unions in this text, which link completes
	forward []forwardUse
}

// A forwardUse is a name that appears before its definition.
type forwardUse struct {
	name string
	into **node // where link stores the definition
}

// parseAvroText adds the types that text defines to named.
func parseAvroText(text string, named map[string]*node) (*node, error) {
	tree, err := jsonschema.UnmarshalJSON(strings.NewReader(withoutComments(text))) // keeps numbers exact
	if err != nil {
		return nil, err
	}
	var root *node
	p := avroParser{named: named}
	if err := p.parse(&root, tree, ""); err != nil {
		return nil, err
	}
	if err := p.link(); err != nil {
		return nil, err
	}
	return root, nil
}

// stringOrComment matches strings too, so that the // in "http://…" is not taken for a comment.
var stringOrComment = regexp.MustCompile(`(?s)"(?:[^"\\]|\\.)*"|/\*.*?\*/|//[^\r\n]*`)

// withoutComments removes /* */ and // comments, which Java's parser allows in a schema.
func withoutComments(text string) string {
	return stringOrComment.ReplaceAllStringFunc(text, func(match string) string {
		if match[0] == '"' {
			return match
		}
		return " "
	})
}

// parse sets *into to the type that tree describes. If tree is a name that is not defined yet, link sets *into
// later. A tree is a name such as "long", an array for a union, or an object such as {"type":"array","items":"long"}.
func (p *avroParser) parse(into **node, tree any, namespace string) error {
	switch v := tree.(type) {
	case string:
		return p.parse(into, map[string]any{"type": v}, namespace)
	case []any:
		n := newNode(kindUnion, "union")
		n.branches = make([]*node, len(v))
		*into = n
		p.unions = append(p.unions, n)
		for i, branch := range v {
			if err := p.parse(&n.branches[i], branch, namespace); err != nil {
				return err
			}
		}
		return nil
	case map[string]any:
		name, ok := v["type"].(string)
		if !ok {
			return errors.New(`an object's "type" is missing or not a string`)
		}
		if isDefinition(v) {
			*into = newNode(avroTypes[name].kind, name)
			return p.define(*into, v, namespace)
		}
		// A name is looked up in the enclosing namespace first, and then without one.
		*into = cmp.Or(p.named[fullName(name, namespace)], p.named[name])
		if *into == nil {
			p.forward = append(p.forward, forwardUse{fullName(name, namespace), into})
		}
		return nil
	}
	return errors.New("a type is missing, or is not a name, an object or an array")
}

// isDefinition reports whether object describes a type instead of naming one. {"type":"map","values":"int"} is a
// definition, but {"type":"map"} refers to a type that is named map.
func isDefinition(object map[string]any) bool {
	name, _ := object["type"].(string)
	t, builtIn := avroTypes[name]
	return builtIn && (t.contents == "" || object[t.contents] != nil)
}

// define fills in n from its definition. On entry n.name is the built-in type, such as "record". For a named type,
// register replaces that with the full name.
func (p *avroParser) define(n *node, object map[string]any, namespace string) (err error) {
	contents := object[avroTypes[n.name].contents]
	if n.isNamed() {
		if err := p.register(n, object, namespace); err != nil {
			return err
		}
		// The types inside it inherit its namespace, which is its full name up to the last dot.
		namespace = n.name[:max(0, strings.LastIndexByte(n.name, '.'))]
	}

	switch n.base {
	case kindFixed:
		n.size, err = strconv.Atoi(fmt.Sprint(contents)) // it may be quoted
		if err != nil || n.size < 0 {
			return fmt.Errorf("%s has an invalid size", n.label)
		}
	case kindEnum:
		err = n.setSymbols(contents)
	case kindArray, kindMap:
		err = p.parse(&n.element, contents, namespace)
	case kindRecord:
		err = p.parseFields(n, contents, namespace)
	}
	n.setLogicalType(object)
	return err
}

// register gives a record, enum or fixed its full name, and makes it known under that name.
func (p *avroParser) register(n *node, object map[string]any, namespace string) error {
	name, ok := object["name"].(string)
	if !ok {
		return fmt.Errorf("a type %q has no name", n.name)
	}
	if own, ok := object["namespace"].(string); ok {
		namespace = own
	}
	n.name = fullName(name, namespace)
	n.label += " " + n.name
	if t, ok := avroTypes[n.name]; ok && t.contents == "" {
		return fmt.Errorf("%s has the name of a primitive type", n.label)
	}
	p.named[n.name] = cmp.Or(p.named[n.name], n) // the first definition stays; link checks that a second one equals it
	p.defined = append(p.defined, n)
	return nil
}

func (n *node) setSymbols(tree any) error {
	symbols, isList := tree.([]any)
	for i, symbol := range symbols {
		if text, ok := symbol.(string); ok {
			n.index[text] = i
		}
	}
	if !isList || len(n.index) != len(symbols) {
		return fmt.Errorf("the symbols of %s are not an array of distinct strings", n.label)
	}
	return nil
}

func (p *avroParser) parseFields(n *node, tree any, namespace string) error {
	fields, ok := tree.([]any)
	if !ok {
		return fmt.Errorf("the fields of %s are not an array", n.label)
	}
	n.fields = make([]field, len(fields))
	for i, f := range fields {
		object, _ := f.(map[string]any)
		name, ok := object["name"].(string)
		if !ok {
			return fmt.Errorf("field %d of %s has no name", i+1, n.label)
		}
		// The name may be in the index as another field's alias, which it then replaces.
		if earlier, ok := n.index[name]; ok && n.fields[earlier].name == name {
			return fmt.Errorf("%s has two fields named %q", n.label, name)
		}
		n.fields[i] = field{name: name, defaultValue: object["default"]}
		n.index[name] = i

		aliases, _ := object["aliases"].([]any)
		for _, a := range aliases {
			alias, isText := a.(string)
			if _, taken := n.index[alias]; isText && !taken {
				n.index[alias] = i
			}
		}

		if err := p.parse(&n.fields[i].node, fieldType(object), namespace); err != nil {
			return err
		}
	}
	return nil
}

// fieldType returns a field's type, with the attributes that were written on the field instead of on the type, as in
//
//	{"name":"at","type":"long","logicalType":"timestamp-millis"}
//
// Java ignores or refuses those, but Go's libraries apply them, and published records depend on that. In a union they
// apply to the first branch that is not null.
func fieldType(field map[string]any) any {
	switch t := field["type"].(type) {
	case string: // the field itself then reads as a type with attributes
		return field
	case []any:
		i := slices.IndexFunc(t, func(branch any) bool { return asObject(branch)["type"] != "null" })
		if i >= 0 {
			t[i] = inheritLogicalType(t[i], field)
		}
		return t
	}
	return inheritLogicalType(field["type"], field)
}

// inheritLogicalType adds the field's logical type to the type tree, where that lacks its own.
func inheritLogicalType(tree any, field map[string]any) any {
	object := asObject(tree)
	if object == nil || field["logicalType"] == nil {
		return tree
	}
	for _, key := range []string{"logicalType", "precision", "scale"} {
		if object[key] == nil && field[key] != nil {
			object[key] = field[key]
		}
	}
	return object
}

// asObject returns the long form of a type, such as {"type":"long"} for "long", or nil for a union.
func asObject(tree any) map[string]any {
	if name, ok := tree.(string); ok {
		return map[string]any{"type": name}
	}
	object, _ := tree.(map[string]any)
	return object
}

// link does the work that needs all of the text's definitions.
func (p *avroParser) link() error {
	for _, use := range p.forward {
		*use.into = p.named[use.name]
		if *use.into == nil {
			return fmt.Errorf("the type %q is not defined, or its definition is incomplete", use.name)
		}
	}
	for _, n := range p.unions {
		if err := n.checkBranches(); err != nil {
			return err
		}
		n.planUnion()
	}
	for _, n := range p.defined {
		if first := p.named[n.name]; first != n && !sameDefinition(first, n) {
			return fmt.Errorf("the type %q has two different definitions", n.name)
		}
		for i := range n.fields {
			n.fields[i].resolveAbsent()
		}
	}
	return nil
}

// fullName qualifies name with namespace, unless it has a dot and thus its own. A leading dot means no namespace.
func fullName(name, namespace string) string {
	if namespace == "" || strings.Contains(name, ".") {
		return strings.TrimPrefix(name, ".")
	}
	return namespace + "." + name
}
