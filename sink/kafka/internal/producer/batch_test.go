package producer

import (
	"fmt"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/sink"
)

// typicalRecords returns n records like those of an outbox.
func typicalRecords(n int) []record {
	records := make([]record, n)
	for i := range records {
		id := fmt.Appendf(nil, "%d", i)
		records[i].message = &sink.Message{
			Topic: "orders", Key: id, Value: []byte(`{"state": "paid"}`), Timestamp: time.UnixMilli(1764500000000),
			Headers: []sink.Header{{Name: "id", Value: id}, {Name: "eventType", Value: []byte("OrderPaid")}, {Name: "aggregateType", Value: []byte("order")}},
		}
	}
	return records
}

func BenchmarkEncode(b *testing.B) {
	e := &encoder{codec: sarama.CompressionLZ4}
	records, buf := typicalRecords(1000), &buffers{}
	b.ReportAllocs()
	for b.Loop() {
		e.encode(&partition{}, records, buf)
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*len(records)), "ns/record")
}

// An allocation per record would dominate the cost of an event.
func TestEncodeAllocatesPerBatchNotPerRecord(t *testing.T) {
	e := &encoder{codec: sarama.CompressionLZ4}
	for _, n := range []int{10, 1000} {
		records := typicalRecords(n)
		// The batch, two slices each for records and headers, and three header names.
		const budget = 8
		if got := testing.AllocsPerRun(100, func() { e.encode(&partition{}, records, &buffers{}) }); got > budget+1 {
			t.Errorf("%d records: %.0f allocations, the budget is %d plus the partition", n, got, budget)
		}
		// With reused buffers: the batch and the names.
		buf := &buffers{}
		if got := testing.AllocsPerRun(100, func() { e.encode(&partition{}, records, buf) }); got > 4+1 {
			t.Errorf("%d records in reused buffers: %.0f allocations, the budget is 4 plus the partition", n, got)
		}
	}
}

func TestEncodeIsUnaffectedByReusedBuffers(t *testing.T) {
	e := &encoder{codec: sarama.CompressionLZ4}
	messages := func(n, headers int) (records []record) {
		for i := range n {
			m := &sink.Message{Topic: "orders", Key: fmt.Appendf(nil, "key-%d", i), Value: fmt.Appendf(nil, "value %d of %d", i, n), Timestamp: time.UnixMilli(1764500000000 + int64(i))}
			for j := range headers {
				m.Headers = append(m.Headers, sink.Header{Name: fmt.Sprintf("h%d", j), Value: fmt.Appendf(nil, "%d-%d", i, j)})
			}
			records = append(records, record{message: m})
		}
		return records
	}
	for _, before := range [][2]int{{50, 3}, {3, 1}, {10, 0}} {
		e.free = nil
		old := &batch{buffers: e.getBuffers()}
		old.encoded = e.encode(&partition{}, messages(before[0], before[1]), old.buffers)
		buf := old.buffers
		e.recycle(old)
		if e.getBuffers() != buf {
			t.Fatal("recycled buffers are not reused")
		}
		if retained := slices.ContainsFunc(buf.records[:cap(buf.records)], func(r sarama.Record) bool { return r.Value != nil || r.Headers != nil }); retained {
			t.Error("recycled buffers still reference a message")
		}
		records := messages(10, 2)
		got, want := e.encode(&partition{}, records, buf), e.encode(&partition{}, records, &buffers{})
		if !reflect.DeepEqual(got, want) {
			t.Errorf("in buffers used for %d records with %d headers: %+v, want %+v", before[0], before[1], got, want)
		}
	}
}
