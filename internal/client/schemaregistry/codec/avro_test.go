package codec

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"testing"
)

func mustCompile(t testing.TB, schemaType, schema string, references ...Reference) Codec {
	t.Helper()
	c, err := Compile(schemaType, schema, references)
	if err != nil {
		t.Fatalf("%s: %v", schema, err)
	}
	return c
}

// appendAfterHeader calls Append as the caller does, and checks that it keeps dst and the payload intact.
func appendAfterHeader(t testing.TB, c Codec, payload string) ([]byte, error) {
	t.Helper()
	const header = "\x00\x00\x00\x00\x07"
	input := []byte(payload)
	out, err := c.Append(append(make([]byte, 0, 32), header...), input)
	if !bytes.HasPrefix(out, []byte(header)) || err != nil && len(out) != len(header) {
		t.Fatalf("Append returned %q, %v", out, err)
	}
	if string(input) != payload {
		t.Fatalf("Append changed the payload to %q", input)
	}
	if mismatch := (*MismatchError)(nil); err != nil && !errors.As(err, &mismatch) {
		t.Fatalf("Append returned a %T", err)
	}
	return out[len(header):], err
}

// record returns a record schema. Each field is its name, a space, and the JSON after "type":.
func record(name string, fields ...string) string {
	var list []string
	for _, f := range fields {
		fieldName, rest, _ := strings.Cut(f, " ")
		list = append(list, fmt.Sprintf(`{"name":%q,"type":%s}`, fieldName, rest))
	}
	return fmt.Sprintf(`{"type":"record","name":%q,"fields":[%s]}`, name, strings.Join(list, ","))
}

func logical(base, name string) string {
	return fmt.Sprintf(`{"type":%q,"logicalType":%q}`, base, name)
}

const (
	money      = `{"type":"bytes","logicalType":"decimal","precision":6,"scale":2}`
	fixedMoney = `{"type":"fixed","name":"Money","size":4,"logicalType":"decimal","precision":9,"scale":2}`
	color      = `{"type":"enum","name":"Color","symbols":["RED","GREEN"],"default":"RED"}`
	millis     = `{"type":"long","logicalType":"timestamp-millis"}`
	pair       = `{"type":"fixed","name":"Pair","size":2}`
)

// valueCases are the values of a field v. want is the encoding in hexadecimal, or the error.
var valueCases = []struct{ schema, value, want string }{
	{`"null"`, `null`, ""},
	{`"boolean"`, `true`, "01"},
	{`"boolean"`, `1`, "field $.v: expected boolean, found a number"},
	{`"int"`, `-2147483648`, "ffffffff0f"},
	{`"int"`, `2147483648`, "field $.v: expected int, found a number that is out of range"},
	{`"int"`, `-0.0`, "00"},
	{`"int"`, `1.50e1`, "1e"},
	{`"int"`, `1.5`, "field $.v: expected int, found a number with a fraction"},
	{`"int"`, `"1"`, "field $.v: expected int, found a string"},
	{`"int","default":1`, `null`, "field $.v: expected int, found null"},
	{`"long"`, `9007199254740993`, "8280808080808020"},
	{`"long"`, `9223372036854775807`, "feffffffffffffffff01"},
	{`"long"`, `-9223372036854775808`, "ffffffffffffffffff01"},
	{`"long"`, `9223372036854775808`, "field $.v: expected long, found a number that is out of range"},
	{`"long"`, `18446744073709551617`, "field $.v: expected long, found a number that is out of range"},
	{`"long"`, `1e99999999999999999999`, "field $.v: expected long, found a number that is out of range"},
	{`"float"`, `0.1`, "cdcccc3d"},
	{`"float"`, `1e39`, "field $.v: expected float, found a number that is out of range"},
	{`"float"`, `16777217`, "field $.v: expected float, found an integer that it cannot hold exactly"},
	{`"double"`, `2`, "0000000000000040"},
	{`"double"`, `0e-999`, "0000000000000000"},
	{`"double"`, `1e-999`, "field $.v: expected double, found a number that is out of range"},
	{`"double"`, `9007199254740993`, "field $.v: expected double, found an integer that it cannot hold exactly"},
	{`"double"`, `1152921504606846976`, "000000000000b043"}, // 2^60
	{`"double"`, `1152921504606847000`, "000000000000b043"}, // the same, as JavaScript prints it
	{`"double"`, `"-Infinity"`, "000000000000f0ff"},
	{`"double"`, `"1.5"`, "field $.v: expected double, found a string"},
	{`"string"`, `"é\n\ud83d\ude00"`, "0e c3a9 0a f09f9880"},
	{`"string"`, `{}`, "field $.v: expected string, found an object"},
	{`"bytes"`, `"AP8="`, "04 00ff"},
	{`"bytes"`, `"hello"`, "field $.v: expected bytes, found a string that is not base64"},
	{pair, `"AP8="`, "00ff"},
	{pair, `"AA=="`, "field $.v: expected fixed Pair, found base64 of another size"},
	{color, `"GREEN"`, "02"},
	{color, `"BLUE"`, "field $.v: expected enum Color, found a string that is not one of its symbols"},
	{`{"type":"array","items":"int"}`, `[]`, "00"},
	{`{"type":"array","items":"int"}`, `[1, 2]`, "04 02 04 00"},
	{`{"type":"array","items":` + record("Item", `price "int"`) + `}`, `[{"price":1},{"price":[]}]`, "field $.v[1].price: expected int, found an array"},
	{`{"type":"map","values":"int"}`, `{"b":1,"\u0061":2}`, "04 0262 02 0261 04 00"},
	{`{"type":"map","values":"int"}`, `{"a":1,"secret":true}`, "field $.v.*: expected int, found a boolean"},

	{money, `12.5`, "04 04e2"},
	{money, `"-1.28"`, "02 80"},
	{money, `1.2800000`, "04 0080"},
	{money, `0`, "02 00"},
	{money, `9999.99`, "06 0f423f"},
	{money, `1e4`, "field $.v: expected decimal(6,2), found a number that is out of range"},
	{money, `0.001`, "field $.v: expected decimal(6,2), found a number with more decimal places"},
	{money, `"1,5"`, "field $.v: expected decimal(6,2), found a string that is not a number"},
	{money, `""`, "field $.v: expected decimal(6,2), found a string that is not a number"},
	{fixedMoney, `-0.01`, "ffffffff"},
	{fixedMoney, `9999999.99`, "3b9ac9ff"},
	{logical("string", "uuid"), `"00112233-4455-6677-8899-AABBCCDDEEFF"`, "48" + hex.EncodeToString([]byte("00112233-4455-6677-8899-AABBCCDDEEFF"))},
	{logical("string", "uuid"), `"00112233-4455-6677-8899-AABBCCDDEEFG"`, "field $.v: expected uuid, found a string that is not a UUID"},
	{`{"type":"fixed","name":"ID","size":16,"logicalType":"uuid"}`, `"00112233-4455-6677-8899-aabbccddeeff"`, "00112233445566778899aabbccddeeff"},
	{logical("int", "date"), `"1969-12-31"`, "01"},
	{logical("int", "date"), `3`, "06"},
	{logical("int", "date"), `"2025-02-29"`, "field $.v: expected date, found a string that is not a date such as 2006-01-02"},
	{logical("int", "time-millis"), `"00:00:00.05"`, "64"},
	{logical("int", "time-millis"), `86400000`, "field $.v: expected time-millis, found a number that is out of range"},
	{logical("long", "time-micros"), `"00:01"`, "809c9c39"},
	{logical("long", "timestamp-millis"), `"1970-01-01T02:00:00.001000+02:00"`, "02"},
	{logical("long", "timestamp-millis"), `"1969-12-31 22:59:59.999-01"`, "01"},
	{logical("long", "timestamp-millis"), `1`, "02"},
	{logical("long", "timestamp-millis"), `"1970-01-01T00:00:00.0001Z"`, "00"},
	{millis, `"1969-12-31T23:59:59.999999999Z"`, "01"},
	{logical("int", "time-millis"), `"00:00:00.0019"`, "02"},
	{`["null",` + millis + `]`, `"1970-01-01T00:00:00.0019Z"`, "02 02"},
	{`[` + millis + `,"string"]`, `"1970-01-01T00:00:00.0019Z"`, "02 32" + hex.EncodeToString([]byte("1970-01-01T00:00:00.0019Z"))},
	{millis, `1772366400.000000000`, "field $.v: expected timestamp-millis, found " + foundSeconds},
	{millis, `1772366400.123456789`, "field $.v: expected timestamp-millis, found " + foundSeconds},
	{`["null",` + millis + `]`, `1772366400.0`, "field $.v: expected timestamp-millis, found " + foundSeconds}, // from a MySQL JSON column
	{logical("long", "local-timestamp-micros"), `1.7723664E9`, "field $.v: expected local-timestamp-micros, found " + foundSeconds},
	{logical("int", "time-millis"), `60.000000000`, "field $.v: expected time-millis, found " + foundSeconds},
	{millis, `1.099511627776E12`, "808080808040"},
	{millis, `0.0`, "00"},
	{logical("long", "timestamp-micros"), `"1970-01-01T00:00:00"`, "field $.v: expected timestamp-micros, found a string that is not a time with an offset, such as 2006-01-02T15:04:05Z"},
	{logical("long", "timestamp-nanos"), `"1677-09-21T00:12:43.145224192Z"`, "ffffffffffffffffff01"},
	{logical("long", "timestamp-nanos"), `"2263-01-01T00:00:00Z"`, "field $.v: expected timestamp-nanos, found a time that is out of range"},
	{logical("long", "timestamp-nanos"), `"1970-01-01T00:00:00.0000000001Z"`, "00"},
	{logical("long", "local-timestamp-micros"), `"1970-01-01T00:00:00.000002"`, "04"},
	{logical("long", "local-timestamp-millis"), `"1970-01-01T00:00:00Z"`, "field $.v: expected local-timestamp-millis, found a string that is not a time without an offset, such as 2006-01-02T15:04:05"},
	{logical("string", "timestamp-millis"), `"x"`, "0278"}, // a misplaced logical type is ignored
	{logical("bytes", "big-decimal"), `1.20`, "06 0278 04"},
	{logical("bytes", "big-decimal"), `1e9999999999`, "field $.v: expected big-decimal, found a number that is out of range"},
	{logical("bytes", "decimal"), `"1234"`, "field $.v: expected bytes (the decimal's precision or scale is invalid), found a number in a string"},

	// Java ignores or refuses these forms, but records have been published with them.
	{`["null","long"],"logicalType":"timestamp-millis"`, `"1970-01-01T00:00:01Z"`, "02 d00f"},
	{`"bytes","logicalType":"decimal","precision":8,"scale":2`, `"1234"`, "06 01e208"},
	{`"array","items":"int"`, `[1]`, "02 02 00"},
	{`["null",{"type":"R"}]`, `{}`, "02 00"},
	{`{"type":"fixed","name":"F","size":"2"}`, `"AP8="`, "00ff"},

	{`["null","string"]`, `null`, "00"},
	{`["null","string"]`, `"a"`, "02 0261"},
	{`["null","string"]`, `{"string":"a"}`, "02 0261"},
	{`["null","string"]`, `{"string":1}`, "field $.v.string: expected string, found a number"},
	{`["null","string"]`, `{"string":"a","more":1}`, "field $.v: expected null or string, found an object"},
	{`["null","string"]`, `1`, "field $.v: expected null or string, found a number"},
	{`["null","int"]`, `1.5`, "field $.v: expected int, found a number with a fraction"},
	{`["int","long"]`, `2147483648`, "02 8080808010"},
	{`["double","long"]`, `1`, "02 02"},
	{`["long","float","double"]`, `2.0`, "04 0000000000000040"},
	{`["bytes","double","string"]`, `"NaN"`, "04 064e614e"},
	{`[` + color + `,"string"]`, `"B"`, "02 0242"},
	{`["string",{"type":"map","values":"string"}]`, `{"string":"a"}`, "02 02 0c737472696e67 0261 00"}, // plain JSON wins
	{`[{"type":"map","values":"int"},` + record("A", `a "int"`) + `]`, `{"a":1}`, "02 02"},
	{`[{"type":"map","values":"int"},` + record("A", `a "int"`) + `]`, `{"b":1}`, "00 02 0262 02 00"},
	{`[` + record("A", `a "int"`) + `,` + record("B", `b "int"`) + `]`, `{"b":1}`, "02 02"},
	{`[` + record("A", `a "int"`) + `,` + record("B", `b "int"`) + `]`, `{"b":""}`, "field $.v.b: expected int, found a string"},
	{`[` + record("A", `a "int"`, `b "int","default":3`) + `,` + record("B", `a "int"`) + `]`, `{"a":1}`, "02 02"},
	{`[` + record("B", `a "int"`) + `,` + record("A", `a "int"`, `b "int","default":3`) + `]`, `{"a":1}`, "00 02"},
	{`[` + record("x.A", `a "int"`) + `,` + record("x.B", `a "int"`) + `]`, `{"a":1}`, `field $.v: the object fits several records of the union; name one, as in {"TYPE": value}`},
	{`[` + record("x.A", `a "int"`) + `,` + record("x.B", `a "int"`) + `]`, `{"x.B":{"a":1}}`, "02 02"},
	{`[` + record("x.A", `a "int"`) + `,` + record("x.B", `a "int"`) + `]`, `{"B":{"a":1}}`, "02 02"},
	{`[` + record("x.A", `a "int"`) + `,` + record("y.A", `a "int"`) + `]`, `{"A":{"a":1}}`, "field $.v.A: the schema has no such field"},
	{`["null",` + record("A", `a "int"`) + `]`, `{"a":1,"b":null}`, "02 02"},
	{`[` + record("A", `a "int"`) + `,` + record("B", `a "int"`, `b "null"`) + `]`, `{"a":1,"b":null}`, "02 02"},
	{`[` + record("B", `a "int"`, `b "null"`) + `,` + record("A", `a "int"`) + `]`, `{"a":1,"b":null,"c":null}`, "00 02"},
	{`[` + record("A", `a "int"`, `b "null"`) + `,` + record("B", `a "int"`) + `]`, `{"a":1,"c":null}`, "02 02"},
	{`[` + record("A", `x `+record("X")) + `,` + record("B", `x `+record("Y", `b "null"`)) + `]`, `{"x":{"b":null}}`, "02"},
	{`[` + record("A") + `,{"type":"map","values":"null"}]`, `{"b":null}`, "02 02 0262 00"},
	{`[` + record("A") + `,{"type":"map","values":"int"}]`, `{"b":null}`, "00"},

	{record("A", `a "int"`, `b "int"`), `{"b":2,"\u0061":1}`, "02 04"},
	{record("A", `a "int"`, `b "int"`), `{"a":1}`, "field $.v.b: expected int, found no such member"},
	{record("A", `a "int"`), `{"a":1,"extra":0}`, "field $.v.extra: the schema has no such field"},
	{record("A", `a "int"`), `{"extra":null,"a":1}`, "02"},
	{record("A", `a "int"`), `{"a":1,"extra":{"b":null}}`, "field $.v.extra: the schema has no such field"},
	{record("A", `a "int"`), `{"a":1,"ann@example.com":1}`, "field $.v.*: the schema has no such field"},
	{record("A", `a "int"`), `{"` + strings.Repeat("x", 65) + `":1}`, "field $.v.*: the schema has no such field"},
	{record("A", `a "int","aliases":["old"]`), `{"old":1}`, "02"},
	{record("A", `a "int","aliases":["old"]`), `{"a":1,"old":1}`, "field $.v.old: the field is also present under another of its names"},
	{record("list.Node", `next ["null","Node"]`), `{"next":{"next":{}}}`, "02 02 00"},
}

func checkEncoding(t *testing.T, c Codec, payload, want string) {
	t.Helper()
	out, err := appendAfterHeader(t, c, payload)
	got := hex.EncodeToString(out)
	if err != nil {
		got = err.Error()
	} else {
		want = strings.ReplaceAll(want, " ", "")
	}
	if got != want {
		t.Errorf("%.200s:\n got %s\nwant %s", payload, got, want)
	}
}

func TestAvroValues(t *testing.T) {
	for _, c := range valueCases {
		checkEncoding(t, mustCompile(t, Avro, record("R", "v "+c.schema)), `{"v": `+c.value+`}`, c.want)
	}
}

func TestAvroOmittedFields(t *testing.T) {
	for schema, want := range map[string]string{
		`"long","default":9007199254740993`:                     "8280808080808020",
		`"double","default":2`:                                  "0000000000000040",
		`"float","default":0.1`:                                 "cdcccc3d",
		`"boolean","default":true`:                              "01",
		`"bytes","default":"\u00ff"`:                            "02 ff",
		pair + `,"default":"ab"`:                                "6162",
		money + `,"default":"\u0001"`:                           "02 01",
		color + `,"default":"GREEN"`:                            "02",
		logical("long", "timestamp-millis") + `,"default":1`:    "02",
		`["null","int"],"default":null`:                         "00",
		`["int","null"],"default":1`:                            "00 02",
		`["null","int"],"default":1`:                            "02 02",
		`["int","null"]`:                                        "02",
		`["int","null"],"default":"invalid"`:                    "02",
		`"string","default":null`:                               "field $.v: expected string, found no such member",
		`"int","default":1.5`:                                   "field $.v: expected int, found no such member",
		`"R","default":{}`:                                      "field $.v: expected record R, found no such member",
		`{"type":"array","items":"int"},"default":[1]`:          "02 02 00",
		`{"type":"map","values":"int"},"default":{"b":1,"a":2}`: "04 0261 04 0262 02 00",

		record("A", `default "int"`, `b "int","default":2`) + `,"default":{"default":1}`: "02 04",
	} {
		t.Run(schema, func(t *testing.T) { checkEncoding(t, mustCompile(t, Avro, record("R", "v "+schema)), `{}`, want) })
	}
}

// These are the shapes that Kafka Connect's AvroConverter registers for an outbox payload.
func TestAvroTopLevelSchemas(t *testing.T) {
	const text = `{"type":"string","connect.version":1,"connect.name":"io.debezium.data.Json"}`
	const expanded = `["null",{"type":"record","name":"payload","namespace":"my-server.order","connect.name":"payload","fields":[
		{"name":"id","type":["null","int"],"default":null},
		{"name":"lines","type":["null",{"type":"array","items":["null",{"type":"record","name":"lines","namespace":"payload","fields":[
			{"name":"price","type":["null","double"],"default":null}]}]}],"default":null}]}]`
	for _, c := range []struct{ schema, payload, want string }{
		{`"string"`, `{ }`, "06 7b207d"},
		{`"string"`, `"a"`, "06 226122"},
		{`"string"`, ``, "00"},
		{`"string"`, "\xff", "payload: expected string, found bytes that are not UTF-8"},
		{text, `{}`, "04 7b7d"},
		{`["null",` + text + `]`, `null`, "02 08 6e756c6c"},
		{`["string","null"]`, `x`, "00 02 78"},
		{`"bytes"`, "\xff\x00", "ff00"},
		{`["null","bytes"]`, "\xff", "02 02 ff"},
		{money, `1.28`, "0080"},
		{`"long"`, ` 1 `, "02"},
		{expanded, `{"lines":[{"price":2}],"id":1}`, "02 0202 02 02 02 02 0000000000000040 00"},
		{expanded, `null`, "00"},
		{expanded, `{"lines":[{"price":"2"}]}`, "field $.lines[0].price: expected double, found a string"},
	} {
		checkEncoding(t, mustCompile(t, "", c.schema), c.payload, c.want)
	}
}

func TestAvroReferences(t *testing.T) {
	id := Reference{"shop.ID", record("shop.ID", `n "int","default":1`)}
	line := Reference{"shop.Line", record("shop.Line", `id "ID"`)}
	c := mustCompile(t, Avro, record("other.Order", `id "shop.ID"`, `line "shop.Line"`, `inner `+record("ID", `b "boolean"`), `again "ID"`), id, line, id)
	checkEncoding(t, c, `{"id":{},"line":{"id":{"n":2}},"inner":{"b":true},"again":{"b":false}}`, "02 04 01 00")
	checkEncoding(t, mustCompile(t, Avro, `["shop.Line","shop.ID"]`, id, line), `{"n":3}`, "02 06")
	checkEncoding(t, mustCompile(t, Avro, `"shop.Line"`, id, line), `{"id":{}}`, "02")
}

func TestCompileErrors(t *testing.T) {
	for _, c := range []struct{ schemaType, schema, want string }{
		{"PROTOBUF", `syntax = "proto3";`, `the schema type "PROTOBUF" is not supported`},
		{Avro, `{`, "invalid Avro schema"},
		{Avro, record("R", `v "shop.Missing"`), "shop.Missing"},
		{Avro, record("R", `v `+record("R")), `"R" has two different definitions`},
		{JSONSchema, `{`, "invalid JSON Schema"},
		{JSONSchema, `{"type":"text"}`, "invalid JSON Schema"},
	} {
		if _, err := Compile(c.schemaType, c.schema, nil); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.schema, err, c.want)
		}
	}
}

func TestMalformedPayloads(t *testing.T) {
	for _, c := range []Codec{mustCompile(t, Avro, record("R", `v "string"`)), mustCompile(t, JSONSchema, `true`)} {
		for payload, want := range map[string]string{
			``:                              "payload: not valid JSON: it is empty",
			`secret`:                        "payload: not valid JSON at byte 0",
			`{"v":"a"`:                      "payload: not valid JSON at byte 8",
			`{"v":"a"} 1`:                   "payload: not valid JSON: more text follows the value that ends at byte 9",
			"{\"v\":\"\xff\"}":              "payload: not valid JSON at byte 6",
			`{"v":"\ud83d is half a pair"}`: "payload: not valid JSON at byte 6",
			`{"v":"a","v":"b"}`:             "payload: an object has a duplicate member name at byte 9",
			strings.Repeat("[", 1<<20):      "payload: nested more than 1000 levels deep",
		} {
			checkEncoding(t, c, payload, want)
		}
	}
}

func TestAvroBoundsNestedUnions(t *testing.T) {
	// Every level has two branches that differ only after their contents.
	b := record("B", `next ["null","A","B"]`, `tag "string"`)
	c := mustCompile(t, Avro, record("A", `next ["null","A",`+b+`]`, `tag "int"`))
	nest := func(open, end string, depth int) string {
		return strings.Repeat(open, depth) + "null" + strings.Repeat(end, depth)
	}
	checkEncoding(t, c, nest(`{"next":`, `,"tag":0}`, 5), "02020202 00 0000000000")
	checkEncoding(t, c, nest(`{"next":`, `,"tag":0}`, 200), `payload: too many union branches to try; name each branch, as in {"TYPE": value}`)
	checkEncoding(t, c, `{"tag":0,"next":`+nest(`{"A":{"next":`, `,"tag":0}}`, 200)+`}`, strings.Repeat("02", 200)+strings.Repeat("00", 202))
}

func TestMismatchPathIsBounded(t *testing.T) {
	c := mustCompile(t, Avro, record("N", `n ["null","N"]`))
	checkEncoding(t, c, strings.Repeat(`{"n":`, 900)+"1"+strings.Repeat("}", 900),
		"field $.n.n.n.n.n.n.n.n.….n.n.n.n.n.n.n: expected null or record N, found a number")
}
