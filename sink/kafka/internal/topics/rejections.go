package topics

import (
	"errors"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/sink"
)

// minDoubt is the least time for which a rejection makes similar messages doubtful. Otherwise it is Config.RejectAfter,
// but that can be shorter than it takes to reopen a sink.
const minDoubt = time.Minute

// rejections is what a topic's recent rejections say about its next messages, apart from their size.
type rejections struct {
	latest map[sarama.KError]time.Time // by the broker's error

	// Until when all of the topic's messages are doubtful, and those without a key.
	allUntil, keylessUntil time.Time
}

// RecordRejected notes that cause has rejected m for good, so after any wait for RejectAfter.
func (c *Cache) RecordRejected(m *sink.Message, cause error) {
	code, fromBroker := errors.AsType[sarama.KError](cause)
	if !fromBroker {
		return
	}
	l := c.cfg.Limits
	if code == sarama.ErrMessageSizeTooLarge || code == sarama.ErrMessageSetSizeTooLarge {
		l.recordTooLarge(m)
		return
	}

	now := time.Now()
	until := now.Add(max(c.cfg.RejectAfter, minDoubt))
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.rejected[m.Topic]
	if r == nil {
		r = &rejections{latest: map[sarama.KError]time.Time{}}
		l.rejected[m.Topic] = r
	}
	r.latest[code] = now
	switch {
	case code == sarama.ErrUnknownTopicOrPartition, code == sarama.ErrTopicAuthorizationFailed:
		r.allUntil = until
	case code == sarama.ErrInvalidRecord && m.Key == nil: // as on a compacted topic
		r.keylessUntil = until
	}
	l.rejectedUntil = until
	l.anyRejected.Store(true)
}

// RecordAccepted notes that a broker has accepted the doubtful message m. It reports whether m exceeded the known size
// limit, which suggests that the topic's setting was raised.
func (c *Cache) RecordAccepted(m *sink.Message) bool {
	l := c.cfg.Limits
	l.mu.Lock()
	if r := l.rejected[m.Topic]; r != nil {
		delete(r.latest, sarama.ErrUnknownTopicOrPartition)
		delete(r.latest, sarama.ErrTopicAuthorizationFailed)
		r.allUntil = time.Time{}
		if m.Key == nil {
			r.keylessUntil = time.Time{}
		}
	}
	l.mu.Unlock()
	return l.recordSize(m)
}

// HasWaited reports whether the same error has rejected a message for this topic within the last RejectAfter. Nobody
// has fixed the cause during that message's wait, so the next one need not wait again.
func (c *Cache) HasWaited(topic string, cause error) bool {
	code, _ := errors.AsType[sarama.KError](cause)
	l := c.cfg.Limits
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.rejected[topic]
	return r != nil && time.Since(r.latest[code]) < c.cfg.RejectAfter
}

// IsDoubtful reports whether m may be too large for its topic, or resembles a message that was rejected recently.
func (c *Cache) IsDoubtful(m *sink.Message) bool {
	l := c.cfg.Limits
	return c.mayExceedLimit(m) || (l.anyRejected.Load() && l.resemblesRejected(m))
}

func (l *Limits) resemblesRejected(m *sink.Message) bool {
	now := time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if now.After(l.rejectedUntil) {
		clear(l.rejected)
		l.anyRejected.Store(false)
	}
	r := l.rejected[m.Topic]
	return r != nil && (now.Before(r.allUntil) || (m.Key == nil && now.Before(r.keylessUntil)))
}
