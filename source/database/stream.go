package database

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/source"
)

// First describes a connector's first start to Source.Begin.
type First struct {
	Mode source.Start
	// Intended is true if an earlier first start saved its intent (see Source.Begin) and was interrupted.
	// Objects on the server may then be left over from that attempt (I6).
	Intended bool
	// ExactlyOnce forbids adopting a position after which events may already have been delivered.
	ExactlyOnce bool
}

// Source is one database's log. Its methods are called from one goroutine.
type Source interface {
	// Acquire checks the server's prerequisites and blocks until this process is the only active reader. Each time it
	// finds another holder it calls waiting, if not nil, with a short description of that holder.
	// A *fault.Error is permanent; the engine retries any other error.
	Acquire(ctx context.Context, waiting func(holder string)) (Lease, error)
	// Begin creates what a first start needs on the server and returns the first position.
	// Before calling it, the engine saves an intent, which is a checkpoint without a position (I6).
	Begin(ctx context.Context, first First) (source.Position, error)
	// Open validates from and streams everything after it. If the log cannot be read from there, it returns a
	// *fault.Error with CodePositionLost, CodeForeign or CodeDiverged.
	Open(ctx context.Context, from source.Position) (Stream, error)
}

// Lease is the right to be the only active reader. It is safe for concurrent use.
type Lease interface {
	// Done is closed when the lease may have been lost.
	Done() <-chan struct{}
	// Valid is checked immediately before each publish and each save. Done alone is not enough: a process that wakes
	// from a freeze runs before its timers fire.
	Valid() bool
	// Release gives up the lease. It returns no later than when ctx ends.
	Release(ctx context.Context) error
}

// Stream is one connection to the log.
type Stream interface {
	// Next blocks until a batch is available. An error ends the stream.
	Next(ctx context.Context) (source.Batch, error)
	// Confirm tells the server that everything up to pos is saved. It may be called from any goroutine, never blocks,
	// and never moves the confirmed position backward.
	Confirm(pos source.Position)
	// Close ends the stream once the last confirmed position has been sent, or when ctx ends.
	Close(ctx context.Context) error
}

// ErrReopen ends a Stream that has delivered everything it can. It is not a failure: the engine opens a new stream at
// the last position, and that stream continues elsewhere in the log.
var ErrReopen = errors.New("the stream must be reopened at its last position")

// SkippableError is the cause of a fault.Error about a part of the log whose rows cannot be read.
// An operator may choose to skip that part.
type SkippableError struct {
	ID     string          // identifies the part to the operator
	Table  string          // the table whose rows it contains
	Reason string          // short and stable
	Behind source.Position // the position after the part
}

func (e *SkippableError) Error() string { return e.Reason + " at " + e.ID }
