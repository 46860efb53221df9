package database

import (
	"context"
	"errors"

	"github.com/outboxd/outboxd/source"
)

// StartReporter is an optional interface of a Source. The engine uses it to record which rows are never published.
//
// It is not meant to be implemented outside this module.
type StartReporter interface {
	// Starts removes and returns the reports that have accumulated since the previous call. A table gets its first one
	// when its start position is found, in Begin or while it is being added. That report is available before any
	// position that covers the table is returned. Starts may be called from any goroutine and does not block.
	Starts() []TableStart
	// CurrentRows describes each configured table's rows. Each set includes every row that was committed, or written to
	// the log as committed, before the call and that still exists. The set of a table that cannot be read is unbounded.
	CurrentRows(ctx context.Context) (map[string]source.RowSet, error)
}

// TableStart describes the rows that a table held at its start position and that will not be published: all of them
// with StartNow, and those that the filter omits with StartSnapshot. The start position is where the connector began
// to publish the table.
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
// omit those rows. A stream reports such a change before it returns a position after it. LogScanner.Unread reports it
// before returning. All such changes to a table between two calls of Starts yield one TableStart, and a change that is
// read again is reported again.
type TableStart struct {
	Table   string
	LeftOut source.RowSet
	// Unknown is set if the source cannot say which rows are affected, so that LeftOut does not list them.
	Unknown bool
	// Supplement is set on a later report, as opposed to that of the table's start.
	Supplement bool
}

// LogScanner is an optional interface of a Source. It needs no lease and does not disturb an active reader.
//
// It is not meant to be implemented outside this module.
type LogScanner interface {
	// Covered returns the configured tables whose rows the position accounts for. That excludes a table that is not
	// completely added yet, or whose snapshot is unfinished.
	Covered(ctx context.Context, at source.Position) ([]string, error)
	// Unread scans the rows that the connector has yet to read.
	//
	// It reads the log as a stream opened at from would, and calls take with the rows, in order. It reads at least
	// up to mark, which is the end of the log as Lister.Mark has returned it. Snapshot rows are not included. It
	// confirms nothing, and does not wait for new transactions. take may keep the rows. If the log cannot be read, the
	// error is the one a stream would return.
	Unread(ctx context.Context, from source.Position, mark string, take func([]source.Row) error) error
}

// ErrAdvanced is returned by LogScanner.Unread if an active instance has confirmed a later position in the meantime.
var ErrAdvanced = errors.New("the connector has advanced past that position")

// Restarter is an optional interface of a Source. `outboxd recover` uses it to replace an unusable position.
//
// It is not meant to be implemented outside this module.
type Restarter interface {
	// PlanRestart determines where reading can continue. lost is the unusable position, which may be empty, unparsable
	// or another server's. It changes nothing and needs no lease. If useLog is false, it ignores the existing log.
	PlanRestart(ctx context.Context, lost source.Position, useLog bool) (Restart, error)
	// Restart replaces the objects on the server and returns a position at the end of the log, with the properties of
	// Restart.From. It is called under the lease, and only if PlanRestart returned an empty From. It can be repeated
	// after a crash.
	Restart(ctx context.Context) (source.Position, error)
}

// Restart says how a connector can continue after its position became unusable.
type Restart struct {
	// From is the earliest position from which the log can be read up to its end, but not earlier than what was
	// already delivered. It covers all configured tables and has no snapshot cursor. Every transaction before it is
	// visible to later queries. It is empty if objects on the server must be replaced first.
	From source.Position
	// Complete is set if every row that may be undelivered is in the log after From.
	Complete bool
	// Holes is set if the log may lack rows other than those between the lost position and From. For example, Postgres
	// sends no rows from a time when the publication did not exist.
	Holes bool
	// Changes describes what Restarter.Restart would do, such as `drop slot "shop_outbox"`.
	Changes []string
}
