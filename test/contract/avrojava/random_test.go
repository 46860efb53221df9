package avrojava

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// scalars lists types, each followed by its logical types.
var scalars = [][]string{
	{"boolean"}, {"float"}, {"double"}, {"string", "uuid"}, {"bytes", "decimal", "big-decimal"},
	{"fixed", "decimal", "uuid", "duration"}, {"int", "date", "time-millis"},
	{"long", "time-micros", "timestamp-millis", "timestamp-micros", "timestamp-nanos", "local-timestamp-millis", "local-timestamp-micros", "local-timestamp-nanos"},
}

// generator writes schemas that the Java library accepts, including some with logical types that it ignores.
type generator struct {
	*rand.Rand
	defined []string // full names
}

func randomCase(r *rand.Rand) (c testCase) {
	g := generator{Rand: r}
	for range 1 + r.IntN(3) {
		c = append(c, g.record("", 3))
	}
	return c
}

func (g *generator) pick(choices ...string) string { return choices[g.IntN(len(choices))] }

// name returns the members that name a new type, and its namespace with a final dot.
func (g *generator) name(enclosing string) (members, namespace string) {
	name, namespace := fmt.Sprint("T", len(g.defined)), g.pick("", "a.", "a.b.", "my-server.")
	switch {
	case namespace == enclosing:
		members = fmt.Sprintf(`"name":%q`, name)
	case namespace != "" && g.IntN(2) == 0:
		members = fmt.Sprintf(`"name":%q,"namespace":"ignored"`, namespace+name)
	default:
		members = fmt.Sprintf(`"name":%q,"namespace":%q`, name, strings.TrimSuffix(namespace, "."))
	}
	if namespace == "" { // Java cannot always resolve such a name from within a namespace
		name = "int"
	}
	g.defined = append(g.defined, namespace+name)
	return members, namespace
}

func (g *generator) record(enclosing string, depth int) string {
	name, namespace := g.name(enclosing)
	fields := make([]string, 1+g.IntN(4))
	for i := range fields {
		fields[i] = fmt.Sprintf(`{"name":"f%d","type":%s}`, i, g.anyType(namespace, depth-1))
	}
	return fmt.Sprintf(`{"type":"record",%s,"fields":[%s]}`, name, strings.Join(fields, ","))
}

func (g *generator) anyType(namespace string, depth int) string {
	switch g.IntN(8) {
	case 0:
		return fmt.Sprintf(g.pick(`["null",%s]`, `[%s,"null"]`), g.branch(namespace, depth))
	case 1:
		name := g.pick(g.defined...)
		if short := strings.TrimPrefix(name, namespace); !strings.Contains(short, ".") {
			name = g.pick(name, short)
		}
		return fmt.Sprintf(`["null",%q]`, name)
	case 2:
		var branches []string
		for _, i := range g.Perm(len(scalars))[:1+g.IntN(3)] {
			branches = append(branches, g.scalar(scalars[i], namespace))
		}
		for range g.IntN(depth + 1) {
			branches = append(branches, g.record(namespace, depth))
		}
		return "[" + strings.Join(branches, ",") + "]"
	}
	return g.branch(namespace, depth)
}

// branch returns any type but a union.
func (g *generator) branch(namespace string, depth int) string {
	switch n := g.IntN(8); {
	case n == 0:
		name, _ := g.name(namespace)
		return fmt.Sprintf(`{"type":"enum",%s,"symbols":["A","B","C"]}`, name)
	case n == 1 && depth > 0:
		return g.record(namespace, depth)
	case n <= 3 && depth > 0:
		return fmt.Sprintf(g.pick(`{"type":"array","items":%s}`, `{"type":"map","values":%s}`), g.anyType(namespace, depth-1))
	}
	return g.scalar(scalars[g.IntN(len(scalars))], namespace)
}

func (g *generator) scalar(names []string, namespace string) string {
	members, logical := fmt.Sprintf(`"type":%q`, names[0]), g.pick(names...)
	if names[0] == "fixed" {
		name, _ := g.name(namespace)
		members += fmt.Sprintf(`,%s,"size":%s`, name, g.pick("1", "5", "12", "16"))
	}
	if g.IntN(10) == 0 {
		logical = g.pick(scalars[g.IntN(len(scalars))]...)
	}
	if logical != names[0] {
		members += fmt.Sprintf(`,"logicalType":%q`, logical)
	}
	if logical == "decimal" {
		members += fmt.Sprintf(`,"precision":%d,"scale":%d`, g.IntN(40), g.IntN(10)-1)
	}
	return "{" + members + "}"
}
