package transform

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/ordertest"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
)

const (
	batchRows  = 100
	orderBytes = 700
)

// A batch allocates its headers, and chunks of up to 64 KiB for what the format writes.
var formatBudgets = []struct {
	name   string
	column string  // the payload's type
	budget float64 // allocations per batch, with dst preallocated
	cfg    Config
}{
	{"raw", "jsonb", 1, Config{}},
	{"envelope", "jsonb", 3, Config{PayloadFormat: FormatEnvelope}},
	{"envelope of text", "text", 3, Config{PayloadFormat: FormatEnvelope}},
	{"envelope expanded", "text", 3, Config{PayloadFormat: FormatEnvelope, ExpandJSON: true}},
	{"cloudevents", "jsonb", 2, Config{PayloadFormat: FormatCloudEvents}},
	{"cloudevents expanded", "text", 2, Config{PayloadFormat: FormatCloudEvents, ExpandJSON: true}},
	{"cloudevents-json", "jsonb", 3, Config{PayloadFormat: FormatCloudEventsJSON}},
	{"cloudevents-json expanded", "text", 3, Config{PayloadFormat: FormatCloudEventsJSON, ExpandJSON: true}},
	{"connect-json", "jsonb", 4, Config{PayloadFormat: FormatConnectJSON}},
	{"connect-json expanded", "jsonb", 3, Config{PayloadFormat: FormatConnectJSON, ExpandJSON: true}},
	{"connect-json placed", "jsonb", 3, Config{PayloadFormat: FormatConnectJSON, Placement: formatPlacement}},
	{"connect-json-schema", "jsonb", 3, Config{PayloadFormat: FormatConnectJSONSchema}},
	{"connect-json-schema expanded", "jsonb", 5, Config{PayloadFormat: FormatConnectJSONSchema, ExpandJSON: true}},
	{"connect-json-schema placed", "jsonb", 4, Config{PayloadFormat: FormatConnectJSONSchema, Placement: formatPlacement}},
	{"keys connect-json", "jsonb", 2, Config{KeyFormat: FormatConnectJSON}},
	{"keys connect-json-schema", "jsonb", 2, Config{KeyFormat: FormatConnectJSONSchema}},
	{"keys from the payload", "jsonb", 1, Config{Columns: Columns{AggregateID: "payload:$.customer.id"}}},
	{"headers connect", "jsonb", 2, Config{HeaderFormat: FormatConnect}},
	{"headers connect-json", "jsonb", 2, Config{HeaderFormat: FormatConnectJSON}},
	{"headers connect-json-schema", "jsonb", 2, Config{HeaderFormat: FormatConnectJSONSchema}},
	{"headers from JSON", "jsonb", 1, Config{Columns: Columns{Headers: "doc"}}},
	{"constant headers", "jsonb", 1, Config{Headers: []Header{{Name: "source"}, {Name: "debezium-context"}}}},
	{"traceparent", "jsonb", 1, Config{Headers: []Header{{Name: "traceparent"}}, Columns: Columns{Trace: "note"}}},
	{"position", "jsonb", 2, Config{Headers: []Header{{Name: "position"}}}},
	{"timestamp", "jsonb", 1, Config{Columns: Columns{Timestamp: "created_at"}}},
	{"placed", "jsonb", 1, Config{Placement: []Placement{{"n", PlaceHeader, ""}, {"n", PlacePartition, ""}}}},
}

// orderRouter returns a function that routes count orders of about size bytes, in batches.
func orderRouter(t testing.TB, cfg Config, column string, count, size int) (route func()) {
	t.Helper()
	rows := make([]source.Row, count)
	for i, payload := range ordertest.Payloads(count, size) {
		rows[i] = wideRow(column, payload)
		rows[i].Table = rows[0].Table
	}
	r := newRouter(t, cfg)
	dst := make([]sink.Message, 0, batchRows)
	return func() {
		for batch := range slices.Chunk(rows, batchRows) {
			if _, err := r.Route(batch, dst[:0]); err != nil {
				t.Fatal(describe(err))
			}
		}
	}
}

// Every format makes a bounded number of allocations per batch.
func TestFormatAllocations(t *testing.T) {
	for _, c := range formatBudgets {
		route := orderRouter(t, c.cfg, c.column, batchRows, orderBytes)
		expect.AtMost(t, c.name+": allocations per batch", testing.AllocsPerRun(50, route), c.budget)
	}
}

func BenchmarkFormats(b *testing.B) {
	const count = 10 * batchRows // too many for the processor to learn their branches
	for _, c := range formatBudgets {
		for _, size := range []int{orderBytes, 10 * orderBytes} {
			b.Run(fmt.Sprintf("%s/%d", strings.ReplaceAll(c.name, " ", "_"), size), func(b *testing.B) {
				route := orderRouter(b, c.cfg, c.column, count, size)
				b.ReportAllocs()
				for b.Loop() {
					route()
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*count), "ns/row")
			})
		}
	}
}
