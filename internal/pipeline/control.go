package pipeline

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source/database"
)

// isLogRecord reports whether publishing stopped at an unreadable log record, whose rows are unknown, as opposed to a
// rejected row. Skipping a record moves the position past it, to Refused.Behind. Skipping a row leaves the position
// where it is, and the next stream omits that row.
func isLogRecord(event *checkpoint.Refused) bool { return event.Behind != "" }

// executeControl executes the pending pause, resume or skip, and returns errPaused if the checkpoint records a pause.
// It saves each decision before it acts on it, so that a restart keeps it.
//
// It runs between two sessions: the lease is held, the checkpoint is loaded and nothing is in flight.
func (s *supervisor) executeControl(ctx context.Context) error {
	if cmd := s.commands.pendingControl(); cmd != nil {
		// An automatic recovery that has refused to go on is not tried again for a while. A command ends that wait.
		s.refusedRecovery = refusedRecovery{}
		if err := s.execute(ctx, cmd); err != nil {
			return err
		}
	}

	pause := s.checkpoints.last.Paused
	if pause == nil || s.cfg.IgnorePause {
		s.status.update(func(status *Status) { status.Paused = nil })
		return nil
	}
	s.startupComplete = true // StartTimeout does not apply to a paused engine
	s.states.pause(*pause)
	s.signPaused(ctx)
	return errPaused
}

// execute saves the effect of cmd. The operator waits until the command is completed, which in two cases is later:
//
//   - A pause completes when the engine enters the state Paused.
//   - A resume of an engine that is not paused only asks for a retry. It completes when the next session becomes active
//     or fails.
func (s *supervisor) execute(ctx context.Context, cmd *command) error {
	c := s.checkpoints.current()
	switch {
	case cmd.kind == cmdPause:
		c.Paused = &checkpoint.Paused{By: cmd.by, Why: cmd.reason, At: c.SavedAt}
		return s.saveBetweenSessions(ctx, c)
	case cmd.kind == cmdSkip:
		return s.skip(ctx, cmd, c)
	case cmd.kind == cmdResume && c.Paused != nil:
		c.Paused = nil
		if err := s.saveBetweenSessions(ctx, c); err != nil {
			return err
		}
		s.cfg.Log.Info("resumed")
		s.status.update(func(status *Status) { status.Paused = nil })
		s.commands.complete(cmdResume, nil)
		if s.sink != nil { // a pause is when partitions are added, and a new sink uses them from its first event on
			s.abandonSink(ctx)
			return database.ErrReopen
		}
	}
	return nil
}

// skip saves c with the decision to skip the event that the engine stopped at.
func (s *supervisor) skip(ctx context.Context, cmd *command, c checkpoint.Checkpoint) error {
	event := s.skippableEvent()
	if event == nil || !cmdline.SameEvent(event.ID, cmd.eventID) {
		// The checkpoint changed after the command was accepted.
		s.commands.complete(cmdSkip,
			wrongState(nil, fmt.Sprintf("publishing is not stopped at event %.64q", cmd.eventID), seeStatus()))
		return nil
	}

	var err error
	if isLogRecord(event) {
		err = s.skipLogRecord(ctx, c, event, cmd.reason)
	} else {
		err = s.skipRow(ctx, c, event, cmd.reason)
	}
	if err != nil {
		return err
	}
	s.commands.complete(cmdSkip, nil)
	return nil
}

// skippableEvent returns the event that publishing stopped at, or nil. That is the one in the checkpoint or, if saving
// it failed, the one that this process remembers.
func (s *supervisor) skippableEvent() *checkpoint.Refused {
	if stored := s.checkpoints.last.Refused; stored != nil {
		return stored
	}
	if s.stoppedAt != nil && isLogRecord(s.stoppedAt) {
		// Skipping a log record moves the checkpoint's position. The new position is valid only together with the one
		// that it was saved with, so it must come from the checkpoint too.
		return nil
	}
	return s.stoppedAt
}

// skipLogRecord saves c with its position moved past an unreadable log record. It records the skip in the evidence, so
// that the rows which the record may have held are not taken for delivered.
func (s *supervisor) skipLogRecord(ctx context.Context, c checkpoint.Checkpoint, event *checkpoint.Refused, why string) error {
	recorder := s.checkpoints.recorder
	recorder.Apply(evidence.SkippedLogEntry{Entry: event, Why: why})
	recorder.Jump(c.Position, event.Behind)
	c.Position = event.Behind
	c.Done = checkpoint.Done{} // no transaction is partly delivered at the new position
	c.Refused = nil
	recorder.SaveTo(&c)
	if err := s.saveBetweenSessions(ctx, c); err != nil {
		return err
	}
	s.checkpoints.settled = cursor{pos: c.Position} // where the next stream starts
	s.stoppedAt = nil
	return nil
}

// skipRow saves c with the decision to skip a row. The position stays: the next stream reads the row again, and the
// reader then finds the decision in s.rejections.
func (s *supervisor) skipRow(ctx context.Context, c checkpoint.Checkpoint, event *checkpoint.Refused, why string) error {
	decision := *event
	decision.Skip = true
	decision.Why = why
	c.Refused = &decision
	if err := s.saveBetweenSessions(ctx, c); err != nil {
		return err
	}
	s.rejections.add(&rejection{Refused: decision})
	return nil
}

// saveBetweenSessions saves c while no session is running, and waits until it is durable.
func (s *supervisor) saveBetweenSessions(ctx context.Context, c checkpoint.Checkpoint) error {
	if !s.lease.Valid() {
		return inLease.wrap(errLeaseLost)
	}
	if s.sink != nil {
		s.sink.Guard(s.lease.Valid) // the save may go through the sink, which must not send once the lease is lost
	}
	err := s.checkpoints.saveNow(ctx, c, s.sink)
	if err == nil {
		return nil
	}
	// With exactly-once delivery the save is a Kafka transaction, whose commit may have succeeded despite the error.
	// Only opening a new sink and loading the checkpoint again shows whether it did.
	if s.isExactlyOnce() && s.sink != nil {
		s.abandonSink(ctx)
	}
	return inCheckpoint.wrap(fmt.Errorf("record the state change: %w", err))
}
