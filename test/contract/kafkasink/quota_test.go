package kafkasink

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink/kafka"
	"github.com/outboxd/outboxd/test/support/harness"
)

// throttleOnce answers the next Produce request with a retriable error and a pause of an hour.
func throttleOnce(cluster *kfake.Cluster) {
	cluster.ControlKey(int16(kmsg.Produce), func(r kmsg.Request) (kmsg.Response, error, bool) {
		response := notEnoughReplicas(r.(*kmsg.ProduceRequest))
		response.ThrottleMillis = int32(time.Hour.Milliseconds())
		return response, nil, true
	})
}

func TestLongPauseDelaysTheNextTransactionInsteadOfTheCommit(t *testing.T) {
	t.Parallel()
	l, cluster := onFake(t)
	s, a := l.open(0), newResults()
	throttleOnce(cluster)
	a.publish(t.Context(), s, numbered(topic, 0, 100))
	if err := l.commit(s, "first"); err != nil {
		t.Fatal(err)
	}
	if n := len(l.visible(topic)); n != 100 {
		t.Errorf("%d events are committed, want 100", n)
	}
	if throttle := s.Throttle(); throttle == nil || throttle.Pause != time.Hour {
		t.Errorf("the reported throttle is %v, want an hour", throttle)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var returned atomic.Bool
	go func() {
		s.Publish(ctx, numbered(topic, 100, 1), func(error) {})
		returned.Store(true)
	}()
	harness.Never(t, "Publish returns during the pause", returned.Load)
}

func TestDrainDoesNotWaitForLongPause(t *testing.T) {
	t.Parallel()
	cluster := fake(t, kfake.NumBrokers(1))
	s, a := open(t, kafka.Config{Brokers: cluster.ListenAddrs()}, zap.NewNop()), newResults()
	throttleOnce(cluster)
	a.publish(t.Context(), s, numbered(topic, 0, 100))
	harness.Eventually(t, "the sink is throttled", func() bool { return s.Throttle() != nil })
	s.SetDraining(true)
	a.publish(t.Context(), s, numbered(topic, 100, 100))
	if err := errors.Join(a.all(t)...); err != nil {
		t.Fatal(err)
	}
	wantExact(t, read(t, cluster.ListenAddrs(), topic), 200, 12)
}
