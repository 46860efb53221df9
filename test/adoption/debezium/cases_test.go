package debezium

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

var texts = []string{
	`{"id": 1, "amount": 10.50}`, `{"a": {"b": [1, 2.5, "x", null, true]}}`, `[]`, `[1, 2]`, `{}`, `"hello"`, `42`, `-0`, `1e400`, `true`, `null`,
	`{"a": 12345678901234567890, "b": 0.1000}`, `{"a":1,"a":2}`, ` {"a":1} `, `{"a":"\u00e9 \"q\" \\ \/ \n \u0000"}`, `{"a":"é € 😀 <>&'/"}`,
	"plain text", "", " ", "tab\tnewline\nreturn\rform\fback\bslash\\quote\"", "\x01\x1f\x7f\u0080\u009f", "\u2028\u2029\ufeff\ufffd\ue000\uffff", "😀𝄞\U0010ffff", "ä\u0301 日本語",
	strings.Repeat("long ", 3000),
}

func payloadCases() (all []parityCase) {
	for _, sqlType := range []string{"jsonb", "jsonb!", "text", "varchar!"} {
		for i, text := range texts {
			if !strings.HasSuffix(sqlType, "!") || i%5 == 0 {
				for _, c := range []string{"string", "json", "json-schema"} {
					all = append(all, parityCase{name: fmt.Sprintf("%s payload %.30q with %s", sqlType, text, c), input: row("", col("payload", sqlType, text)).with("string", c, "simple")})
				}
			}
		}
	}
	for _, bytes := range []string{"{\"a\":1}", "", "\x00\x00\x00\x00\x07\x02\xff\xfe", "a", "ab"} {
		for _, c := range []string{"json", "json-schema", "bytes", "binary", "string"} {
			p := parityCase{name: fmt.Sprintf("bytea payload %q with %s", bytes, c), input: row("", col("payload", "bytea", bytes)).with("string", c, "simple")}
			if c == "string" {
				p.deviation, p.want = "lost bytes", fmt.Sprintf("value %q", bytes)
			}
			all = append(all, p)
		}
	}
	for _, c := range []string{"bytes", "binary"} {
		all = append(all, parityCase{name: "jsonb payload with " + c, input: row("").with("string", c, "simple"), deviation: "binary converter", want: `value "{\"id\": 1, \"amount\": 10.50}"`})
	}
	for _, c := range []string{"string", "json", "json-schema"} {
		all = append(all, parityCase{name: "NULL payload with " + c, input: row("", col("payload", "jsonb", null)).with("string", c, "simple"), deviation: "null payload", want: "refused: null_payload"})
		for _, text := range []string{null, "", "  ", "null", "{}", "\t\n"} {
			for _, sqlType := range []string{"text", "bytea"} {
				if sqlType == "bytea" && c == "string" {
					continue
				}
				all = append(all, parityCase{name: fmt.Sprintf("tombstone of %s %q with %s", sqlType, text, c), input: row("route.tombstone.on.empty.payload=true", col("payload", sqlType, text)).with("string", c, "simple")})
			}
		}
	}
	return all
}

func keyCases() (all []parityCase) {
	for _, k := range []struct{ sqlType, value string }{
		{"varchar", "1"}, {"varchar!", "1"}, {"text!", ""}, {"text", "a \"b\" é 😀"}, {"integer!", "42"}, {"bigint!", "-9223372036854775808"}, {"bigint", "42"}, {"smallint!", "7"},
		{"uuid!", "406c07f3-26f0-4eea-a50c-109940064b8f"}, {"uuid", "406c07f3-26f0-4eea-a50c-109940064b8f"}, {"numeric(20,0)", "12345678901234567890"},
	} {
		for _, c := range []string{"string", "json", "json-schema"} {
			all = append(all, parityCase{name: fmt.Sprintf("key %s %q with %s", k.sqlType, k.value, c), input: row("", col("aggregateid", k.sqlType, k.value)).with(c, "string", "simple")})
		}
	}
	all = append(all,
		parityCase{name: "key of bytes with bytes", input: row("", col("aggregateid", "bytea!", "\x01\xff")).with("bytes", "string", "simple")},
		parityCase{name: "key of bytes with json", input: row("", col("aggregateid", "bytea!", "\x01\xff")).with("json", "string", "simple")},
		parityCase{name: "key of another column", input: row("table.field.event.key=type").with("json-schema", "string", "simple")},
	)
	for _, c := range []string{"string", "json", "json-schema"} {
		all = append(all, parityCase{name: "NULL key with " + c, input: row("", col("aggregateid", "varchar", null)).with(c, "string", "simple"), deviation: "null key", want: "refused: null_key"})
	}
	return all
}

var values = []struct{ sqlType, value string }{
	{"varchar", "x é \"😀\""}, {"varchar", ""}, {"varchar", null}, {"integer", "3"}, {"integer", null}, {"smallint", "-3"}, {"bigint", "9007199254740993"}, {"boolean", "t"}, {"boolean", "f"}, {"boolean", null},
	{"real", "1.5"}, {"real", "0.1"}, {"real", "1e+20"}, {"real", "3.4028235e+38"}, {"double precision", "1.5"}, {"double precision", "1"}, {"double precision", "1e+20"}, {"double precision", "123456789.25"}, {"double precision", "1234567.5"}, {"double precision", "0.0001"}, {"double precision", "0.001"},
	{"double precision", "-0"}, {"double precision", "NaN"}, {"double precision", "-Infinity"}, {"double precision", "1.7976931348623157e+308"}, {"double precision", "2.2250738585072014e-308"}, {"double precision", null},
	{"numeric(10,2)", "10.50"}, {"numeric(10,2)", "-0.01"}, {"numeric(10,2)", "0.00"}, {"numeric(10,2)", "-128.00"}, {"numeric(10,2)", "1.27"}, {"numeric(10,2)", "1.28"}, {"numeric(10,2)", "-1.28"}, {"numeric(10,2)", "-1.29"}, {"numeric(10,2)", null}, {"numeric(20,0)", "12345678901234567890"},
	{"uuid", "406c07f3-26f0-4eea-a50c-109940064b8f"}, {"jsonb", `{"t": "x"}`}, {"bytea", "\x01\x02\xff"}, {"bytea", ""}, {"bytea", null},
	{"date", "2018-06-20"}, {"date", "1969-12-31"}, {"date", null}, {"time without time zone", "15:13:16.945104"}, {"time without time zone", "00:00:00"},
	{"timestamp without time zone", "2018-06-20 15:13:16.945104"}, {"timestamp without time zone", "1969-12-31 23:59:59.999999"}, {"timestamp(3) without time zone", "2018-06-20 15:13:16.945"}, {"timestamp without time zone", null},
	{"timestamp with time zone", "2018-06-20 15:13:16.945104+00"}, {"timestamp with time zone", "2018-06-20 15:13:16+00"}, {"timestamp with time zone", null},
}

func headerCases() (all []parityCase) {
	for _, v := range values {
		for _, notNull := range []string{"", "!"} {
			if notNull != "" && v.value == null {
				continue
			}
			for _, c := range []string{"simple", "string", "json", "json-schema"} {
				q := row("table.fields.additional.placement=x:header,type:header:eventType", col("x", v.sqlType+notNull, v.value)).with("string", "string", c)
				p := parityCase{name: fmt.Sprintf("header %s %q with %s", v.sqlType+notNull, v.value, c), input: q}
				if c == "string" && v.sqlType == "bytea" && v.value != null {
					p.deviation, p.want = "lost bytes", fmt.Sprintf(" x:%q", base64.StdEncoding.EncodeToString([]byte(v.value)))
				}
				all = append(all, p)
			}
		}
	}
	for _, c := range []string{"simple", "json", "json-schema"} {
		q := row("").with("string", "string", c)
		const context = "__debezium.context."
		q.Context = [][2]string{{context + "connectorLogicalName", "srv"}, {context + "taskId", "0"}, {context + "connectorName", "postgresql"}}
		all = append(all, parityCase{name: "Debezium's context with " + c, input: q})
		q.Context = append(q.Context, [2]string{context + "runId", "8f2d9bd2-6b5f-4b3e-8f5a-0f0f0f0f0f0f"})
		all = append(all, parityCase{name: "Debezium's whole context with " + c, input: q, deviation: "run id", want: context + "taskId:"})
	}
	all = append(all,
		parityCase{name: "id placed in a header again", input: row("table.fields.additional.placement=id:header"), deviation: "two headers", want: ` id:"406c07f3-26f0-4eea-a50c-109940064b8f"`},
		parityCase{name: "duplicate header name", input: row("table.fields.additional.placement=type:header:id"), deviation: "two headers", want: `two headers "id"`},
		parityCase{name: "a missing column", input: row("table.fields.additional.placement=zz:header"), deviation: "missing column", want: `no column "zz"`},
		parityCase{name: "a missing column ignored", input: row("table.fields.additional.placement=zz:header table.field.additional.missing=ignore")},
		parityCase{name: "unknown placement", input: row("table.fields.additional.placement=type:body"), deviation: "bad placement", want: `unknown placement "body"`},
		parityCase{name: "another id", input: row("table.field.event.id=type")},
	)
	return all
}

func envelopeCases() (all []parityCase) {
	for _, v := range values {
		for _, c := range []string{"json", "json-schema"} {
			q := row("table.fields.additional.placement=type:envelope:eventType,x:envelope", col("x", v.sqlType, v.value)).with("string", c, "simple")
			all = append(all, parityCase{name: fmt.Sprintf("envelope %s %q with %s", v.sqlType, v.value, c), input: q})
		}
	}
	for _, c := range []string{"json", "json-schema"} {
		placement := "table.fields.additional.placement=type:envelope "
		all = append(all,
			parityCase{name: "envelope with a version, " + c, input: row(placement+"table.field.event.schema.version=ver", col("ver", "integer!", "3")).with("string", c, "simple")},
			parityCase{name: "version without envelope, " + c, input: row("table.field.event.schema.version=ver", col("ver", "integer!", "3")).with("string", c, "simple")},
			parityCase{name: "envelope of bytes, " + c, input: row(placement, col("payload", "bytea!", "\x00\x01")).with("string", c, "simple")},
			parityCase{name: "envelope of text, " + c, input: row(placement, col("payload", "text!", "a \"b\" 😀")).with("string", c, "simple")},
			parityCase{name: "envelope of another type, " + c, input: row(placement, col("aggregatetype", "varchar!", "Bill é \"x\"")).with("string", c, "simple")},
			parityCase{name: "envelope and tombstone, " + c, input: row(placement+"route.tombstone.on.empty.payload=true", col("payload", "jsonb", null)).with("string", c, "simple")},
			parityCase{name: "envelope and NULL, " + c, input: row(placement, col("payload", "jsonb", null)).with("string", c, "simple"), deviation: "null payload", want: "refused: null_payload"},
			parityCase{name: "envelope, header and partition, " + c, input: row("table.fields.additional.placement=type:envelope,type:header:kind,p:partition", col("p", "integer", "5")).with("json", c, "json")},
		)
	}
	return all
}

func timestampCases() (all []parityCase) {
	at := "table.field.event.timestamp=made"
	for _, v := range []struct{ sqlType, value, deviation, want string }{
		{"timestamp without time zone", "2018-06-20 15:13:16.945104", "", ""},
		{"timestamp(3) without time zone", "2018-06-20 15:13:16.945", "", ""},
		{"timestamp without time zone", "2018-06-20 15:13:16.9999", "", ""},
		{"timestamp without time zone", null, "", ""},
		{"timestamp without time zone", "1970-01-01 00:00:00", "", ""},
		{"timestamp without time zone", "1969-12-31 23:59:59.9985", "time before 1970", "at -2 "},
		{"timestamp with time zone", "2018-06-20 15:13:16.945104+00", "timestamp", "at 1529507596945 "},
		{"date", "2018-06-20", "timestamp", "at 1529452800000 "},
		{"bigint", "1529507596945", "timestamp", "at 1529507596945 "},
		{"integer", "1529507596", "timestamp", "at 1529507596000 "},
	} {
		all = append(all, parityCase{name: "timestamp " + v.sqlType + " " + v.value, input: row(at, col("made", v.sqlType, v.value)), deviation: v.deviation, want: v.want})
	}
	return all
}

func partitionCases() (all []parityCase) {
	for _, v := range []struct{ sqlType, value, deviation, want string }{
		{"integer", "3", "", ""}, {"integer", null, "", ""}, {"integer!", "0", "", ""},
		{"smallint", "3", "partition", " partition 3 "}, {"bigint", "3", "partition", " partition 3 "},
		{"integer", "-1", "negative partition", "refused: bad_partition"},
	} {
		all = append(all, parityCase{name: "partition " + v.sqlType + " " + v.value, input: row("table.fields.additional.placement=p:partition", col("p", v.sqlType, v.value)), deviation: v.deviation, want: v.want})
	}
	return all
}

func routeCases() (all []parityCase) {
	patterns := [][2]string{
		{"", ""}, {`(.*)\.(.*)`, `$1.events.$2`}, {`^x(.*)$`, `evt.$1`}, {`(?<kind>[a-z]+)-(\d+)`, `${kind}_$2`}, {`a|ab`, `X`}, {`.*?`, `X`}, {`(a)(b)?(.*)`, `$1-$2-$3`}, {`(.)(.*)`, `$11.$0`},
		{`(?i)order`, `o`}, {`(.*)`, `\$1.\\$1`}, {`\Q.\E|(\w+)`, `$1!`}, {`[^\d]+`, `none`}, {`(o|Or)(der)?.*`, `$1$2`}, {`\p{Lu}(.*)`, `u$1`}, {`()`, `empty`}, {`x*`, `y`},
	}
	for _, p := range patterns {
		for _, value := range []string{"Order", "shop.order", "x", "xOrder", "bill-7", "ab", "My Order", "Or$1der", `a\b`, "é😀"} {
			var options []string
			if p[0] != "" {
				options = []string{"route.topic.regex=" + p[0], "route.topic.replacement=" + p[1]}
			}
			all = append(all, parityCase{name: fmt.Sprintf("route %q by %v", value, p), input: row(strings.Join(options, " "), col("aggregatetype", "varchar!", value))})
		}
	}
	all = append(all,
		parityCase{name: "route by another column", input: row("route.by.field=type")},
		parityCase{name: "route by an integer", input: row("route.by.field=n", col("n", "integer!", "3")), deviation: "route type", want: `topic "outbox.event.3"`},
		parityCase{name: "route by NULL", input: row("", col("aggregatetype", "varchar", null)), deviation: "null route", want: "refused: unroutable"},
		parityCase{name: "route by an empty string", input: row("", col("aggregatetype", "varchar", "")), deviation: "empty route", want: "refused: unroutable"},
	)
	return all
}

// expansionCases covers table.expand.json.payload. outboxd publishes the payload unchanged, in the raw or connect-json format.
func expansionCases() (all []parityCase) {
	for _, text := range []string{
		`{"id": 1, "amount": 10.50}`, `{"a":1,"b":null}`, `{"a":1,"items":[]}`, `[{"a":1},{"a":2}]`, `[1,2]`, `{"n":12345678901234567890}`, `{"amount":12345678901234567.89}`,
		`{"xs":[{"a":1},{"a":"x"}]}`, `{"a":1e400}`, `{"a":1,"a":2}`, `{"xs":[{"k":{"a":1}},{"k":{"b":2}}]}`, `{"a":[1,"x"]}`,
	} {
		all = append(all, parityCase{name: "expanded " + text, input: row("table.expand.json.payload=true", col("payload", "jsonb", text)).with("string", "json", "simple"), deviation: "expanded", want: fmt.Sprintf("value %q", text)})
	}
	for _, text := range []string{`{"id":1,"s":"é","x":{"y":true}}`, `{}`, `"x"`, ``, `{"a":1`} {
		q := row("table.expand.json.payload=true table.fields.additional.placement=type:envelope", col("payload", "text", text)).with("string", "json", "simple")
		all = append(all, parityCase{name: "expanded in an envelope " + text, input: q})
	}
	for _, text := range []string{`{"id":1,"s":"é","x":{"y":true}}`, `{"z":1,"a":2}`, `{}`, `{"a":[[1],[2,3]]}`, `"hello"`, `42`, ``, `{"a":1`} {
		all = append(all, parityCase{name: "expanded identically " + text, input: row("table.expand.json.payload=true", col("payload", "text", text)).with("string", "json", "simple")})
	}
	return all
}

// inferenceCases covers table.expand.json.payload with schemas, for which outboxd infers the schema as Debezium does.
func inferenceCases() (all []parityCase) {
	const expand = "table.expand.json.payload=true "
	equal := []string{
		`{"id": 1, "amount": 10.50}`, `{}`, `{"z":1,"a":{"y":{},"b":true}}`, "{\n\t\"a\" : [ 1 , 2 ] ,\r\n\"b\" : { } }\n",
		`{"a":2147483647,"b":2147483648,"c":-2147483648,"d":-2147483649,"e":9223372036854775807,"f":-0,"g":-0.0}`,
		`{"a":1.0,"b":1e2,"c":1E-7,"d":0.001,"e":0.00099,"f":9999999.5,"g":10000000.0,"h":0.1000,"i":1.7976931348623157e308,"j":0e9}`,
		`{"s":"é € 😀 <>&'/ \u00e9\u20AC\ud83d\ude00\udc00 \"\\\/\b\f\n\r\t \u0000\u000a\u001f\u0022\u005c\u007f\u2028"}`, `{"é 😀\n\u0041":{" ":{"a.b":{}}}}`,
		`{"tags":["a","b"],"ns":[1,null,2],"big":[3000000000],"xs":[0.5,2.50],"flags":[null,true]}`,
		`{"lines":[{"sku":"a","qty":1,"tax":{"rate":0.2}},null,{"sku":"b","qty":2,"tax":{"rate":0.1}}]}`,
		`{"lines":[{"a":1,"b":"x"},{"a":2}]}`, `{"lines":[{"xs":[{"a":1},{}]},{"xs":[{"a":2},{}]}]}`, `{"lines":[{"a":null},{"a":"x"}]}`, `{"lines":[{"a":[]},{"a":[1]}]}`, `{"a":[[1],[],[2,3]]}`, `{"a":[[{"b":{"c":{"d":1}}," ":{"e":{}}}]]}`,
		// These remain strings.
		`{"":1}`, `{"a":[1,"x"]}`, `{"a":[1,2.5]}`, `{"a":[1,3000000000]}`, `{"a":[null]}`, `{"a":[[],[1]]}`, `{"a":[{},1]}`, ` {"a":1}`, `{"a":1`, `"hello"`, `42`, `null`, ``, `plain text`,
	}
	for _, text := range equal {
		all = append(all,
			parityCase{name: "inferred " + text, input: row(expand, col("payload", "jsonb", text)).with("string", "json-schema", "simple")},
			parityCase{name: "inferred in an envelope " + text, input: row(expand+"table.field.event.payload=body table.fields.additional.placement=type:envelope:eventType", col("body", "text!", text)).with("string", "json-schema", "simple")})
	}
	const int32Field = `{"type":"int32","optional":true,"field":"a"}`
	for text, want := range map[string]string{
		`{"a":1,"b":null,"c":[]}`:              `"fields":[` + int32Field + `],"optional":true,"name":"payload"},"payload":{"a":1,"b":null,"c":[]}}`,
		`{"n":12345678901234567891}`:           `"payload":{"n":12345678901234567891}}`,
		`{"n":12345678901234567.89}`:           `"payload":{"n":12345678901234567.89}}`,
		`{"n":1e400}`:                          `"payload":{"n":1e400}}`,
		`{"xs":[{"a":1},null,{}]}`:             `"payload":{"xs":[{"a":1},null,{"a":null}]}}`,
		`[{"a":1}]`:                            `"payload":[{"a":1}]}`,
		`[]`:                                   `"payload":[]}`,
		`{"xs":[{"p":1},{"p":2.5}]}`:           `"payload":{"xs":[{"p":1},{"p":2.5}]}}`,
		`{"xs":[{"k":{"a":1}},{"k":{"b":2}}]}`: `"payload":{"xs":[{"k":{"a":1,"b":null}},{"k":{"a":null,"b":2}}]}}`,
		`{"xs":[{"a":1},{"a":"x"}]}`:           `"payload":"{\"xs\":[{\"a\":1},{\"a\":\"x\"}]}"}`,
		`{"a":1,"a":2}`:                        `"payload":"{\"a\":1,\"a\":2}"}`,
		`{"a":1} x`:                            `"payload":"{\"a\":1} x"}`,
	} {
		want = strconv.Quote(want)
		all = append(all, parityCase{name: "inferred " + text, input: row(expand, col("payload", "text", text)).with("string", "json-schema", "simple"), deviation: "inferred", want: want[1:]})
	}
	return append(all,
		parityCase{name: "inferred with a version", input: row(expand+"table.fields.additional.placement=type:envelope table.field.event.schema.version=ver", col("ver", "integer!", "3")).with("string", "json-schema", "simple")},
		parityCase{name: "inferred from bytes", input: row(expand, col("payload", "bytea", `{"a":1}`)).with("string", "json-schema", "simple")},
		parityCase{name: "inferred tombstone", input: row(expand+"route.tombstone.on.empty.payload=true", col("payload", "jsonb", null)).with("string", "json-schema", "simple")},
	)
}

func otherCases() []parityCase {
	bill := row("table.fields.additional.placement=type:envelope", col("aggregatetype", "varchar!", "Bill")).with("string", "json-schema", "simple")
	bill.Again = true
	missing := row("")
	missing.Columns = slices.DeleteFunc(missing.Columns, func(c column) bool { return c.Name == "aggregateid" })
	return []parityCase{
		{name: "envelope of one type", input: row("table.fields.additional.placement=type:envelope").with("string", "json-schema", "simple")},
		{name: "envelope of another type after it", input: bill, deviation: "schema name", want: "srv.public.outbox.Bill.Value"},
		{name: "no key column", input: missing, deviation: "missing column", want: `no column "aggregateid"`},
		{name: "no payload column", input: row("table.field.event.payload=body"), deviation: "missing column", want: `no column "body"`},
	}
}
