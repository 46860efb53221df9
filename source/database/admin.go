package database

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
)

// Admin creates or replaces what a connector has on the server, and finds positions for an operator.
type Admin interface {
	// SetupStatements returns the SQL that Setup runs. It does not connect, so bare table names stay unqualified.
	SetupStatements() []string
	// Setup creates missing objects and reports whether it created any.
	Setup(ctx context.Context) (created bool, err error)
	// Locate parses a position that an operator has given, and validates it as Source.Open would. stored is the
	// checkpoint's current position, or "". The caller must hold the lease.
	Locate(ctx context.Context, text string, stored source.Position) (source.Position, error)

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
	// Changes describes what Admin.Restart would do, such as `drop slot "shop_outbox"`.
	Changes []string
	// Repairs are those of the Changes that concern the publication, and not the slot.
	Repairs []string
	// DropsSlot is set if the Changes replace an existing slot.
	DropsSlot bool
	// Discarded is what the slot that Changes drops has yet to send, or nil if no slot is dropped that could be read.
	Discarded *UnreadLog
}

// UnreadLog is the part of a slot's log that the connector has not read; see Postgres.ScanUnread.
type UnreadLog struct {
	From source.Position
	End  string // the log end when the restart was planned
	// Keep has the steps after which a restart can keep the slot, if any are known.
	Keep fault.Advice
}
