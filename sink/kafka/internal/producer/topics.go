package producer

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/internal/topics"
)

// ResolveTopics looks up the new topics among msgs. An error usually rejects a message, because the name of its topic
// is invalid or the topic has been missing for too long.
//
// A topic that exists gets its partitions in p.partitions. One that does not exist yet goes to p.missingTopics, which
// holds its records while the topic poller keeps looking for it.
//
// Without transactions ResolveTopics does not wait: Publish holds the messages of a missing topic, and other topics
// overtake them. In a transaction nothing may overtake an event, because the commit advances the checkpoint, so it
// waits for the topic.
func (p *Producer) ResolveTopics(ctx context.Context, msgs []sink.Message) error {
	unknown := p.newTopics(msgs)
	if len(unknown) > 0 && p.cfg.TransactionalID != "" {
		ctx, cancel := p.WhileRunning(ctx)
		defer cancel()
		return p.topics.Wait(ctx, unknown)
	}
	p.topics.Prefetch(unknown)
	for _, m := range unknown {
		count, err := p.topics.Lookup(p.runCtx, m)
		if err != nil {
			return err
		}
		if count == 0 { // no partitions: the topic is missing or unavailable
			p.pollTopic(m.Topic)
		}
	}
	return nil
}

// newTopics returns the first message of each topic that is neither in use nor being polled.
func (p *Producer) newTopics(msgs []sink.Message) (first []*sink.Message) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range msgs {
		topic := msgs[i].Topic
		if i > 0 && topic == msgs[i-1].Topic {
			continue // saves the lookups
		}
		if p.partitions.byTopic[topic] != nil {
			continue
		}
		if _, polled := p.missingTopics[topic]; polled {
			continue
		}
		if !slices.ContainsFunc(first, func(m *sink.Message) bool { return m.Topic == topic }) {
			first = append(first, &msgs[i])
		}
	}
	return first
}

// LoadPartitions adds the topics that are used for the first time.
func (p *Producer) LoadPartitions(msgs []sink.Message) error {
	for _, m := range p.newTopics(msgs) {
		ids, err := p.client.Partitions(m.Topic)
		if err != nil {
			return fmt.Errorf("look up topic %q: %w", m.Topic, err)
		}
		if err := p.addTopic(m.Topic, len(ids)); err != nil {
			return err
		}
	}
	return nil
}

// addTopic records a topic's partition count, queues the records held for it, and starts reading its size limit. If a
// held record is rejected, it stops the producer and returns the rejection.
func (p *Producer) addTopic(topic string, count int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	held := p.missingTopics[topic]
	delete(p.missingTopics, topic)
	p.partitions.grow(topic, count, p.id)
	for _, r := range held {
		if cause := CheckPartition(r.message, count); cause != nil {
			err := p.cfg.DescribeRejection(cause, r.message)
			p.stop(err) // before unlocking, or later records could be sent without the held ones
			return err
		}
	}
	for _, r := range held {
		p.enqueueRecord(p.partitions.choose(r.message), r)
	}
	p.wakeSenders()
	p.roomFreed.notify()
	go p.refreshLimit(topic)
	return nil
}

// refreshLimit reads a topic's size limit. It runs in a goroutine that nothing waits for. Closing the connections ends
// it.
func (p *Producer) refreshLimit(topic string) {
	err := p.topics.RefreshLimit(p.runCtx, topic)
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil && p.Err() == nil { // under the lock, because the logger may be invalid after Close
		p.log.Debug("cannot read the topic's size limit", zap.String("topic", topic), zap.Error(err))
	}
}

// pollTopic makes Publish hold the topic's messages until the topic poller finds it.
func (p *Producer) pollTopic(topic string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.missingTopics[topic] = nil // missing, with no records held yet
	if !p.polling {
		p.polling = true
		p.workers.Go(p.runTopicPoller)
	}
}

// runTopicPoller looks up the missing topics until none is left.
func (p *Producer) runTopicPoller() {
	defer p.topics.ReportWaiting(nil)
	delays := topics.LookupBackoff()
	previousCount := 0
	p.reportMissing()
	for {
		if err := delays.Wait(p.runCtx); err != nil {
			return
		}
		heads, more := p.beginPollRound()
		if !more {
			return
		}
		for _, head := range heads {
			count, err := p.topics.Lookup(p.runCtx, head.message)
			if count > 0 {
				err = p.addTopic(head.message.Topic, count)
			}
			switch {
			case err == nil:
			case p.survives(head.request, err):
				p.rejectHeld(head, err)
			default:
				p.fail(head.request, err)
				return
			}
		}
		p.reportMissing()
		if len(heads) != previousCount { // a topic has appeared, or another is missing
			delays.Reset()
			previousCount = len(heads)
		}
	}
}

// rejectHeld fails an isolated record, which is the only one that waits for its topic, and ends the polling for that.
func (p *Producer) rejectHeld(r record, err error) {
	p.mu.Lock()
	delete(p.missingTopics, r.message.Topic)
	done := p.takeCallback(r.request)
	p.mu.Unlock()
	p.partitionDrained.notify()
	p.runCallback(done, err)
}

// beginPollRound returns the first held record of each missing topic. If no topic is missing it reports false, and the
// topic poller must exit. It then clears p.polling under the same lock, so that pollTopic starts a new poller.
func (p *Producer) beginPollRound() (heads []record, more bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, held := range p.missingTopics {
		if len(held) > 0 {
			heads = append(heads, held[0])
		}
	}
	p.polling = len(p.missingTopics) > 0
	return heads, p.polling
}

// reportMissing makes the status show which topics the held records wait for.
func (p *Producer) reportMissing() {
	p.mu.Lock()
	names := slices.Collect(maps.Keys(p.missingTopics))
	p.mu.Unlock()
	p.topics.ReportWaiting(names)
}

// partitionCheckInterval is how often AdoptNewPartitions consults the client's cached metadata.
const partitionCheckInterval = time.Second

// AdoptNewPartitions starts using partitions that were added to topics in use. Keys then move, so it first waits until
// all of the topic's records are acknowledged; otherwise an event in a new partition could overtake one sent to the
// old. A lower partition count is not adopted: a vanished partition stops the producer once records wait for it.
func (p *Producer) AdoptNewPartitions(ctx context.Context) error {
	now := time.Now()
	if now.Before(p.nextPartitionCheck) {
		return nil
	}
	p.nextPartitionCheck = now.Add(min(partitionCheckInterval, p.cfg.MetadataRefresh))
	p.mu.Lock()
	inUse := maps.Clone(p.partitions.byTopic)
	p.mu.Unlock()
	for topic, parts := range inUse {
		ids, err := p.client.Partitions(topic)
		if err != nil || len(ids) <= len(parts) { // after an error, the next check tries again
			continue
		}
		p.log.Warn("the topic has more partitions than before; keys move to other partitions, and their order across the change is not guaranteed",
			zap.String("topic", topic), zap.Int("before", len(parts)), zap.Int("now", len(ids)))
		busy := func() bool { return slices.ContainsFunc(parts, func(part *partition) bool { return !part.empty() }) }
		if err := p.waitWhile(ctx, busy); err != nil {
			return fmt.Errorf("adopt the new partitions of topic %q: %w", topic, err)
		}
		p.mu.Lock()
		p.partitions.grow(topic, len(ids), p.id)
		p.mu.Unlock()
	}
	return nil
}
