package kafkasink

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/transform"
)

// backlog is a source of prebuilt batches, so that everything allocated while
// it is read belongs to the engine, the router or the sink.
type backlog struct {
	sourcetest.LoneLease
	database.NoStats
	batches []source.Batch
	onStart func() // called before the batch with index from
	from    int
	next    int
}

func (b *backlog) Acquire(context.Context, func(string)) (database.Lease, error) { return b, nil }
func (b *backlog) Begin(context.Context, database.First) (source.Position, error) {
	return "backlog1?0", nil
}
func (b *backlog) Open(context.Context, source.Position) (database.Stream, error) { return b, nil }

func (b *backlog) Done() <-chan struct{}         { return nil }
func (b *backlog) Valid() bool                   { return true }
func (b *backlog) Release(context.Context) error { return nil }

func (b *backlog) Next(ctx context.Context) (source.Batch, error) {
	if b.next == b.from {
		b.onStart()
	}
	if b.next == len(b.batches) {
		<-ctx.Done()
		return source.Batch{}, context.Cause(ctx)
	}
	b.next++
	return b.batches[b.next-1], nil
}
func (b *backlog) Confirm(source.Position)     {}
func (b *backlog) Close(context.Context) error { return nil }

// newBacklog builds batches of thirty transactions, each with ten 300-byte events.
func newBacklog(kind string, batches int) *backlog {
	const transactions, each = 30, 10
	table := &source.Table{Schema: "public", Name: "outbox", Columns: []source.Column{
		{Name: "id", Type: "uuid"}, {Name: "aggregatetype", Type: "text"}, {Name: "aggregateid", Type: "text"}, {Name: "type", Type: "text"}, {Name: "payload", Type: "jsonb", Kind: source.JSON},
	}}
	payload := fmt.Appendf(nil, `{"fill": "%s"}`, bytes.Repeat([]byte("x"), 288))
	b := &backlog{}
	event := 0
	for n := range batches {
		rows := make([]source.Row, 0, transactions*each)
		for range transactions {
			tx := &source.Tx{CommitAt: time.UnixMilli(1764500000000), ID: fmt.Sprint(event)}
			for i := range each {
				event++
				values := make([]source.Value, 0, len(table.Columns))
				for _, text := range [][]byte{fmt.Appendf(nil, "%036d", event), []byte(kind), fmt.Appendf(nil, "aggregate-%d", event%10_000), []byte("created"), payload} {
					values = append(values, source.Value{Data: text, State: source.Present})
				}
				rows = append(rows, source.Row{Table: table, Tx: tx, Index: uint32(i), Values: values})
			}
		}
		b.batches = append(b.batches, source.Batch{Rows: rows, Position: source.Position(fmt.Sprint("backlog1?", n+1))})
	}
	return b
}

// The budget covers the engine, the router and the sink, from rows to acknowledgments.
// The sources have the same budget, for a total of 0.2 allocations per event.
//
//test:tier norace
func TestAllocationsPerEventInBacklog(t *testing.T) {
	const batches, warm, budget = 400, 100, 0.1
	kind := harness.Unique("kind-")
	harness.CreateTopics(t, 6, kind)
	router, err := transform.New(transform.Config{Topic: "{aggregate_type}"})
	if err != nil {
		t.Fatal(err)
	}
	b := newBacklog(kind, batches)
	var before, after runtime.MemStats
	b.from, b.onStart = warm, func() { runtime.ReadMemStats(&before) }
	var delivered atomic.Int64
	events := 0
	for _, batch := range b.batches {
		events += len(batch.Rows)
	}
	stop := make(chan struct{})
	engine := pipeline.New(pipeline.Config{
		Name: "orders", Source: b, Store: &checkpointtest.Memory{}, Route: router.Route, Start: source.StartNow,
		OpenSink: func(ctx context.Context) (sink.Sink, error) {
			// A long linger fills every request even on a slow machine. Each request allocates.
			return kafka.Open(ctx, kafka.Config{Brokers: harness.Brokers(t), Linger: 100 * time.Millisecond}, zap.NewNop())
		},
		BufferEvents: 50_000, BufferBytes: 32 << 20, CheckpointInterval: time.Second, CheckpointMaxEvents: 10_000, DrainTimeout: harness.Patience,
		Hooks: pipeline.Hooks{Delivered: func(_, _ string, n int) {
			if delivered.Add(int64(n)) == int64(events) {
				runtime.ReadMemStats(&after)
				close(stop)
			}
		}},
		Log: zap.NewNop(),
	})
	if err := engine.Run(testContext(t), stop); err != nil {
		t.Fatal(err)
	}
	each := float64(after.Mallocs-before.Mallocs) / float64(events*(batches-warm)/batches)
	t.Logf("%.2f allocations and %d bytes per event", each, int(after.TotalAlloc-before.TotalAlloc)/(events*(batches-warm)/batches))
	if each > budget {
		t.Errorf("%.2f allocations per event, the budget is %.2f", each, budget)
	}
}
