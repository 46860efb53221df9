package simulation

import (
	"context"
	"errors"
	"time"

	"github.com/outboxd/outboxd/internal/selftest/simulation/history"
	"github.com/outboxd/outboxd/sink"
)

const (
	partitionsPerTopic = 3
	maxRequestMessages = 4
)

var errProducerUnknown = errors.New("the broker has lost the producer's state")

type partitionID struct {
	topic  string
	number int
}

// partition holds the messages that a sink has yet to write to one partition. They are written in order and at most
// once. Partitions are independent, so a batch can be written in part, and acknowledged before an earlier one.
type partition struct {
	number  int // distinguishes its random choices from those of others
	queue   []queued
	sending bool
}

type queued struct {
	*sink.Message
	batch *batch
}

// request is a produce request with its outcome, which a retry repeats.
type request struct {
	messages []queued
	left     time.Duration // of the latest attempt
	handled  bool
	err      error
	culprit  *batch
}

// enqueue needs the lock.
func (s *modelSink) enqueue(m *sink.Message, b *batch) {
	id := partitionID{topic: m.Topic}
	if !m.Pinned {
		for _, c := range m.Key {
			id.number = (id.number + int(c)) % partitionsPerTopic
		}
	}
	part := s.partitions[id]
	if part == nil {
		part = &partition{number: len(s.partitions)}
		s.partitions[id] = part
	}
	if part.queue = append(part.queue, queued{m, b}); !part.sending {
		part.sending = true
		d := s.w.dice("linger", part.number)
		time.AfterFunc(d.between(0, time.Millisecond), func() { s.drain(part) })
	}
}

// drain sends one request after another until the partition is empty or the sink stops.
func (s *modelSink) drain(part *partition) {
	for {
		d, r := s.w.dice("request", s.p.number<<8+part.number), &request{}
		s.w.locked(func() {
			n := min(len(part.queue), 1+d.below(maxRequestMessages))
			r.messages, part.queue, part.sending = part.queue[:n], part.queue[n:], n > 0
		})
		if len(r.messages) == 0 {
			return
		}
		for !s.attempt(&d, r) {
			if !sleep(s.running, d.between(100*time.Millisecond, 2*time.Second)) {
				return
			}
		}
	}
}

// attempt sends r once, and reports whether a response arrived. A request that has left reaches the broker whatever
// happens to its sender.
func (s *modelSink) attempt(d *dice, r *request) (answered bool) {
	p, w := s.p, s.w
	if p.step(d, "before", opProduce) != nil || !s.awaitGuard(s.running, d) {
		return false
	}
	r.left = w.now()
	w.locked(func() { s.inFlight++ })
	defer w.locked(func() {
		s.inFlight--
		s.notify()
	})
	time.Sleep(p.latency(d, opProduce))
	w.locked(func() {
		if !p.fails(d, opProduce) {
			if !r.handled {
				s.handle(r)
			}
			if answered = !p.fails(d, opProduce); !answered {
				w.count(p.name, ackLost)
			}
		}
		if !answered && r.err == nil && d.chance(0.1) && !p.cannotReach(kafkaServer) { // the outcome is unknown and a retry is not safe
			answered, r.err, r.culprit = true, errProducerUnknown, r.messages[0].batch
		}
	})
	delay := p.latency(d, opProduce)
	if time.Sleep(delay); p.step(d, "after", opProduce) != nil || !answered {
		return false
	}
	if delay > time.Second {
		w.locked(func() { w.counts[ackLate]++ })
	}
	s.acknowledge(r)
	return true
}

// handle is the broker's side of a request. It writes all of the messages or none, and needs the lock.
func (s *modelSink) handle(r *request) {
	w := s.w
	r.handled = true
	for _, m := range r.messages {
		refusal := sink.Refusal{Reason: "policy_violation", GoesOn: m.batch.isolated}
		if w.lacksTopic(m.Topic) {
			refusal.Reason, refusal.TopicWide, refusal.Early = sink.ReasonUnknownTopic, true, w.ExactlyOnce
			w.counts[topicRejected]++
		} else if w.defectOf(m.Message) == "" {
			continue
		}
		r.err, r.culprit = w.reject(m.Message, refusal), m.batch
		w.note(s.p.name, "Kafka rejects #%s", string(m.ID))
		return
	}
	var txn *transaction
	if w.ExactlyOnce {
		if txn, r.err = w.transaction(s.epoch); r.err != nil {
			r.culprit = r.messages[0].batch
			return
		}
	}
	// The lease may also have gone to another process and come back since the request left.
	late := s.closed || s.p.dead || w.db.lastHolder != s.p || r.left < w.db.holderSince
	for _, m := range r.messages {
		if end := w.append(m.Message, history.Event{Process: s.p.name, Sent: m.batch.sent, Left: r.left, Late: late}, txn); m.Pinned && !s.closed {
			m.Behind = end
		}
	}
	if late && w.kafka.newestSink != s {
		w.counts[lateRequest]++
	}
}

// acknowledge handles a response. After an error, only the batch that caused it completes before Close.
func (s *modelSink) acknowledge(r *request) {
	if refusal, ok := errors.AsType[*sink.Refusal](r.err); ok && refusal.GoesOn {
		s.w.locked(func() { s.w.counts[isolatedRejection]++ })
		s.finish(r.culprit, r.err)
		return
	} else if ok {
		s.w.locked(func() { s.p.interrupt(lateRejection) })
	} else if errors.Is(r.err, errProducerUnknown) {
		s.w.locked(func() { s.p.interrupt(producerStateLost) })
	}
	if r.err != nil {
		s.stop(r.err)
		s.finish(r.culprit, context.Cause(s.running))
		return
	}
	for _, m := range r.messages {
		var complete bool
		s.w.locked(func() {
			m.batch.pending--
			complete = m.batch.pending == 0 && !s.closed
		})
		if complete {
			s.finish(m.batch, nil)
		}
	}
}
