package pipeline

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/internal/base/timers"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/source/database"
)

const (
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 5 * time.Second
	// maxReconnectDelay replaces maxRetryDelay while attempts cost the servers next to nothing; see isReconnect.
	maxReconnectDelay = 500 * time.Millisecond
	// A session that has lasted stableSession resets the delays even without progress, which an idle database lacks.
	stableSession = time.Minute
	// shutdownTimeout limits closing the sink and releasing the lease together.
	shutdownTimeout = 5 * time.Second
)

// MsgInterrupted is logged for an error that is retried. `outboxd dev` reports those itself.
const MsgInterrupted = "interrupted, will try again"

const msgUnacknowledged = "some events in flight were not acknowledged; they will be sent again from the settled position"

// Bounds of the delay between retries while held. The second value of each is for tests.
var (
	minHeldDelay = timers.Choose(5*time.Second, time.Second)
	maxHeldDelay = timers.Choose(time.Minute, 2*time.Second)
)

// supervisor runs one session after another and owns everything that outlives a session. After each session it retries,
// holds or exits. A fault needs an operator; any other error is transient.
//
// Its methods use three contexts:
//
//	running  ends when a stop is requested
//	attempt  ends with running, or when a control command arrives or the instance is to give way or lend the lease
//	ctx      ends only when the drain that follows a stop is aborted
//
// Only the goroutine in Engine.Run uses a supervisor, except in openSinkAndSource.
type supervisor struct {
	cfg         *Config
	status      *statusBoard
	commands    *commandQueue
	states      *stateMachine
	checkpoints *checkpointer
	parker      *parking.Parker
	inspector   *inspector

	lease            database.Lease // nil if there is none
	sink             *sinkHandle    // nil if none is open
	leftover         *publisher     // of a session that lost the lease while the sink still had its batches
	checkpointLoaded bool           // the checkpoint was loaded under the current lease
	sinkUnavailable  bool           // the last attempt to open a sink failed
	costlyAttempt    bool           // the current attempt has asked the database to validate a position or provide one

	leasedAt time.Time                    // when the lease was last acquired
	mark     atomic.Pointer[positionMark] // set by Engine.MarkPosition, from any goroutine

	rejections rejectionHistory
	suspects   suspectTopics
	stoppedAt  *checkpoint.Refused // the event that a session last stopped at

	// These pace the automatic recovery of a lost position.
	refusedRecovery    refusedRecovery // the result of the last attempt, if it needs an operator
	futileRecoveryTime time.Duration   // spent in attempts that published nothing; see maxWaitAfterFutile
	minRecoveryWait    time.Duration   // minimum wait before the next recovery attempt

	retryDelay     retry.Backoff // after a transient error
	reconnectDelay retry.Backoff // after one that ended a cheap attempt
	heldDelay      retry.Backoff // between the retries of a held engine
	recoveryDelay  retry.Backoff // after a transient error of a recovery

	sessionsWhenGaveWay uint64 // Status.Sessions when this instance last gave way to a standby

	lastLoggedErr       string          // text of the last transient error
	reconnectReportedAt time.Time       // when a failed reconnect was last reported; zero after any other result
	loggedLoss          <-chan struct{} // Done of the last lease whose loss was logged

	startedAt          time.Time
	otherHeldLease     bool // another instance has held the lease since the checkpoint was last loaded
	streamOpened       bool // at least once in this process
	startupComplete    bool // the engine was active, standby or paused, so StartTimeout no longer applies
	expectFirstStart   bool // no stream was opened since a hold, so a missing checkpoint was deleted on purpose
	retentionQueriedAt time.Time
}

func (s *supervisor) isExactlyOnce() bool { return s.cfg.Transactions != nil }

// run implements Engine.Run.
func (s *supervisor) run(ctx, running context.Context) error {
	s.startedAt = time.Now()
	s.status.update(func(status *Status) { status.CaughtUpAt = s.startedAt })
	err := s.loop(ctx, running)
	err = errors.Join(err, s.closeSinkAndLease())
	s.checkpoints.recorder.Close()
	s.states.enter(Stopped, err) // no command is accepted after this
	s.commands.complete(controlCommands,
		wrongState(err, "outboxd stopped before the command finished", fault.Do("Start outboxd again.")))
	return err
}

// loop makes attempts until one ends the run, or a stop is requested.
func (s *supervisor) loop(ctx, running context.Context) error {
	for running.Err() == nil {
		if exit, err := s.runAttempt(ctx, running); exit {
			return err
		}
	}
	return s.shutDown(ctx, context.Cause(running))
}

// runAttempt runs one session and the wait that follows it; a control command interrupts either.
// This is the only place that decides whether to retry, hold or exit.
func (s *supervisor) runAttempt(ctx, running context.Context) (exit bool, _ error) {
	attempt, cancel := s.commands.interruptOnControl(running)
	defer cancel(nil)
	// The lease may have been lost while no session ran, during a pause or the wait for a retry.
	if cause := s.takeLeaseLoss(nil); cause != nil {
		s.cfg.Log.Warn("lost the lease", zap.NamedError("lease_lost", cause))
	}

	s.costlyAttempt = false
	progressed, err := s.runSession(ctx, attempt)
	s.status.setCheckpointKnown(s.checkpointLoaded && s.lease != nil && !isLost(s.lease))
	if progressed {
		s.resetRetryDelays()
	}
	if s.isRecoverable(err) {
		err = s.recoverPosition(attempt, fault.As(err))
	}
	held := s.status.isHeld()
	if !held {
		s.heldDelay.Reset()
	}

	f := fault.As(err)
	needsOperator := f != nil && f.Code != fault.CodeDrainIncomplete // after an incomplete drain, resending suffices
	switch {
	case running.Err() != nil:
		return true, s.shutDown(ctx, err)
	case errors.Is(err, errPaused):
		s.idle(attempt, s.lease.Done()) // until a command, a stop or the loss of the lease
	case attempt.Err() != nil && !needsOperator:
		// A control command ended the session, and the next one executes that command. Or the lease is given up below.
		if f != nil && !errors.As(f, new(cutOffError)) {
			s.cfg.Log.Warn(msgUnacknowledged, zap.Error(f))
		}
	case errors.Is(err, database.ErrReopen):
		// This is no failure, so the next session follows at once.
	case s.shouldHold(f, held):
		s.hold(err)
		s.waitWhileHeld(attempt)
	case s.isFatal(f):
		return true, err
	case held && errors.Is(err, errRejectedLate):
		// The sink rejected an event that was already sent. The next session follows at once, and handles the event.
	case held:
		// A transient error does not end the hold. The sink and the lease are given up until the next retry, unless
		// the sink still has batches that it can finish under a new lease.
		s.cfg.Log.Debug("retry failed while held", zap.Error(err))
		if !s.leftoverAwaitsLease() {
			s.releaseResources()
		}
		s.failResume(err)
		s.waitWhileHeld(attempt)
	default:
		// The error is transient, or a configuration fault that is retried. If this instance's settings have never
		// worked, it gives up the lease, because another instance may do better.
		if f != nil && !s.streamOpened {
			s.releaseResources()
		}
		s.reportTransient(err, progressed)
		if err := s.waitToRetry(attempt, err); err != nil {
			return true, err
		}
	}
	if cause, ok := errors.AsType[cutOffError](context.Cause(attempt)); ok {
		s.giveWay(running, cause)
	} else if errors.Is(context.Cause(attempt), errLending) {
		s.lend(running)
	}
	return false, nil
}

// runSession opens a stream and publishes from it. progressed reports whether the settled position advanced.
func (s *supervisor) runSession(ctx, attempt context.Context) (progressed bool, err error) {
	stream, err := s.openStream(ctx, attempt)
	if fault.ExitCode(err) == fault.ExitPosition {
		// Suppose that this instance loads position 10 and freezes. A successor saves and confirms 20, so the server
		// discards the log before that. Opening 10 then fails, but nothing is lost: the checkpoint must be reloaded.
		if s.lease != nil && isLost(s.lease) {
			return false, inLease.wrap(errLeaseLost)
		}
	}
	if err != nil {
		return false, err
	}

	start := s.checkpoints.settled
	session := s.newSession(stream)
	s.checkpoints.recorder.Attach(attempt, session.tracker.noteChange)
	s.streamOpened = true
	s.startupComplete = true
	s.expectFirstStart = false
	began := time.Now()
	stopSigning := s.signSoon(session)
	err = session.run(ctx, attempt)
	stopSigning()
	if time.Since(began) > stableSession {
		s.resetRetryDelays()
	}
	s.takeOverFrom(ctx, session, err)
	return s.checkpoints.settled != start, err
}

// takeOverFrom takes over the state of a session that ended with err.
func (s *supervisor) takeOverFrom(ctx context.Context, session *session, err error) {
	if session.sinkClosed {
		s.sink = nil
	}
	if session.sinkSuspended { // the lease was lost, and the sink keeps its batches until there is a new one
		s.leftover = session.reader.publisher
	}
	s.checkpoints.settled = session.tracker.progress().cursor
	if s.isExactlyOnce() { // with exactly-once delivery, whatever is not committed will be aborted
		s.checkpoints.settled = s.checkpoints.saved()
	}
	// The log did not continue with the transaction that is recorded as partly delivered. Forgetting the delivered part
	// makes the next session send the whole transaction.
	if errors.Is(err, errPartialTxMismatch) {
		s.checkpoints.settled.partial = checkpoint.Done{}
	}

	// If the sink rejected an event that was already sent, the next session must handle that event.
	s.recordLateRejection(session.reader.publisher)
	if fault.Is(err, fault.CodeEventRefused) {
		s.status.stoppedAtEvent(session.reader.exceptions.stoppedAtCommit)
		s.saveStoppedAt(ctx, session.reader.exceptions.stoppedAt)
	}
	// The source may have stopped at a log record that it cannot read, but that an operator can skip.
	if at, ok := errors.AsType[*database.SkippableError](err); ok && fault.As(err) != nil {
		s.saveStoppedAt(ctx, &checkpoint.Refused{ID: at.ID, Table: at.Table, Reason: at.Reason, Behind: at.Behind})
	}
	if fault.As(err) != nil && componentOf(err) == inSource {
		s.saveDeliveredPart(ctx)
	}
}

// recordLateRejection remembers the event that has failed the closed sink of p, if one has.
func (s *supervisor) recordLateRejection(p *publisher) {
	late := p.lateRejection.Load()
	s.rejections.add(late)
	if late != nil && late.suspectTopic != "" {
		s.suspects.endedSession(late.suspectTopic)
	}
}

// saveDeliveredPart records the delivered rows of the transaction inside which the source has stopped, if there is one.
// Each retry would otherwise send them again, and the one after the repair perhaps with other values.
func (s *supervisor) saveDeliveredPart(ctx context.Context) {
	k := s.checkpoints
	if !k.settled.insideTx() || k.settled == k.saved() || !s.lease.Valid() {
		return
	}
	if err := k.saveNow(ctx, k.current(), s.sink); err != nil {
		s.cfg.Log.Warn("could not save how much of the transaction was delivered; the next start may resend those events", zap.Error(err))
	}
}

// saveStoppedAt records the event that the session stopped at, if any. The checkpoint includes the delivered rows of
// that event's transaction, so that a restart does not resend them.
func (s *supervisor) saveStoppedAt(ctx context.Context, event *checkpoint.Refused) {
	s.stoppedAt = event
	if event == nil {
		return
	}
	err := errLeaseLost // unless the lease is valid, nothing may be saved
	if s.lease.Valid() {
		c := s.checkpoints.current()
		c.Refused = event
		err = s.checkpoints.saveNow(ctx, c, s.sink)
	}
	if err != nil {
		s.cfg.Log.Warn("could not save the position of the rejected event; the next start may resend earlier events of its transaction", zap.Error(err))
	}
}

// isFatal reports whether f, which may be nil, ends the run. A configuration fault after startup may be a rotation of a
// password, a certificate or a privilege, so it is retried.
func (s *supervisor) isFatal(f *fault.Error) bool {
	switch {
	case f == nil:
		return false
	case f.Exit != fault.ExitConfig:
		return true
	case f.Code == fault.CodeServerID: // each retry would disconnect the other replica
		return true
	case s.streamOpened, errors.As(f, new(database.BusyError)):
		return false
	}

	// No stream was opened yet, so the settings may never have been right.
	switch f.Code {
	case fault.CodeAccessDenied, fault.CodeGrantMissing, fault.CodeConfig, fault.CodeServerSetting:
		return !s.startupComplete
	default: // even a standby or a paused instance exits, for example if a first start needs a decision
		return true
	}
}

func (s *supervisor) resetRetryDelays() {
	s.retryDelay.Reset()
	s.reconnectDelay.Reset()
}

// isReconnect reports whether the attempt that ended with err can be repeated at short intervals without harm.
//
// A server that is away fails an attempt at one of its first steps: acquiring the lease, loading or saving the
// checkpoint, or opening the sink. Those are a connection and a few small requests. In contrast, validating a position
// may read the log, and repeating a rejected login may lock the account.
func (s *supervisor) isReconnect(err error) bool {
	return !s.costlyAttempt && fault.As(err) == nil && componentOf(err) != inRecovery
}

// reportTransient enters Waiting, and logs and counts err. Failed reconnects are reported no more often than other
// errors that persist, so that an outage fills neither the log nor the metric faster.
func (s *supervisor) reportTransient(err error, progressed bool) {
	switch {
	case !s.isReconnect(err):
		s.reconnectReportedAt = time.Time{}
		s.logAndCount(err, progressed)
	case time.Since(s.reconnectReportedAt) >= maxRetryDelay:
		s.reconnectReportedAt = time.Now()
		s.logAndCount(err, progressed)
	}
	s.states.enter(Waiting, err)
	s.failResume(err)
}

// logAndCount counts err as a restart, and logs it unless it repeats the previous error.
func (s *supervisor) logAndCount(err error, progressed bool) {
	if text := err.Error(); text != s.lastLoggedErr {
		s.lastLoggedErr = text
		leaseLoss := s.takeLeaseLoss(err)
		fields := []zap.Field{zap.Error(err), zap.NamedError("lease_lost", leaseLoss)}
		if f := fault.As(err); f != nil {
			fields = append(fields, zap.String("code", f.Code), zap.Stringer("fix", f.Fix.Advice()))
		}
		s.cfg.Log.Warn(MsgInterrupted, fields...)
	}
	if progressed { // the connection has worked in between, so the next error is logged even if it is the same
		s.lastLoggedErr = ""
	}
	s.cfg.Hooks.Restart(string(componentOf(err)))
}

// failResume answers an operator's resume command, if one is waiting, with the error of the retry that it asked for.
func (s *supervisor) failResume(cause error) {
	next := fault.Detail("The instance keeps retrying.")
	if s.status.current().Paused != nil { // a paused instance does not give way
		next = fault.Do("The connector stays paused. If only this instance has that error, stop it, and resume on the one that takes over.")
	}
	s.commands.complete(cmdResume, wrongState(cause, "the retry failed", next, seeStatus()))
}

// waitToRetry waits for the next retry or until ctx ends. It fails if the wait would exceed StartTimeout.
func (s *supervisor) waitToRetry(ctx context.Context, cause error) error {
	delay := s.delayAfter(cause)
	limit := s.cfg.StartTimeout
	if limit > 0 && !s.startupComplete && time.Since(s.startedAt)+delay > limit {
		return fault.New(fault.CodeStartTimeout, fault.ExitFailure, cause, fmt.Sprintf("not started within %s", limit),
			fault.Do("Fix the cause, or unset OUTBOXD_START_TIMEOUT to retry indefinitely."))
	}
	waiting, cancel := context.WithTimeout(ctx, delay)
	defer cancel()
	if !isFromDatabase(cause) { // a distant database may need longer for this query than the delay allows
		s.queryRetention(ctx)
	}
	s.idle(waiting, nil) // nothing but the context ends the wait
	return nil
}

// shouldHold reports whether f, which may be nil, starts a hold or, if the engine is already held, continues it.
func (s *supervisor) shouldHold(f *fault.Error, held bool) bool {
	if !s.cfg.HoldOnStop || f == nil {
		return false
	}
	switch f.Exit {
	case fault.ExitPosition, fault.ExitRefused:
		return true
	case fault.ExitConfig: // it starts no hold, but a retry that runs into it does not end one
		return held
	default:
		return false
	}
}

// hold enters Held because of err, which wraps a fault.
//
// A held engine stays running so that an operator can inspect it. It releases the lease, which repair commands and
// healthy instances need. Periodically it does what a restart would do. While the cause persists, such a retry sends
// nothing except the rejected event, on its own.
func (s *supervisor) hold(err error) {
	f := fault.As(err)
	s.logHold(f)
	s.expectFirstStart = true // the operator's repair may be to delete the checkpoint
	s.releaseResources()

	var event *checkpoint.Refused
	if f.Exit == fault.ExitRefused {
		event = s.stoppedAt
	}
	if event != nil && !isLogRecord(event) {
		// A rejection without an err makes the next session validate the event again, and send it on its own.
		s.rejections.add(&rejection{Refused: *event})
	}
	s.states.enter(Held, err)
	s.status.update(func(status *Status) { status.StoppedAt = event })
	s.commands.complete(controlCommands, err) // a pending pause, resume or skip fails with err
}

// logHold logs f as an error, or only for debugging if a retry has ended with the same fault again.
func (s *supervisor) logHold(f *fault.Error) {
	log := s.cfg.Log.Error
	if previous := fault.As(s.status.holdCause()); previous != nil {
		if previous.Code == f.Code && previous.Summary() == f.Summary() {
			log = s.cfg.Log.Debug
		}
	}
	log("held: nothing is published until the cause is fixed",
		zap.String("code", f.Code),
		zap.String("found", strings.TrimPrefix(f.Error(), f.Code+": ")),
		zap.Stringer("fix", display.OfStop(f).Advice), // a terminal shows all of it; JSON has only the steps
		zap.Int("exit", f.Exit))
}

// waitWhileHeld waits for the next retry, until ctx ends, or until an operation needs a session.
func (s *supervisor) waitWhileHeld(ctx context.Context) {
	delay := s.heldDelay.Next()
	// If automatic recovery has refused to go on, it is not attempted again for a while. Until then retries only return
	// the same error, so the status shows the time of the first one that can succeed.
	untilRealRetry := max(delay, time.Until(s.refusedRecovery.until))
	s.status.update(func(status *Status) { status.NextRetryAt = time.Now().Add(untilRealRetry) })
	ctx, cancel := context.WithTimeout(ctx, delay)
	defer cancel()
	s.idle(ctx, s.commands.needsSession)
}

// retentionInterval is how often an engine without a stream asks how much log the server retains for it.
var retentionInterval = timers.Choose(10*time.Second, time.Second)

const retentionTimeout = 5 * time.Second

// idle waits, while no stream is open, until ctx ends or wakeUp is ready. Meanwhile the database retains more and more
// of its log for the connector. A stream would report how much; without one, idle polls the source.
func (s *supervisor) idle(ctx context.Context, wakeUp <-chan struct{}) {
	ticker := time.NewTicker(retentionInterval)
	defer ticker.Stop()
	for {
		s.queryRetention(ctx)
		select {
		case <-wakeUp:
			return
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// queryRetention updates Status.Retention.
func (s *supervisor) queryRetention(ctx context.Context) {
	if s.cfg.Positions == nil {
		return
	}
	if time.Since(s.retentionQueriedAt) < retentionInterval/2 { // retries can be milliseconds apart
		return
	}
	s.retentionQueriedAt = time.Now()

	query, cancel := context.WithTimeout(ctx, retentionTimeout)
	defer cancel()
	retention, err := s.cfg.Positions.Retention(query, s.checkpoints.settled.pos)
	switch {
	case ctx.Err() != nil:
		return
	case err != nil:
		s.cfg.Log.Debug("query log retention", zap.Error(err))
		retention = database.Retention{} // the previous value is stale
	}
	s.status.update(func(status *Status) { status.Retention = retention })
}

// shutDown returns the result of a run that was asked to stop. err ended the last session.
func (s *supervisor) shutDown(ctx context.Context, err error) error {
	if f := fault.As(err); f != nil {
		return f
	}
	if held := s.status.holdCause(); held != nil { // stopping does not remove the cause
		return held
	}
	if saveErr := s.saveLeftover(ctx, errStop); saveErr != nil {
		return drainIncomplete("stopped before all acknowledged events were saved", errors.Join(saveErr, err))
	}
	return nil
}

// saveLeftover waits for the batches that the last session left in the sink, and saves any progress that is unsaved.
func (s *supervisor) saveLeftover(ctx context.Context, cause error) error {
	if s.otherHeldLease { // another instance has taken over, and the checkpoint is now its to save
		return nil
	}
	if s.leftover == nil && !s.checkpoints.dirty() {
		return nil
	}
	if s.lease == nil || !s.checkpointLoaded {
		return errLeaseLost
	}

	s.states.drain(cause)
	draining, cancel := context.WithTimeout(ctx, s.cfg.DrainTimeout)
	defer cancel()
	if err := s.finishLeftover(draining); err != nil {
		return err
	}
	if !s.checkpoints.dirty() {
		return nil
	}
	return s.saveBetweenSessions(ctx, s.checkpoints.current()) // includes progress inside a large transaction
}

// closeSinkAndLease closes the sink and then releases the lease (I7).
func (s *supervisor) closeSinkAndLease() (sinkErr error) {
	ctx, cancel := context.WithTimeout(context.Background(), shutdownTimeout)
	defer cancel()
	if s.sink != nil {
		if err := s.sink.Close(ctx); err != nil {
			sinkErr = fmt.Errorf("close sink: %w", err)
		}
		s.sink = nil
	}
	if s.lease != nil {
		if err := s.lease.Release(ctx); err != nil { // harmless: the server expires the lease
			s.cfg.Log.Debug("release lease", zap.Error(err))
		}
		s.lease = nil
	}
	return sinkErr
}

// releaseResources gives up the sink and the lease. The next session reloads the checkpoint.
func (s *supervisor) releaseResources() {
	if err := s.closeSinkAndLease(); err != nil {
		s.cfg.Log.Debug("release the sink and the lease", zap.Error(err))
	}
	if s.leftover != nil { // the sink still had batches of an earlier session, and may have acknowledged some
		p := s.leftover.tracker.progress()
		if p.sinkFailed() {
			s.cfg.Log.Warn(msgUnacknowledged)
		}
		s.checkpoints.settled = p.cursor
		s.leftover = nil
	}
	s.checkpointLoaded = false
}

// abandonSink closes the sink with whatever it still holds, so that a new stream may resend it (I4).
func (s *supervisor) abandonSink(ctx context.Context) {
	closeAndLog(ctx, s.sink, s.cfg.Log, "close sink")
	s.sink = nil
	s.leftover = nil
}
