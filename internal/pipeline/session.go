package pipeline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const (
	// readerExitTimeout is how long the reader may stay inside the sink, waiting for a topic for example, after the
	// sink has failed or the lease is lost.
	readerExitTimeout = 2 * time.Second
	// closeTimeout limits closing a stream or a failed sink.
	closeTimeout = 3 * time.Second
	// finishTimeout limits closing the sink and the final save together. A transactional sink may need another
	// closeTimeout. Their sum must stay below 10 s, because the documented limit of a stop is DrainTimeout plus 10 s.
	finishTimeout = 6 * time.Second
)

// session is the lifetime of one stream. It coordinates three parts:
//
//   - The reader passes the stream's batches to the sink.
//   - The tracker knows up to which position all batches have settled.
//   - The saver saves that position in the checkpoint.
//
// The session's loop waits for acknowledgements, drives the saver and decides when the session ends. It never blocks on
// a save or on the reader, so it reacts immediately to a lost lease, a stop and an aborted drain. Without the lease, it
// neither sends nor saves (I9).
type session struct {
	cfg     *Config
	states  *stateMachine
	parker  *parking.Parker
	lease   database.Lease
	stream  database.Stream
	sink    *sinkHandle
	tracker *tracker
	saver   *saver
	reader  *reader // runs on its own goroutine
	start   cursor  // where the stream was opened

	duringPause bool // see Config.IgnorePause

	stopReading    context.CancelCauseFunc
	stopPublishing context.CancelCauseFunc
	readerResult   chan error

	err                  error            // first reason for ending
	retriesRejectedEvent bool             // the state stays Held until the session is past that event
	readerDone           bool             // readerResult was received
	deadline             <-chan time.Time // fires when the batches in flight are abandoned

	// Results for the supervisor.
	sinkClosed    bool
	sinkSuspended bool // the sink keeps its batches until the next session knows whether it may send them
}

// newSession wires up a session for a stream that was opened at s.checkpoints.settled.
func (s *supervisor) newSession(stream database.Stream) *session {
	cfg := s.cfg
	start := s.checkpoints.settled
	exactlyOnce := s.isExactlyOnce()

	limits := limits{events: cfg.BufferEvents, bytes: cfg.BufferBytes, unsaved: cfg.CheckpointMaxEvents}
	if exactlyOnce { // unsaved rows are uncommitted, so a crash does not duplicate them
		limits.savesInsideTx = true
		limits.unsaved = math.MaxInt
	}
	tracker := newTracker(limits, start)
	tracker.delivered = cfg.feed.sessionStarted(s.lease, s.checkpoints.last)
	counter := &deliveryCounter{hooks: &cfg.Hooks, status: s.status, exactlyOnce: exactlyOnce}

	return &session{
		duringPause: s.checkpoints.last.Paused != nil,

		cfg:     cfg,
		states:  s.states,
		parker:  s.parker,
		lease:   s.lease,
		stream:  stream,
		sink:    s.sink,
		tracker: tracker,
		start:   start,
		reader:  s.newReader(stream, tracker, counter),
		saver: &saver{
			cfg:         cfg,
			checkpoints: s.checkpoints,
			tracker:     tracker,
			counter:     counter,
			status:      s.status,
			lease:       s.lease,
			stream:      stream,
			committer:   s.sink.committer,
		},
	}
}

// newReader wires up the parts of a session that run on the reader's goroutine.
func (s *supervisor) newReader(stream database.Stream, tracker *tracker, counter *deliveryCounter) *reader {
	finisher, _ := stream.(database.Finisher)
	cfg := s.cfg
	recorder := s.checkpoints.recorder
	partial := &partialTx{
		delivered:   s.checkpoints.settled.partial,
		route:       cfg.routeUnencoded(),
		exactlyOnce: s.isExactlyOnce(),
	}
	publisher := &publisher{
		recorder:   recorder,
		sink:       s.sink,
		lease:      s.lease,
		tracker:    tracker,
		counter:    counter,
		status:     s.status,
		partial:    partial,
		eventBytes: cfg.Hooks.EventBytes,
	}
	if cfg.RecycleBatches {
		publisher.recycler = &recycler{}
	}
	return &reader{
		stream:     stream,
		finisher:   finisher,
		addColumns: cfg.addColumns,
		filter:     cfg.Filter,
		route:      cfg.routeOrDelay,
		partial:    partial,
		publisher:  publisher,
		commands:   s.commands,
		status:     s.status,
		schemas:    newSchemaWaiter(cfg, s.status),
		recorder:   recorder,
		ids:        cfg.IDs,
		storedStop: s.checkpoints.last.Refused,
		exceptions: &rejectionHandler{
			cfg:          cfg,
			publisher:    publisher,
			parker:       s.parker,
			parked:       s.checkpoints.parked,
			letters:      letterRun{publisher: publisher, parker: s.parker},
			history:      s.rejections,
			suspects:     s.suspects,
			skipped:      &s.checkpoints.skipped,
			recorder:     recorder,
			previousStop: s.stoppedAt,
		},
	}
}

// run publishes until the stream ends, something fails or attempt ends. It then settles, saves, confirms and closes, in
// that order (I4, I7). It returns nil only after a clean stop.
//
// attempt ends on a stop or a control command, which begins a drain. ctx ends if that drain is aborted.
func (s *session) run(ctx, attempt context.Context) error {
	status := s.states.status
	status.attach(s.tracker, s.stream, s.sink)
	defer status.detachStream()
	defer s.sink.setDraining(false) // the next session may use the same sink

	// If the engine is held at a rejected event, this session may fail at it again. So the engine becomes Active only
	// once it is past that event; see observe.
	s.retriesRejectedEvent = fault.Is(status.holdCause(), fault.CodeEventRefused)
	if !s.retriesRejectedEvent {
		s.activate()
		s.cfg.Log.Info("active", positionField(s.cfg.Positions, s.start.pos))
	}

	reading, stopReading := context.WithCancelCause(attempt)
	defer stopReading(nil)
	publishing, stopPublishing := context.WithCancelCause(ctx) // outlasts reading during a drain
	defer stopPublishing(nil)
	s.stopReading = stopReading
	s.stopPublishing = stopPublishing
	s.readerResult = make(chan error, 1)
	go func() { s.readerResult <- s.reader.run(reading, publishing) }()
	// Events whose topic is missing may be waiting in the dead-letter topic. WatchTopics releases them once it exists.
	go s.parker.WatchTopics(reading, s.sink.topics, s.states.commands.submitOperation, stopReading)
	if !s.duringPause {
		go s.parker.WatchDelays(reading, s.sink.topics, s.states.commands.submitOperation)
	}

	s.loop(ctx, attempt)
	err := s.finish(ctx, attempt)
	// Kafka will abort whatever is not committed, so the background workers must not take it for delivered.
	if s.cfg.Transactions != nil {
		s.cfg.feed.discardUnsaved()
	}
	closeAndLog(ctx, s.stream, s.cfg.Log, "close stream")
	return err
}

// activate enters Active and tells the background workers.
func (s *session) activate() {
	s.states.activate()
	s.cfg.feed.activated(s.lease)
}

// loop returns when there is nothing left to wait for, or no time left to wait.
func (s *session) loop(ctx, attempt context.Context) {
	saveTimer := time.NewTimer(s.cfg.CheckpointInterval)
	defer saveTimer.Stop()
	// Each of these two is set to nil once it has been handled, so that the select no longer wakes for it.
	stopping := attempt.Done()
	leaseDone := s.lease.Done()
	for {
		if stopping != nil && attempt.Err() != nil {
			stopping = nil
			s.beginDrain(context.Cause(attempt))
		}

		p := s.tracker.progress()
		s.observe(p)
		s.saver.final = s.readerDone && p.batchesInFlight == 0 // nothing more can settle
		leaseLost := s.saver.startIfDue(ctx, p)
		if leaseLost {
			s.loseLease()
		}
		if s.drained(p, attempt.Err() != nil) {
			return
		}

		s.saver.schedule(saveTimer, p)
		select {
		case err := <-s.readerResult:
			s.readerDone = true
			if !errors.Is(err, errSessionEnded) && !errors.Is(err, errStop) {
				s.fail(err)
			}
		case r := <-s.saver.result:
			s.saver.handleResult(r)
		case <-s.saver.overdue:
			s.saver.reportFailure(fmt.Errorf("save checkpoint: no response for %s", saveTimeout))
		case <-s.tracker.changed: // this and the timer only cause another round, which may start a save
		case <-saveTimer.C:
		case <-stopping: // handled at the top of the loop
		case <-leaseDone:
			leaseDone = nil
			s.loseLease()
		case <-s.deadline:
			return
		case <-ctx.Done():
			return
		}
	}
}

// beginDrain gives the batches in flight DrainTimeout to settle, unless they are known to be unable to.
func (s *session) beginDrain(cause error) {
	if errors.As(cause, new(cutOffError)) {
		s.failSink(cause)
		s.saver.disable() // the standby continues from the last save, as after a lost lease
		return
	}
	s.states.drain(cause)
	s.sink.setDraining(true)
	s.deadline = time.After(s.cfg.DrainTimeout)
}

// hasSettledStreamRow reports whether a row from the stream has settled in this session. The rows that are replayed
// from the dead-letter topic do not count, because they say nothing about the event at which the stream had stopped.
func (s *session) hasSettledStreamRow(p progress) bool {
	return p.savable > p.replayed || p.partial != s.start.partial // the latter: inside an unfinished transaction
}

// observe leaves the state Held once a row from the stream has settled, and reacts to failures.
func (s *session) observe(p progress) {
	if s.retriesRejectedEvent && s.hasSettledStreamRow(p) {
		s.retriesRejectedEvent = false
		s.activate()
	}
	switch {
	case p.sinkFailed():
		s.failSink(sinkError(p.err, &s.cfg.Hooks))
	case s.saver.commitErr != nil:
		s.failSink(s.saver.commitErr)
	case p.err != nil: // a batch was withheld because the lease was not valid
		s.loseLease()
	}
}

// drained reports whether the loop has nothing left to wait for. A stop also waits until the settled position is saved.
func (s *session) drained(p progress, stopping bool) bool {
	if !s.readerDone || s.saver.running() {
		return false
	}
	if p.sinkFailed() || s.saver.disabled() {
		return true // waiting cannot help; the events after the checkpoint are read again
	}
	awaitsSave := stopping && p.dirty
	return p.batchesInFlight == 0 && !awaitsSave
}

// fail records the first reason for ending and stops the reader.
func (s *session) fail(err error) {
	if s.err == nil {
		s.err = err
	}
	s.stopReading(errSessionEnded)
}

// failSink ends the session because the sink accepts nothing more. The reader may be blocked inside it until it is
// closed.
func (s *session) failSink(err error) {
	s.fail(inSink.wrap(err))
	s.stopPublishing(errSessionEnded)
	s.limitWait()
}

// loseLease stops reading and saving. The sink checks the lease itself before it sends (I9).
func (s *session) loseLease() {
	s.fail(inLease.wrap(errLeaseLost))
	s.saver.disable()
	s.limitWait()
}

// limitWait gives the loop a deadline, unless it has one.
func (s *session) limitWait() {
	if s.deadline == nil {
		s.deadline = time.After(readerExitTimeout)
	}
}

// finish stops the reader, closes the sink if any of its batches are in doubt, and saves the settled position if that
// is still allowed. It returns the session's result.
func (s *session) finish(ctx, attempt context.Context) error {
	deadline := time.Now().Add(finishTimeout)
	s.stopReading(errSessionEnded)
	p := s.tracker.progress()
	switch {
	case s.canSuspendSink(p):
		s.sinkSuspended = true
	case s.mustCloseSink(p):
		s.closeSink(ctx)
	}

	s.saver.flush(ctx, deadline, s.sinkClosed)
	if s.saver.commitErr != nil && !s.sinkClosed { // the last commit failed
		s.fail(inSink.wrap(s.saver.commitErr))
		s.closeSink(ctx)
		s.saver.awaitAbandonedCommit()
	}
	return s.result(attempt)
}

// canSuspendSink reports whether the sink may stay open with its batches, because the only trouble is a lost lease. The
// sink sends nothing without a lease (I9). If this instance regains the lease and no other was active in between, the
// sink finishes those batches, and nothing is sent twice.
func (s *session) canSuspendSink(p progress) bool {
	if !s.saver.leaseLost || s.saver.isExactlyOnce() {
		return false
	}
	return s.readerDone && !p.sinkFailed()
}

// mustCloseSink reports whether the sink may hold batches that the next stream will send again.
func (s *session) mustCloseSink(p progress) bool {
	if !s.readerDone || s.saver.disabled() {
		return true
	}
	return p.unsettled()
}

// result returns the error with which the session ends, after its last save.
//
// The kind of error matters. A fault tells the operator what to do, whereas any other error is transient and only
// causes a retry.
func (s *session) result(attempt context.Context) error {
	p := s.tracker.progress()
	uncommitted := s.saver.isExactlyOnce() && p.dirty
	undelivered := p.unsettled() || uncommitted
	sourceFault := fault.As(s.err) != nil && componentOf(s.err) == inSource
	if sourceFault && undelivered {
		// Suppose that rows 1 to 5 were read, 4 and 5 are not acknowledged, and the next log record is unreadable.
		// An operator who follows the fault's advice would move the position past that record, and so lose 4 and 5.
		// Report a transient error instead: the next session delivers them and then hits the fault again.
		cause := cmp.Or(p.err, s.saver.commitErr, errLeaseLost)
		s.err = inSink.wrap(fmt.Errorf("cannot read further in the log (%s), and some earlier events are not delivered yet: %w",
			s.err.Error(), cause))
	}

	if fault.As(s.err) != nil {
		if attempt.Err() != nil && p.failedBatches > 0 { // the fault does not say that the drain was incomplete too
			s.cfg.Log.Warn(msgUnacknowledged)
		}
		return s.err
	}
	if attempt.Err() != nil && (p.dirty || p.err != nil) { // a stop has left something unsaved or failed
		found := fmt.Sprintf("stopped with %d unacknowledged batches (checkpoint saved: %t)", p.failedBatches, !p.dirty)
		return drainIncomplete(found, s.err)
	}
	return s.err
}

// closeSink stops the reader and closes the sink, so that a new stream may resend whatever could not settle (I4).
func (s *session) closeSink(ctx context.Context) {
	s.stopPublishing(errSessionEnded)
	s.sinkClosed = true
	if !s.awaitReader() {
		closed := s.interruptSink(ctx)
		if !s.awaitReader() { // I7: a hung sink must not block shutdown
			s.err = drainIncomplete(fmt.Sprintf("the sink did not return within %s of being closed", closeTimeout), s.err)
			return
		}
		<-closed
	}
	closeAndLog(ctx, s.sink, s.cfg.Log, "close sink")
}

// interruptSink frees a reader that is stuck in the sink, in a call to an unresponsive server. It does so by a Close
// with a canceled context, which runs in the background. The result is closed when that Close has returned.
func (s *session) interruptSink(ctx context.Context) <-chan struct{} {
	canceled, cancel := context.WithCancel(context.WithoutCancel(ctx))
	cancel()
	closed := make(chan struct{})
	go func() {
		defer close(closed)
		_ = s.sink.Close(canceled)
	}()
	return closed
}

// awaitReader reports whether the reader returned within closeTimeout.
func (s *session) awaitReader() bool {
	if !s.readerDone {
		select {
		case <-s.readerResult: //nolint:errcheck // the session has ended for another reason
			s.readerDone = true
		case <-time.After(closeTimeout):
		}
	}
	return s.readerDone
}

// closeAndLog closes a stream or a sink within closeTimeout, even if ctx has ended.
func closeAndLog(ctx context.Context, c interface{ Close(context.Context) error }, log *zap.Logger, message string) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout)
	defer cancel()
	if err := c.Close(ctx); err != nil {
		log.Debug(message, zap.Error(err))
	}
}

// positionField returns the logger's field for a position. The encoded form can be hundreds of characters long, so it
// prefers the short one that describer gives. describer may be nil.
func positionField(describer database.Capture, at source.Position) zap.Field {
	text := string(at)
	if describer != nil {
		text = cmp.Or(describer.DescribePosition(at), text)
	}
	return zap.String("position", text)
}
