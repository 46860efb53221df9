package control

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/activity"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// strictSink rejects every message as too large.
type strictSink struct{ sinktest.Fake }

func (*strictSink) Judge(*sink.Message) *sink.Refusal { return &sink.Refusal{Reason: "too_large"} }

func TestRejectedEventIsReportedOnceAcrossRetries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db, recent := sourcetest.NewFake(), activity.New(activity.Config{})
		engine := pipeline.New(pipeline.Config{
			Name: "orders", Source: db, Positions: db, Store: &checkpointtest.Memory{}, Start: source.StartNow, HoldOnStop: true, Log: zap.NewNop(),
			OpenSink: func(context.Context) (sink.Sink, error) { return &strictSink{}, nil },
			Hooks:    pipeline.Hooks{RejectedEvent: recent.Rejected},
			Route: recent.Watch(func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
				for range rows {
					dst = append(dst, sink.Message{ID: []byte("753"), Value: make([]byte, 2000)})
				}
				return dst, nil
			}),
			BufferEvents: 100, BufferBytes: 1 << 20, CheckpointInterval: time.Second, CheckpointMaxEvents: 50, DrainTimeout: time.Second,
		})
		stop, done := make(chan struct{}), make(chan error, 1)
		go func() { done <- engine.Run(context.Background(), stop) }()
		synctest.Wait()
		db.Append(time.Now(), new(int), "a")
		time.Sleep(time.Hour)
		synctest.Wait()

		server := serverConfig(wiring.New(configtest.Load(t)), "v1", engine, nil, recent, zap.NewNop())
		in := server.Instance()
		if in.Sessions < 3 {
			t.Errorf("sessions: got %d, want at least 3", in.Sessions)
		}
		if in.StoppedAt == nil {
			t.Error("StoppedAt is nil, want the rejected event")
		}
		expect.Equal(t, "size of the rejected event", in.StoppedAtSize, 2000)
		expect.Equal(t, "size limit", in.MaxEventBytes, 1<<20)

		if events := server.Activity().Events; len(events) != 1 {
			t.Errorf("listed events: got %+v, want one", events)
		} else {
			expect.Equal(t, "id of the listed event", events[0].ID, "753")
			expect.Equal(t, "reason of the listed event", events[0].Rejected, "too_large")
		}
		close(stop)
		<-done
	})
}

func TestPositionsAreDescribed(t *testing.T) {
	t.Parallel()
	s := pipeline.Status{Read: "pg1?system=7&timeline=1&database=shop&slot=orders&publication=2&lsn=0/1A2B3C8"}
	want := admin.Positions{Read: string(s.Read), ReadText: "0/1A2B3C8"}
	if got := describePositions(s); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
