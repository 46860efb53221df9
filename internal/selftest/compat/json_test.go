package compat

import (
	"cmp"
	"go/ast"
	"go/constant"
	"go/types"
	"reflect"
	"slices"
	"strings"
	"testing"
)

const checkResultKeys = "status id found"

// jsonOutputs names each JSON document and some of its keys, by which findObject finds the struct or map
// literal that defines it. Add a line for a new document.
var jsonOutputs = map[string]string{
	"check":                       checkResultKeys,
	"checkpoint show, set, copy":  "intent savedAt",
	"checkpoint delete":           "store deleted",
	"config":                      "name value origin",
	"import-debezium --back":      "offsets",
	"list":                        "connectors unreadableTopics",
	"parked list":                 "event reason events",
	"parked show":                 "letters",
	"parked release, drop":        "id events",
	"pause, resume, skip":         "state position note",
	"purge":                       "dryRun complete kept tables",
	"recover":                     "needed overtaken",
	"replay":                      "replayable notSent",
	"teardown":                    "resumed objects",
	"skip without an instance":    "tx row behind",
	"verify":                      "report examples",
	"verify --out":                "kind partition offset",
	"version":                     "version commit go",
	"/status and status":          "sentence positions",
	"/livez":                      "live state",
	"/readyz":                     "ready role reason",
	"/events":                     "headline samples",
	"/actions request":            "actor reason arguments",
	"/actions/skip arguments":     "id",
	"/actions/parked-* arguments": "id payload skip",
	"/actions error":              "error code exit",
	"HTTP error":                  "error",
}

func findJSONKeys(t *testing.T, found entries, src *module) {
	t.Helper()
	for name, keys := range jsonOutputs {
		o := findObject(t, src, keys)
		w := jsonWalker{t, found, src, o.pkg, name}
		w.expression("", o.node)
	}
}

// object is a struct type or a map literal.
type object struct {
	pkg  *pkg
	node ast.Expr
}

// findObject returns the object that has all of the space-separated keys. Of several, it returns the one with the fewest other keys.
func findObject(t *testing.T, src *module, keys string) object {
	t.Helper()
	var best []object
	fewest := 0
	for _, o := range src.objects {
		has := keysOf(o.node)
		switch {
		case slices.ContainsFunc(strings.Fields(keys), func(key string) bool { return !slices.Contains(has, key) }):
		case best == nil || len(has) < fewest:
			best, fewest = []object{o}, len(has)
		case len(has) == fewest:
			best = append(best, o)
		}
	}
	// A client may build the request of a server's struct as a map.
	if structs := slices.DeleteFunc(slices.Clone(best), func(o object) bool { _, ok := o.node.(*ast.StructType); return !ok }); len(structs) > 0 {
		best = structs
	}
	if len(best) != 1 {
		t.Fatalf("%d structs or map literals have the JSON keys %q, want 1: a key was removed, or jsonOutputs must list more keys", len(best), keys)
	}
	return best[0]
}

// keysOf returns the JSON keys that a struct type or a map literal declares itself.
func keysOf(n ast.Node) (keys []string) {
	switch n := n.(type) {
	case *ast.StructType:
		for _, field := range n.Fields.List {
			if tag, ok := stringLiteral(field.Tag); ok && jsonName(tag) != "" {
				keys = append(keys, jsonName(tag))
			}
		}
	case *ast.CompositeLit:
		for _, element := range n.Elts {
			if pair, ok := element.(*ast.KeyValueExpr); ok {
				if key, ok := stringLiteral(pair.Key); ok {
					keys = append(keys, key)
				}
			}
		}
	}
	return keys
}

func jsonName(tag string) string {
	name, _, _ := strings.Cut(reflect.StructTag(tag).Get("json"), ",")
	return name
}

// jsonWalker records the path and JSON type of every value in one document.
type jsonWalker struct {
	t        *testing.T
	found    entries
	src      *module
	pkg      *pkg
	document string
}

func (w jsonWalker) expression(path string, e ast.Expr) {
	typ := w.src.typeOf(w.t, w.pkg, e)
	if literal, ok := e.(*ast.CompositeLit); ok {
		switch typ.Underlying().(type) {
		case *types.Map:
			for i, key := range keysOf(literal) {
				w.expression(path+"."+key, literal.Elts[i].(*ast.KeyValueExpr).Value)
			}
			return
		case *types.Slice:
			for _, element := range literal.Elts {
				w.expression(path+"[]", element)
			}
			return
		}
	}
	w.value(path, typ)
}

func (w jsonWalker) value(path string, typ types.Type) {
	leaf := func(kind string) { w.found.add("json %s: %s %s", w.document, path, kind) }
	switch types.Unalias(typ).String() {
	case "time.Time":
		leaf("time")
		return
	case "[]byte":
		leaf("base64")
		return
	case "encoding/json/jsontext.Value": // also json.RawMessage
		leaf("any")
		return
	}
	switch typ := typ.Underlying().(type) {
	case *types.Pointer:
		w.value(path, typ.Elem())
	case *types.Slice:
		w.value(path+"[]", typ.Elem())
	case *types.Map:
		w.value(path+".*", typ.Elem())
		for _, key := range constantsOf(typ.Key()) {
			w.value(path+"."+key, typ.Elem())
		}
	case *types.Struct:
		for i := range typ.NumFields() {
			switch field, name := typ.Field(i), jsonName(typ.Tag(i)); {
			case field.Embedded() && name == "":
				w.value(path, field.Type())
			case field.Exported() && name != "-":
				w.value(path+"."+cmp.Or(name, field.Name()), field.Type())
			}
		}
	case *types.Basic:
		switch {
		case typ.Info()&types.IsString != 0:
			leaf("string")
		case typ.Info()&types.IsBoolean != 0:
			leaf("boolean")
		default:
			leaf("number")
		}
	default:
		leaf("any")
	}
}

// constantsOf returns the values of the constants of a named string type.
func constantsOf(typ types.Type) (values []string) {
	named, ok := types.Unalias(typ).(*types.Named)
	if !ok {
		return nil
	}
	scope := named.Obj().Pkg().Scope()
	for _, name := range scope.Names() {
		if c, ok := scope.Lookup(name).(*types.Const); ok && types.Identical(c.Type(), named) && c.Val().Kind() == constant.String {
			values = append(values, constant.StringVal(c.Val()))
		}
	}
	return values
}
