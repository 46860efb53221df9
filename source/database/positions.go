package database

import (
	"context"
	"math"
	"time"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/tenant"
)

// Positions says what a position means: whether a stream can continue from it, and which rows it accounts for. It does
// not disturb an active reader.
//
// A position records, besides a place in the log, which tables are read from there. A table is captured once a saved
// position includes it: from then on the log supplies every row that commits, even one that is deleted at once, and
// even after a crash. A pattern is captured once a saved position includes the pattern itself, so that the same holds
// for matching tables that are created later. Patterns are named as they are written.
type Positions interface {
	// ValidatePosition returns the error that Source.Open would, without opening a stream. It accepts a position that a
	// running instance has passed.
	ValidatePosition(ctx context.Context, at source.Position) error
	// ServerChanged reports whether the last validation has reached another server than the one on which a position was
	// saved, as after a failover. It does no I/O, and is false if the position does not tell.
	ServerChanged(at source.Position) bool
	// Retention queries how much log the server retains after from. The engine calls it while no Stream is open.
	Retention(ctx context.Context, from source.Position) (Retention, error)

	Capture
	// CoveredTables returns the configured tables whose rows the position accounts for. That excludes a table that is not
	// completely added yet, or whose snapshot is unfinished.
	CoveredTables(ctx context.Context, at source.Position) ([]string, error)
	// Tenants follows the tables that match a pattern of OUTBOXD_TABLES. It is nil if there is no pattern.
	Tenants() tenant.Source
	// SnapshotProgress returns nil unless a snapshot is running. It may be called from any goroutine.
	SnapshotProgress() *Snapshot

	// TakeStarts removes and returns the reports of rows that no position accounts for, because they are never published.
	// A table gets its first one when its start position is found, in Source.Begin or while it is being added. That report
	// is available before any position that covers the table is returned. TakeStarts may be called from any goroutine and
	// does not block.
	TakeStarts() []TableStart
	// CurrentRows describes each configured table's rows, to bound a report that does not list them. Each set includes
	// every row that was committed, or written to the log as committed, before the call and that still exists. The set of
	// a table that cannot be read is unbounded.
	CurrentRows(ctx context.Context) (map[string]source.RowSet, error)
}

// Capture is the part of Positions that only decodes a position, and does no I/O.
type Capture interface {
	// CompareTables returns how the configured tables differ from those that at captures. It may be called after Acquire,
	// ValidatePosition or CoveredTables has succeeded, while no stream is open.
	CompareTables(at source.Position) TableChanges
	// UncapturedTables returns the tables and patterns that the latest stream found not to be captured, and that the saved
	// position still lacks. It may be called from any goroutine. The result must not be modified.
	UncapturedTables(saved source.Position) []string
	// DescribePosition returns a position's place in the log, as the database's own tools show it. It returns "" if at is
	// not a position of this source.
	DescribePosition(at source.Position) string
}

// TableChanges are the differences between the tables in OUTBOXD_TABLES and those that a position captures; see
// Capture. A pattern is listed instead of the tables that match it. A renamed table is both added and removed.
type TableChanges struct {
	Added   []string // configured, but not captured
	Removed []string // captured, but not configured
}

// TableStart describes the rows that a table held at its start position and that will not be published: all of them
// with source.StartNow, and those that the filter omits with source.StartSnapshot. The start position is where the
// connector began to publish the table.
//
// The type also carries later reports on unpublished rows. Three flags select one of five kinds of report:
//
//   - Neither Unknown nor Supplement: the table has started without the rows in LeftOut.
//   - Only Unknown: the table has started, and its earlier rows may or may not have been published, as when an existing
//     slot is adopted.
//   - Only Supplement: the rows in LeftOut were left out after the start.
//   - Both: a bypass. Rows may have reached the table without being logged.
//   - Both, and LeftOut.Partial: Table is not configured. It is a child table or foreign partition of a configured
//     table, and has rows that are not published.
//
// The log shows a bypass as a change such as a table swap, or a write in MySQL's statement format. Nobody chose to
// omit those rows. A stream reports such a change before it returns a position after it. LogReader.ScanLog reports it
// before returning. All such changes to a table between two calls of TakeStarts yield one TableStart, and a change that
// is read again is reported again.
type TableStart struct {
	Table   string
	LeftOut source.RowSet
	// Unknown is set if the source cannot say which rows are affected, so that LeftOut does not list them.
	Unknown bool
	// Supplement is set on a later report, as opposed to that of the table's start.
	Supplement bool
}

// Snapshot is the progress of an initial snapshot.
type Snapshot struct {
	Table    string // being read
	Rows     int64  // read so far, across all tables and restarts
	Estimate int64  // total rows, as estimated by the server's planner
	Since    time.Time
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
