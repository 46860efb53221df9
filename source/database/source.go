package database

import (
	"context"
	"errors"
	"time"

	"github.com/outboxd/outboxd/source"
)

// Source is what the engine publishes from. It grants a Lease, which makes its holder the only active reader, creates the
// first position of a new connector, and opens Streams.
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

// First describes a connector's first start to Source.Begin.
type First struct {
	Mode source.Start
	// Intended is true if an earlier first start saved its intent (see Source.Begin) and was interrupted.
	// Objects on the server may then be left over from that attempt (I6).
	Intended bool
	// ExactlyOnce forbids adopting a position after which events may already have been delivered.
	ExactlyOnce bool
}

// Stream is one connection to the log. It returns batches of committed outbox rows, and is told which position has been
// saved. A reconnect opens a new Stream, so no state is ever partly reset.
type Stream interface {
	// Next blocks until a batch is available. An error ends the stream.
	Next(ctx context.Context) (source.Batch, error)
	// Confirm tells the server that everything up to pos is saved. It may be called from any goroutine, never blocks,
	// and never moves the confirmed position backward.
	Confirm(pos source.Position)
	// Close ends the stream once the last confirmed position has been sent, or when ctx ends.
	Close(ctx context.Context) error

	StreamStats
}

// StreamStats are a Stream's measurements for the status. They may be called from any goroutine, and do not block.
type StreamStats interface {
	// LastReceived returns when data last arrived from the server, heartbeats included. Readiness depends on it.
	LastReceived() time.Time
	// ReceivedBytes returns the bytes received from the server so far, including other tables' changes.
	ReceivedBytes() uint64
	// Waiting returns why Next holds back what it has received, or nil.
	Waiting() *Wait
	// Retention returns the latest measurement.
	Retention() Retention
}

// NoStats are the StreamStats of a stream that does not read the log.
type NoStats struct{}

// LastReceived returns the zero time.
func (NoStats) LastReceived() time.Time { return time.Time{} }

// ReceivedBytes returns 0.
func (NoStats) ReceivedBytes() uint64 { return 0 }

// Waiting returns nil.
func (NoStats) Waiting() *Wait { return nil }

// Retention returns one that has not been measured.
func (NoStats) Retention() Retention { return Retention{} }

// Wait describes why a Stream holds back what it has received.
type Wait struct {
	For   string // a short noun phrase, such as "the synchronous standbys"
	Fix   string // what the operator can do about it
	Since time.Time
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

// LogGapError wraps a fault of Source.Open about a valid position after which the log lacks rows. The server will show
// no trace of that once the cause is repaired, so the engine saves it in the checkpoint before it reports the fault.
type LogGapError struct {
	Err error
	// Mark returns a position with a mark of the gap. The source refuses to continue from such a position.
	Mark func(source.Position) source.Position
}

func (e *LogGapError) Error() string { return e.Err.Error() }
func (e *LogGapError) Unwrap() error { return e.Err }

// BusyError is the cause of a fault about a state of the server that may end at any moment, such as a limit that other
// clients have used up. Even an instance that has never worked waits.
type BusyError struct{ Err error }

func (e BusyError) Error() string { return e.Err.Error() }
func (e BusyError) Unwrap() error { return e.Err }
