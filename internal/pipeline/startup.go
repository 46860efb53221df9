package pipeline

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/tenant"
)

// A startupStep prepares a session. Most do nothing if an earlier session has left their result in place. Its context
// ends on a stop or a control command.
type startupStep func(context.Context) error

// openStream acquires everything a session needs: the lease, the checkpoint, the sink and finally the stream (I9).
func (s *supervisor) openStream(ctx, attempt context.Context) (database.Stream, error) {
	if status := s.status.current(); status.State != Standby {
		s.states.enter(Starting, status.Err)
	}
	for _, step := range s.startupSteps() {
		if err := step(attempt); err != nil {
			return nil, err
		}
	}
	// Until a recovery is finished, the checkpoint's position describes it, and has the log position inside. The error
	// makes the supervisor continue that recovery. This check follows the step executeControl, so that an operator can
	// pause instead.
	if _, inRecovery := s.unwrapRecovery(s.checkpoints.settled.pos); inRecovery {
		return nil, inSource.wrap(s.checkpoints.settled.pos.Unfinished())
	}

	// I2, I4: Open confirms the position to the server, so it must be saved first.
	if err := s.checkpoints.saveSettled(attempt, s.lease); err != nil {
		return nil, err
	}
	if err := s.saveRequestedMark(attempt); err != nil {
		return nil, err
	}
	s.checkpoints.discardUnfinishedParking()
	stream, err := s.openSinkAndSource(ctx, attempt)
	if gap, ok := errors.AsType[*database.LogGapError](err); ok {
		return nil, cmp.Or(s.saveMarked(attempt, gap.Mark), err)
	}
	if err != nil {
		return nil, err
	}

	s.sink.Guard(s.lease.Valid)
	if err := s.verifyServer(attempt); err != nil {
		closeAndLog(ctx, stream, s.cfg.Log, "close stream")
		return nil, inSource.wrap(err)
	}
	if err := s.saveBeforeReading(attempt); err != nil {
		closeAndLog(ctx, stream, s.cfg.Log, "close stream")
		return nil, inCheckpoint.wrap(err)
	}
	s.ledgerReady()
	if s.cfg.AwaitChecks != nil {
		s.cfg.AwaitChecks(attempt)
	}
	return stream, nil
}

// startupSteps returns the steps after which there is a lease and a loaded checkpoint. With exactly-once
// delivery there is also a sink.
func (s *supervisor) startupSteps() []startupStep {
	if s.isExactlyOnce() {
		// The previous producer may still commit a checkpoint, so the stored one is not final until opening the sink
		// has fenced that producer.
		return []startupStep{
			s.acquireLease,
			s.whileLeased(s.verifyOwnership),
			s.openSink,
			s.whileLeased(s.loadCheckpoint),
			s.requireCurrentTables,
			s.executeControl,
		}
	}
	return []startupStep{
		s.acquireLease,
		s.whileLeased(s.verifyOwnership),
		s.whileLeased(s.loadCheckpoint),
		s.requireCurrentTables,
		s.finishLeftover, // waits for the batches that the sink still had when the last lease was lost
		s.executeControl,
	}
}

// openSinkAndSource opens the stream and, unless there is one, the sink. It does both at once: opening a sink without
// transactions fences and sends nothing, and no row is read before both are open. If both fail, it returns the sink's
// error.
func (s *supervisor) openSinkAndSource(ctx, attempt context.Context) (database.Stream, error) {
	if s.sinkUnavailable { // the database must not open a stream in vain at each retry
		if err := s.openSink(attempt); err != nil {
			return nil, err
		}
	}
	if s.sink != nil {
		return s.openSource(attempt)
	}

	// opening is not canceled after a success, because the stream may still use it. It ends with attempt.
	opening, interrupt := context.WithCancel(attempt)
	sinkResult := make(chan error, 1)
	go func() {
		err := s.openSink(attempt) // openSource uses none of the fields that this sets
		if err != nil {
			interrupt()
		}
		sinkResult <- err
	}()
	stream, err := s.openSource(opening)
	if sinkErr := <-sinkResult; sinkErr != nil {
		if err == nil {
			closeAndLog(ctx, stream, s.cfg.Log, "close stream")
		}
		return nil, sinkErr
	}
	return stream, err
}

// openSource opens the stream at the settled position.
func (s *supervisor) openSource(attempt context.Context) (database.Stream, error) {
	if !s.lease.Valid() { // another instance may have taken over, and Open would disconnect its stream
		return nil, inLease.wrap(errLeaseLost)
	}
	at := s.checkpoints.settled.pos
	if tenants := s.cfg.tenants(); tenants != nil { // forget the tenants that are gone
		s.checkpoints.recorder.ForgetTables(at, tenants.Unlisted(at))
	}

	defer s.status.waitFor(waitOpenStream)()
	s.costlyAttempt = true
	var stream database.Stream
	open := s.whileLeased(func(ctx context.Context) (err error) {
		stream, err = s.cfg.Source.Open(ctx, at)
		if err != nil {
			return inSource.wrap(fmt.Errorf("open stream: %w", err))
		}
		return nil
	})
	if err := open(attempt); err != nil {
		return nil, err
	}
	return stream, nil
}

// saveMarked saves the settled position with the source's mark of a gap, unless it has the mark already.
func (s *supervisor) saveMarked(ctx context.Context, mark func(source.Position) source.Position) error {
	c := s.checkpoints.current()
	marked := mark(c.Position)
	if marked == c.Position {
		return nil
	}
	s.checkpoints.recorder.Jump(c.Position, marked)
	c.Position = marked
	s.checkpoints.recorder.SaveTo(&c)
	if err := s.saveBetweenSessions(ctx, c); err != nil {
		return err
	}
	s.checkpoints.settled.pos = marked
	return nil
}

// verifyServer calls Config.VerifyServer.
func (s *supervisor) verifyServer(ctx context.Context) error {
	if s.cfg.VerifyServer == nil {
		return nil
	}
	return s.cfg.VerifyServer(ctx, s.checkpoints.last)
}

// saveBeforeReading makes the saves that must follow the opening of the stream, and precede its first row.
func (s *supervisor) saveBeforeReading(ctx context.Context) error {
	if err := s.updateLedger(ctx); err != nil {
		return err
	}
	return s.checkpoints.resave(ctx, s.lease) // shows the next holder of the lease that this instance was active
}

// updateLedger updates the ledger and the tally, because the configured tables may have changed since they were saved.
//
// It saves the result itself, because an idle stream would not. It runs after the stream is open, so that an instance
// with an unusable position neither scans tables nor saves.
func (s *supervisor) updateLedger(ctx context.Context) error {
	checkpoints := s.checkpoints
	anyParked := len(checkpoints.parked.Entries()) > 0
	done := s.status.waitFor(waitLedger)
	checkpoints.recorder.Resume(ctx, checkpoints.settled.pos, s.cfg.AdoptTables, anyParked)
	done()

	updated := checkpoints.current()
	if updated.Ledger == checkpoints.last.Ledger && updated.Tally == checkpoints.last.Tally && updated.Columns == checkpoints.last.Columns {
		return nil
	}
	if s.isExactlyOnce() {
		return s.saveBetweenSessions(ctx, checkpoints.current())
	}
	return checkpoints.savePosition(ctx, s.lease, checkpoints.settled.pos)
}

// checkFinished returns a fault if at belongs to an unfinished command, such as `outboxd recover`, that this engine
// cannot continue.
func (s *supervisor) checkFinished(at source.Position) error {
	if _, canResume := s.unwrapRecovery(at); canResume {
		return nil
	}
	if s.cfg.Recovering && at.Kind() == source.RecoveryKind { // this engine is the one that the recovery itself runs
		return nil
	}
	return at.Unfinished()
}

// verifyInstance returns a fault if a different connector uses this one's name.
func (s *supervisor) verifyInstance(ctx context.Context) error {
	if s.cfg.VerifyInstance == nil {
		return nil
	}
	defer s.status.waitFor(waitOwnership)()
	return s.cfg.VerifyInstance(ctx)
}

// verifyOwnership checks that the checkpoint belongs to this database. The later steps fence whoever has been using the
// checkpoint and the transactional id. Without this check, that could be another database's connector that has the
// same name.
//
// The lease does not exclude such a connector, so the check is as good just before the lease is acquired as after.
// A standby has therefore made it with its last inspection. Only the fencing relies on that: the checkpoint that is
// used is loaded and verified under the lease, and Source.Open validates its position.
func (s *supervisor) verifyOwnership(ctx context.Context) error {
	alreadyInUse := s.checkpointLoaded || s.sink != nil || s.streamOpened // an earlier attempt has got past this check
	if alreadyInUse || s.inspector.passedRecently() || s.cfg.Positions == nil {
		return nil
	}
	defer s.status.waitFor(waitOwnership)()
	c, err := s.loadVerified(ctx, s.cfg.Store)
	switch {
	case errors.Is(err, checkpoint.ErrNone):
		return nil
	case errors.Is(err, checkpoint.ErrOpen): // an open Kafka transaction hides the checkpoint
		return nil
	case err != nil:
		return inCheckpoint.wrap(fmt.Errorf("load checkpoint: %w", err))
	case c.Intent(): // it has no position to validate
		return nil
	}

	if err := s.checkFinished(c.Position); err != nil {
		return inCheckpoint.wrap(err)
	}
	if logPosition, inRecovery := s.unwrapRecovery(c.Position); inRecovery {
		c.Position = logPosition
	}
	s.costlyAttempt = true
	problem := s.cfg.Positions.ValidatePosition(ctx, c.Position)
	problem = tenant.ExceptInterruption(problem) // ignores trouble with only some of the tables of a pattern
	problem = inSource.wrap(problem)
	if s.canFailLater(problem) {
		return nil
	}
	return problem
}

// canFailLater reports whether verifyOwnership may leave a problem with the position to Source.Open, which will find it
// again. That is preferable, because executeControl runs in between, and lets an operator pause or skip.
func (s *supervisor) canFailLater(problem error) bool {
	if s.isRecoverable(problem) {
		return true
	}
	if errors.As(problem, new(*database.LogGapError)) { // the position is this server's, and must get its mark
		return true
	}
	if s.isExactlyOnce() { // the next step would fence a producer that may be another connector's
		return false
	}
	return !isForeign(problem)
}

// isForeign reports whether err says that a position is another server's. With MySQL's GTIDs, the fault that says so
// is wrapped in another one.
func isForeign(err error) bool {
	f := fault.As(err)
	if f == nil {
		return false
	}
	return f.Code == fault.CodeForeign || fault.Is(f.Err, fault.CodeForeign)
}

// openSink opens a sink, unless that of the last session is still open.
func (s *supervisor) openSink(ctx context.Context) error {
	if s.sink != nil {
		return nil
	}
	defer s.status.waitFor(waitOpenSink)()
	opened, err := s.cfg.OpenSink(ctx)
	s.sinkUnavailable = err != nil
	if err != nil {
		return inSink.wrap(fmt.Errorf("open sink: %w", err))
	}
	s.sink = newSinkHandle(opened, s.isExactlyOnce())
	if s.cfg.IgnoreRetention {
		s.sink.retention = nil
	}
	if s.sink.offsets != nil && !s.cfg.IgnoreOffsets {
		s.sink.offsets.ReportOffsets(s.checkpoints.recorder)
	}
	if s.isExactlyOnce() {
		if s.sink.committer == nil {
			return fault.Config(fault.CodeConfig, "Use OUTBOXD_SINK=kafka, or OUTBOXD_DELIVERY=at-least-once.", nil,
				"this sink does not support transactions")
		}
		s.checkpointLoaded = false // only the checkpoint shows whether the previous sink's last commit succeeded
	}
	return nil
}

// loadCheckpoint determines where to resume, once per lease.
func (s *supervisor) loadCheckpoint(ctx context.Context) error {
	if s.checkpointLoaded {
		return nil
	}
	if err := s.resumeOrBegin(ctx); err != nil {
		return inCheckpoint.wrap(err)
	}
	s.checkpointLoaded = true
	s.status.setCheckpointKnown(true)
	s.otherHeldLease = false
	s.ledgerReady()
	return nil
}

func (s *supervisor) ledgerReady() {
	if s.cfg.LedgerReady != nil {
		s.cfg.LedgerReady()
	}
}

// resumeOrBegin resumes from the stored checkpoint, or performs a first start if no position is stored.
func (s *supervisor) resumeOrBegin(ctx context.Context) error {
	c, err := s.loadVerified(ctx, s.checkpoints.leased.store)
	if err != nil && !errors.Is(err, checkpoint.ErrNone) {
		if errors.Is(err, checkpoint.ErrOpen) && s.sink != nil {
			s.abandonSink(ctx) // an open transaction hides the checkpoint, and opening the next sink ends it
		}
		return fmt.Errorf("load checkpoint: %w", err)
	}
	intentSaved := err == nil && c.Intent() // an earlier first start was interrupted before it had a position
	if err != nil || intentSaved {
		return s.firstStart(ctx, intentSaved)
	}
	return s.resumeFrom(ctx, c)
}

// loadVerified is store.Load followed by Config.VerifyCheckpoint. If there is no checkpoint and the verification
// accepts that, it returns checkpoint.ErrNone.
func (s *supervisor) loadVerified(ctx context.Context, store checkpoint.Store) (checkpoint.Checkpoint, error) {
	done := s.status.waitFor(waitLoad)
	loaded, err := store.Load(ctx)
	done()
	found := err == nil
	if !found && !errors.Is(err, checkpoint.ErrNone) {
		return loaded, err
	}
	s.inspector.noteLoad()
	if s.cfg.VerifyCheckpoint == nil {
		return loaded, err
	}

	defer s.status.waitFor(waitOwnership)()
	if verifyErr := s.cfg.VerifyCheckpoint(ctx, loaded, found); verifyErr != nil {
		return checkpoint.Checkpoint{}, verifyErr
	}
	return loaded, err
}

// resumeFrom makes a loaded checkpoint the starting point of the next stream.
func (s *supervisor) resumeFrom(ctx context.Context, c checkpoint.Checkpoint) error {
	if err := s.checkFinished(c.Position); err != nil {
		return err
	}
	// I9: if the last save is this instance's, no other was active. Continue from the settled position, which may be
	// after the saved one.
	if s.checkpoints.adoptIfOwn(c) {
		return nil
	}
	if err := parking.RequireLog(c.Parked, s.cfg.DeadLetters != nil); err != nil {
		return err
	}

	s.cfg.Log.Info("resuming from the checkpoint",
		positionField(s.cfg.Positions, c.Position), zap.Time("saved_at", c.SavedAt))
	// The sink may still have batches from before the lease was lost. Another instance has taken those over, so drop
	// them, and do it now because this start may still fail.
	if s.leftover != nil {
		s.abandonSink(ctx)
	}
	s.checkpoints.adopt(c)
	s.adoptBreaks()
	// If this instance stopped at a rejected event that the checkpoint no longer names, another one has got past it.
	if s.status.current().StoppedAt != nil && c.Refused == nil {
		s.states.endHold()
	}

	if c.Refused != nil {
		s.restoreRejection(c.Refused)
	}
	return nil
}

// adoptBreaks makes the next checkpoint have the breaks that the sink's takeover has stored in the loss note, which raises
// the alarm. If this process dies first, the next takeover finds the same transaction to repair, and reads the note again.
func (s *supervisor) adoptBreaks() {
	t := s.cfg.Transactions
	if t == nil || t.Losses == nil || s.cfg.Recovering { // a recovery reads the note itself, and ends its breaks there
		return
	}
	if losses := t.Losses(); losses != nil {
		s.checkpoints.recorder.AdoptBreaks(losses)
	}
}

// restoreRejection remembers the rejected row at which a loaded checkpoint has stopped.
func (s *supervisor) restoreRejection(event *checkpoint.Refused) {
	if isLogRecord(event) { // the history is only for rows
		return
	}
	// The checkpoint does not store the details of a rejection. So if this process already knows the event, it keeps
	// its own entry, unless the checkpoint says to skip the event.
	known := s.rejections[event.Tx][event.Row] != nil
	if event.Skip || !known {
		s.rejections.add(&rejection{Refused: *event})
	}
}

// requireCurrentTables keeps an instance with an outdated OUTBOXD_TABLES from taking over. Instances share a
// checkpoint, and during a rollout their tables differ:
//
//  1. A and B run with one table. A is restarted with a second, gets the lease, adds the table and reports ready.
//  2. A crashes before B has been restarted.
//  3. B would remove the second table from the checkpoint, and pass over its rows.
//
// An instance that is started after step 1 without the table does remove it, because that is how an operator asks
// for the removal.
func (s *supervisor) requireCurrentTables(context.Context) error {
	at := s.checkpoints.settled.pos            // the position from which publishing would continue
	if inner, ok := s.unwrapRecovery(at); ok { // an unfinished recovery wraps the source's position
		at = inner
	}
	if s.cfg.Positions == nil {
		return nil
	}
	unconfigured := s.cfg.Positions.CompareTables(at).Removed
	addedByOther := s.inspector.noteUnconfigured(unconfigured)
	if len(addedByOther) == 0 {
		return nil
	}

	s.releaseResources() // so that an instance that has the tables can take over
	return fault.New(fault.CodeConfig, fault.ExitConfig, nil,
		fmt.Sprintf("this instance cannot take over, because its OUTBOXD_TABLES lacks %s, which another instance has added",
			tenant.Some(addedByOther)),
		fault.Risk("Nothing is lost."),
		fault.Do("Restart this instance with the current OUTBOXD_TABLES."),
		fault.Do("If you restart it unchanged, it stops publishing what the list lacks."))
}
