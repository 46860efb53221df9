package pipeline

import (
	"errors"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/sink"
)

var (
	// errStop and errCommand are causes of a canceled context: Run was asked to stop, or a command is pending.
	errStop    = errors.New("stop requested")
	errCommand = errors.New("command received")
	// errLending is the cause with which an attempt ends, so that a command can borrow the lease.
	errLending = errors.New("`outboxd recover` waits for the lease")
	// errPaused ends an attempt that finds a pause in the checkpoint.
	errPaused    = errors.New("paused")
	errLeaseLost = checkpoint.ErrLeaseLost
	// errSessionEnded stops the reader when the session ends. It is never the reason for that end.
	errSessionEnded = errors.New("session ended")
	// errRejectedLate ends a session whose sink rejected an event after accepting it. The next session resends the
	// unsettled events before that one, and handles it before any later event.
	errRejectedLate = errors.New("an event was rejected after it was sent")
)

// component names the part of the engine that an error came from. It is the reason label of outboxd_restarts_total.
type component string

const (
	inSource     component = "source"
	inSink       component = "sink"
	inCheckpoint component = "checkpoint"
	inLease      component = "lease"
	inRecovery   component = "recovery"
	inOther      component = "other"
)

// wrap attributes err to c. It returns nil if err is nil.
func (c component) wrap(err error) error {
	if err == nil {
		return nil
	}
	return componentError{component: c, err: err}
}

// componentOf returns the component to which err was last attributed.
func componentOf(err error) component {
	if e, ok := errors.AsType[componentError](err); ok {
		return e.component
	}
	return inOther
}

// isFromDatabase reports whether err concerns the source or the lease.
func isFromDatabase(err error) bool {
	return componentOf(err) == inSource || errors.Is(err, errLeaseLost)
}

// componentError adds a component to an error without changing its text.
type componentError struct {
	component component
	err       error
}

func (e componentError) Error() string { return e.err.Error() }
func (e componentError) Unwrap() error { return e.err }

// NoPositionError is an error of Config.Inspect that has read the store, and found no position there.
type NoPositionError string

func (e NoPositionError) Error() string { return string(e) }

// Rejection marks the cause of a fault that says no more than that an event was rejected.
type Rejection struct{ Err error }

func (r Rejection) Error() string { return r.Err.Error() }
func (r Rejection) Unwrap() error { return r.Err }

// asRefusal returns the rejection of an event that err wraps, or nil.
func asRefusal(err error) *sink.Refusal {
	refusal, _ := errors.AsType[*sink.Refusal](err)
	return refusal
}

// drainIncomplete returns the fault for a stop that left events unacknowledged or unsaved.
func drainIncomplete(found string, cause error) *fault.Error {
	fix := fault.Do("Raise OUTBOXD_DRAIN_TIMEOUT to give the sink more time.")
	if errors.Is(cause, errLeaseLost) {
		fix = fault.Do("Saving requires the lease, so check the connection to the database.")
	}
	return fault.New(fault.CodeDrainIncomplete, fault.ExitFailure, cause, found,
		fault.Risk("No events are lost: the next start sends the unsaved ones again."), fix)
}

// wrongState returns the fault for a command that the engine cannot carry out now.
func wrongState(cause error, headline string, parts ...fault.Advice) error {
	return fault.New(fault.CodeWrongState, fault.ExitFailure, cause, headline, parts...)
}

func seeStatus() fault.Advice { return fault.Run("To see its state, run:", "outboxd status") }
