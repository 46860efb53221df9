package pipeline

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source/database"
)

const saveRetryInterval = time.Second

// saver schedules a session's checkpoints. It runs one save at a time in the background, and then confirms the position
// to the source. The tracker says what can be saved. While saves fail, the tracker's limit on unsaved rows stops the
// reader.
//
// Only the session's loop calls its methods.
type saver struct {
	cfg         *Config
	checkpoints *checkpointer
	tracker     *tracker
	counter     *deliveryCounter
	status      *statusBoard
	lease       database.Lease
	stream      database.Stream
	committer   sink.Committer // nil with at-least-once delivery

	result  chan saveResult    // of the running save; nil if there is none
	cancel  context.CancelFunc // of the latest save; may be nil
	overdue <-chan time.Time   // fires when the running save has ignored its timeout

	lastAttempt time.Time
	final       bool  // the session is ending, so a save does not wait for its interval
	failing     bool  // the last save failed or is overdue
	leaseLost   bool  // nothing more may be sent or saved (I9)
	commitErr   error // a commit failed with an unknown outcome, which ends the session
}

type saveResult struct {
	progress   progress // what the save covers
	checkpoint checkpoint.Checkpoint
	err        error
}

// ready reports whether there is something to save and a save may start.
func (s *saver) ready(p progress) bool {
	return !s.running() && !s.disabled() && p.dirty
}

// running reports whether a save has started whose result has not been handled.
func (s *saver) running() bool { return s.result != nil }

// disabled reports whether the session can make no further save.
func (s *saver) disabled() bool { return s.leaseLost || s.commitErr != nil }

// isExactlyOnce reports whether a save is a commit of the sink's transaction.
func (s *saver) isExactlyOnce() bool { return s.committer != nil }

// dueAt returns when p should be saved. The zero time means now.
func (s *saver) dueAt(p progress) time.Time {
	// unsavedChanges come without rows, as when an operator drops parked events. With neither rows nor changes, the log
	// has only advanced past other tables' writes, and that can wait longer.
	worthCommitting := p.savable > 0 || p.unsavedChanges
	switch {
	case s.failing:
		return s.lastAttempt.Add(saveRetryInterval)
	case s.final, p.urgent:
		return time.Time{}
	case s.isExactlyOnce() && p.insideTx():
		// Split a source transaction only if it would outlast the Kafka transaction. A third of the timeout
		// leaves the rest for the commit itself.
		return p.uncommittedSince.Add(s.cfg.Transactions.Timeout / 3)
	case s.isExactlyOnce() && worthCommitting:
		return s.lastAttempt.Add(s.cfg.Transactions.Interval)
	case p.savable*2 >= s.cfg.CheckpointMaxEvents: // save at half of the limit, so that the reader need not stop
		return time.Time{}
	}
	return s.lastAttempt.Add(s.cfg.CheckpointInterval)
}

// schedule sets timer to the next due save.
func (s *saver) schedule(timer *time.Timer, p progress) {
	if s.ready(p) {
		timer.Reset(max(0, time.Until(s.dueAt(p))))
	}
}

// startIfDue starts a save if one is due. If the lease turns out to be invalid, it starts none and returns true.
func (s *saver) startIfDue(ctx context.Context, p progress) (leaseLost bool) {
	if !s.ready(p) || time.Now().Before(s.dueAt(p)) {
		return false
	}
	if !s.lease.Valid() {
		return true
	}

	result := make(chan saveResult, 1)
	s.result = result
	s.lastAttempt = time.Now()
	if s.isExactlyOnce() { // Commit has its own timeouts and waits out a broker outage
		ctx, s.cancel = context.WithCancel(ctx)
		go func() { result <- s.commit(ctx) }()
		return false
	}

	ctx, s.cancel = context.WithTimeout(ctx, saveTimeout)
	s.overdue = time.After(saveTimeout + saveGrace)
	c := s.checkpoints.prepare(p.cursor)
	store := s.checkpoints.leased
	go func() {
		err := s.checkpoints.write(ctx, store, c)
		result <- saveResult{progress: p, checkpoint: c, err: err}
	}()
	return false
}

// commit makes the published events and their checkpoint visible together. It runs in the background and uses none of
// the saver's mutable fields.
func (s *saver) commit(ctx context.Context) (r saveResult) {
	var deliveries []delivery
	r.checkpoint, r.err = s.checkpoints.commit(ctx, s.committer, func() checkpoint.Checkpoint {
		r.progress = s.tracker.progress()
		deliveries = s.counter.takeUncommitted()
		return s.checkpoints.build(r.progress.cursor, s.checkpoints.parked.Entries())
	})
	if r.err == nil {
		s.counter.count(deliveries...)
	}
	return r
}

// handleResult ends the running save, and confirms its position if it has succeeded.
func (s *saver) handleResult(r saveResult) {
	s.cancel()
	s.result = nil
	s.overdue = nil
	if s.isExactlyOnce() { // nothing is published during a commit, so a slow one must not use up the next interval
		s.lastAttempt = time.Now()
	}
	switch {
	case r.err != nil && s.isExactlyOnce():
		s.commitErr = fmt.Errorf("commit: %w", r.err)
	case r.err != nil:
		s.reportFailure(r.err)
	default:
		if s.failing {
			s.cfg.Log.Info("checkpoint saved again", positionField(s.cfg.Positions, r.progress.pos))
		}
		s.failing = false
		s.checkpoints.recordSaved(r.checkpoint)
		s.tracker.recordSaved(r.progress)
		s.stream.Confirm(r.progress.pos) // I2: only after the save
	}
}

// reportFailure reports a save that failed or is overdue.
func (s *saver) reportFailure(err error) {
	// An outage can end in a refused login, as when a broker restarts after a rotation.
	foundCause := fault.As(err) != nil && fault.As(s.status.current().SaveErr) == nil
	if (!s.failing || foundCause) && !s.leaseLost {
		s.logFailure(err)
	}
	s.failing = true
	s.status.update(func(status *Status) { status.SaveErr = err })
}

func (s *saver) logFailure(err error) {
	fields := []zap.Field{zap.Error(err)}
	cause := display.Cause(err)
	if f := fault.As(err); f != nil {
		fields = append(fields, zap.String("code", f.Code), zap.Stringer("fix", cause))
	}
	s.cfg.Log.Error(display.After(cause, "cannot save the checkpoint; reading stops when OUTBOXD_CHECKPOINT_MAX_EVENTS is reached"),
		fields...)
}

// disable cancels the running save and prevents further ones, because the lease is lost (I9).
func (s *saver) disable() {
	s.leaseLost = true
	if s.cancel != nil {
		s.cancel()
	}
}

// flush waits for the running save, and then saves the progress that has been made since. It gives up at deadline, but
// waits at least saveGrace. If ctx has ended, it waits only saveGrace.
func (s *saver) flush(ctx context.Context, deadline time.Time, sinkClosed bool) {
	limit := max(time.Until(deadline), saveGrace)
	if ctx.Err() != nil {
		limit = saveGrace
	}
	expired := time.After(limit)
	ctx = context.WithoutCancel(ctx)
	s.final = true
	s.failing = false // do not wait for saveRetryInterval

	canSave := !s.isExactlyOnce() || !sinkClosed // a commit needs the sink
	// The first round may only wait for the running save. The second then saves what that one did not cover.
	for range 2 {
		if canSave {
			s.startIfDue(ctx, s.tracker.progress()) // without the lease, no save starts and flush ends
		}
		if !s.running() {
			return
		}
		select {
		case r := <-s.result:
			s.handleResult(r)
			if r.err != nil {
				return
			}
		case <-expired:
			s.cancel()
			if s.isExactlyOnce() { // the brokers may still complete it
				s.commitErr = errors.New("a commit was abandoned without a response")
			}
			return
		}
	}
}

// awaitAbandonedCommit waits for the commit goroutine, which returns once the sink is closed.
func (s *saver) awaitAbandonedCommit() {
	if !s.running() {
		return
	}
	select {
	case <-s.result:
	case <-time.After(closeTimeout):
	}
}
