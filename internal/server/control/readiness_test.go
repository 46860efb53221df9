package control

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint/checkpointtest"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// heartbeatSource is a source that keeps receiving heartbeats even if nothing reads it.
type heartbeatSource struct{ *sourcetest.Fake }

func (h heartbeatSource) Open(ctx context.Context, from source.Position) (database.Stream, error) {
	s, err := h.Fake.Open(ctx, from)
	return heartbeatStream{s}, err
}

type heartbeatStream struct{ database.Stream }

func (heartbeatStream) LastReceived() time.Time { return time.Now() }

// The servers stay healthy; only a goroutine of the engine is stuck.
func TestStuckEngineIsNotReadyWithinAMinute(t *testing.T) {
	t.Parallel()
	for _, stuck := range []string{"reader", "checkpointer"} {
		t.Run(stuck, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				db, store, unblock := sourcetest.NewFake(), &checkpointtest.Memory{Deaf: true}, make(chan struct{})
				engine := pipeline.New(pipeline.Config{
					Name: "orders", Source: heartbeatSource{db}, Positions: db, Store: store, Start: source.StartNow, Log: zap.NewNop(),
					OpenSink: func(context.Context) (sink.Sink, error) { return &sinktest.Fake{}, nil },
					Route: func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
						if len(rows) > 0 && stuck == "reader" {
							<-unblock
						}
						return append(dst, make([]sink.Message, len(rows))...), nil
					},
					BufferEvents: 100, BufferBytes: 1 << 20, CheckpointInterval: time.Second, CheckpointMaxEvents: 100, DrainTimeout: 20 * time.Second,
				})
				server := admin.New(admin.Config{Log: zap.NewNop(), Instance: func() admin.Instance {
					return admin.Instance{Status: engine.Status()}
				}}).Handler()
				ready := func(when string, want int) {
					t.Helper()
					a := httptest.NewRecorder()
					server.ServeHTTP(a, httptest.NewRequest(http.MethodGet, "http://localhost/readyz", nil))
					if a.Code != want {
						t.Errorf("%s: /readyz returned %d, want %d: %s", when, a.Code, want, a.Body)
					}
				}
				stop, result := make(chan struct{}), make(chan error, 1)
				go func() { result <- engine.Run(context.Background(), stop) }()
				time.Sleep(time.Hour)
				ready("idle for an hour", http.StatusOK)
				if stuck == "checkpointer" {
					store.HoldSaves()
				}
				db.Append(time.Now(), new(int), "a")
				time.Sleep(time.Minute)
				ready("stuck for a minute", http.StatusServiceUnavailable)
				close(unblock)
				store.ReleaseSaves()
				synctest.Wait()
				ready("recovered", http.StatusOK)
				close(stop)
				if err := <-result; err != nil {
					t.Error(err)
				}
			})
		})
	}
}
