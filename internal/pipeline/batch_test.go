package pipeline

import (
	"context"
	"errors"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// manualSink leaves the results to the test.
type manualSink struct {
	sink.Sink
	messages []sink.Message
	done     []func(error)
}

func (s *manualSink) Publish(_ context.Context, messages []sink.Message, done func(error)) {
	s.messages, s.done = messages, append(s.done, done)
}

func TestOnlyWholeAcknowledgedBatchesAreRecycled(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		enabled, rejectRow bool
		result             error
		want               int
	}{
		"acknowledged":            {enabled: true, want: 1},
		"failed":                  {enabled: true, result: errors.New("no broker")},
		"split at a rejected row": {enabled: true, rejectRow: true},
		"sink keeps its messages": {},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			route := func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
				for _, row := range rows {
					if c.rejectRow && row.Index == 1 {
						return dst, &sink.Refusal{Reason: "test"}
					}
					dst = append(dst, sink.Message{Topic: "t", Value: []byte("{}")})
				}
				return dst, nil
			}
			s := New(Config{
				Route: route, OnReject: parking.Skip, Log: zap.NewNop(),
				BufferEvents: 100, BufferBytes: 100, CheckpointMaxEvents: 100,
			}).supervisor
			out, recycled := &manualSink{}, 0
			s.lease, s.sink = validLease{}, newSinkHandle(out, false)
			b, tx := source.Batch{Position: "fake1?n=1", Recycle: func() { recycled++ }}, &source.Tx{ID: "1"}
			for i := range uint32(3) {
				b.Rows = append(b.Rows, source.Row{Table: sourcetest.Table, Tx: tx, Index: i})
			}
			r := s.newSession(newStreamHandle(&repeatingStream{batch: b})).reader
			if c.enabled {
				r.publisher.recycler = &recycler{}
			}
			r.publisher.bind(t.Context())
			if err := r.forward(t.Context(), t.Context()); err != nil || len(out.done) == 0 || recycled != 0 {
				t.Fatalf("%d batches published and %d recycled before any result; %v", len(out.done), recycled, err)
			}
			for _, done := range out.done {
				done(c.result)
			}
			if intact := out.messages[0].Topic == "t"; recycled != c.want || intact != (c.want == 0) {
				t.Errorf("recycled %d times, want %d; messages intact: %t", recycled, c.want, intact)
			}
		})
	}
}
