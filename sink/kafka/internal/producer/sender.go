package producer

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink/kafka/internal/topics"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	// ProduceVersion is the version of the Produce request in Kafka 2.1. A connection uses a lower one if its broker
	// requires that. Later versions add nothing that is used here.
	ProduceVersion = 7

	maxRequestsInFlight = 5 // per broker. Concurrent requests never share a partition, so order is safe.
	defaultRequestBytes = 8 << 20
	requestOverhead     = 1 << 10                // upper bound on a request's header and own fields
	partitionOverhead   = 14                     // in a request, besides the topic's name and the batch
	guardPollInterval   = 100 * time.Millisecond // while the guard (see Producer.SetGuard) forbids sending

	// directBytes bounds the requests that are written without waking the sender's goroutine, which would cost more
	// than the request. They fit in an idle socket's buffer, so the write does not block.
	directBytes = 8 << 10

	// maxIdle is how long an unused connection is trusted. Azure drops one after four minutes, and brokers after ten.
	maxIdle = 3 * time.Minute
)

// sender produces to one broker over its own connection. One goroutine writes requests, and another reads responses.
//
// A request passes through planAndSetTimer, collect (take the batches), send, receive and handleResponse.
// run is the writing goroutine. To spare waking it, a goroutine that publishes or handles a response may write a small
// request itself; see dispatchOrCollect.
type sender struct {
	producer     *Producer
	broker       *sarama.Broker
	wake         signal
	timer        *time.Timer
	sentRequests chan []*batch  // conn's requests that await a response, in order
	unanswered   sync.WaitGroup // has the same count as inFlight, so that run can wait for zero

	// Guarded by Producer.mu.
	conn           *kafkaconn.ProduceConn // opened for a request; only run sets it
	ready          []*partition           // have something to send and nothing in flight, longest waiting first
	down           bool                   // the connection failed
	writing        bool                   // a goroutine is between collect and the end of send
	inFlight       int                    // requests that are collected and not answered yet
	recent         traffic
	timerDue       time.Time // zero: timer is not running
	throttledUntil time.Time // the broker has muted conn to enforce a quota
	waitingSince   time.Time // the later of the first outstanding request and the last response; zero: idle
}

// senderFor returns the broker's sender, starting one if necessary. p.mu is held.
func (p *Producer) senderFor(b *sarama.Broker) *sender {
	if s := p.senders[b]; s != nil && !s.down {
		return s
	}
	s := &sender{producer: p, broker: b, wake: newSignal(), timer: time.NewTimer(0)}
	p.senders[b] = s
	p.roomFreed.notify() // a Publish that waits for room also waits for a usable broker
	p.workers.Go(s.run)
	return s
}

// wakeSenders makes every sender with something to send reevaluate whether to. p.mu is held.
func (p *Producer) wakeSenders() {
	for _, s := range p.senders {
		if len(s.ready) > 0 {
			s.wake.notify()
		}
	}
}

// run sends until the producer stops or the connection fails, then waits for the outstanding responses.
func (s *sender) run() {
	p := s.producer
	for {
		p.mu.Lock()
		var batches []*batch
		now := time.Now()
		exit := s.down || p.Err() != nil
		stale := s.stale(now)
		if next, due := s.planAndSetTimer(now); due {
			batches = s.collect(next, now)
		}
		p.mu.Unlock()
		if len(batches) > 0 {
			if stale {
				s.disconnect()
			}
			s.send(batches)
			continue
		}
		if exit {
			break
		}
		select {
		case <-s.wake:
		case <-s.timer.C:
		case <-p.stopped:
		}
	}
	s.unanswered.Wait()
	s.disconnect()
}

// planAndSetTimer returns the next request and reports whether to send it now. If it is due later, it sets the
// timer. Producer.mu is held.
func (s *sender) planAndSetTimer(now time.Time) (plan, bool) {
	if len(s.ready) == 0 || s.writing || s.inFlight == maxRequestsInFlight {
		return plan{}, false
	}
	if s.down || s.producer.Err() != nil {
		return plan{}, false
	}

	next := s.plan(now)
	// If the guard forbids sending, as it does without the lease, ask it again shortly.
	if next.dueNow() && !s.producer.guard() {
		next.due = now.Add(guardPollInterval)
	}
	if !next.due.Equal(s.timerDue) {
		s.timerDue = next.due
		if next.dueNow() {
			s.timer.Stop()
		} else {
			s.timer.Reset(next.due.Sub(now))
		}
	}
	return next, next.dueNow()
}

// dispatch acts on a change that may have made a request due, by waking run or setting its timer. Producer.mu is held.
func (s *sender) dispatch(now time.Time) {
	if _, due := s.planAndSetTimer(now); due {
		s.wake.notify()
	}
}

// dispatchOrCollect is dispatch for a caller that can write a small request itself. If one is due, it returns the
// batches, which the caller must pass to send after releasing Producer.mu.
func (s *sender) dispatchOrCollect(now time.Time) []*batch {
	next, due := s.planAndSetTimer(now)
	if !due {
		return nil
	}
	if s.writesWithoutBlocking(next, now) {
		return s.collect(next, now)
	}
	s.wake.notify()
	return nil
}

// writesWithoutBlocking reports whether the request fits in the socket's buffer, and needs no dialing or
// reauthentication first. Producer.mu is held.
func (s *sender) writesWithoutBlocking(next plan, now time.Time) bool {
	if s.inFlight > 0 || next.bytes > directBytes {
		return false
	}
	if s.conn == nil {
		return false
	}
	return !s.conn.Expires() && !s.stale(now)
}

// collect takes one batch from each of the planned partitions, while they fit in a request. If it returns any, it has
// counted the request as in flight, and the caller must pass them to send. Producer.mu is held.
func (s *sender) collect(next plan, now time.Time) []*batch {
	p := s.producer
	room := cmp.Or(p.cfg.MaxRequestBytes, defaultRequestBytes) - requestOverhead
	n := 0 // how many partitions leave s.ready
	batches := make([]*batch, 0, next.partitions)
	for ; n < next.partitions; n++ {
		part := s.ready[n]
		if part.sender != s { // its leader has changed since it became ready
			part.inReadyList = false
			p.schedule(part)
			s.wake.notify() // the request may end up empty while other partitions are ready
			continue
		}
		// Old records wait until their topic's retention is known. The retention reader will schedule the partition
		// again.
		if !p.ensureRetention(part, now) {
			part.inReadyList = false
			s.wake.notify()
			continue
		}

		b := part.batch // one to resend, or one that did not fit in the last request
		if b == nil {
			b = p.cutBatch(part, now)
		}
		room -= partitionOverhead + len(part.topic) + topics.BatchOverhead + b.bytes
		if room < 0 && len(batches) > 0 {
			b.awaitsSender = true // it starts the next request
			break
		}
		part.inReadyList = false
		b.awaitsSender = false
		b.inFlight = true
		p.setTimestampRule(b, now)
		batches = append(batches, b)
	}
	s.ready = append(s.ready[:0], s.ready[n:]...)

	if len(batches) > 0 {
		s.writing = true
		s.recent.add(batches, now, p.cfg.Linger)
		s.unanswered.Add(1)
		p.inFlight++
		p.unwritten++
		s.inFlight++
		if s.inFlight == 1 {
			s.waitingSince = now
		}
	}
	return batches
}

// send writes one request, on a new connection if there is none.
func (s *sender) send(batches []*batch) {
	p := s.producer
	// The encoder and findBatch rely on this order.
	slices.SortFunc(batches, func(a, b *batch) int {
		return cmp.Or(
			strings.Compare(a.partition.topic, b.partition.topic),
			cmp.Compare(a.partition.index, b.partition.index),
		)
	})
	err := s.connect()
	if err == nil {
		e := encoders.Get().(*encoder)
		e.request = e.appendRequest(s.conn.Begin(e.request), &p.cfg, batches)
		s.conn.Send(e.request)
		encoders.Put(e)
		s.sentRequests <- batches // never blocks: there is room for every request in flight
	}

	p.mu.Lock()
	p.unwritten--
	s.writing = false
	s.dispatch(time.Now())
	p.mu.Unlock()
	p.requestEnded.notify()
	if err != nil {
		p.handleResponse(s, response{batches: batches, err: err})
	}
}

// connect opens the connection unless it is open.
func (s *sender) connect() error {
	if s.conn != nil {
		return nil
	}
	p := s.producer
	conn, err := kafkaconn.DialProduce(p.client.Config(), s.broker.Addr(), ProduceVersion)
	if err != nil {
		return err
	}
	sent := make(chan []*batch, maxRequestsInFlight)
	p.mu.Lock()
	s.conn = conn
	s.sentRequests = sent
	p.mu.Unlock()
	p.workers.Go(func() { s.receive(conn, sent) })
	return nil
}

// stale reports whether an idle connection is closed, may have been dropped, or is muted by a quota.
// Replacing it before the next request avoids a retry with an unknown outcome. Producer.mu is held.
func (s *sender) stale(now time.Time) bool {
	if s.conn == nil || s.inFlight > 0 {
		return false
	}
	if s.conn.Closed() {
		return true
	}
	return now.Sub(s.recent.lastRequest) > maxIdle || s.defersPause(now)
}

// stuckAfter is how long a broker may go without responding before it counts as stuck.
const stuckAfter = time.Second

// stuck reports whether the broker has stopped responding. Producer.mu is held.
func (s *sender) stuck(now time.Time) bool {
	if s.down {
		return true
	}
	return !s.waitingSince.IsZero() && now.Sub(s.waitingSince) > stuckAfter
}

// disconnect closes the connection, if any. No request on it may be outstanding.
func (s *sender) disconnect() {
	s.producer.mu.Lock()
	conn := s.conn
	s.conn = nil
	s.throttledUntil = time.Time{}
	s.producer.mu.Unlock()
	if conn != nil {
		close(s.sentRequests)
		conn.Close()
	}
}

var errOmitted = errors.New("the broker's response omits the partition")

// receive handles responses on one connection, until sent is closed.
func (s *sender) receive(conn *kafkaconn.ProduceConn, sent <-chan []*batch) {
	for {
		conn.Await() // waits on the socket, not on sent, so that sending a request need not wake this goroutine
		// If the connection was idle, the next request would otherwise go to the same broker and wait in vain.
		if err := conn.Abandoned(); err != nil {
			s.producer.retireSender(s, err)
		}
		batches, ok := <-sent
		if !ok {
			return
		}
		for _, b := range batches {
			b.result = errOmitted // unless the response has a result for it
		}
		throttle, err := conn.Receive(func(r kafkaconn.ProduceResult) {
			if b := findBatch(batches, r.Topic, r.Partition); b != nil {
				b.result = kafkaconn.CodeError(r.Code)
				b.baseOffset = r.BaseOffset
			}
		})
		s.producer.handleResponse(s, response{batches: batches, throttle: throttle, err: err})
	}
}

// findBatch searches batches, in the order that send gave them, for a partition's. It returns nil if there is none.
func findBatch(batches []*batch, topic []byte, index int32) *batch {
	i, found := slices.BinarySearchFunc(batches, index, func(b *batch, index int32) int {
		switch {
		case b.partition.topic == string(topic):
			return cmp.Compare(b.partition.index, index)
		case b.partition.topic < string(topic):
			return -1
		}
		return 1
	})
	if !found {
		return nil
	}
	return batches[i]
}

// retireSender takes a sender out of use after a connection error. It closes the connection before the partitions are
// reassigned from fresh metadata, since their leaders may have moved.
func (p *Producer) retireSender(s *sender, err error) {
	p.mu.Lock()
	alreadyRetired := s.down
	lostBefore := p.brokerBackoff[s.broker.ID()] != nil // and it has not responded since
	conn := s.conn
	s.down = true
	p.mu.Unlock()
	if alreadyRetired {
		return
	}

	if !lostBefore && !errors.Is(err, errMuted) { // a connection that is given up because of a quota was not lost
		p.log.Info("connection to a broker lost", zap.Int32("broker", s.broker.ID()), zap.Error(err))
	}
	if conn != nil {
		conn.Close()
	}
	_ = s.broker.Close() // sarama's connection is probably dead too; its next user reconnects
	p.mu.Lock()
	defer p.mu.Unlock()
	p.detachPartitions(s)
	s.wake.notify() // so that it exits
}

// detachPartitions has the leaders of a failed sender's partitions looked up again. Each partition gets a copy of the
// broker's backoff, so that they retry together and the broker is dialed once for all of them. p.mu is held.
func (p *Producer) detachPartitions(s *sender) {
	if p.senders[s.broker] == s { // a replacement may have started while the connection was closing
		delete(p.senders, s.broker)
	}
	id := s.broker.ID()
	if p.brokerBackoff[id] == nil {
		p.brokerBackoff[id] = &backoff{}
	}
	shared := p.brokerBackoff[id]
	shared.extend()
	for _, part := range s.ready {
		part.inReadyList = false
	}
	s.ready = nil
	for part := range p.partitions.all() {
		if part.sender == s {
			part.forgetLeader()
			part.leaderBackoff = *shared
			part.lostBroker = s.broker
			p.schedule(part)
		}
	}
}
