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

// ResolveTopics looks up the new topics among msgs. The error is usually a rejection.
//
// Without transactions it does not wait: Publish holds the messages of a missing topic, and other
// topics overtake them. In a transaction nothing may overtake an event, because the commit advances
// the checkpoint, so ResolveTopics waits for the topic.
func (p *Producer) ResolveTopics(ctx context.Context, msgs []sink.Message) error {
	unknown := p.topics.Unknown(msgs)
	if len(unknown) > 0 && p.cfg.TransactionalID != "" {
		ctx, cancel := p.WhileRunning(ctx)
		defer cancel()
		return p.topics.Wait(ctx, unknown)
	}
	for _, m := range unknown {
		exists, polled := p.topicState(m.Topic)
		if !exists && !polled {
			var err error
			if exists, err = p.topics.Lookup(p.running, m); err != nil {
				return err
			}
			if !exists {
				p.pollTopic(m.Topic)
			}
		}
		if exists {
			p.topics.MarkKnown(m.Topic)
		}
	}
	return nil
}

// topicState reports whether the topic's partitions are loaded, and whether the topic poller is waiting for it.
func (p *Producer) topicState(topic string) (loaded, polled bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	_, polled = p.missing[topic]
	return p.partitions.byTopic[topic] != nil, polled
}

// loadPartitions fixes the partition count of the topics that are used for the first time.
func (p *Producer) loadPartitions(msgs []sink.Message) error {
	previous := ""
	for i := range msgs {
		topic := msgs[i].Topic
		if topic == previous {
			continue
		}
		previous = topic
		if loaded, polled := p.topicState(topic); loaded || polled {
			continue
		}
		count, err := p.describeTopic(topic)
		if err != nil {
			return err
		}
		p.mu.Lock()
		p.partitions.grow(topic, count, p.id)
		p.mu.Unlock()
	}
	return nil
}

// describeTopic returns the topic's partition count and starts reading its size limit.
func (p *Producer) describeTopic(topic string) (int, error) {
	ids, err := p.client.Partitions(topic)
	if err != nil {
		return 0, fmt.Errorf("look up topic %q: %w", topic, err)
	}
	go p.refreshLimit(topic)
	return len(ids), nil
}

// refreshLimit runs in a goroutine that nothing waits for. Closing the connections ends it.
func (p *Producer) refreshLimit(topic string) {
	err := p.topics.RefreshLimit(p.running, topic)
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
	p.missing[topic] = nil
	if !p.polling {
		p.polling = true
		p.workers.Go(p.runTopicPoller)
	}
}

// runTopicPoller looks up the missing topics until none is left.
func (p *Producer) runTopicPoller() {
	defer p.topics.ReportWaiting(nil)
	delays, previous := topics.LookupBackoff(), 0
	p.reportMissing()
	for delays.Wait(p.running) == nil {
		heads, more := p.missingHeads()
		if !more {
			return
		}
		for _, head := range heads {
			exists, err := p.topics.Lookup(p.running, head.message)
			if exists {
				err = p.releaseTopic(head.message.Topic)
			}
			if err != nil {
				p.fail(head.request, err)
				return
			}
		}
		p.reportMissing()
		if len(heads) != previous {
			delays.Reset()
			previous = len(heads)
		}
	}
}

// missingHeads returns the first held record of each missing topic.
// If no topic is missing it reports false, and the topic poller must exit.
func (p *Producer) missingHeads() (heads []record, more bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, held := range p.missing {
		if len(held) > 0 {
			heads = append(heads, held[0])
		}
	}
	p.polling = len(p.missing) > 0
	return heads, p.polling
}

func (p *Producer) reportMissing() {
	p.mu.Lock()
	names := slices.Collect(maps.Keys(p.missing))
	p.mu.Unlock()
	p.topics.ReportWaiting(names)
}

// releaseTopic queues the held records of a topic that now exists. The error is a rejection.
func (p *Producer) releaseTopic(topic string) error {
	count, err := p.describeTopic(topic)
	if err != nil {
		return nil // the topic stays missing and is looked up again
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	held := p.missing[topic]
	delete(p.missing, topic)
	p.partitions.grow(topic, count, p.id)
	for _, r := range held {
		if cause := CheckPartition(r.message, count); cause != nil {
			return p.cfg.Reject(cause, r.message)
		}
	}
	for _, r := range held {
		p.enqueueRecord(r)
	}
	p.roomFreed.notify()
	return nil
}

// partitionCheckInterval is how often AdoptNewPartitions consults the client's cached metadata.
const partitionCheckInterval = time.Second

// AdoptNewPartitions starts using partitions that were added to topics in use. Keys then move, so it
// first waits until all of the topic's records are acknowledged; otherwise an event in a new partition
// could overtake one sent to the old. A lower partition count is not adopted: a vanished
// partition stops the producer once records wait for it.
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
		if err != nil || len(ids) <= len(parts) {
			continue
		}
		p.log.Warn("the topic has more partitions than before; keys move to other partitions, and their order across the change is not guaranteed",
			zap.String("topic", topic), zap.Int("before", len(parts)), zap.Int("now", len(ids)))
		busy := func() bool { return slices.ContainsFunc(parts, func(part *partition) bool { return !part.empty() }) }
		if err := p.drain(ctx, busy); err != nil {
			return fmt.Errorf("adopt the new partitions of topic %q: %w", topic, err)
		}
		p.mu.Lock()
		p.partitions.grow(topic, len(ids), p.id)
		p.mu.Unlock()
	}
	return nil
}
