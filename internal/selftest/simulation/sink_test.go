package simulation

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/sink"
)

var errSinkClosed = errors.New("the sink is closed")

// modelSink is an idempotent, optionally transactional producer. It follows sink/kafka.
type modelSink struct {
	p       *process
	w       *world
	epoch   int
	running context.Context //nolint:containedctx // ends when the sink fails or is closed
	stop    context.CancelCauseFunc
	txnLock chan struct{} // Commit excludes Publish

	may        func() bool
	partitions map[partitionID]*partition
	batches    []*batch // whose done has not returned
	inFlight   int      // requests
	closed     bool
	changed    chan struct{} // closed when batches or inFlight has shrunk
}

var (
	_ sink.Validator    = (*modelSink)(nil)
	_ sink.Isolator     = (*modelSink)(nil)
	_ sink.Committer    = (*modelSink)(nil)
	_ sink.TopicChecker = (*modelSink)(nil)
)

// batch is one call of Publish or Try.
type batch struct {
	sent     time.Duration
	isolated bool
	pending  int // messages
	done     func(error)
}

func (p *process) openSink(ctx context.Context) (sink.Sink, error) {
	w := p.w
	s := &modelSink{p: p, w: w, txnLock: make(chan struct{}, 1), partitions: map[partitionID]*partition{}, changed: make(chan struct{})}
	p.stagger(ctx, opOpenSink) // the stream may be opened at the same time
	err := p.call(ctx, opOpenSink, func() error {
		if w.ExactlyOnce {
			w.fence()
		}
		s.epoch, w.kafka.newestSink = w.kafka.epoch, s
		return nil
	})
	if err != nil {
		return nil, err
	}
	s.running, s.stop = context.WithCancelCause(p.ctx)
	return s, nil
}

func (s *modelSink) Guard(may func() bool) { s.w.locked(func() { s.may = may }) }

// awaitGuard waits until the sink may send. It returns false if ctx ends first.
func (s *modelSink) awaitGuard(ctx context.Context, d *dice) bool {
	for ctx.Err() == nil && !s.maySend() {
		sleep(ctx, d.between(100*time.Millisecond, time.Second))
	}
	return ctx.Err() == nil
}

func (s *modelSink) maySend() bool {
	var may func() bool
	if s.w.locked(func() { may = s.may }); may != nil && !may() {
		s.w.locked(func() { s.w.counts[guarded]++ })
		return false
	}
	return true
}

func (s *modelSink) Judge(m *sink.Message) (refusal *sink.Refusal) {
	s.w.locked(func() {
		if s.w.defectOf(m) == tooLarge {
			refusal = s.w.reject(m, sink.Refusal{Reason: "too_large"})
		}
	})
	return refusal
}

func (s *modelSink) Isolate(m *sink.Message) (doubtful bool) {
	s.w.locked(func() { doubtful = s.w.defectOf(m) == nearLimit || s.w.ExactlyOnce && s.w.lacksTopic(m.Topic) })
	return doubtful
}

func (s *modelSink) Found(ctx context.Context, topic string) (found bool, err error) {
	err = s.p.call(ctx, opFetch, func() error {
		found = !s.w.lacksTopic(topic)
		return nil
	})
	return found && err == nil, err
}

func (s *modelSink) Publish(ctx context.Context, messages []sink.Message, done func(error)) {
	s.publish(ctx, messages, &batch{done: done})
}

func (s *modelSink) Try(ctx context.Context, one []sink.Message, done func(error)) {
	s.w.locked(func() {
		// A release sends the first event of an entry alone too, but the policy to skip parks only missing topics.
		r := s.w.db.row(one[0].ID)
		if r != nil && r.defect == "" && s.w.OnReject == parking.Skip && !s.w.MissingTopic {
			s.w.counts[suspectTopic]++
		}
	})
	s.publish(ctx, one, &batch{done: done, isolated: true})
}

func (s *modelSink) publish(ctx context.Context, messages []sink.Message, b *batch) {
	d := s.p.dice(opPublish)
	b.sent, b.pending = s.w.now(), len(messages)
	err := s.p.step(&d, "before", opPublish)
	if err == nil && s.w.ExactlyOnce {
		if err = s.lock(ctx); err == nil {
			defer s.unlock()
		}
	}
	if err != nil {
		s.stop(err)
	}
	s.w.locked(func() {
		if err = context.Cause(s.running); err == nil {
			s.p.hasPublished = true
			s.batches, s.w.largestBatch = append(s.batches, b), max(s.w.largestBatch, len(messages))
			for i := range messages {
				s.enqueue(&messages[i], b)
			}
		}
	})
	if err != nil {
		b.done(err)
		return
	}
	_ = s.p.step(&d, "after", opPublish)
}

// finish calls b's done, unless that has happened.
func (s *modelSink) finish(b *batch, err error) {
	var done func(error)
	if s.w.locked(func() { done, b.done = b.done, nil }); done == nil {
		return
	}
	done(err)
	s.w.locked(func() {
		if err == nil && s.batches[0] != b {
			s.w.counts[ackOutOfOrder]++
		}
		s.batches = slices.DeleteFunc(s.batches, func(other *batch) bool { return other == b })
		s.notify()
	})
}

func (s *modelSink) notify() {
	close(s.changed)
	s.changed = make(chan struct{})
}

// await waits until ready, which runs under the lock, returns true, or until one of the contexts ends.
func (s *modelSink) await(ctx, also context.Context, ready func() bool) error {
	for {
		s.w.mu.Lock()
		ok, changed := ready(), s.changed
		s.w.mu.Unlock()
		if ok {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-also.Done():
			return context.Cause(also)
		}
	}
}

func (s *modelSink) lock(ctx context.Context) error {
	select {
	case s.txnLock <- struct{}{}:
		return nil
	default: // a free lock must not compete with a context that has ended, because select chooses at random
	}
	select {
	case s.txnLock <- struct{}{}:
		return nil
	case <-s.running.Done():
		return errSinkClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *modelSink) unlock() { <-s.txnLock }

func (s *modelSink) Commit(ctx context.Context, records func() []sink.Message) (err error) {
	defer func() {
		if err != nil {
			s.stop(err)
		}
	}()
	if err := s.lock(ctx); err != nil {
		return err
	}
	defer s.unlock()
	ctx, cancel := context.WithTimeout(ctx, transactionTimeout)
	defer cancel()
	defer context.AfterFunc(s.running, cancel)()
	if err := cmp.Or(s.await(ctx, s.running, func() bool { return len(s.batches) == 0 }), context.Cause(s.running)); err != nil {
		return err
	}
	c := s.p.decodeCheckpoint(records())
	if d := s.p.dice(opPrepare); !s.awaitGuard(ctx, &d) {
		return errSinkClosed
	}
	if err := s.p.call(ctx, opPrepare, func() error { return s.writeCheckpoint(c) }); err != nil {
		return err
	}
	if !s.maySend() {
		return errSinkClosed
	}
	return s.p.callOrAbandon(ctx, opCommit, func() error { return s.w.commitTransaction(s.p, s.epoch) }, true)
}

func (s *modelSink) writeCheckpoint(c checkpoint.Checkpoint) error {
	txn, err := s.w.transaction(s.epoch)
	if err == nil {
		txn.checkpoint = &c
	}
	return err
}

// Close waits for the responses to the requests in flight, and then fails the remaining batches.
func (s *modelSink) Close(ctx context.Context) error {
	s.stop(errSinkClosed)
	_ = s.await(ctx, s.p.ctx, func() bool { return s.inFlight == 0 })
	var remaining []*batch
	s.w.locked(func() { s.closed, remaining = true, slices.Clone(s.batches) })
	for _, b := range remaining {
		s.finish(b, context.Cause(s.running))
	}
	return s.await(context.Background(), context.Background(), func() bool { return len(s.batches) == 0 })
}

// encodeCheckpoint returns a record that refers to c, for pipeline.Transactions.
func (p *process) encodeCheckpoint(c checkpoint.Checkpoint) []sink.Message {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	p.checkpoints = append(p.checkpoints, c)
	return []sink.Message{{Behind: int64(len(p.checkpoints))}}
}

func (p *process) decodeCheckpoint(records []sink.Message) checkpoint.Checkpoint {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	return p.checkpoints[records[0].Behind-1]
}
