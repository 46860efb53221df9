package producer

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	// After a pause longer than kafkaconn.ShortPause, the buffer shrinks to shrunkBufferBytes. Less is then sent at
	// once, so the next pause is shorter. The buffer grows back shrunkFor after the pause has ended.
	shrunkBufferBytes = 128 << 10
	shrunkFor         = time.Minute

	throttleWarningInterval = 10 * time.Minute
)

var errMuted = errors.New("the broker paused the connection for a quota, and its requests cannot wait")

// throttling is the state of all brokers' pauses. It is guarded by Producer.mu.
//
// A broker enforces a quota by asking for a pause in a response, and reads nothing from that connection until it is
// over (KIP-219): the connection is muted. Normally the sender waits. But the pause has no upper limit, while a
// transaction has a timeout, and so does a drain.
//
// Suppose that a broker asks for 40 s during a transaction that times out after 15 s. The sender then defers the pause:
// it sends what is buffered on a new connection, so the transaction can commit. The quota is still respected, because
// the next Publish waits until the 40 s are over.
type throttling struct {
	last         sink.Throttle // the pause that ends last
	lastEnds     time.Time
	resumeAt     time.Time // the end of the long pauses, for which Publish waits
	bufferShrunk bool      // the buffer is limited to shrunkBufferBytes
	draining     bool      // the caller has stopped reading, and waits a limited time for acknowledgements
	warnedAt     time.Time
}

// Throttle implements sink.Pacer. It returns the latest pause, or nil if no broker is throttling the producer.
func (p *Producer) Throttle() *sink.Throttle {
	p.mu.Lock()
	defer p.mu.Unlock()
	// A client at its quota sends for up to QuotaWindow between two pauses, and counts as throttled meanwhile.
	if time.Since(p.throttling.lastEnds) > kafkaconn.QuotaWindow {
		return nil
	}
	return new(p.throttling.last)
}

// SetDraining implements sink.Pacer. During a drain long pauses are deferred, so it wakes whoever waits for one.
func (p *Producer) SetDraining(draining bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.throttling.draining = draining
	for _, s := range p.senders {
		s.abandonMutedRequests(time.Now())
	}
	p.wakeSenders()
	p.roomFreed.notify()
}

// noteThrottle acts on the pause in a response, which may be zero. Producer.mu is held.
func (s *sender) noteThrottle(pause time.Duration, now time.Time) {
	t := &s.producer.throttling
	if t.bufferShrunk && now.Sub(t.resumeAt) > shrunkFor {
		t.bufferShrunk = false
	}
	if pause <= 0 {
		return
	}

	s.throttledUntil = now.Add(pause)
	if s.throttledUntil.After(t.lastEnds) {
		t.last = sink.Throttle{Broker: s.broker.Addr(), Pause: pause}
		t.lastEnds = s.throttledUntil
	}
	if pause <= kafkaconn.ShortPause {
		return
	}

	t.resumeAt = t.lastEnds
	t.bufferShrunk = true
	s.abandonMutedRequests(now)
	if now.Sub(t.warnedAt) >= throttleWarningInterval {
		t.warnedAt = now
		s.producer.log.Warn("Kafka is throttling outboxd; publishing continues at the rate of its quota",
			zap.Int32("broker", s.broker.ID()), zap.Duration("pause", pause))
	}
}

// defersPause reports whether the sender should continue on a new connection, because it cannot wait for its pause.
// Producer.mu is held.
func (s *sender) defersPause(now time.Time) bool {
	p := s.producer
	hasDeadline := p.cfg.TransactionalID != "" || p.throttling.draining
	return hasDeadline && s.throttledUntil.Sub(now) > kafkaconn.ShortPause
}

// abandonMutedRequests fails the requests that would wait for a pause that is deferred, so that they are resent.
// Producer.mu is held.
func (s *sender) abandonMutedRequests(now time.Time) {
	if s.inFlight > 0 && s.conn != nil && s.defersPause(now) {
		go s.conn.Abort(errMuted) // closing a TLS connection can block
	}
}

// paused reports whether Publish must wait for a broker's pause. p.mu is held.
func (p *Producer) paused(now time.Time) bool {
	return !p.throttling.draining && now.Before(p.throttling.resumeAt)
}
