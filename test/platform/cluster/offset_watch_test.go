package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/test/support/harness"
)

// offsetWatch keeps the ends of a feed's topic, and looks for a break in both of outboxd's ways: it holds each
// acknowledgement against them, and it keeps listing the high watermarks. Its ends are never behind, as a checkpoint's
// are, so it notices a watermark that is low by a single batch.
type offsetWatch struct {
	t       *testing.T
	topic   string
	cluster kafkaconn.Cluster

	mu         sync.Mutex
	ends       []int64
	lowBatches []string
	shortfalls []sink.Shortfall
	searches   int // that have succeeded with some ends
}

func watchOffsets(t *testing.T, topic string) *offsetWatch {
	w := &offsetWatch{t: t, topic: topic, cluster: kafkaconn.Cluster{Brokers: harness.Brokers(t)}}
	var watching sync.WaitGroup
	watching.Go(func() {
		for tick := time.Tick(200 * time.Millisecond); t.Context().Err() == nil; <-tick {
			w.search(t.Context())
		}
	})
	t.Cleanup(watching.Wait)
	return w
}

// search lists the watermarks once. It may fail while brokers are down.
func (w *offsetWatch) search(ctx context.Context) {
	w.mu.Lock()
	ends := slices.Clone(w.ends)
	w.mu.Unlock()
	short, err := w.cluster.ShortTopics(ctx, map[string][]int64{w.topic: ends}, func(string) bool { return true })
	w.mu.Lock()
	defer w.mu.Unlock()
	w.shortfalls = append(w.shortfalls, short...)
	if err == nil && len(ends) > 0 {
		w.searches++
	}
}

// End implements sink.Ends.
func (w *offsetWatch) End(_ string, partition int32) int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if int(partition) >= len(w.ends) {
		return 0
	}
	return w.ends[partition]
}

// Acknowledged implements sink.Ends.
func (w *offsetWatch) Acknowledged(batch sink.Acknowledgement) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for int(batch.Partition) >= len(w.ends) {
		w.ends = append(w.ends, 0)
	}
	if batch.From < batch.EndBefore {
		w.lowBatches = append(w.lowBatches, fmt.Sprintf("%+v", batch))
	}
	w.ends[batch.Partition] = max(w.ends[batch.Partition], batch.To)
}

// requireNoBreak is for a drained feed that has published some events.
func (w *offsetWatch) requireNoBreak(events int) {
	w.t.Helper()
	w.mu.Lock()
	before := w.searches
	w.mu.Unlock()
	w.waitUntil("the watermarks are listed again", func() bool { return w.searches > before })

	w.mu.Lock()
	defer w.mu.Unlock()
	w.t.Logf("the watermarks were listed %d times", w.searches)
	expect.AtLeast(w.t, "the sum of the ends", sum(w.ends), int64(events))
	if len(w.lowBatches) > 0 {
		w.t.Errorf("%d batches were acknowledged below their end, such as %s", len(w.lowBatches), w.lowBatches[0])
	}
	if len(w.shortfalls) > 0 {
		w.t.Errorf("the topic was found short %d times, first as %+v", len(w.shortfalls), w.shortfalls[0])
	}
}

// waitShort waits until the watermarks show a break.
func (w *offsetWatch) waitShort() {
	w.t.Helper()
	w.waitUntil("the topic is found short", func() bool { return len(w.shortfalls) > 0 })
}

// requireBreak requires that an acknowledgement has shown a break.
func (w *offsetWatch) requireBreak() {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	expect.AtLeast(w.t, "batches that were acknowledged below their end", len(w.lowBatches), 1)
}

// waitUntil calls done with w.mu held.
func (w *offsetWatch) waitUntil(what string, done func() bool) {
	w.t.Helper()
	harness.Eventually(w.t, what, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return done()
	})
}
