package codec

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/outboxd/outboxd/internal/base/expect"
)

// checkValidation expects the error want or, if that is empty, the unchanged payload.
func checkValidation(t *testing.T, c Codec, payload, want string) {
	t.Helper()
	for range 10 { // the validator visits members in random order
		out, err := appendAfterHeader(t, c, payload)
		if want == "" && (err != nil || string(out) != payload) || want != "" && (err == nil || err.Error() != want) {
			t.Errorf("%.200s:\n got %q, %v\nwant %s", payload, out, err, want)
			return
		}
	}
}

func TestJSONSchemaValues(t *testing.T) {
	const variants = `{"oneOf":[{"type":"null"},{"type":"object","properties":{"a":{"type":"integer"}},"required":["a"]}]}`
	for _, c := range []struct{ schema, value, want string }{
		{`{"type":"number"}`, ` 1.50 `, ""},
		{`{"type":"integer"}`, `"secret"`, "field $.v: expected integer, found a string"},
		{`{"maximum":9007199254740992}`, `9007199254740993`, "field $.v: expected at most 9007199254740992"},
		{`{"maximum":9223372036854775807}`, `9223372036854775808`, "field $.v: expected at most 9223372036854775807"},
		{`{"uniqueItems":true}`, `[-0,0.0]`, "field $.v: violates the schema's uniqueItems"},
		{`{"minimum":0.5}`, `0`, "field $.v: expected at least 0.5"},
		{`{"minimum":0}`, `1e99999999`, "field $.v: the number's length or exponent exceeds 1000"},
		{`{"enum":["a"]}`, `"secret"`, "field $.v: expected one of the values of its enum"},
		{`{"const":"\n"}`, `"\u000a"`, ""},
		{`{"format":"date-time"}`, `"2026-03-01T12:00:00.123456"`, ""},
		{`{"items":{"format":"regex"}}`, `["("]`, ""},
		{`{"format":"uuid","maxLength":1}`, `"secret"`, "field $.v: expected a length of at most 1"},
		{`{"properties":{"format":{"const":{"format":"a"}}}}`, `{"format":{"format":"a"}}`, ""},
		{`{"oneOf":[{"format":"date"},{"format":"date-time"}]}`, `"2026-03-01"`, ""},
		{`{"pattern":"^(?!0)\\d+$"}`, `"10"`, ""},
		{`{"pattern":"^(?!0)"}`, `"01"`, `field $.v: expected a match for the pattern "^(?!0)"`},
		{`{"pattern":"^(\\u00e9)\\1$"}`, `"éé"`, ""},
		{`{"pattern":"^a"}`, `"secret"`, `field $.v: expected a match for the pattern "^a"`},
		{`{"maxLength":1}`, `"secret"`, "field $.v: expected a length of at most 1"},
		{`{"uniqueItems":true}`, `[1,1]`, "field $.v: violates the schema's uniqueItems"},
		{`{"required":["a b"]}`, `{}`, `field $.v["a b"]: a required field is missing`},
		{`{"additionalProperties":false}`, `{"z":1,"extra":1}`, "field $.v.extra: the schema has no such field"},
		{`{"additionalProperties":false}`, `{"ann@example.com":1}`, "field $.v.*: the schema has no such field"},
		{`{"additionalProperties":{"type":"null"}}`, `{"secret":1,"other":1}`, "field $.v.*: expected null, found a number"},
		{`{"propertyNames":{"maxLength":1}}`, `{"secret":1}`, "field $.v: violates the schema's propertyNames"},
		{`{"items":{"properties":{"b":{"type":"null"},"a":{"type":"null"}}}}`, `[{},{"b":1,"a":1}]`, "field $.v[1].a: expected null, found a number"},
		{`{"items":[{"type":"null"}]}`, `[1]`, "field $.v[0]: expected null, found a number"}, // draft 7
		{variants, `1`, "field $.v: expected null or object, found a number"},
		{variants, `{}`, "field $.v.a: a required field is missing"},
		{variants, `{"a":""}`, "field $.v.a: expected integer, found a string"},
		{`{"oneOf":[true,true]}`, `1`, "field $.v: fits more than one alternative of oneOf"},
		{`{"$ref":"#"}`, `{"v":{"v":[]}}`, "field $.v.v.v: expected object, found an array"},
	} {
		checkValidation(t, mustCompile(t, JSONSchema, `{"type":"object","properties":{"v":`+c.schema+`}}`), `{"v":`+c.value+"}\n", c.want)
	}
}

// A builder reuses its maps and slices, up to a limit, and no payload may leave a trace in the next one.
func TestTreesHoldOnlyTheirPayload(t *testing.T) {
	object := func(prefix string, width int) string {
		members := make([]string, width)
		for i := range members {
			members[i] = fmt.Sprintf(`"%s%d":["%d",[],{}]`, prefix, i, i)
		}
		return "{" + strings.Join(members, ",") + "}"
	}
	var b treeBuilder
	for i, width := range []int{smallObject, 1, largeObject, smallObject + 1, 2 * maxPooledMaps, 0} {
		payload := object(fmt.Sprint("k", i), width)
		var want any
		if err := json.Unmarshal([]byte(payload), &want); err != nil || b.parse([]byte(payload)) != nil {
			t.Fatalf("%s is not valid", payload)
		}
		if got := b.tree(); !reflect.DeepEqual(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		b.release()
	}
	expect.Equal(t, "small maps kept", len(b.small.maps), maxPooledMaps)
}

func TestJSONSchemaDrafts(t *testing.T) {
	for _, c := range []struct{ draft, keywords, payload, want string }{
		{"http://json-schema.org/draft-04/schema#", `"minimum":1,"exclusiveMinimum":true`, `1`, "payload: expected more than 1"},
		{"https://schemas.invalid/own", `"items":[{"type":"null"}]`, `[1]`, "field $[0]: expected null, found a number"},
		{"http://json-schema.org/draft-07/schema#", `"items":{"$ref":"#/$defs/a"},"definitions":{"a":{"maximum":0}}`, `[1]`, "field $[0]: expected at most 0"},
		{"http://json-schema.org/draft-06/schema#", `"exclusiveMaximum":1`, `1`, "payload: expected less than 1"},
		{"https://json-schema.org/draft/2019-09/schema", `"unevaluatedProperties":false`, `{"a":1}`, "field $.a: the schema has no such field"},
		{"https://json-schema.org/draft/2020-12/schema", `"prefixItems":[{"type":"null"}]`, `[1]`, "field $[0]: expected null, found a number"},
	} {
		checkValidation(t, mustCompile(t, JSONSchema, fmt.Sprintf(`{"$schema":%q,%s}`, c.draft, c.keywords)), c.payload, c.want)
	}
}

func TestJSONSchemaReferences(t *testing.T) {
	id := Reference{"id.json", `{"definitions":{"id":{"type":"integer"}}}`}
	const customer = `{"properties":{"id":{"$ref":"id.json#/definitions/id"}}}`
	for _, base := range []string{"", `"$id":"https://schemas.invalid/shop/order.json",`} {
		for _, name := range []string{"customer.json", "shop.Customer", "./a/id.json.v2", "../customer.json", "my customer", "https://schemas.invalid/customer.json"} {
			schema := fmt.Sprintf(`{%s"properties":{"customer":{"$ref":%q}}}`, base, name)
			c := mustCompile(t, JSONSchema, schema, id, Reference{name, customer}, id)
			checkValidation(t, c, `{"customer":{"id":1}}`, "")
			checkValidation(t, c, `{"customer":{"id":""}}`, "field $.customer.id: expected integer, found a string")
		}
	}
	checkValidation(t, mustCompile(t, JSONSchema, `{"$ref":"at"}`, Reference{"at", `{"format":"date"}`}), `"today"`, "")
}

func TestJSONSchemaBoundsBacktracking(t *testing.T) {
	t.Parallel()
	c := mustCompile(t, JSONSchema, `{"not":{"pattern":"^(?!b)(a|aa)+\\1$"}}`)
	checkEncoding(t, c, `"`+strings.Repeat("a", 200)+`!"`, "payload: a pattern of the schema takes too long to match")
}

func TestJSONSchemaLoadsOnlyReferences(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a schema was fetched") }))
	defer server.Close()
	file := filepath.Join(t.TempDir(), "schema.json")
	if err := os.WriteFile(file, []byte(`{}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, target := range []string{server.URL + "/schema.json", "file://" + file} {
		_, err := Compile(JSONSchema, fmt.Sprintf(`{"$ref":%q}`, target), nil)
		if err == nil || !strings.Contains(err.Error(), "not among the schema's references") {
			t.Errorf("%s: got %v", target, err)
		}
		mustCompile(t, JSONSchema, fmt.Sprintf(`{"$schema":%q}`, target))
	}
}

// FuzzJSONSchema checks that Append accepts only what the validator accepts from encoding/json.
func FuzzJSONSchema(f *testing.F) {
	f.Add(`{"a":[1.5e2,"x",{"a":[]}],"b":null}`)
	f.Add(`{"a":[{"long name":{"c":-1}}],"c":{"d":true}}`)
	const schema = `{"type":"object","propertyNames":{"maxLength":3},"additionalProperties":{"type":"null"},
		"properties":{"a":{"uniqueItems":true,"items":{"oneOf":[{"type":"number","minimum":0},{"type":"string"},{"$ref":"#"}]}}}}`
	tree, err := jsonschema.UnmarshalJSON(strings.NewReader(schema))
	compiler := jsonschema.NewCompiler()
	if err = errors.Join(err, compiler.AddResource(rootURL, tree)); err != nil {
		f.Fatal(err)
	}
	c, library := mustCompile(f, JSONSchema, schema), compiler.MustCompile(rootURL)
	f.Fuzz(func(t *testing.T, payload string) {
		out, err := appendAfterHeader(t, c, payload)
		if err != nil {
			return
		}
		value, err := jsonschema.UnmarshalJSON(strings.NewReader(payload))
		if err == nil {
			err = library.Validate(value)
		}
		if err != nil || string(out) != payload {
			t.Fatalf("Append returned %q: %v", out, err)
		}
	})
}

func TestJSONSchemaBoundsNestedAlternatives(t *testing.T) {
	// The validator descends into both alternatives at every level.
	const alternatives = `"oneOf":[{"properties":{"op":{"const":"+"},"arg":{"$ref":"#"}}},{"properties":{"op":{"const":"-"},"arg":{"$ref":"#"}}}]`
	nest := func(depth int) string {
		return strings.Repeat(`{"op":"-","arg":`, depth) + `{"op":"+"}` + strings.Repeat("}", depth)
	}
	for _, draft := range []string{"", `"$schema":"https://json-schema.org/draft/2020-12/schema",`} {
		c := mustCompile(t, JSONSchema, "{"+draft+alternatives+"}")
		checkEncoding(t, c, nest(60), "payload: too many nested alternatives to validate")
		checkValidation(t, c, nest(5), "")
	}
}
