package sinktest

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/outboxd/outboxd/sink"
)

// ErrClosed is the result of batches that are outstanding at Close or published after it.
var ErrClosed = errors.New("sink is closed")

// Fake is a scriptable sink.Sink. The zero value acknowledges every batch before Publish returns. Set the exported
// fields before first use; the methods are safe for concurrent use. The callback that Publish takes, done, is never
// called with the Fake's mutex held.
//
// A test can delay a batch at three points:
//
//   - Stick: the call of Publish does not return.
//   - Guard or Stall: Publish returns, but the batch is blocked, as if it had not been sent.
//   - Hold: the batch is accepted, as if it had been sent, but it is not acknowledged.
type Fake struct {
	// Refuse, if not nil, supplies the result of Judge.
	Refuse func(*sink.Message) *sink.Refusal
	// Alone, if not nil, supplies the result of Isolate.
	Alone func(*sink.Message) bool
	// RefuseSent, if not nil, simulates the broker's response to each message. A rejection fails the sink.
	RefuseSent func(*sink.Message) *sink.Refusal
	// There, if not nil, supplies the result of Found.
	There func(topic string) (bool, error)
	// OnCommit, if not nil, is called with the last record of each commit that takes effect.
	OnCommit func(record sink.Message)

	mu        sync.Mutex
	allowed   func() bool    // nil: always
	blocked   []pending      // published but blocked by Guard or Stall
	stalled   bool           // nothing is sent until the next Guard
	stuck     chan struct{}  // Publish waits for it to be closed
	held      bool           // see Hold
	pending   []pending      // accepted, but held
	accepted  []sink.Message // see Messages
	delivered []sink.Message // see Delivered
	calls     int            // calls to done that have not returned
	err       error          // set once the sink has failed or been closed
	failAfter int            // messages to accept before failing with failWith, if that is set
	failWith  error
	changed   chan struct{} // see change

	// For Commit, which simulates transactions.
	gated         chan struct{} // see gate
	visible       int           // length of the committed prefix of delivered
	committed     []sink.Message
	commitErr     error
	commitApplied bool
}

// pending is a batch whose done has not been called.
type pending struct {
	batch []sink.Message
	done  func(error)
}

// Guard sets the check that runs before each batch, and sends blocked batches if it passes.
func (f *Fake) Guard(allowed func() bool) {
	f.mu.Lock()
	f.allowed = allowed
	var waiting []pending
	if allowed() {
		waiting = f.blocked
		f.blocked = nil
		f.stalled = false
	}
	f.mu.Unlock()
	for _, p := range waiting {
		f.publish(p.batch, p.done)
	}
}

// Publish records the batch and completes it as scripted.
func (f *Fake) Publish(_ context.Context, batch []sink.Message, done func(error)) {
	gate := f.gate()
	gate <- struct{}{}
	defer func() { <-gate }()
	f.mu.Lock()
	stuck := f.stuck
	f.mu.Unlock()
	if stuck != nil {
		<-stuck
	}
	f.publish(batch, done)
}

// Try publishes one message. Unlike in Publish, a rejection by RefuseSent does not fail the sink.
func (f *Fake) Try(ctx context.Context, one []sink.Message, done func(error)) {
	f.mu.Lock()
	var refusal *sink.Refusal
	if f.err == nil && f.RefuseSent != nil && f.maySend() {
		refusal = f.RefuseSent(&one[0])
	}
	f.mu.Unlock()
	if refusal == nil {
		f.Publish(ctx, one, done)
		return
	}
	refusal.Message = &one[0]
	refusal.GoesOn = true
	done(refusal)
}

// Judge returns the result of Refuse, or nil if Refuse is not set.
func (f *Fake) Judge(m *sink.Message) *sink.Refusal {
	if f.Refuse == nil {
		return nil
	}
	return f.Refuse(m)
}

// Isolate returns the result of Alone, or false if Alone is not set.
func (f *Fake) Isolate(m *sink.Message) bool { return f.Alone != nil && f.Alone(m) }

// Found implements sink.TopicChecker.
func (f *Fake) Found(_ context.Context, topic string) (bool, error) {
	if f.There == nil {
		return false, nil
	}
	return f.There(topic)
}

// Commit implements sink.Committer, and imitates a Kafka transaction. It waits until every published batch is answered,
// and then adds the messages delivered since the last Commit to Committed. Of the additional records, it only passes
// the last to OnCommit.
func (f *Fake) Commit(ctx context.Context, records func() []sink.Message) error {
	gate := f.gate()
	select {
	case gate <- struct{}{}:
		defer func() { <-gate }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := f.awaitIdle(ctx); err != nil {
		return err
	}

	additional := records()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.commitErr == nil || f.commitApplied { // see FailCommit
		f.committed = append(f.committed, f.delivered[f.visible:]...)
		f.visible = len(f.delivered)
		if f.OnCommit != nil {
			f.OnCommit(additional[len(additional)-1])
		}
	}
	if f.commitErr != nil && f.err == nil {
		f.err = f.commitErr // a failed commit leaves the sink unusable
	}
	return f.commitErr
}

// Close fails outstanding batches with ErrClosed, or with the sink's earlier error if it has one.
func (f *Fake) Close(context.Context) error {
	f.Fail(ErrClosed)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stuck != nil {
		close(f.stuck)
		f.stuck = nil
	}
	return nil
}

// Hold leaves later batches unacknowledged until one of the Release methods, Fail or Close.
func (f *Fake) Hold() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.held = true
}

// Stall blocks later batches from being sent until a call to Guard allows them.
func (f *Fake) Stall() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stalled = true
}

// Stick makes Publish block until Close, ignoring its context, like a call to a dead server.
func (f *Fake) Stick() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.stuck = make(chan struct{})
}

// ReleaseAll acknowledges every held batch, oldest first, and then ends Hold. A batch that is published meanwhile is
// acknowledged in its turn, so that it does not overtake the older ones.
func (f *Fake) ReleaseAll() {
	f.mu.Lock()
	for len(f.pending) > 0 {
		f.mu.Unlock()
		f.Release(0)
		f.mu.Lock()
	}
	f.held = false
	f.mu.Unlock()
}

// ReleaseN acknowledges up to n of the oldest held batches. It does not end Hold.
func (f *Fake) ReleaseN(n int) {
	for range n {
		if !f.Release(0) {
			return
		}
	}
}

// Release acknowledges the i-th oldest held batch, counting from 0, so that a test can acknowledge out of order. It
// reports whether the batch exists.
func (f *Fake) Release(i int) bool {
	f.mu.Lock()
	if i >= len(f.pending) {
		f.mu.Unlock()
		return false
	}
	p := f.pending[i]
	f.pending = append(f.pending[:i:i], f.pending[i+1:]...)
	f.delivered = append(f.delivered, p.batch...)
	f.calls++
	f.notify()
	f.mu.Unlock()
	f.ack(p.done)
	return true
}

// Fail fails all outstanding and later batches with err. Only the first error is kept.
func (f *Fake) Fail(err error) {
	f.mu.Lock()
	if f.err == nil {
		f.err = err
	}
	err = f.err
	held := slices.Concat(f.blocked, f.pending)
	f.blocked = nil
	f.pending = nil
	f.notify()
	f.mu.Unlock()
	for _, p := range held {
		p.done(err)
	}
}

// FailOne fails the sink but completes only the oldest outstanding batch. Close completes the others.
func (f *Fake) FailOne(err error) {
	f.mu.Lock()
	f.err = err
	var first pending
	switch {
	case len(f.pending) > 0:
		first = f.pending[0]
		f.pending = f.pending[1:]
	case len(f.blocked) > 0:
		first = f.blocked[0]
		f.blocked = f.blocked[1:]
	}
	f.notify()
	f.mu.Unlock()
	if first.done != nil {
		first.done(err)
	}
}

// FailAfter makes the sink accept n more messages and then fail with err, at the first batch that exceeds n. Batches
// that are already held stay held.
func (f *Fake) FailAfter(n int, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.failAfter = n
	f.failWith = err
}

// FailCommit makes the next Commit return err. If applied is true, the commit still takes effect.
func (f *Fake) FailCommit(err error, applied bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.commitErr = err
	f.commitApplied = applied
}

// Messages returns every accepted message, acknowledged or not, in order.
func (f *Fake) Messages() []sink.Message {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]sink.Message(nil), f.accepted...)
}

// Delivered returns the acknowledged messages, in order of acknowledgement.
func (f *Fake) Delivered() []sink.Message {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]sink.Message(nil), f.delivered...)
}

// Committed returns the messages that a read_committed consumer would see, in order.
func (f *Fake) Committed() []sink.Message {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]sink.Message(nil), f.committed...)
}

// Guarded returns the number of batches blocked by Guard or Stall.
func (f *Fake) Guarded() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.blocked)
}

// Held returns the number of batches held by Hold.
func (f *Fake) Held() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.pending)
}

// Wait blocks until n messages have been accepted or ctx is done.
func (f *Fake) Wait(ctx context.Context, n int) error {
	for {
		f.mu.Lock()
		if len(f.accepted) >= n {
			f.mu.Unlock()
			return nil
		}
		changed := f.change()
		f.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// publish blocks, fails, holds or acknowledges a batch.
func (f *Fake) publish(batch []sink.Message, done func(error)) {
	f.mu.Lock()
	if f.err == nil && !f.maySend() {
		f.blocked = append(f.blocked, pending{batch, done})
		f.notify()
		f.mu.Unlock()
		return
	}

	f.applyFailures(batch)
	if err := f.err; err != nil {
		f.mu.Unlock()
		done(err)
		return
	}

	f.accepted = append(f.accepted, batch...)
	hold := f.held
	if hold {
		f.pending = append(f.pending, pending{batch, done})
	} else {
		f.delivered = append(f.delivered, batch...)
		f.calls++
	}
	f.notify()
	f.mu.Unlock()
	if !hold {
		f.ack(done)
	}
}

// maySend reports whether neither Stall nor the guard blocks sending. f.mu must be held.
func (f *Fake) maySend() bool {
	if f.stalled {
		return false
	}
	return f.allowed == nil || f.allowed()
}

// applyFailures sets f.err if FailAfter or RefuseSent fails the batch. f.mu must be held.
func (f *Fake) applyFailures(batch []sink.Message) {
	if f.err == nil && f.failWith != nil {
		f.failAfter -= len(batch)
		if f.failAfter < 0 {
			f.err = f.failWith
		}
	}
	if f.err != nil || f.RefuseSent == nil {
		return
	}
	for i := range batch {
		if r := f.RefuseSent(&batch[i]); r != nil {
			r.Message = &batch[i]
			f.err = r
			return
		}
	}
}

// ack acknowledges a batch. Commit waits until it returns.
func (f *Fake) ack(done func(error)) {
	done(nil)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls--
	f.notify()
}

// awaitIdle waits until no batch is outstanding, and every done callback that was passed to Publish has returned.
// If ctx ends first, it fails the sink.
func (f *Fake) awaitIdle(ctx context.Context) error {
	for {
		f.mu.Lock()
		err := f.err
		outstanding := len(f.pending) + len(f.blocked) + f.calls
		changed := f.change()
		f.mu.Unlock()
		if err != nil {
			return err
		}
		if outstanding == 0 {
			return nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			f.Fail(ctx.Err())
			return ctx.Err()
		}
	}
}

// gate returns the lock that serializes Publish and Commit. It is a channel so that a synctest clock can advance while
// a goroutine waits for it.
func (f *Fake) gate() chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.gated == nil {
		f.gated = make(chan struct{}, 1)
	}
	return f.gated
}

// change returns a channel that is closed at the next state change. f.mu must be held.
func (f *Fake) change() chan struct{} {
	if f.changed == nil {
		f.changed = make(chan struct{})
	}
	return f.changed
}

// notify wakes Wait and Commit. f.mu must be held.
func (f *Fake) notify() {
	if f.changed != nil {
		close(f.changed)
		f.changed = nil
	}
}
