package codec

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/avro"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/ordertest"
)

// The event of the backlog benchmarks, as PostgreSQL prints it.
var (
	backlogSchema  = record("Event", `seq "long"`, `amount "double"`, `fill "string"`)
	backlogPayload = `{"seq": 123457, "fill": "` + strings.Repeat("x", 250) + `", "amount": 30864.250000000000}`
)

const backlogJSONSchema = `{"type":"object","required":["seq"],
	"properties":{"seq":{"type":"integer"},"amount":{"type":"number"},"fill":{"type":"string"}}}`

const richPayload = `{"long": 1, "uuid": "00112233-4455-6677-8899-aabbccddeeff", "money": 12.50, "color": "RED", "bytes": "AP8=",
	"millis": "2026-03-01T10:00:00.5+05:30", "scalar": "a\nb", "map": {"a": 1}, "items": [{"other": "x"}, {"double": {"double": 0.1}}]}`

func BenchmarkEncode(b *testing.B) {
	for _, c := range []struct{ name, schemaType, schema, payload string }{
		{"avro", Avro, backlogSchema, backlogPayload},
		{"avro-unions", Avro, everything, richPayload},
		{"json-schema", JSONSchema, backlogJSONSchema, backlogPayload},
	} {
		b.Run(c.name, func(b *testing.B) {
			codec, payload, dst := mustCompile(b, c.schemaType, c.schema), []byte(c.payload), make([]byte, 0, 1024)
			b.ReportAllocs()
			for b.Loop() {
				if _, err := codec.Append(dst, payload); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	b.Run("avro-library", func(b *testing.B) {
		schema, payload, dst := avro.MustParse(backlogSchema), []byte(backlogPayload), make([]byte, 0, 1024)
		b.ReportAllocs()
		for b.Loop() {
			var value any
			if err := schema.DecodeJSON(payload, &value, avro.RejectUnknownKeys()); err != nil {
				b.Fatal(err)
			}
			if _, err := schema.AppendEncode(dst, value); err != nil {
				b.Fatal(err)
			}
		}
	})
}

func BenchmarkEncodeOrders(b *testing.B) {
	for _, c := range []struct{ name, schemaType, schema string }{
		{"avro", Avro, ordertest.AvroSchema},
		{"json-schema", JSONSchema, ordertest.JSONSchema},
	} {
		for _, size := range []int{700, 7000} {
			b.Run(fmt.Sprintf("%s/%d", c.name, size), func(b *testing.B) {
				codec, orders, dst := mustCompile(b, c.schemaType, c.schema), ordertest.Payloads(1000, size), make([]byte, 0, 4*size)
				b.ReportAllocs()
				for i := 0; b.Loop(); i++ {
					if _, err := codec.Append(dst, orders[i%len(orders)]); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}

// The test bypasses the pool of builders, which the race detector empties at random.
func TestJSONSchemaAllocations(t *testing.T) {
	orders := ordertest.Payloads(100, 700)
	for _, c := range []struct {
		name, schema string
		budget       float64 // per order
	}{
		{"the tree alone", `{}`, 35}, // one for the payload, and one for most scalars
		{"the order's schema", ordertest.JSONSchema, 320},
	} {
		codec := mustCompile(t, JSONSchema, c.schema).(jsonCodec)
		var b treeBuilder
		allocations := testing.AllocsPerRun(10, func() {
			for _, order := range orders {
				if mismatch := codec.validate(&b, order); mismatch != nil {
					t.Fatal(mismatch)
				}
				b.release()
			}
		})
		expect.AtMost(t, c.name+": allocations per order", allocations/float64(len(orders)), c.budget)
	}
}

// The test bypasses the pool of encoders, which the race detector empties at random.
func TestAvroDoesNotAllocate(t *testing.T) {
	root, payload, dst := mustCompile(t, Avro, everything).(avroCodec).root, []byte(richPayload), make([]byte, 0, 1024)
	var e encoder
	allocations := testing.AllocsPerRun(100, func() {
		if _, mismatch := e.encode(dst, root, payload); mismatch != nil {
			t.Fatal(mismatch)
		}
		e.release()
	})
	if allocations > 0 {
		t.Errorf("%v allocations per payload, want 0", allocations)
	}
}
