package transform

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/outboxd/outboxd/source"
)

// wide returns an outbox table with a column of each kind.
func wide(payload string) *source.Table {
	t := newTable("shop", "my outbox", "id uuid", "aggregate_type text", "aggregate_id text", "event_type text", "payload "+payload,
		"n integer", "doc json", "raw bytea", "note text", "created_at timestamp")
	t.Columns = append(t.Columns, source.Column{Name: "flag", Type: "boolean", Kind: source.Boolean})
	return t
}

func wideRow(payload string, value any) source.Row {
	return newRow(wide(payload), "7", "order", "k \"1\"", "created", value, "42", `{"a": 1}`, []byte{1, 0xff}, "say \"hé\"", "2026-11-30 12:34:56.5", "t")
}

var formatPlacement = []Placement{
	{"n", PlaceEnvelope, ""}, {"doc", PlaceEnvelope, "d"}, {"raw", PlaceEnvelope, ""}, {"note", PlaceEnvelope, ""}, {"flag", PlaceEnvelope, ""},
}

func TestFormats(t *testing.T) {
	t.Parallel()
	const jsonText = `{"x": 1.50}`
	const placed = `,"n":42,"d":{"a": 1},"raw":"Af8=","note":"say \"hé\"","flag":true`
	const attributes = `,"n":42,"d":"{\"a\": 1}","raw":"Af8=","note":"say \"hé\"","flag":true`
	ce := func(content string) string {
		return `ce_specversion=1.0 ce_id=7 ce_source=/orders/shop.my%20outbox ce_type=created ce_subject=k "1" ce_time=2026-11-30T12:34:56.500000Z ce_partitionkey=k "1" content-type=` + content
	}
	structured := func(data string) string {
		return `{"specversion":"1.0","source":"/orders/shop.my%20outbox","id":"7","type":"created","time":"2026-11-30T12:34:56.500000Z"` + attributes + `,"subject":"k \"1\"","partitionkey":"k \"1\"",` + data + `}`
	}
	envelope := func(payload string) string {
		return `{"id":"7","aggregateType":"order","aggregateId":"k \"1\"","type":"created","occurredAt":"2026-11-30T12:34:56.500000Z","payload":` + payload + placed + `}`
	}
	const structuredHeader = "content-type=application/cloudevents+json; charset=UTF-8"
	for _, c := range []struct {
		name    string
		format  Format
		expand  bool
		column  string
		payload any
		value   string // "-": tombstone
		headers string
	}{
		{"raw", FormatRaw, false, "jsonb", jsonText, jsonText, ""},
		{"envelope of JSON", FormatEnvelope, false, "jsonb", jsonText, envelope(jsonText), ""},
		{"envelope of text", FormatEnvelope, false, "text", jsonText, envelope(`"{\"x\": 1.50}"`), ""},
		{"envelope of text expanded", FormatEnvelope, true, "text", jsonText, envelope(jsonText), ""},
		{"envelope of text that is not JSON", FormatEnvelope, true, "text", "{x", envelope(`"{x"`), ""},
		{"envelope of bytes", FormatEnvelope, false, "bytea", []byte{0, 1}, envelope(`"AAE=","payloadEncoding":"base64"`), ""},
		{"envelope of a tombstone", FormatEnvelope, false, "jsonb", nil, "-", ""},
		{"binary mode of JSON", FormatCloudEvents, false, "jsonb", jsonText, jsonText, ce("application/json")},
		{"binary mode of text", FormatCloudEvents, false, "text", "hé", "hé", ce("text/plain")},
		{"binary mode of text that is JSON", FormatCloudEvents, true, "text", jsonText, jsonText, ce("application/json")},
		{"binary mode of bytes", FormatCloudEvents, false, "bytea", []byte{0, 1}, "\x00\x01", ce("application/octet-stream")},
		{"binary mode of a tombstone", FormatCloudEvents, false, "jsonb", nil, "-", strings.TrimSuffix(ce(""), " content-type=")},
		{"structured mode of a tombstone", FormatCloudEventsJSON, false, "jsonb", nil, "-", strings.TrimSuffix(ce(""), " content-type=")},
		{"structured mode of JSON", FormatCloudEventsJSON, false, "jsonb", jsonText, structured(`"datacontenttype":"application/json","data":` + jsonText), structuredHeader},
		{"structured mode of text", FormatCloudEventsJSON, false, "text", "a\nb", structured(`"datacontenttype":"text/plain","data":"a\nb"`), structuredHeader},
		{"structured mode of bytes", FormatCloudEventsJSON, false, "bytea", []byte{0, 1}, structured(`"datacontenttype":"application/octet-stream","data_base64":"AAE="`), structuredHeader},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			cfg := Config{Headers: []Header{{Name: None}}, PayloadFormat: c.format, ExpandJSON: c.expand, TombstoneOnEmpty: true, Name: "orders", Columns: Columns{Timestamp: "created_at"}}
			if c.format.hasEnvelope() {
				cfg.Placement = formatPlacement
			}
			got, err := newRouter(t, cfg).Route([]source.Row{wideRow(c.column, c.payload)}, nil)
			if err != nil {
				t.Fatal(describe(err))
			}
			if value := string(got[0].Value); value != c.value && !(c.value == "-" && got[0].Value == nil) {
				t.Errorf("value %s\nwant  %s", value, c.value)
			}
			if headersOf(got[0]) != c.headers {
				t.Errorf("headers %s\nwant    %s", headersOf(got[0]), c.headers)
			}
			if c.format.hasEnvelope() && got[0].Value != nil && !json.Valid(got[0].Value) {
				t.Error("the value is not valid JSON")
			}
		})
	}
}

// A missing value is null in an envelope and omitted from a CloudEvent.
func TestFormatsWithoutValues(t *testing.T) {
	t.Parallel()
	table := newTable("public", "bills", "id bytea", "order_id text", "type text", "payload text", "price numeric")
	table.Columns[4].Kind = source.Number
	row := newRow(table, []byte{0xff}, nil, nil, "x", "NaN")
	row.Tx = &source.Tx{ID: "0/10"}
	cfg := Config{Columns: Columns{AggregateID: "order_id"}, Headers: []Header{{Name: None}}, NullKey: NullKeyNull, Name: "b"}
	for format, want := range map[Format]string{
		FormatEnvelope:        `{"id":"/w==","aggregateId":null,"type":null,"occurredAt":"0001-01-01T00:00:00.000000Z","payload":"x","price":"NaN"} `,
		FormatCloudEventsJSON: `{"specversion":"1.0","source":"/b/public.bills","id":"/w==","type":"bills","time":"0001-01-01T00:00:00.000000Z","price":"NaN","datacontenttype":"text/plain","data":"x"} content-type=application/cloudevents+json; charset=UTF-8`,
		FormatCloudEvents:     "x ce_specversion=1.0 ce_id=/w== ce_source=/b/public.bills ce_type=bills ce_time=0001-01-01T00:00:00.000000Z content-type=text/plain",
	} {
		c := cfg
		if c.PayloadFormat = format; format.hasEnvelope() {
			c.Placement = []Placement{{"price", PlaceEnvelope, ""}}
		}
		got, err := newRouter(t, c).Route([]source.Row{row}, nil)
		if err != nil {
			t.Errorf("%s: %s", format, describe(err))
		} else if s := string(got[0].Value) + " " + headersOf(got[0]); s != want {
			t.Errorf("%s:\n%s\nwant\n%s", format, s, want)
		}
	}
}

// CloudEvents forbids an empty subject or partition key.
func TestCloudEventOmitsEmptyKey(t *testing.T) {
	t.Parallel()
	row := newRow(outbox(), "7", "order", "", "created", "{}")
	row.Tx = &source.Tx{}
	for _, format := range []Format{FormatCloudEvents, FormatCloudEventsJSON} {
		got, err := newRouter(t, Config{Headers: []Header{{Name: None}}, PayloadFormat: format}).Route([]source.Row{row}, nil)
		if err != nil {
			t.Fatal(describe(err))
		}
		if all := string(got[0].Value) + headersOf(got[0]); strings.Contains(all, "subject") || strings.Contains(all, "partitionkey") || string(got[0].Key) != "" || got[0].Key == nil {
			t.Errorf("%s: key %q, %s", format, got[0].Key, all)
		}
	}
}

// An event ID that replaces a NULL key is encoded by the ID column's type, not the key column's.
func TestCloudEventKeyedByID(t *testing.T) {
	t.Parallel()
	row := newRow(newTable("shop", "outbox", "id bytea", "aggregate_id text", "payload text"), []byte{0xff, 1}, nil, "x")
	row.Tx = &source.Tx{}
	cfg := Config{NullKey: NullKeyID, Topic: "t", Headers: []Header{{Name: None}}}
	for _, cfg.PayloadFormat = range []Format{FormatCloudEvents, FormatCloudEventsJSON} {
		got, err := newRouter(t, cfg).Route([]source.Row{row}, nil)
		if err != nil {
			t.Fatal(describe(err))
		}
		if all := headersOf(got[0]) + string(got[0].Value); !strings.Contains(all, "ce_partitionkey=/wE=") && !strings.Contains(all, `"partitionkey":"/wE="`) {
			t.Errorf("%s: %s", cfg.PayloadFormat, all)
		}
	}
}

// A key taken from the payload is also the CloudEvents subject.
func TestFormatsWithKeyFromPayload(t *testing.T) {
	t.Parallel()
	cfg := Config{Columns: Columns{AggregateID: "payload:$.k"}, Headers: []Header{{Name: None}}, PayloadFormat: FormatCloudEvents, Name: "b", KeyFormat: FormatConnectJSONSchema}
	row := newRow(outbox(), "7", "order", "other", "created", `{"k":"a"}`)
	row.Tx = &source.Tx{}
	got, err := newRouter(t, cfg).Route([]source.Row{row}, nil)
	if err != nil || !strings.Contains(headersOf(got[0]), "ce_subject=a ce_time") || !strings.Contains(headersOf(got[0]), "ce_partitionkey=a ") {
		t.Errorf("%s %s", describe(err), headersOf(got[0]))
	}
	if want := `{"schema":{"type":"string","optional":false},"payload":"a"}`; string(got[0].Key) != want {
		t.Errorf("key %s, want %s", got[0].Key, want)
	}
	cfg.PayloadFormat = FormatEnvelope
	got, err = newRouter(t, cfg).Route([]source.Row{row}, nil)
	if err != nil || !strings.Contains(string(got[0].Value), `"aggregateId":"a"`) {
		t.Errorf("%s %s", describe(err), got[0].Value)
	}
}

// Confluent's wire format needs no special handling.
func TestBinaryPayloadIsUnchanged(t *testing.T) {
	t.Parallel()
	avro := []byte{0, 0, 0, 0, 42, 2, 'a', 0xff, 0xfe}
	for _, format := range []Format{FormatRaw, FormatCloudEvents} {
		got, err := newRouter(t, Config{PayloadFormat: format}).Route([]source.Row{wideRow("bytea", avro)}, nil)
		if err != nil || string(got[0].Value) != string(avro) {
			t.Errorf("%s: %v, %v", format, got, err)
		}
	}
}

func TestFormatsRejectUnsupportedValues(t *testing.T) {
	t.Parallel()
	table := newTable("public", "outbox", "id bigint", "aggregate_id text", "payload jsonb", "price numeric", "list text[]")
	for _, c := range []struct {
		cfg  Config
		want string
	}{
		{Config{PayloadFormat: FormatConnectJSON, Placement: []Placement{{"price", PlaceEnvelope, ""}}}, `column "price" of table public.outbox is numeric, which has no supported`},
		{Config{PayloadFormat: FormatConnectJSONSchema, Placement: []Placement{{"list", PlaceEnvelope, ""}}}, `column "list" of table public.outbox is text[], which has no supported`},
		{Config{HeaderFormat: FormatConnectJSONSchema, Placement: []Placement{{"list", PlaceHeader, ""}}}, `column "list"`},
		{Config{KeyFormat: FormatConnectJSON, Columns: Columns{AggregateID: "price"}}, `column "price"`},
		{Config{Columns: Columns{SchemaVersion: "list"}}, "OUTBOXD_COLUMN_SCHEMA_VERSION"},
	} {
		r, err := New(c.cfg)
		if err == nil {
			_, err = r.Describe(table)
		}
		if !strings.Contains(describe(err), c.want) {
			t.Errorf("%+v: %s, want %q", c.cfg, describe(err), c.want)
		}
	}
	compiled := newTable("public", "outbox", "id bigint", "aggregate_id text", "payload jsonb", "created_at timestamp")
	for _, cfg := range []Config{
		{PayloadFormat: FormatConnectJSON, Placement: []Placement{{"created_at", PlaceEnvelope, ""}}},
		{HeaderFormat: FormatConnect, Placement: []Placement{{"created_at", PlaceHeader, ""}}},
		{KeyFormat: FormatConnectJSON, Columns: Columns{AggregateID: "created_at"}},
	} {
		_, err := newRouter(t, cfg).Route([]source.Row{newRow(compiled, "7", "k", "{}", "infinity")}, nil)
		if !strings.Contains(describe(err), ReasonBadValue) || !strings.Contains(describe(err), `"created_at"`) || strings.Contains(describe(err), "infinity") {
			t.Errorf("%+v: %s", cfg, describe(err))
		}
	}
}

// Small decimals, the common case, do not allocate and match the big.Int encoding.
func TestDecimals(t *testing.T) {
	for _, text := range []string{"0", "0.00", "-0.01", "1.27", "1.28", "-1.28", "-1.29", "10.5", "-327.68", "327.68", "9999999999999999.99", "-9999999999999999.99", "12345678901234567890.12", "-99999999999999999999.99", "0000000000000000000001.00"} {
		small, ok := appendUnscaled(nil, []byte(text), 2)
		large, known := appendUnscaledBig(nil, []byte(text), 2)
		if !ok || !known || string(small) != string(large) {
			t.Errorf("%s: %x %t, want %x", text, small, ok, large)
		}
	}
	for _, text := range []string{"NaN", "1.234", "1.2.3", "1e5", "Infinity"} {
		if got, ok := appendUnscaled(nil, []byte(text), 2); ok {
			t.Errorf("%q was accepted as %x", text, got)
		}
	}
	typ := connectType{encoding: asDecimal, scale: 2}
	b, price := make([]byte, 0, 64), source.Value{State: source.Present, Data: []byte("-12345678.90")}
	if n := testing.AllocsPerRun(100, func() { _, _ = typ.appendJSON(b, &price) }); n > 0 {
		t.Errorf("%.0f allocations", n)
	}
}

func TestConnectTypesOfMySQL(t *testing.T) {
	t.Parallel()
	for typ, want := range map[string]string{
		"tinyint": `{"type":"int16","optional":true} 1`, "smallint unsigned": `{"type":"int32","optional":true} 1`, "int unsigned": `{"type":"int64","optional":true} 1`,
		"mediumint": `{"type":"int32","optional":true} 1`, "bigint unsigned": `{"type":"int64","optional":true} 1`, "year": `{"type":"int32","optional":true,"name":"io.debezium.time.Year","version":1} 1`,
		"decimal(4,1)": `{"type":"bytes","optional":true,"name":"org.apache.kafka.connect.data.Decimal","version":1,"parameters":{"scale":"1","connect.decimal.precision":"4"}} "Cg=="`,
	} {
		c, ok := connectTypeOf(&source.Column{Name: "x", Type: typ, Kind: source.Number}, true)
		b, good := c.appendJSON(nil, &source.Value{State: source.Present, Data: []byte("1")})
		if got := c.schema(true, "") + " " + string(b); !ok || !good || got != want {
			t.Errorf("%s: %s, want %s", typ, got, want)
		}
	}
	for typ, want := range map[string]string{
		"datetime": "io.debezium.time.Timestamp 1780149296000", "datetime(6)": "io.debezium.time.MicroTimestamp 1780149296000000", "timestamp(3)": `io.debezium.time.ZonedTimestamp "2026-05-30T13:54:56.000Z"`,
		"timestamp": `io.debezium.time.ZonedTimestamp "2026-05-30T13:54:56Z"`, "date": "io.debezium.time.Date 20603",
	} {
		c, _ := connectTypeOf(&source.Column{Name: "x", Type: typ, Kind: source.Time}, true)
		b, _ := c.appendJSON(nil, &source.Value{State: source.Present, Data: []byte("2026-05-30 13:54:56")})
		if got := c.name + " " + string(b); got != want {
			t.Errorf("%s: %s, want %s", typ, got, want)
		}
	}
}

// FuzzString compares with encoding/json.
func FuzzString(f *testing.F) {
	for _, s := range []string{"", "a\"\\\n\x01\x7f", "é😀\u2028", "\xff\xc0"} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, pairs := range []bool{false, true} {
			var got string
			b := appendString(nil, text, pairs)
			if err := json.Unmarshal(b, &got); err != nil || !utf8.Valid(b) {
				t.Fatalf("%q: %s: %v", text, b, err)
			}
			if want := strings.ToValidUTF8(string(text), "\uFFFD"); utf8.Valid(text) && got != want {
				t.Fatalf("%q: %s decodes to %q", text, b, got)
			}
		}
	})
}
