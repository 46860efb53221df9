package producer

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/sink/kafka/internal/blocker"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// noLookupDue is the leader finder's delay when it has nothing to retry.
const noLookupDue = time.Hour

// runLeaderFinder assigns each partition to the sender for its leader, until the producer stops. A partition has no
// sender when it is first used, and again after its connection fails or its broker is no longer the leader. Its records
// wait until it has one.
//
// A failed broker may have led hundreds of partitions, and each lookup may dial it. So there are three backoffs:
//
//   - partition.leaderBackoff delays one partition's next lookup. dueLookups reads only this one.
//   - Producer.brokerBackoff is shared by the partitions that have lost the same broker.
//   - Producer.clusterBackoff is shared by all partitions while no broker responds.
func (p *Producer) runLeaderFinder() {
	for {
		select {
		case <-time.After(p.findLeaders()):
		case <-p.leaderNeeded:
		case <-p.stopped:
			return
		}
	}
}

// lookup is a partition that needs a leader, with its generation when the lookup began. A lookup runs without
// the lock. If the partition loses a leader meanwhile, its generation changes, and the result is discarded.
type lookup struct {
	part       *partition
	generation int
}

// findLeaders performs the lookups that are due and returns the delay until the next.
func (p *Producer) findLeaders() time.Duration {
	due, staleTopics, wait := p.dueLookups()
	if len(staleTopics) > 0 {
		err := p.client.RefreshMetadata(staleTopics...)
		if err != nil && !errors.Is(err, sarama.ErrUnknownTopicOrPartition) { // that topic's lookups report it
			p.reportLeaderless(err)
			if kafkaconn.Unreachable(err) { // each lookup would dial the same dead brokers
				return min(wait, p.postponeLookups(due))
			}
		}
	}

	if len(due) > 0 {
		kafkaconn.RememberBrokers(p.client)
	}
	for _, pending := range due {
		part := pending.part
		if left := p.adoptBrokerBackoff(part); left > 0 {
			wait = min(wait, left)
			continue
		}
		broker, err := p.client.Leader(part.topic, part.index)
		if err == nil {
			err = p.renewID(part)
		}
		wait = min(wait, p.applyLookup(pending, broker, err))
	}

	if len(due) > 0 && wait == noLookupDue { // every lookup has succeeded
		wasReported := p.leaderlessReason.Clear()
		if wasReported {
			p.log.Info("all partitions have leaders again")
		}
	}
	return wait
}

// dueLookups returns the partitions that have records but no sender and are not backing off, those of their topics
// whose metadata is stale, and the delay until the next backoff ends.
func (p *Producer) dueLookups() (due []lookup, staleTopics []string, wait time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	wait = noLookupDue
	for part := range p.partitions.all() {
		if part.sender != nil || part.empty() {
			continue
		}
		if left := part.leaderBackoff.until.Sub(now); left > 0 {
			wait = min(wait, left)
			continue
		}
		due = append(due, lookup{part: part, generation: part.generation})
		if part.staleMetadata {
			staleTopics = append(staleTopics, part.topic)
		}
	}
	return due, slices.Compact(staleTopics), wait
}

// applyLookup applies the result of a lookup, unless it is outdated, and returns the delay until the next.
func (p *Producer) applyLookup(l lookup, leader *sarama.Broker, err error) time.Duration {
	if err != nil {
		return p.handleFailedLookup(l.part, err)
	}

	part := l.part
	p.mu.Lock()
	defer p.mu.Unlock()
	if part.generation != l.generation || part.needsNewID {
		return 0 // outdated: look it up again at once
	}
	part.sender = p.senderFor(leader)
	part.lostBroker = nil
	part.staleMetadata = false
	part.missingSince = time.Time{}
	p.schedule(part)
	return noLookupDue
}

// handleFailedLookup backs the partition off, and returns the delay until its next lookup. If the partition has
// vanished while a request waits for it, it stops the producer.
func (p *Producer) handleFailedLookup(part *partition, err error) time.Duration {
	p.mu.Lock()
	part.staleMetadata = true
	wait := part.leaderBackoff.extend()
	var stranded *Request
	vanished := part.noteLookupFailure(err)
	if vanished {
		stranded = part.waitingRequest()
	}
	p.mu.Unlock()

	err = fmt.Errorf("partition %d of topic %q: %w", part.index, part.topic, err)
	if errors.Is(err, sarama.ErrUnknownTopicOrPartition) && p.topics.WasDeleted(part.topic) {
		p.topics.ReportDeleted(&p.leaderlessReason, part.topic)
	} else {
		p.reportLeaderless(err)
	}
	// fail stops the producer. The engine then opens a new sink, which creates the topic, or reports that the topic or
	// an ACL is missing.
	if stranded != nil {
		err = fmt.Errorf("a topic was deleted, recreated with fewer partitions, or hidden by an ACL: %w", err)
		p.fail(stranded, err)
	}
	return wait
}

// postponeLookups backs the lookups off together while no broker responds.
func (p *Producer) postponeLookups(due []lookup) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	delay := p.clusterBackoff.extend()
	for _, l := range due {
		l.part.leaderBackoff.until = p.clusterBackoff.until
	}
	return delay
}

// adoptBrokerBackoff makes the partition wait out the backoff of the broker that it lost, and returns how much of that
// is left. Looking up the leader earlier would dial that broker once per partition.
func (p *Producer) adoptBrokerBackoff(part *partition) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if part.lostBroker == nil {
		return 0
	}
	shared := p.brokerBackoff[part.lostBroker.ID()]
	if shared == nil {
		return 0
	}
	left := time.Until(shared.until)
	if left > 0 {
		part.leaderBackoff = *shared
	}
	return left
}

func (p *Producer) reportLeaderless(err error) {
	fix := blocker.ConnectionFix(err, blocker.BrokersFix)
	first := p.leaderlessReason.Set("cannot reach the leaders of all partitions: "+err.Error(), fix)
	if first {
		p.log.Warn(display.After(fix, "cannot reach the leaders of all partitions; their events are waiting"),
			zap.Error(err), zap.Stringer("fix", fix))
	}
}

// renewID gives the partition a new producer ID if the broker has lost the state of the old one. The unacknowledged
// batch is then resent with the new ID and sequence number 0. If an earlier attempt reached the log, the broker cannot
// match the two, and the records are duplicated.
func (p *Producer) renewID(part *partition) error {
	p.mu.Lock()
	needed := part.needsNewID
	p.mu.Unlock()
	if !needed {
		return nil
	}

	id, err := p.requestID()
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	b := part.batch
	if b != nil && b.inFlight {
		return errors.New("a request with the old producer ID is still in flight")
	}
	part.id = id
	part.sequence = 0
	part.needsNewID = false
	if b != nil {
		b.id = id
		b.sequence = 0
		b.inDoubt = false
	}
	return nil
}
