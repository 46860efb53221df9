package transform

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
)

// test/adoption/debezium compares these and more with Debezium.
var expansions = []struct{ payload, schema, value string }{
	{
		`{"id": 3000000000, "amount": 10.50, "to": {"name": "\u00e9\/"}}`,
		`{"type":"struct","fields":[{"type":"int64","optional":true,"field":"id"},{"type":"double","optional":true,"field":"amount"},` +
			`{"type":"struct","fields":[{"type":"string","optional":true,"field":"name"}],"optional":true,"name":"body.to","field":"to"}],"optional":true,"name":"body"`,
		`{"id":3000000000,"amount":10.5,"to":{"name":"é/"}}`,
	},
	{`{"a":null,"b":[]}`, `{"type":"struct","fields":[],"optional":true,"name":"body"`, `{"a":null,"b":[]}`},
	{
		`[{"p":1},{"q":true,"p":0.12345678901234567891}]`,
		`{"type":"array","items":{"type":"struct","fields":[{"type":"double","optional":true,"field":"p"},{"type":"boolean","optional":true,"field":"q"}],"optional":false,"name":"body"},"optional":true`,
		`[{"p":1,"q":null},{"p":0.12345678901234567891,"q":true}]`,
	},
	{`[]`, `{"type":"array","items":{"type":"string","optional":true},"optional":true`, `[]`},
	{
		`[0.0010,0.00090,-0.000,9999999.50,10000000.0,1.50e1,1.0000000000000010,1.00000000000000010]`,
		`{"type":"array","items":{"type":"double","optional":true},"optional":true`,
		`[0.001,9.0E-4,-0.0,9999999.5,1.0E7,15.0,1.000000000000001,1.00000000000000010]`,
	},
	{payload: `{"a":1}}`},
	{payload: `{"a":}`},
	{payload: ` {}`},
	{payload: `{"a":[1,2.5]}`},
	{payload: `{"a":[null]}`},
	{payload: `{"a":[[],[1]]}`},
	{payload: `[{"a":1},{"a":"x"}]`},
	{payload: `{"a":1,"\u0061":2}`},
}

func TestExpandInfersSchema(t *testing.T) {
	t.Parallel()
	var x expansion // no payload may leave a trace in the next one
	for _, c := range slices.Concat(expansions, expansions) {
		var schema, value string
		if x.expand([]byte(c.payload), "body") {
			schema, value = string(x.schema), string(x.value)
		}
		x.release()
		if schema != c.schema || value != c.value {
			t.Errorf("%s\n got %s %s\nwant %s %s", c.payload, schema, value, c.schema, c.value)
		}
	}
}

func TestExpandIsBounded(t *testing.T) {
	t.Parallel()
	list := func(format string) string {
		items := make([]string, 20000)
		for i := range items {
			items[i] = fmt.Sprintf(format, i)
		}
		return strings.Join(items, ",")
	}
	for name, payload := range map[string]string{
		"distinct fields": "[" + list(`{"k%d":1}`) + "]",
		"distinct nulls":  "[" + list(`{"k%d":null}`) + "]",
		"long path":       `{"` + strings.Repeat("a", 100000) + `":{` + list(`"k%d":{}`) + "}}",
		"deep":            strings.Repeat("[", 2000) + "1" + strings.Repeat("]", 2000),
	} {
		if x := new(expansion); x.expand([]byte(payload), "payload") {
			t.Errorf("%s: %d bytes were expanded to %d", name, len(payload), len(x.schema)+len(x.value))
		}
	}
	var x expansion
	if !x.expand([]byte("{"+list(`"k%d":{"a":[1]}`)+"}"), "payload") {
		t.Error("a large object was not expanded")
	}
	x.release()
	expect.Equal(t, "capacity kept after a large object", cap(x.nodes)+cap(x.types)+cap(x.schema)+cap(x.value), 0)
}

// Beyond maxSearchedFields, a struct finds its fields in a map.
func TestExpandFindsFieldsOfWideObjects(t *testing.T) {
	t.Parallel()
	for _, width := range []int{maxSearchedFields, maxSearchedFields + 1, maxSearchedFields + 2} {
		members := make([]string, width)
		for i := range members {
			members[i] = fmt.Sprintf(`"k%d":%d`, i, i)
		}
		forward := strings.Join(members, ",")
		slices.Reverse(members)

		var x expansion
		x.expand([]byte("[{"+forward+"},{"+strings.Join(members, ",")+"}]"), "payload")
		expect.Equal(t, "both objects in the first one's order", string(x.value), "[{"+forward+"},{"+forward+"}]")
		x.release()
		expect.Equal(t, "expanded with a duplicate member", x.expand([]byte("{"+forward+","+members[0]+"}"), "payload"), false)
	}
}

// An expansion is valid JSON and has every value of the payload.
func FuzzExpandKeepsValues(f *testing.F) {
	for _, c := range expansions {
		f.Add([]byte(c.payload))
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		var x expansion
		if !x.expand(payload, "payload") {
			return
		}
		if !json.Valid(payload) {
			t.Fatalf("%s is not JSON, but was expanded", payload)
		}
		decode := func(text []byte) (v any) {
			d := json.NewDecoder(bytes.NewReader(text))
			if d.UseNumber(); d.Decode(&v) != nil {
				t.Fatalf("%s: invalid output %s", payload, text)
			}
			return v
		}
		if decode(append(x.schema, '}')); !hasValues(decode(x.value), decode(payload)) {
			t.Errorf("%s became %s", payload, x.value)
		}
	})
}

// hasValues reports whether got equals want, apart from additional members.
func hasValues(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		object, ok := got.(map[string]any)
		for name, v := range want {
			member, found := object[name]
			ok = ok && found && (strings.ContainsRune(name, '\uFFFD') || hasValues(member, v)) // the decoder merges invalid names
		}
		return ok
	case []any:
		array, ok := got.([]any)
		ok = ok && len(array) == len(want)
		for i := range want {
			ok = ok && hasValues(array[i], want[i])
		}
		return ok
	case json.Number:
		a, okA := new(big.Float).SetPrec(4096).SetString(fmt.Sprint(got))
		b, okB := new(big.Float).SetPrec(4096).SetString(string(want))
		return got == want || !okB || okA && a.Cmp(b) == 0
	}
	return got == want
}
