package producer

import (
	"context"
	"fmt"
	"time"

	"github.com/outboxd/outboxd/sink"
)

// Request is one call of Publish. It is done when all of its messages are acknowledged.
type Request struct {
	Done func(error)
	// Isolated is set for a single message whose rejection does not stop the producer. See sink.Isolator.
	Isolated bool
	// Copy asks Publish to queue copies of the messages. It may be set only if Producer.DecideCopying returned true for
	// them.
	Copy bool
	// Copied is set by Publish once it has made the copies, and no longer uses the caller's messages.
	Copied bool
	// Batch is used with Copy. It holds the caller's messages until Copied is set, and is nil afterwards.
	// If a copy is rejected, Batch is allocated again, with only the rejected messages filled in at their indexes.
	Batch []sink.Message

	messages  int // how many were published
	remaining int // how many of them are not acknowledged yet
}

// Publish appends each message to the queue of its partition, from which a sender takes it, and calls r.Done exactly
// once. Their topics must have been resolved. If beforeQueue is not nil, it is called once their partitions are known,
// and its error goes to FailUnsent.
func (p *Producer) Publish(ctx context.Context, msgs []sink.Message, r *Request, beforeQueue func(context.Context, []sink.Message) error) {
	err := p.LoadPartitions(msgs)
	if err == nil {
		// The partition counts may have been unknown when the messages were validated.
		err = p.rejectBadPartition(msgs)
	}
	if err == nil && beforeQueue != nil {
		err = beforeQueue(ctx, msgs)
	}
	if err != nil {
		p.FailUnsent(r, err)
		return
	}

	p.mu.Lock()
	if err := p.Err(); err != nil || len(msgs) == 0 {
		p.mu.Unlock()
		r.Done(err)
		return
	}
	r.messages = len(msgs)
	r.remaining = len(msgs)
	p.openRequests[r] = struct{}{}
	p.lastPublish = time.Now()
	p.callerWaiting = false // until the next call of ExpectWait
	if err := p.enqueue(msgs, r); err != nil {
		p.mu.Unlock()
		p.fail(r, err)
		return
	}

	direct, batches := p.dispatchSenders()
	p.mu.Unlock()
	if direct != nil {
		direct.send(batches)
	}
}

// FailUnsent ends a request that has not been queued. That stops the producer, unless err is the rejection of an
// isolated message.
func (p *Producer) FailUnsent(r *Request, err error) {
	if !p.survives(r, err) {
		p.stop(err)
		err = p.Err() // another one, if the producer had stopped already
	}
	r.Done(err)
}

// survives reports whether the producer continues after err has failed r, of which nothing was sent. If so, it marks
// err accordingly.
func (p *Producer) survives(r *Request, err error) bool {
	return r.Isolated && p.Err() == nil && setRecoverable(err)
}

// dispatchSenders wakes every sender that has a Produce request due, with at most one exception. A small request is
// left for the caller to write, which saves waking a goroutine. If direct is not nil, the caller must release p.mu and
// then pass batches to direct.send. p.mu is held.
func (p *Producer) dispatchSenders() (direct *sender, batches []*batch) {
	for _, s := range p.senders {
		if direct != nil {
			s.dispatch(p.lastPublish)
			continue
		}
		if collected := s.dispatchOrCollect(p.lastPublish); len(collected) > 0 {
			direct = s
			batches = collected
		}
	}
	return direct, batches
}

// rejectBadPartition returns the rejection of the first message that is pinned to a partition that does not exist.
func (p *Producer) rejectBadPartition(msgs []sink.Message) error {
	for i := range msgs {
		if cause := p.CheckPartition(&msgs[i]); cause != nil {
			return p.cfg.DescribeRejection(cause, &msgs[i])
		}
	}
	return nil
}

// CheckPartition is the function CheckPartition with the partition count that the producer knows.
func (p *Producer) CheckPartition(m *sink.Message) error {
	if !m.Pinned {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return CheckPartition(m, len(p.partitions.byTopic[m.Topic]))
}

// enqueue queues all of the messages or, if one is rejected, none. p.mu is held.
func (p *Producer) enqueue(msgs []sink.Message, r *Request) error {
	for i := range msgs {
		if m := &msgs[i]; m.Pinned { // the topic poller may have found its topic since the last check
			if cause := CheckPartition(m, len(p.partitions.byTopic[m.Topic])); cause != nil {
				return p.cfg.DescribeRejection(cause, m)
			}
		}
	}

	if r.Copy { // DecideCopying has checked that no topic is missing
		for i := range msgs {
			part := p.partitions.choose(&msgs[i])
			p.enqueueRecord(part, record{request: r, copied: part.copyMessage(&msgs[i], i)})
		}
		r.Copied = true
		r.Batch = nil
		return nil
	}

	for i := range msgs {
		m := &msgs[i]
		if waiting, missing := p.missingTopics[m.Topic]; missing { // the record waits until its topic exists
			p.missingTopics[m.Topic] = append(waiting, record{message: m, request: r})
			continue
		}
		p.enqueueRecord(p.partitions.choose(m), record{message: m, request: r})
	}
	return nil
}

// enqueueRecord appends a record to its partition's queue. The caller must then dispatch or wake the senders. p.mu is
// held.
func (p *Producer) enqueueRecord(part *partition, r record) {
	if part.queue == nil {
		part.queue = make([]record, 0, part.queueHint)
	}
	if at := r.timestamp(p.lastPublish); len(part.queue) == 0 || at < part.queueOldest {
		part.queueOldest = at
	}
	size := r.size()
	part.queue = append(part.queue, r)
	part.queueBytes += size
	p.queuedBytes += size
	p.bufferedBytes += size
	p.addToReadyList(part)
}

// schedule passes a partition to its sender if it has something to send. If it has no sender, schedule wakes the leader
// finder. p.mu is held.
func (p *Producer) schedule(part *partition) {
	if s := p.addToReadyList(part); s != nil {
		s.wake.notify()
	}
}

// addToReadyList adds a partition that has something to send to its sender's ready list, and returns that sender
// without waking it. It returns nil if the partition was not added. p.mu is held.
func (p *Producer) addToReadyList(part *partition) *sender {
	if part.inReadyList || part.empty() {
		return nil
	}
	if part.batch != nil && !part.batch.awaitsSender {
		return nil // the batch is in flight or backing off, and the queue must not overtake it
	}
	if part.sender == nil {
		p.leaderNeeded.notify()
		return nil
	}
	part.inReadyList = true
	part.sender.ready = append(part.sender.ready, part)
	return part.sender
}

// Enlist records that the partitions of msgs belong to a transaction. Transactions are numbered from 1. It returns, by
// topic, the partitions that are new to the transaction, or nil if there are none.
func (p *Producer) Enlist(msgs []sink.Message, transaction int) (added map[string][]int32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// choose advances the round-robin counter. It is restored below, so that Publish chooses the same partitions.
	keyless := p.partitions.keyless
	for i := range msgs {
		part := p.partitions.choose(&msgs[i])
		if part.transaction == transaction {
			continue
		}
		part.transaction = transaction
		if added == nil {
			added = map[string][]int32{}
		}
		added[part.topic] = append(added[part.topic], part.index)
	}
	p.partitions.keyless = keyless
	return added
}

// Unenlist undoes the call of Enlist that has returned added.
func (p *Producer) Unenlist(added map[string][]int32) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for topic, indexes := range added {
		for _, index := range indexes {
			p.partitions.byTopic[topic][index].transaction = 0
		}
	}
}

// Flush waits until every request is acknowledged and its callback has returned.
func (p *Producer) Flush(ctx context.Context) error {
	var open int
	err := p.waitWhile(ctx, func() bool {
		open = len(p.openRequests)
		return open > 0
	})
	switch {
	case p.Err() != nil:
		return p.Err()
	case err != nil:
		return fmt.Errorf("wait for %d batches to be acknowledged: %w", open, err)
	}
	p.callbacks.Wait()
	return nil
}

// waitWhile waits until busy reports false or the producer stops. It calls busy with p.mu held, each time a partition
// becomes empty. Only one goroutine may wait at a time.
func (p *Producer) waitWhile(ctx context.Context, busy func() bool) error {
	for {
		p.mu.Lock()
		wait := busy()
		p.mu.Unlock()
		if !wait {
			return nil
		}
		select {
		case <-p.partitionDrained:
		case <-p.stopped:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// takeCallback closes a request and returns its callback, which must be passed to runCallback.
// It returns nil if the request is already closed. p.mu is held.
func (p *Producer) takeCallback(r *Request) func(error) {
	if _, open := p.openRequests[r]; !open {
		return nil
	}
	delete(p.openRequests, r)
	p.callbacks.Add(1)
	return r.Done
}

func (p *Producer) runCallback(done func(error), err error) {
	if done != nil {
		done(err)
		p.callbacks.Done()
	}
}

// fail stops the producer because of request r, and calls r's callback with err, so that the caller learns of it.
// Other requests complete when their responses arrive, or in Close.
func (p *Producer) fail(r *Request, err error) {
	p.stop(err)
	p.mu.Lock()
	done := p.takeCallback(r)
	p.mu.Unlock()
	p.runCallback(done, err)
}
