package producer

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/internal/blocker"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// Blocker tells the operator why events are waiting. It describes a partition that has no leader, accepts no records
// or waits for its broker, or returns nil.
func (p *Producer) Blocker() *blocker.Reason {
	return cmp.Or(p.leaderlessReason.Get(), p.stalledReason.Get(), p.brokerWait(time.Now()))
}

var silentFix = fault.Do("Check that the broker and the partition's other replicas are running and not overloaded. Publishing resumes automatically.")

// brokerWait describes a batch that has waited long for its leader, or returns nil.
func (p *Producer) brokerWait(now time.Time) *blocker.Reason {
	p.mu.Lock()
	defer p.mu.Unlock()
	b, leader := p.longestWait(now)
	if b == nil {
		return nil
	}
	what := fmt.Sprintf("broker %d (%s) has not acknowledged the events for partition %d of topic %q",
		leader.ID(), leader.Addr(), b.partition.index, b.partition.topic)
	if kafkaconn.Unreachable(b.lastErr) {
		fix := blocker.ConnectionFix(b.lastErr, blocker.BrokersFix)
		return &blocker.Reason{What: what + ": " + b.lastErr.Error(), Fix: fix}
	}
	return &blocker.Reason{What: what, Fix: silentFix}
}

// longestWait returns the oldest batch that has waited for blocker.LongWait because its leader is silent or out of
// reach, with that leader. Waits for a quota or for the guard do not count. p.mu is held.
func (p *Producer) longestWait(now time.Time) (oldest *batch, leader *sarama.Broker) {
	if len(p.openRequests) == 0 || now.Sub(p.throttling.lastEnds) < blocker.LongWait || !p.guard() {
		return nil, nil
	}
	for part := range p.partitions.all() {
		b := part.batch
		if b == nil || now.Sub(b.created) < blocker.LongWait {
			continue
		}
		broker := part.lostBroker
		if part.sender != nil {
			broker = part.sender.broker
		}
		silent := b.inFlight && part.sender != nil && part.sender.stuck(now)
		if broker == nil || !silent && !kafkaconn.Unreachable(b.lastErr) {
			continue
		}
		if oldest == nil || b.created.Before(oldest.created) {
			oldest, leader = b, broker
		}
	}
	return oldest, leader
}

// stalledAttempts is the number of failed attempts, about two seconds' worth, after which a partition counts as
// stalled. A few are normal while a leader moves.
const stalledAttempts = 6

// reportStall is called when an attempt to send b has failed with err. If the leader keeps responding with errors, it
// makes Blocker describe the partition, and logs a warning. Only one partition is reported at a time. p.mu is held.
func (p *Producer) reportStall(b *batch, err error) {
	part := b.partition
	anotherReported := p.stalledPartition != nil && p.stalledPartition != part
	stalled := b.retries.attempts >= stalledAttempts && !kafkaconn.Unreachable(err)
	if !stalled || anotherReported {
		return
	}

	fix := fault.Do("Check the broker's log. Publishing resumes automatically.")
	if errors.Is(err, sarama.ErrNotEnoughReplicas) || errors.Is(err, sarama.ErrNotEnoughReplicasAfterAppend) {
		fix = fault.Do("Restore as many in-sync replicas as the topic's min.insync.replicas requires. Publishing resumes automatically.")
	}
	p.stalledPartition = part
	what := fmt.Sprintf("partition %d of topic %q accepts no events: %v", part.index, part.topic, err)
	first := p.stalledReason.Set(what, fix)
	if first {
		p.log.Warn("a partition accepts no events; they are waiting",
			zap.String("topic", part.topic), zap.Int32("partition", part.index), zap.Error(err), zap.Stringer("fix", fix))
	}
}

// Oldest returns the message that has probably waited longest. It takes the first of these that exists:
//
//  1. A message whose topic is missing, because later messages for other topics overtake it.
//  2. The first message of the oldest batch.
//  3. A message whose partition has no leader.
func (p *Producer) Oldest() (sink.Unanswered, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for topic, held := range p.missingTopics {
		if len(held) > 0 {
			return held[0].unanswered(topic, -1), true // it has no partition yet
		}
	}

	var oldest *batch
	var leaderless *partition
	for part := range p.partitions.all() {
		if part.batch != nil {
			if oldest == nil || part.batch.created.Before(oldest.created) {
				oldest = part.batch
			}
		} else if len(part.queue) > 0 && part.sender == nil {
			leaderless = part
		}
	}

	switch {
	case oldest != nil:
		u := oldest.records[0].unanswered(oldest.partition.topic, oldest.partition.index)
		u.Since = oldest.created
		u.Tries = oldest.retries.attempts
		if oldest.lastErr != nil {
			u.Err = oldest.lastErr.Error()
		}
		return u, true
	case leaderless != nil:
		u := leaderless.queue[0].unanswered(leaderless.topic, leaderless.index)
		u.Tries = leaderless.leaderBackoff.attempts
		return u, true
	}
	return sink.Unanswered{}, false
}
