package pipeline

import (
	"context"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

type validLease struct{ database.Lease }

func (validLease) Valid() bool { return true }

// instantSink acknowledges every batch immediately.
type instantSink struct{ sink.Sink }

func (instantSink) Publish(_ context.Context, _ []sink.Message, done func(error)) { done(nil) }

// repeatingStream returns the same batch forever.
type repeatingStream struct {
	database.Stream
	batch source.Batch
}

func (s *repeatingStream) Next(context.Context) (source.Batch, error) { return s.batch, nil }

// forwarder returns a function that moves one batch of n rows through a reader.
func forwarder(tb testing.TB, n int) func() {
	tb.Helper()
	tx := &source.Tx{ID: "1", CommitAt: time.Unix(0, 0)}
	table := &source.Table{Name: "outbox", Columns: []source.Column{{Name: "id", Kind: source.Number}}}
	rows, messages := make([]source.Row, n), make([]sink.Message, n)
	for i := range rows {
		rows[i] = source.Row{Table: table, Tx: tx, Index: uint32(i), Values: []source.Value{{Data: []byte(strconv.Itoa(i))}}}
		messages[i] = sink.Message{Topic: "t", Table: "outbox", ID: []byte(strconv.Itoa(i)), Value: []byte("{}")}
	}
	s := New(Config{
		Route:        func(_ []source.Row, dst []sink.Message) ([]sink.Message, error) { return append(dst, messages...), nil },
		BufferEvents: 1 << 40, BufferBytes: 1 << 40, CheckpointMaxEvents: 1 << 40,
		Counted: func(*source.Table) evidence.Columns { return evidence.Columns{ID: "id"} },
	}).supervisor
	s.checkpoints.recorder.Resume(tb.Context(), "", false, false)
	s.lease, s.sink = validLease{}, newSinkHandle(instantSink{}, false)
	r := s.newSession(&repeatingStream{batch: source.Batch{Rows: rows, Position: "fake1?n=1"}}).reader
	ctx := tb.Context()
	r.publisher.bind(ctx)
	original := slices.Clone(rows)
	return func() {
		copy(rows, original) // the publisher drops their values
		if err := r.forward(ctx, ctx); err != nil {
			tb.Fatal(err)
		}
		s.checkpoints.recorder.Saved(checkpoint.Checkpoint{Position: "fake1?n=1"})
	}
}

func TestAllocationsDoNotGrowWithBatchSize(t *testing.T) {
	for _, n := range []int{1, 10, 1000} {
		if allocs := testing.AllocsPerRun(100, forwarder(t, n)); allocs > 8 {
			t.Errorf("%.0f allocations for a batch of %d rows", allocs, n)
		}
	}
}

// BenchmarkForward measures the engine's work on batches of 1000 rows.
func BenchmarkForward(b *testing.B) {
	forward := forwarder(b, 1000)
	b.ReportAllocs()
	for b.Loop() {
		forward()
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*1000), "ns/row")
}
