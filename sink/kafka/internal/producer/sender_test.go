package producer

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/sink"
)

func TestLingersOnlyWhenBatchingPaysOff(t *testing.T) {
	t.Parallel()
	const linger, roundTrip = 5 * time.Millisecond, 2 * time.Millisecond
	for _, c := range []struct {
		name     string
		records  float64 // see traffic
		inFlight int
		responds bool
		age      time.Duration
		bytes    int
		want     time.Duration
		buffered int
	}{
		{"light traffic, idle", 10, 0, false, 0, 100, 0, 0},
		{"light traffic, until the response", 10, 1, true, 0, 100, roundTrip, 0},
		{"light traffic, no response", 10, 1, false, 0, 100, linger, 0},
		{"heavy traffic", 1000, 0, false, 0, 100, linger, 0},
		{"backlog", 1000, 0, false, time.Minute, 100, backlogFactor * linger, 0},
		{"BatchBytes reached", 1000, 1, false, 0, 1 << 20, 0, 0},
		{"buffer full", 1000, 1, false, time.Minute, 100, 0, maxBufferedBytes},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newTestProducer()
			p.cfg.Linger = linger
			s := &sender{producer: p, wake: newSignal(), lingerTimer: time.NewTimer(0), inFlight: c.inFlight}
			p.bufferedBytes = c.buffered
			s.ready = []*partition{{sender: s, queueBytes: c.bytes, queue: []record{{message: &sink.Message{Timestamp: time.Now().Add(-c.age)}}}}}
			if c.responds {
				time.AfterFunc(roundTrip, func() {
					p.mu.Lock()
					defer p.mu.Unlock()
					s.inFlight = 0
					s.wake.notify()
				})
			}
			start := time.Now()
			if !s.linger(traffic{start, c.records}) || time.Since(start) != c.want {
				t.Errorf("%s: waited %v, want %v", c.name, time.Since(start), c.want)
			}
		})
	}
}
