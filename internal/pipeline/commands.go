package pipeline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/deadletter/parking"
	"github.com/outboxd/outboxd/source/database"
)

// commandKind is a bit set, so that one value can select several kinds.
type commandKind uint8

const (
	cmdPause commandKind = 1 << iota
	cmdResume
	cmdSkip
	cmdOperation // the release or drop of a parked entry

	controlCommands = cmdPause | cmdResume | cmdSkip
)

var commandNames = map[commandKind]string{
	cmdPause:     "pause",
	cmdResume:    "resume",
	cmdSkip:      "skip",
	cmdOperation: "command",
}

type command struct {
	kind       commandKind
	by, reason string                 // pause, skip
	eventID    string                 // skip
	operation  parking.Operation      // cmdOperation
	onFinish   func(n int, err error) // cmdOperation; called only if it started

	// Guarded by commandQueue.mu.
	started      bool // the reader has run it, in this session or an earlier one
	running      bool // the reader is running it now
	outlivedHold bool // the engine entered Held while this was queued; a second time fails the command
	events       int  // released or dropped so far
	err          error
	done         chan struct{} // closed when events and err are final
}

// commandQueue carries an operator's commands from any goroutine to the one that executes them.
//
// A control command interrupts the supervisor's current session or wait. The next session executes it before reading
// anything, so the decision is durable before it takes effect. At most one is pending.
//
// An operation interrupts only the reader's wait for a batch or a schema. The reader runs operations in order, between
// batches.
type commandQueue struct {
	status *statusBoard
	// needsSession signals that an operation is pending, so that a held engine retries early.
	needsSession chan struct{}

	mu                  sync.Mutex // acquired before status.mu
	pending             []*command
	interruptSupervisor context.CancelCauseFunc
	interruptReader     context.CancelCauseFunc
}

func newCommandQueue(status *statusBoard) *commandQueue {
	noop := func(error) {}
	return &commandQueue{
		status:              status,
		needsSession:        make(chan struct{}, 1),
		interruptSupervisor: noop,
		interruptReader:     noop,
	}
}

// submit queues cmd and waits for its result or for ctx to end.
func (q *commandQueue) submit(ctx context.Context, cmd *command) (int, error) {
	if err := q.enqueue(cmd); err != nil {
		return 0, err
	}
	select {
	case <-cmd.done:
		return cmd.events, cmd.err
	case <-ctx.Done():
		return q.timeOut(cmd)
	}
}

// submitOperation is a parking.SubmitFunc.
func (q *commandQueue) submitOperation(ctx context.Context, op parking.Operation, onFinish func(int, error)) (int, error) {
	return q.submit(ctx, &command{kind: cmdOperation, operation: op, onFinish: onFinish})
}

// enqueue adds cmd if the engine's state allows it, and interrupts the goroutine that will execute it.
func (q *commandQueue) enqueue(cmd *command) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	status := q.status.current()
	if cmd.kind == cmdOperation {
		if err := checkOperation(&status); err != nil {
			return err
		}
		q.interruptReader(errCommand)
		signal(q.needsSession)
	} else {
		previous := q.firstLocked(controlCommands)
		if err := checkControl(cmd, previous, &status); err != nil {
			return err
		}
		if previous != nil {
			q.finishLocked(previous, wrongState(nil, "the pause was canceled by a resume before it took effect",
				fault.Run("If you still want it, run:", "outboxd pause")))
		}
		q.interruptSupervisor(errCommand)
	}
	cmd.done = make(chan struct{})
	q.pending = append(q.pending, cmd)
	return nil
}

// checkControl returns an error unless cmd is valid in the current state. previous is the pending control command, if
// any. Only a resume may replace it, and only if it is a pause.
func checkControl(cmd, previous *command, s *Status) error {
	// The engine drains both for a control command and for a shutdown. If no command is pending, it is shutting down.
	stopping := s.State == Draining && previous == nil
	if s.State == Stopped || s.State == Standby || stopping {
		return notActive(s)
	}

	if previous != nil {
		if previous.kind == cmdPause && cmd.kind == cmdResume {
			return nil
		}
		return wrongState(nil, fmt.Sprintf("a %s is already in progress", commandNames[previous.kind]),
			fault.Do("Wait for it to finish, then try again."))
	}

	resumable := s.Paused != nil || s.State == Held || s.State == Waiting // in those two, a resume retries at once
	var refusal error
	switch {
	case cmd.kind == cmdPause && s.Paused != nil:
		refusal = wrongState(nil, "already paused by "+s.Paused.By, fault.Run("To continue:", "outboxd resume"))
	case cmd.kind == cmdResume && !resumable:
		refusal = wrongState(nil, fmt.Sprintf("nothing to resume: this instance is %s", s.State), seeStatus())
	case cmd.kind == cmdSkip && s.StoppedAt == nil:
		refusal = wrongState(nil, fmt.Sprintf("publishing is not stopped at an event: this instance is %s", s.State), seeStatus())
	case cmd.kind == cmdSkip && s.StoppedAt.HasReusedID():
		return wrongState(nil, "an event with a reused id cannot be skipped, because the next ones have published ids too", seeStatus())
	case cmd.kind == cmdSkip && !cmdline.SameEvent(s.StoppedAt.ID, cmd.eventID):
		return wrongState(nil,
			fmt.Sprintf("publishing stopped at event %q, not at %.64q", cmdline.EventID(s.StoppedAt.ID), cmd.eventID),
			fault.Run("To skip that event, run:", cmdline.SkipCommand(s.StoppedAt.ID)))
	default:
		return nil
	}
	return cmp.Or(requireCheckpoint(s), refusal) // each of those reasons is a statement about the checkpoint
}

// checkOperation returns an error if the state rules out a session that could run an operation.
func checkOperation(s *Status) error {
	switch s.State {
	case Standby, Draining, Paused, Stopped, Recovering:
		return notActive(s)
	default:
		return nil
	}
}

// requireCheckpoint returns a fault unless s.CheckpointKnown is set.
func requireCheckpoint(s *Status) error {
	switch {
	case s.CheckpointKnown:
		return nil
	case s.State == Standby, s.State == Recovering:
		return notActive(s)
	}
	return wrongState(s.Err, fmt.Sprintf("this instance is %s, and has not read the current checkpoint", s.State),
		fault.Do("If another instance is running, send the command there."),
		fault.Run("To see what this one waits for, run:", "outboxd status"),
		fault.Run("To read the checkpoint without an instance, run:", "outboxd checkpoint show"))
}

var afterRecovery = fault.Do("A recovery is running. When it has ended, send the command to the active instance.")

func askHolder(holder string) fault.Advice {
	if database.IsBorrower(holder) {
		return afterRecovery
	}
	return fault.Do("Send the command to the active instance, last seen as %s.", holder)
}

// notActive returns the fault for a command that needs an active engine.
func notActive(s *Status) error {
	switch {
	case s.State == Standby:
		return refuseAsStandby(s)
	case s.State == Draining && s.Lending:
		return wrongState(nil, "this instance is handing over to `outboxd recover`", afterRecovery)
	case s.State == Recovering:
		return wrongState(nil, "this instance is recovering a lost position",
			fault.Do("Try again when `outboxd status` shows it active."))
	case s.State == Paused:
		return wrongState(nil, "this instance is paused", fault.Run("First run:", "outboxd resume"))
	default:
		return wrongState(nil, fmt.Sprintf("this instance is %s", s.State), fault.Do("Start outboxd again."))
	}
}

// timeOut returns the result for a submitter that stopped waiting. A pause and a started operation stay in the queue;
// any other command is withdrawn.
func (q *commandQueue) timeOut(cmd *command) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.status.current()
	switch {
	case !slices.Contains(q.pending, cmd): // it has finished just now
	case cmd.kind == cmdPause:
		return 0, wrongState(s.Err, fmt.Sprintf("not paused yet: this instance is %s", s.State),
			fault.Detail("It pauses once the events in flight are acknowledged and the checkpoint is saved."),
			seeStatus(),
			fault.Run("To cancel the pause:", "outboxd resume"))
	case cmd.started:
		return 0, wrongState(nil, "the command has not finished yet",
			fault.Detail("It continues in the background."),
			fault.Run("To follow it, watch the log or run:", "outboxd parked list"))
	default:
		q.finishLocked(cmd, wrongState(s.Err,
			fmt.Sprintf("the %s timed out in the queue: this instance is %s", commandNames[cmd.kind], s.State),
			seeStatus(), fault.Do("Then try again.")))
	}
	return cmd.events, cmd.err
}

// interruptOnControl returns a context that the next control command cancels with errCommand.
func (q *commandQueue) interruptOnControl(ctx context.Context) (context.Context, context.CancelCauseFunc) {
	q.mu.Lock()
	defer q.mu.Unlock()
	ctx, q.interruptSupervisor = context.WithCancelCause(ctx)
	return ctx, q.interruptSupervisor
}

// interruptIf cancels that context with cause, if due accepts the status and no control command is pending. A pause that
// is not saved yet would otherwise be lost to the next holder of the lease.
func (q *commandQueue) interruptIf(cause error, due func(Status) bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.firstLocked(controlCommands) == nil && due(q.status.current()) {
		q.interruptSupervisor(cause)
	}
}

// interruptOnOperation returns a context that is canceled with errCommand as soon as an operation is pending.
func (q *commandQueue) interruptOnOperation(ctx context.Context) (context.Context, context.CancelCauseFunc) {
	q.mu.Lock()
	defer q.mu.Unlock()
	ctx, q.interruptReader = context.WithCancelCause(ctx)
	if q.firstLocked(cmdOperation) != nil {
		q.interruptReader(errCommand)
	}
	return ctx, q.interruptReader
}

func (q *commandQueue) pendingControl() *command {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.firstLocked(controlCommands)
}

// startOperation returns the next operation, or nil. The caller must call endOperation.
func (q *commandQueue) startOperation() *command {
	q.mu.Lock()
	defer q.mu.Unlock()
	cmd := q.firstLocked(cmdOperation)
	if cmd != nil {
		cmd.started = true
		cmd.running = true
	}
	return cmd
}

// endOperation records the result of running cmd. An unfinished operation stays first in the queue.
func (q *commandQueue) endOperation(cmd *command, events int, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	cmd.running = false
	cmd.events += events
	if !errors.Is(err, parking.ErrUnfinished) {
		q.finishLocked(cmd, err)
	}
}

// complete finishes the pending control command with err, if it is of one of the given kinds.
func (q *commandQueue) complete(kinds commandKind, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if cmd := q.firstLocked(kinds); cmd != nil {
		q.finishLocked(cmd, err)
	}
}

// stateChanged fails the operations that cannot run in the new state. On a held engine, an operation fails only after a
// retry that began after it was submitted:
//
//  1. A drop is submitted while a retry is already failing.
//  2. The engine enters Held. The drop stays queued, and asks for another retry at once.
//  3. That retry's session runs the drop. If the engine enters Held again without having run it, the drop fails.
func (q *commandQueue) stateChanged() {
	q.mu.Lock()
	defer q.mu.Unlock()
	status := q.status.current()
	for _, cmd := range slices.Clone(q.pending) {
		if cmd.kind != cmdOperation || cmd.running {
			continue
		}
		err := checkOperation(&status)
		switch {
		case err != nil:
			q.finishLocked(cmd, err)
		case status.State == Held && cmd.outlivedHold:
			q.finishLocked(cmd, status.Err)
		case status.State == Held:
			cmd.outlivedHold = true
			signal(q.needsSession)
		}
	}
}

// firstLocked returns the oldest command of the given kinds that is not running, or nil.
func (q *commandQueue) firstLocked(kinds commandKind) *command {
	for _, cmd := range q.pending {
		if cmd.kind&kinds != 0 && !cmd.running {
			return cmd
		}
	}
	return nil
}

// finishLocked removes cmd from the queue and passes its result to the submitter.
func (q *commandQueue) finishLocked(cmd *command, err error) {
	q.pending = slices.DeleteFunc(q.pending, func(c *command) bool { return c == cmd })
	cmd.err = err
	if cmd.started {
		cmd.onFinish(cmd.events, err)
	}
	close(cmd.done)
}
