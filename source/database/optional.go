package database

import (
	"context"
	"math"
	"time"

	"github.com/outboxd/outboxd/source"
)

// PositionValidator is an optional interface of a Source. With exactly-once delivery, the engine validates the stored
// position before it fences the previous Kafka producer, which might belong to another connector with the same name.
type PositionValidator interface {
	// Judge validates a position as Open does. It opens no stream and does not disturb an active reader.
	Judge(ctx context.Context, from source.Position) error
}

// LastReceivedReporter is an optional interface of a Stream.
type LastReceivedReporter interface {
	// LastReceived returns when data last arrived from the server, heartbeats included. Readiness depends on it.
	// It may be called from any goroutine.
	LastReceived() time.Time
}

// ByteCounter is an optional interface of a Stream.
type ByteCounter interface {
	// ReceivedBytes returns the bytes received from the server so far, including other tables' changes.
	// It may be called from any goroutine.
	ReceivedBytes() uint64
}

// WaitReporter is an optional interface of a Stream that can hold back what it has received.
type WaitReporter interface {
	// Waiting returns what Next is waiting for, or nil. It may be called from any goroutine and does not block.
	Waiting() *Wait
}

// Wait describes why a Stream holds back what it has received.
type Wait struct {
	For   string // a short noun phrase, such as "the synchronous standbys"
	Fix   string // what the operator can do about it
	Since time.Time
}

// RetentionReporter is an optional interface of a Stream.
type RetentionReporter interface {
	// Retention returns the latest measurement. It may be called from any goroutine and does not block.
	Retention() Retention
}

// RetentionQuerier is an optional interface of a Source. The engine uses it while no Stream is open.
type RetentionQuerier interface {
	// Kept queries how much log the server retains after from. It does not need the lease.
	Kept(ctx context.Context, from source.Position) (Retention, error)
}

// Retention describes the log that the server retains for a connector.
type Retention struct {
	AskedAt time.Time        // when it was measured; zero if it has not been yet
	Bytes   int64            // size of the retained log
	Limit   *Limit           // nil if retention is unlimited or the limit is unknown
	Oldest  *OpenTransaction // the oldest transaction that retains log; nil if none is older than a few seconds
}

// Limit says how close the server is to deleting log that the connector still needs.
type Limit struct {
	Left   int64   // bytes, or seconds if retention is time-based
	Shrink float64 // decrease of Left per second over the last few minutes; zero or negative if it is not decreasing
}

// Seconds returns the time until Left reaches zero at the current rate, or +Inf if it is not decreasing.
func (l Limit) Seconds() float64 {
	switch {
	case l.Left <= 0:
		return 0
	case l.Shrink <= 0:
		return math.Inf(1)
	}
	return float64(l.Left) / l.Shrink
}

// OpenTransaction is a transaction that has neither committed nor rolled back.
type OpenTransaction struct {
	Name  string    // the server's description of it
	Since time.Time // when it began, or when it was first seen if the server does not report that
}

// Sampler is an optional interface of a Source. `outboxd check` uses it to preview a record.
type Sampler interface {
	// Newest returns the newest row of each non-empty outbox table, formatted as in the log. Each row has a placeholder
	// Tx without a commit time. Newest is read-only, does not need the lease, and returns quickly.
	Newest(ctx context.Context) ([]source.Row, error)
}

// Snapshotter is an optional interface of a Source.
type Snapshotter interface {
	// Snapshot returns the progress of the initial snapshot, or nil if none is running.
	// It may be called from any goroutine.
	Snapshot() *Snapshot
}

// Snapshot is the progress of an initial snapshot.
type Snapshot struct {
	Table    string // being read
	Rows     int64  // read so far, across all tables and restarts
	Estimate int64  // total rows, as estimated by the server's planner
	Since    time.Time
}
