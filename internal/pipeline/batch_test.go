package pipeline

import (
	"context"
	"errors"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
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
			r := s.newSession(&repeatingStream{batch: b}).reader
			if c.enabled {
				r.publisher.recycler = &recycler{}
			}
			r.publisher.bind(t.Context())
			require.NoError(t, "forward", r.forward(t.Context(), t.Context()))
			if len(out.done) == 0 {
				t.Fatal("no batch was published")
			}
			require.Equal(t, "batches recycled before any result", recycled, 0)
			for _, done := range out.done {
				done(c.result)
			}
			intact := out.messages[0].Topic == "t"
			expect.Equal(t, "times recycled", recycled, c.want)
			expect.Equal(t, "messages are intact", intact, c.want == 0)
		})
	}
}
