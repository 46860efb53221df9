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
	"github.com/outboxd/outboxd/internal/admin"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/sinktest"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/sourcetest"
)

// heartbeatSource is a database whose server sends heartbeats, whoever reads.
type heartbeatSource struct{ *sourcetest.Fake }

func (l heartbeatSource) Open(ctx context.Context, from source.Position) (source.Stream, error) {
	s, err := l.Fake.Open(ctx, from)
	return heartbeatStream{s}, err
}

type heartbeatStream struct{ source.Stream }

func (heartbeatStream) LastReceived() time.Time { return time.Now() }

// A loop of the engine that stands still shows within a minute, though all servers live.
func TestFrozenLoopIsNotReady(t *testing.T) {
	t.Parallel()
	for _, frozen := range []string{"the one that reads", "the one that saves"} {
		t.Run(frozen, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				db, store, thaw := sourcetest.NewFake(), &checkpointtest.Memory{Deaf: true}, make(chan struct{})
				engine := pipeline.New(pipeline.Config{
					Name: "orders", Source: heartbeatSource{db}, Store: store, Start: source.StartNow, Log: zap.NewNop(),
					OpenSink: func(context.Context) (sink.Sink, error) { return &sinktest.Fake{}, nil },
					Route: func(rows []source.Row, dst []sink.Message) ([]sink.Message, error) {
						if len(rows) > 0 && frozen == "the one that reads" {
							<-thaw
						}
						return append(dst, make([]sink.Message, len(rows))...), nil
					},
					BufferEvents: 100, BufferBytes: 1 << 20, CheckpointInterval: time.Second, CheckpointMaxEvents: 100, DrainTimeout: 20 * time.Second,
				})
				server := admin.New(admin.Config{Log: zap.NewNop(), Report: func() admin.Report {
					return report("orders", "v1", engine.Status(), nil, false, time.Now())
				}}).Handler()
				ready := func(when string, want int) {
					t.Helper()
					a := httptest.NewRecorder()
					if server.ServeHTTP(a, httptest.NewRequest(http.MethodGet, "http://localhost/readyz", nil)); a.Code != want {
						t.Errorf("%s: %d %s", when, a.Code, a.Body)
					}
				}
				stop, result := make(chan struct{}), make(chan error, 1)
				go func() { result <- engine.Run(context.Background(), stop) }()
				time.Sleep(time.Hour)
				ready("idle for an hour", http.StatusOK)
				if frozen == "the one that saves" {
					store.HoldSaves()
				}
				db.Append(time.Now(), new(int), "a")
				time.Sleep(time.Minute)
				ready("frozen for a minute", http.StatusServiceUnavailable)
				close(thaw)
				store.ReleaseSaves()
				synctest.Wait()
				ready("thawed", http.StatusOK)
				close(stop)
				if err := <-result; err != nil {
					t.Error(err)
				}
			})
		})
	}
}
