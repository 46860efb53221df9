package pipeline

import (
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/source/database"
)

// State is what the engine is doing.
type State string

// The states of an engine.
const (
	Starting State = "starting" // acquiring the lease, loading the checkpoint, connecting
	Standby  State = "standby"  // another instance or a command holds the lease
	Active   State = "active"   // reading and publishing
	Waiting  State = "waiting"  // waiting to retry after a transient error
	Draining State = "draining" // no longer reading; waiting for acknowledgements
	Paused   State = "paused"   // paused by an operator; holds the lease
	Held     State = "held"     // stopped by an unrecoverable error; retries periodically
	Stopped  State = "stopped"  // Run has returned

	Recovering State = "recovering" // replacing a lost position
)

// stateMachine performs state transitions: it updates the status, logs the transition, and completes the commands that
// were waiting for it. Only the supervisor's goroutine uses it.
type stateMachine struct {
	status       *statusBoard
	commands     *commandQueue
	inspector    *inspector
	log          *zap.Logger
	drainTimeout time.Duration
}

// enter changes the state and the reported error. A held engine stays Held during its retries.
func (m *stateMachine) enter(state State, err error) {
	partOfRetry := state == Starting || state == Waiting || state == Draining
	if m.status.isHeld() && partOfRetry {
		return
	}
	m.inspectIn(state)
	m.status.update(func(s *Status) {
		s.setState(state)
		s.Err = err
		s.Holder, s.Active = "", nil
	})
	m.inspector.standby.disable() // only now, or a standby could seem to have passed
	m.commands.stateChanged()
}

// inspectIn prepares the inspector for a state other than Standby. A paused engine has no stream that would show
// whether the saved position is usable. Until its first inspection, it goes by what its last stream has shown.
func (m *stateMachine) inspectIn(state State) {
	if m.status.current().State == Active {
		m.inspector.assume(m.status.snapshot().Uncaptured, nil)
	}
	switch state {
	case Paused:
		m.inspector.start()
	case Starting, Active, Draining:
		m.inspector.stop()
	case Standby, Waiting, Held, Recovering, Stopped:
		m.inspector.assume(nil, errNotInspected)
	}
}

// endHold enters Starting if the engine is held.
func (m *stateMachine) endHold() {
	if !m.status.isHeld() {
		return
	}
	m.log.Info("hold ended: starting again")
	m.status.update(func(s *Status) {
		s.setState(Starting)
		s.Err = nil
		s.StoppedAt = nil
	})
}

// activate enters Active, which ends a hold.
func (m *stateMachine) activate() {
	m.endHold()
	m.status.update(func(s *Status) { s.StoppedAt = nil })
	m.enter(Active, nil)
	m.commands.complete(cmdResume, nil)
}

// drain enters Draining, unless the engine is held.
func (m *stateMachine) drain(cause error) {
	if state := m.status.current().State; state == Draining || state == Held {
		return
	}
	m.status.update(func(s *Status) { s.Lending = errors.Is(cause, errLending) })
	m.enter(Draining, nil)
	m.log.Info("draining: waiting for events in flight",
		zap.NamedError("why", cause),
		zap.Int("events_in_flight", m.status.snapshot().InFlightEvents),
		zap.Duration("at_most", m.drainTimeout))
}

// pause enters Paused, which completes a pending pause command.
func (m *stateMachine) pause(p checkpoint.Paused) {
	m.status.update(func(s *Status) { s.Paused = &p })
	if m.status.current().State != Paused {
		m.log.Info("paused: nothing is read until outboxd resume",
			zap.String("by", p.By), zap.String("reason", p.Why), zap.Time("since", p.At))
	}
	m.enter(Paused, nil)
	m.commands.complete(cmdPause, nil)
}

// standBy enters Standby and fails the pending commands. holder is the instance or the command that has the lease.
// wasLastActive says that this instance was the last to publish.
func (m *stateMachine) standBy(holder string, wasLastActive bool) {
	borrowed := database.IsBorrower(holder)
	m.inspector.standby.enable(borrowed, wasLastActive)
	m.inspector.assume(nil, errNotInspected)
	m.status.update(func(s *Status) {
		s.setState(Standby)
		s.Holder, s.Active = holder, nil
		s.CheckpointKnown = false
		s.Err = nil
		s.Paused = nil
		s.StoppedAt = nil
	})
	m.inspector.start() // only now, so that its first inspection can find the holder's signature
	why := "another instance is active"
	if borrowed {
		why = "a recovery has borrowed the lease"
	}
	m.commands.complete(controlCommands, wrongState(nil, why, askHolder(holder)))
	m.commands.stateChanged()
	m.log.Info("standby: "+why, zap.String("holder", holder))
}
