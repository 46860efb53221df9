package transform

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

const (
	binaryUUID = "\x01\x23\x45\x67\x89\xab\xcd\xef\x01\x23\x45\x67\x89\xab\xcd\xef"
	textUUID   = "01234567-89ab-cdef-0123-456789abcdef"
)

// summarize returns the record for one row as topic, key, value and headers.
func summarize(t *testing.T, cfg Config, row source.Row) string {
	t.Helper()
	messages, err := newRouter(t, cfg).Route([]source.Row{row}, nil)
	if err != nil {
		return describe(err)
	}
	m := messages[0]
	s := fmt.Sprintf("%s %s %s", m.Topic, m.Key, m.Value)
	for _, h := range m.Headers {
		s += fmt.Sprintf(" %s=%s", h.Name, h.Value)
	}
	return s
}

func TestEveryRoleCanBeAField(t *testing.T) {
	t.Parallel()
	table := newTable("public", "o", "id bytea", "Body text", "meta_data jsonb")
	row := newRow(table, binaryUUID, `{"data":{"order":7},"wrapped":"eyJvcmRlciI6OH0=","h":{"a":"b"}}`,
		`{"id":"e-1","kind":"App\\Models\\Order","type":"Placed","key":"k-1","to":"orders"}`)
	for name, c := range map[string]struct {
		cfg  Config
		want string
	}{
		"members": {Config{Topic: "{column:meta_data:$.to}", Columns: Columns{
			ID: "meta_data:$.id", AggregateID: "meta_data:$.key", EventType: "meta_data:$.type", Payload: "Body:$.data", Headers: "Body:$.h"}},
			`orders k-1 {"order":7} id=e-1 eventType=Placed a=b`},
		"decoders": {Config{Columns: Columns{ID: "id|uuid", AggregateID: "$.order", AggregateType: "meta_data:$.kind|classname", Payload: "Body:$.wrapped|base64"}},
			`outbox.event.Order 8 {"order":8} id=` + textUUID + ` aggregateType=Order`},
		"payload alias and loose names": {Config{Route: Route{By: "metaData:$.to"}, Columns: Columns{ID: "ID|uuid", AggregateID: "payload:$.data.order", Payload: "body:$.h"}},
			`outbox.event.orders 7 {"a":"b"} id=` + textUUID},
		"path after a decoder": {Config{Headers: []Header{{Name: None}}, Columns: Columns{AggregateID: "Body:$.wrapped|base64|$.order", Payload: "meta_data:$.type"}},
			`outbox.event.o 8 Placed`},
		"tobase64 encodes only bytes": {Config{Headers: []Header{{Name: None}}, Columns: Columns{AggregateID: "meta_data:$.key|tobase64", Payload: "id|tobase64"}},
			`outbox.event.o k-1 ASNFZ4mrze8BI0VniavN7w==`},
		"placement": {Config{PayloadFormat: FormatConnectJSON, Headers: []Header{{Name: None}}, Columns: Columns{AggregateID: "id|uuid", Payload: "meta_data:$.type"},
			Placement: []Placement{{Column: "Body:$.h|json", Place: PlaceEnvelope}, {Column: "meta_data:$.to", Place: PlaceHeader}}},
			`outbox.event.o ` + textUUID + ` {"payload":"Placed","h":{"a":"b"}} to=orders`},
		"envelope": {Config{PayloadFormat: FormatEnvelope, Headers: []Header{{Name: None}}, Columns: Columns{ID: "id|uuid", AggregateID: "$.order", Payload: "Body:$.data"}},
			`outbox.event.o 7 {"id":"` + textUUID + `","aggregateId":"7","occurredAt":"2023-11-14T22:13:20.000000Z","payload":{"order":7}}`},
	} {
		if got := summarize(t, c.cfg, row); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", name, got, c.want)
		}
	}
}

func TestFieldWithoutValueRejectsRowAndKeepsItsAggregate(t *testing.T) {
	t.Parallel()
	const secret = "s3cret!"
	table := newTable("public", "o", "id bigint", "aggregate_id text", "payload text", "other bytea")
	for _, c := range []struct {
		columns      Columns
		other        any
		reason, text string
	}{
		{Columns{Payload: "other|base64"}, secret, ReasonBadValue, "other|base64 is not valid base64"},
		{Columns{ID: "other|uuid", RowID: "id"}, secret, ReasonBadValue, "other|uuid is not a UUID"},
		{Columns{EventType: "other:$.t"}, secret, ReasonBadValue, "not valid JSON"},
		{Columns{Payload: "other|json"}, secret, ReasonBadValue, "not valid JSON"},
		{Columns{Timestamp: "other:$.at"}, `{"at":"` + secret + `"}`, ReasonBadTimestamp, `"other:$.at" holds a value`},
		{Columns{ID: "other:$.id"}, `{}`, ReasonBadValue, "other:$.id is missing"},
		{Columns{ID: "other:$.id"}, `{"id":{}}`, ReasonBadValue, "other:$.id is an object"},
		{Columns{Payload: "other:$.data"}, `{}`, ReasonNullPayload, `"other:$.data" is missing or null`},
		{Columns{Payload: "other:$.data"}, struct{}{}, ReasonAbsentValue, `"other" is missing from the log`},
	} {
		_, err := newRouter(t, Config{Columns: c.columns}).Route([]source.Row{newRow(table, "1", "a", "{}", c.other)}, nil)
		refusal, ok := errors.AsType[*sink.Refusal](err)
		if !ok || refusal.Reason != c.reason || !strings.Contains(refusal.Detail, c.text) || strings.Contains(describe(err), secret) {
			t.Errorf("%+v: %s", c.columns, describe(err))
		} else if m := refusal.Message; string(m.ID) != "1" || string(m.Key) != "a" || m.Topic != "outbox.event.o" {
			t.Errorf("%+v: the rejection has %+v", c.columns, m)
		}
	}
}

func TestRowIDIsAStoredValue(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		first       string
		columns     Columns
		rowID, want string
	}{
		{"id bytea", Columns{ID: "id|uuid"}, "id", binaryUUID},
		{"Id bytea", Columns{ID: "$.id"}, "Id", binaryUUID},
		{"seq bytea", Columns{ID: "$.id", RowID: "seq"}, "seq", binaryUUID},
		{"seq bytea", Columns{ID: "$.id"}, "", "e-1"},
	} {
		table := newTable("public", "o", c.first, "payload jsonb")
		r := newRouter(t, Config{Columns: c.columns})
		mapping, _ := r.Describe(table)
		messages, err := r.Route([]source.Row{newRow(table, binaryUUID, `{"id":"e-1"}`)}, nil)
		if err != nil || mapping.RowID != c.rowID || string(messages[0].ID) != c.want {
			t.Errorf("%+v: %+v, %+v, %v", c.columns, mapping, messages, err)
		}
	}
}

func TestUsedColumnsIncludeThoseOfFields(t *testing.T) {
	t.Parallel()
	table := newTable("public", "o", "id bigint", "a jsonb", "b jsonb", "c jsonb", "published_at timestamp")
	got, err := newRouter(t, Config{Headers: []Header{{Name: None}}, Columns: Columns{Payload: "a:$.x", AggregateID: "b:$.x", EventType: "c:$.x"}}).UsedColumns(table)
	if err != nil || !slices.Equal(got, []string{"id", "a", "b", "c"}) {
		t.Error(got, err)
	}
}

func TestInvalidFieldIsReportedWithItsVariable(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"payload|hex":  `unknown decoder "hex"`,
		"payload:$[0]": "unsupported selector",
		"nope:$.a":     `no column "nope"`,
		"id:$.a":       "its type is bigint",
		"|uuid":        "does not begin with a column",
	} {
		_, err := newRouter(t, Config{Columns: Columns{EventType: text}}).Describe(outbox())
		if got := describe(err); !strings.Contains(got, want) || !strings.Contains(got, "OUTBOXD_COLUMN_EVENT_TYPE") {
			t.Errorf("%s: %s", text, got)
		}
	}
}

func TestColumnNamedLikeAFieldIsThatColumn(t *testing.T) {
	t.Parallel()
	table := newTable("public", "o", "id bigint", "a|uuid text", "a text", "none text", "payload text")
	got := summarize(t, Config{Columns: Columns{AggregateID: "a|uuid", EventType: None}, Placement: []Placement{{Column: "a|uuid", Place: PlaceHeader}}},
		newRow(table, "1", "k", "x", "t", "v"))
	if got != "outbox.event.o k v id=1 eventType=t a|uuid=k" {
		t.Error(got)
	}
}

func TestCamelCaseNamesAreUsedOnlyWhereRecordsCannotChange(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		id, eventType, want string
		warns               bool
	}{
		{"EventId", "", "outbox.event.o a v id=1 eventType=Placed", false},
		{"id", "", "outbox.event.o a v id=1", true},
		{"id", "eventType", "outbox.event.o a v id=1 eventType=Placed", false},
		{"id", None, "outbox.event.o a v id=1", false},
	} {
		table := newTable("public", "o", c.id+" bigint", "aggregateId text", "eventType text", "payload text")
		cfg := Config{Columns: Columns{EventType: c.eventType}}
		m, _ := newRouter(t, cfg).Describe(table)
		if got := summarize(t, cfg, newRow(table, "1", "a", "Placed", "v")); got != c.want || strings.Contains(m.Warning, "OUTBOXD_COLUMN_EVENT_TYPE=eventType") != c.warns {
			t.Errorf("%+v: %s; warning %q", c, got, m.Warning)
		}
	}
}

func TestEmptyHeadersColumnHasNoHeaders(t *testing.T) {
	t.Parallel()
	table := newTable("public", "o", "id bigint", "payload text", "headers text")
	for _, text := range []string{"[]", " [ ] ", "null", "", "{}"} {
		if got := summarize(t, Config{Columns: Columns{Headers: "headers"}}, newRow(table, "1", "v", text)); got != "outbox.event.o 1 v id=1" {
			t.Errorf("%q: %s", text, got)
		}
	}
}

func TestClassName(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"Order", `App\Models\Order`, "com.shop.Events$Order", "Shop::Order", "Shop.Events+Order, Shop, Version=1.0.0.0", "Shop.Order`1[[System.String]]"} {
		if got := className([]byte(name)); string(got) != "Order" {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func TestFieldsDoNotAllocatePerRow(t *testing.T) {
	table := newTable("public", "o", "id bytea", "body text")
	rows := slices.Repeat([]source.Row{newRow(table, binaryUUID, `{"data":"eyJvcmRlciI6OH0="}`)}, 500)
	r := newRouter(t, Config{Columns: Columns{ID: "id|uuid", AggregateID: "$.order", Payload: "body:$.data|base64"}})
	dst := make([]sink.Message, 0, len(rows))
	n := testing.AllocsPerRun(10, func() { dst, _ = r.Route(rows, dst[:0]) })
	if first := dst[0]; n > 5 || len(dst) != len(rows) || string(first.Value) != `{"order":8}` || string(first.Headers[0].Value) != textUUID {
		t.Errorf("%.0f allocations for %d messages, the first %+v", n, len(dst), first)
	}
}

func TestVerbatimAndUnquote(t *testing.T) {
	t.Parallel()
	table := newTable("public", "o", "id bigint", "payload text")
	for _, c := range [][3]string{
		{"payload:$.v|verbatim", `{"v":"a\"b"}`, `"a\"b"`},
		{"payload:$.v|verbatim", `{"v": null }`, `null`},
		{"payload:$.v|verbatim", `{"v":{"a": 1}}`, `{"a": 1}`},
		{"payload:$.v|verbatim", `{}`, "missing"},
		{"payload|verbatim", `{}`, "verbatim must follow a JSON member"},
		{"payload|unquote", `"{\"a\":1}"`, `{"a":1}`},
		{"payload|unquote", `{"a":1}`, `{"a":1}`},
		{"payload|unquote", `"open`, `"open`},
	} {
		got := summarize(t, Config{Topic: "t", Headers: []Header{{Name: None}}, Columns: Columns{Payload: c[0]}}, newRow(table, "1", c[1]))
		if value, routed := strings.CutPrefix(got, "t 1 "); routed && value != c[2] || !strings.Contains(got, c[2]) {
			t.Errorf("%s of %s: %s, want %s", c[0], c[1], got, c[2])
		}
	}
}

func TestRouteByTableName(t *testing.T) {
	t.Parallel()
	cfg := Config{Route: Route{By: "{table}", Regex: "queue_(.*)", Replacement: "$1"}}
	for name, want := range map[string]string{"queue_orders": "orders 1", "other": "other 1", "queue_": "the topic of table public.queue_ would be empty"} {
		if got := summarize(t, cfg, newRow(newTable("public", name, "id bigint", "payload text"), "1", "x")); !strings.Contains(got, want) {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func TestBinaryIDsGetAHint(t *testing.T) {
	t.Parallel()
	table := newTable("shop", "o", "id binary(16)", "aggregate_id binary(16)", "payload text")
	table.Columns[0].Kind, table.Columns[1].Kind = source.Bytes, source.Bytes
	for _, c := range []struct {
		cfg     Config
		id, key bool
	}{
		{Config{}, true, true},
		{Config{Columns: Columns{ID: "id|uuid"}}, false, true},
		{Config{Columns: Columns{ID: "id", AggregateID: "aggregate_id"}}, false, false},
		{Config{HeaderFormat: FormatConnect, KeyFormat: FormatConnectJSON}, false, false},
	} {
		m, err := newRouter(t, c.cfg).Describe(table)
		if err != nil || strings.Contains(m.Warning, "OUTBOXD_COLUMN_ID='id|uuid'") != c.id || strings.Contains(m.Warning, "OUTBOXD_COLUMN_AGGREGATE_ID='aggregate_id|uuid'") != c.key {
			t.Errorf("%+v: %q, %v", c.cfg.Columns, m.Warning, err)
		}
	}
}
