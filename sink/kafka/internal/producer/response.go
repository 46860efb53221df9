package producer

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
)

// completions collects the callbacks to run after p.mu is released.
type completions struct {
	sender       *sender // received the response; handleResponse starts its next request
	acknowledged []func(error)

	// The callback of an isolated Request that was rejected, and its error. The producer continues.
	rejectedCallback func(error)
	rejection        error

	// The Request that stops the producer, and its error.
	failedRequest *Request
	failure       error
}

// response is the outcome of one Produce request. Unless err is set, each batch holds its own result.
type response struct {
	batches  []*batch
	throttle time.Duration
	err      error
}

// handleResponse acts on the outcome of one of s's requests: each batch is acknowledged, resent, split or rejected. It
// then starts the next request if that is due, and runs the callbacks.
func (p *Producer) handleResponse(s *sender, r response) {
	defer s.unanswered.Done()
	if r.err != nil {
		p.retireSender(s, r.err)
	}

	c := completions{sender: s}
	now := time.Now()
	p.mu.Lock()
	if r.err == nil {
		delete(p.brokerBackoff, s.broker.ID())
		p.clusterBackoff = backoff{}
	}
	for _, b := range r.batches {
		b.inFlight = false
		if r.err != nil {
			b.result = r.err
			if b.resendMayDuplicate(r.err, now) {
				p.reportPossibleDuplicates(b, r.err, &c)
			}
		}
		p.handleBatch(b, b.result, &c)
	}

	p.inFlight--
	s.inFlight--
	s.waitingSince = time.Time{}
	if s.inFlight > 0 {
		s.waitingSince = now
	}
	s.noteThrottle(r.throttle, now)
	var next []*batch
	if c.failure == nil {
		next = s.dispatchOrCollect(now)
	}
	p.requestEnded.notify()
	p.mu.Unlock()

	if len(next) > 0 {
		s.send(next)
	}
	for _, done := range c.acknowledged {
		p.runCallback(done, nil)
	}
	p.runCallback(c.rejectedCallback, c.rejection)
	if c.failure != nil {
		p.fail(c.failedRequest, c.failure)
	}
}

// handleBatch acts on one batch's part of a response. p.mu is held, here and in every function that it calls.
func (p *Producer) handleBatch(b *batch, err error, c *completions) {
	if err == nil {
		b.setOffsets(b.baseOffset)
		p.reportOffsets(b)
	}
	reaction := classify(err)
	b.inDoubt = b.inDoubt || mayHaveAppended(reaction, err)

	// rejectLater rejects a record only if the error persists for RejectAfter. Any other outcome restarts that time.
	switch {
	case reaction != rejectLater:
		b.rejectedSince = time.Time{}
	case b.rejectedSince.IsZero():
		b.rejectedSince = time.Now()
	}

	switch reaction {
	case acknowledge:
		p.acknowledge(b, c)
	case retrySame:
		p.retry(b, err)
	case retryNewLeader:
		p.retryWithNewLeader(b, err)
	case retryNewID:
		p.retryWithNewID(b, err, c)
	case rejectNow:
		p.reject(b, err, c)
	case replaceTimestamps:
		p.handleInvalidTimestamp(b, err, c)
	case rejectLater:
		// Only a single record waits. A larger batch goes to reject right away, which looks for the record at fault.
		waited := time.Since(b.rejectedSince) >= p.cfg.RejectAfter || p.topics.HasWaited(b.partition.topic, err)
		if len(b.records) == 1 && !waited {
			p.retry(b, err)
		} else {
			p.reject(b, err, c)
		}
	case failProducer:
		c.failedRequest = b.records[0].request
		c.failure = p.cfg.DescribeFatal(err)
	case retryUnknown:
		// Warn ever more rarely: when the number of earlier failures is 0 or a power of two.
		if failures := b.retries.attempts; failures&(failures-1) == 0 {
			p.log.Warn("the broker returned an unrecognized error code; retrying",
				zap.Int("try", failures+1), zap.Error(err))
		}
		p.retry(b, err)
	}
}

// reportOffsets reports a batch that the broker has answered without an error. An answer that it already has the batch
// may come with no offset.
func (p *Producer) reportOffsets(b *batch) {
	if p.ends != nil && b.baseOffset >= 0 {
		p.ends.Acknowledged(sink.Acknowledgement{
			Topic: b.partition.topic, Partition: b.partition.index,
			From: b.baseOffset, To: b.baseOffset + int64(len(b.records)), EndBefore: b.endBefore,
		})
	}
}

// acknowledge completes a batch that is durable, and the requests that were waiting only for it.
func (p *Producer) acknowledge(b *batch, c *completions) {
	part := b.partition
	part.sequence = addSequence(part.sequence, len(b.records))
	if p.stalledPartition == part {
		p.log.Info("the partition accepts events again",
			zap.String("topic", part.topic), zap.Int32("partition", part.index))
	}
	part.batchLimit += part.batchLimit / 16 // the topic's limit may have been raised, so probe it gradually

	for i := range b.records {
		r := b.records[i].request
		if r.Isolated {
			exceededLimit := p.topics.RecordAccepted(b.records[i].message)
			if exceededLimit {
				go p.refreshLimit(part.topic)
			}
		}
		r.remaining--
		if r.remaining == 0 {
			if done := p.takeCallback(r); done != nil {
				c.acknowledged = append(c.acknowledged, done)
			}
		}
	}
	p.release(b, c)
}

// release frees a batch that will not be resent, and lets its partition continue.
func (p *Producer) release(b *batch, c *completions) {
	part := b.partition
	part.batch = nil
	part.leaderBackoff = backoff{}
	if p.stalledPartition == part {
		p.stalledPartition = nil
		p.stalledReason.Clear()
	}
	p.bufferedBytes -= b.bytes
	b.chunks.recycle()
	p.roomFreed.notify()
	if len(part.queue) == 0 {
		p.partitionDrained.notify()
	} else if s := p.addToReadyList(part); s != nil && s != c.sender {
		s.wake.notify() // handleResponse dispatches c.sender itself
	}
}

// retry resends the batch unchanged after a delay.
func (p *Producer) retry(b *batch, err error) {
	p.reportRetry(b, err)
	p.resendLater(b, err)
}

// retryWithNewLeader is retry, but also has the partition's leader looked up again.
func (p *Producer) retryWithNewLeader(b *batch, err error) {
	p.reportRetry(b, err)
	if part := b.partition; part.sender != nil {
		part.forgetLeader()
		part.leaderBackoff.extend()
	}
	p.leaderNeeded.notify()
	p.resendLater(b, err)
}

func (p *Producer) reportRetry(b *batch, err error) {
	p.cfg.Retried(retryReason(err))
	p.reportStall(b, err)
}

// resendLater makes the batch due after its backoff. It remains the partition's batch, so nothing overtakes it.
func (p *Producer) resendLater(b *batch, err error) {
	part := b.partition
	b.lastErr = err
	part.retryTimer = time.AfterFunc(b.retries.extend(), func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if part.batch == b {
			b.awaitsSender = true
			p.schedule(part)
		}
	})
}

// retryWithNewID resends the batch once the leader finder has given its partition a new producer ID. See renewID.
func (p *Producer) retryWithNewID(b *batch, err error, c *completions) {
	p.reportPossibleDuplicates(b, err, c)
	b.partition.needsNewID = true
	p.retryWithNewLeader(b, err)
}

// reportPossibleDuplicates reports, once per batch, a resend that the broker may fail to deduplicate.
// In a transaction it stops the producer instead, and the next one aborts the transaction.
func (p *Producer) reportPossibleDuplicates(b *batch, err error, c *completions) {
	if b.duplicatesReported {
		return
	}
	b.duplicatesReported = true
	// A leader that lacks our earlier batches also lacks their sequence numbers. It answers the same if it has merely
	// forgotten this producer, so only a comparison can tell which happened.
	if errors.Is(err, sarama.ErrOutOfOrderSequenceNumber) || errors.Is(err, sarama.ErrUnknownProducerID) {
		p.log.Warn("Kafka may have lost events that it had acknowledged, as after an unclean leader election",
			zap.String("topic", b.partition.topic),
			zap.Int32("partition", b.partition.index),
			zap.Stringer("fix", fault.Join(
				fault.Run("To find them, run:", "outboxd verify --wait --allow-repeats"),
				fault.Run("To check the topic's replication settings, run:", "outboxd check"))),
			zap.Error(err))
	}
	if p.cfg.TransactionalID != "" {
		c.failedRequest = b.records[0].request
		c.failure = fmt.Errorf("the transaction can no longer be committed: %w", err)
		return
	}
	p.cfg.PossibleDuplicates(len(b.records))
	p.log.Warn("the broker may have lost this producer's state; resending unacknowledged events, which may create duplicates",
		zap.String("topic", b.partition.topic),
		zap.Int32("partition", b.partition.index),
		zap.Int("events", len(b.records)),
		zap.Error(err))
}

// reject handles a rejected batch. A broker rejects a batch as a whole, so it is bisected to find the cause.
// Suppose that record 3 of records 1 to 4 is invalid:
//
//  1. The batch 1-4 is rejected and split. 1-2 is accepted.
//  2. The batch 3-4 is rejected and split.
//  3. Record 3 is rejected alone. That stops the producer, so record 4 never overtakes it.
//
// A batch in doubt must not be split under its producer ID. An earlier attempt may have put 1-4 in the log, and the
// broker could not match the halves against that.
func (p *Producer) reject(b *batch, err error, c *completions) {
	switch {
	case len(b.records) > 1 && b.inDoubt:
		p.retryWithNewID(b, err, c)
	case len(b.records) > 1:
		p.split(b, IsTooLarge(err))
	default:
		p.rejectRecord(b, err, c)
	}
}

// rejectRecord handles a rejected batch of one record. It stops the producer unless the request is isolated.
func (p *Producer) rejectRecord(b *batch, cause error, c *completions) {
	r := &b.records[0]
	m := p.rejectedMessage(r, b.partition.topic)
	p.topics.RecordRejected(m, cause)
	err := p.cfg.DescribeRejection(cause, m)

	// To continue, the next batch reuses this one's sequence number. That is not safe if the batch is in doubt:
	// the broker may have used the number, and could drop the next batch as a duplicate.
	if r.request.Isolated && !b.inDoubt {
		isRejection := setRecoverable(err)
		if isRejection {
			c.rejectedCallback = p.takeCallback(r.request)
			c.rejection = err
			p.release(b, c)
			return
		}
	}
	c.failedRequest = r.request
	c.failure = err
}

// split resends the first half of a batch with the same sequence number, and requeues the rest.
// This is safe because no later batch of the partition has been sent.
func (p *Producer) split(b *batch, tooLarge bool) {
	part := b.partition
	first := b.records[:len(b.records)/2]
	rest := b.records[len(b.records)/2:]
	firstBytes := 0
	for _, r := range first {
		firstBytes += r.size()
	}
	if tooLarge {
		part.batchLimit = firstBytes // otherwise every later batch would be rejected once
	}

	if len(part.queue) == 0 || b.oldestTimestamp < part.queueOldest {
		part.queueOldest = b.oldestTimestamp
	}
	part.queue = slices.Concat(rest, part.queue)
	restBytes := b.bytes - firstBytes
	part.queueBytes += restBytes
	p.queuedBytes += restBytes

	half := part.newBatch(first, firstBytes, b.oldestTimestamp, b.created)
	half.awaitsSender = true
	half.rejectedSince = b.rejectedSince
	half.endBefore = b.endBefore
	part.batch = half
	p.schedule(part)
}
