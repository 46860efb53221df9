package sinktest

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/outboxd/outboxd/sink"
)

// Rig is an open sink and the hooks that the suite needs to test it.
type Rig struct {
	Sink sink.Sink
	// Topic is an initially empty topic.
	Topic string
	// Read returns every durable message in Topic, in order per key, with its stored key, value, headers and timestamp.
	Read func(t *testing.T) []sink.Message
	// Break makes every later write fail permanently.
	Break func(t *testing.T)
}

// Factory opens a new sink. It is called once for each case.
type Factory func(t *testing.T) Rig

const caseTimeout = 5 * time.Minute

// Run tests the sink.Sink contract.
func Run(t *testing.T, open Factory) {
	for _, c := range []struct {
		name string
		test func(*testing.T, *harness)
	}{
		{"messages arrive unchanged", testRoundTrip},
		{"order per key is preserved across batches", testOrder},
		{"an empty batch is acknowledged", testEmptyBatch},
		{"Close completes every batch", testCloseCompletesBatches},
		{"Publish fails after Close", testPublishAfterClose},
		{"Publish fails after an earlier failure", testPublishAfterFailure},
		{"a batch with a canceled context completes", testCanceledContext},
	} {
		t.Run(c.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(context.Background(), caseTimeout)
			defer cancel()
			h := &harness{Rig: open(t), ctx: ctx, start: time.Now().UTC().Truncate(time.Second)}
			defer h.checkCompletedOnce(t)
			defer h.Sink.Close(ctx) //nolint:errcheck // cases that test Close check its error themselves
			c.test(t, h)
		})
	}
}

// harness publishes batches, and records every call of the done callback that it passes to Sink.Publish.
type harness struct {
	Rig
	ctx context.Context //nolint:containedctx // a harness lives for one case
	// start is the base of the messages' timestamps. With a fixed date, a destination that deletes messages by age
	// could do so before Read.
	start time.Time

	mu      sync.Mutex
	batches []*outcome
}

// outcome is what a batch's done was called with, and how often.
type outcome struct {
	calls     int
	err       error
	completed chan struct{}
}

func (h *harness) publish(ctx context.Context, batch []sink.Message) *outcome {
	o := &outcome{completed: make(chan struct{})}
	h.mu.Lock()
	h.batches = append(h.batches, o)
	h.mu.Unlock()
	h.Sink.Publish(ctx, batch, func(err error) {
		h.mu.Lock()
		defer h.mu.Unlock()
		o.calls++
		if o.calls == 1 {
			o.err = err
			close(o.completed)
		}
	})
	return o
}

func (h *harness) wait(t *testing.T, o *outcome) error {
	t.Helper()
	select {
	case <-o.completed:
	case <-h.ctx.Done():
		t.Fatal("a batch never completed")
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return o.err
}

// delivered waits for a batch, and fails the test unless it was acknowledged.
func (h *harness) delivered(t *testing.T, o *outcome) {
	t.Helper()
	if err := h.wait(t, o); err != nil {
		t.Fatalf("done(%v), want done(nil)", err)
	}
}

// checkCompletedOnce checks that done was called exactly once for each batch.
func (h *harness) checkCompletedOnce(t *testing.T) {
	t.Helper()
	h.mu.Lock()
	defer h.mu.Unlock()
	for i, o := range h.batches {
		if o.calls != 1 {
			t.Errorf("done of batch %d of %d was called %d times after Close", i+1, len(h.batches), o.calls)
		}
	}
}

// messages returns n messages spread over a few keys. Each value is its sequence number.
func (h *harness) messages(from, n int) []sink.Message {
	batch := make([]sink.Message, n)
	for i := range batch {
		id := fmt.Appendf(nil, "%06d", from+i)
		batch[i] = sink.Message{
			Topic:     h.Topic,
			Key:       fmt.Appendf(nil, "key-%d", (from+i)%7),
			Value:     id,
			ID:        id,
			Table:     "public.outbox",
			Timestamp: h.start.Add(time.Duration(from+i) * time.Millisecond),
		}
	}
	return batch
}

func testRoundTrip(t *testing.T, h *harness) {
	at := h.start.Add(789_999_999 * time.Nanosecond)
	stored := at.Truncate(time.Millisecond)
	sent := []sink.Message{
		{Key: []byte("a"), Value: []byte(`{"n": 1.10, "s": "<&>\u2028 ü"}`), Headers: []sink.Header{
			{Name: "id", Value: []byte("1")},
			{Name: "none"},
			{Name: "empty", Value: []byte{}},
			{Name: "bytes", Value: []byte{0xff, 0}},
		}},
		{Key: []byte("a"), Value: nil},
		{Key: []byte("a"), Value: []byte{}},
		{Key: []byte("a"), Value: []byte{0, 0xff, 0xfe, '\n'}},
		{Key: []byte{0xff, 0x01}, Value: []byte("binary key")},
		{Key: []byte{}, Value: []byte("empty key")},
		{Key: nil, Value: []byte("no key"), Headers: []sink.Header{{Name: "id", Value: []byte("2")}}},
	}
	for i := range sent {
		sent[i].Topic = h.Topic
		sent[i].Timestamp = at
	}
	h.delivered(t, h.publish(h.ctx, slices.Clone(sent)))
	got := h.Read(t)
	if len(got) != len(sent) {
		t.Fatalf("%d messages arrived, want %d", len(got), len(sent))
	}
	for _, want := range sent {
		i := slices.IndexFunc(got, func(m sink.Message) bool {
			return same(m.Key, want.Key) && same(m.Value, want.Value)
		})
		if i < 0 {
			t.Errorf("missing: key %#v value %#v", want.Key, want.Value)
			continue
		}
		if !got[i].Timestamp.Equal(stored) {
			t.Errorf("value %q: timestamp %v, want %v", want.Value, got[i].Timestamp, stored)
		}
		if !slices.EqualFunc(got[i].Headers, want.Headers, sameHeader) {
			t.Errorf("value %q: headers %#v, want %#v", want.Value, got[i].Headers, want.Headers)
		}
	}
}

// same is bytes.Equal, except that it distinguishes nil from empty.
func same(a, b []byte) bool { return bytes.Equal(a, b) && (a == nil) == (b == nil) }

func sameHeader(a, b sink.Header) bool { return a.Name == b.Name && same(a.Value, b.Value) }

func testOrder(t *testing.T, h *harness) {
	const batches, size = 40, 25
	var last *outcome
	for i := range batches {
		last = h.publish(h.ctx, h.messages(i*size, size))
	}
	h.delivered(t, last)
	for _, o := range h.batches {
		h.delivered(t, o)
	}
	got := h.Read(t)
	if len(got) != batches*size {
		t.Fatalf("%d messages arrived, want %d", len(got), batches*size)
	}
	newest := map[string]string{}
	for _, m := range got {
		key := string(m.Key)
		value := string(m.Value)
		if value <= newest[key] {
			t.Fatalf("key %s: %s came after %s", key, value, newest[key])
		}
		newest[key] = value
	}
}

func testEmptyBatch(t *testing.T, h *harness) {
	h.delivered(t, h.publish(h.ctx, nil))
	h.delivered(t, h.publish(h.ctx, h.messages(0, 1)))
	h.delivered(t, h.publish(h.ctx, []sink.Message{}))
	if got := h.Read(t); len(got) != 1 {
		t.Fatalf("%d messages arrived, want 1", len(got))
	}
}

func testCloseCompletesBatches(t *testing.T, h *harness) {
	for i := range 20 {
		h.publish(h.ctx, h.messages(i*50, 50))
	}
	if err := h.Sink.Close(h.ctx); err != nil {
		t.Fatalf("Close: %v", err)
	}
	h.checkCompletedOnce(t)
	stored := map[string]bool{}
	for _, m := range h.Read(t) {
		stored[string(m.Value)] = true
	}
	for i, o := range h.batches {
		if o.err != nil {
			continue
		}
		for _, m := range h.messages(i*50, 50) {
			if !stored[string(m.Value)] {
				t.Fatalf("batch %d was acknowledged, but %s did not arrive", i, m.Value)
			}
		}
	}
}

func testPublishAfterClose(t *testing.T, h *harness) {
	h.delivered(t, h.publish(h.ctx, h.messages(0, 5)))
	if err := h.Sink.Close(h.ctx); err != nil {
		t.Fatalf("Close: %v", err)
	}
	for _, batch := range [][]sink.Message{h.messages(5, 5), nil} {
		o := h.publish(h.ctx, batch)
		if err := h.wait(t, o); err == nil {
			t.Fatal("a batch published after Close was acknowledged")
		}
	}
	if got := h.Read(t); len(got) != 5 {
		t.Fatalf("%d messages arrived, want 5", len(got))
	}
}

func testPublishAfterFailure(t *testing.T, h *harness) {
	h.delivered(t, h.publish(h.ctx, h.messages(0, 5)))
	h.Break(t)
	if err := h.wait(t, h.publish(h.ctx, h.messages(5, 5))); err == nil {
		t.Fatal("a batch published to a broken sink was acknowledged")
	}
	for i := range 5 {
		if err := h.wait(t, h.publish(h.ctx, h.messages(10+i, 1))); err == nil {
			t.Fatal("a batch after the failure was acknowledged")
		}
	}
	if err := h.wait(t, h.publish(h.ctx, nil)); err == nil {
		t.Fatal("an empty batch after the failure was acknowledged")
	}
	if err := h.Sink.Close(h.ctx); err != nil {
		t.Fatalf("Close: %v", err)
	}
}

// A sink may deliver or fail such a batch, but it must call done.
func testCanceledContext(t *testing.T, h *harness) {
	ctx, cancel := context.WithCancel(h.ctx)
	cancel()
	o := h.publish(ctx, h.messages(0, 5))
	if err := h.Sink.Close(h.ctx); err != nil {
		t.Fatalf("Close: %v", err)
	}
	if err := h.wait(t, o); err == nil && len(h.Read(t)) != 5 {
		t.Fatal("the batch was acknowledged but did not arrive")
	}
}
