// Package capability describes what outboxd's own sources, checkpoint stores and Kafka sink offer beyond the public
// contracts.
//
// The sources, stores and sink are public API, so any method that they export could never change. Instead, each has one
// method, Capabilities, that returns a type of this internal package. The commands and the code that assembles a
// connector call it. The engine and package evidence are given the capabilities of a source in their configurations.
package capability

import (
	"context"

	"github.com/outboxd/outboxd/internal/contract/login"
	"github.com/outboxd/outboxd/internal/contract/ownership"
	"github.com/outboxd/outboxd/internal/contract/sortkey"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// Source has the capabilities of a built-in source. A field is nil only where its comment says so.
type Source struct {
	// Capture knows which tables a position captures, that is, whose rows the log supplies from there on.
	Capture Capture
	// Tenants follows the tables that match a pattern, such as tenant_*.outbox. It is nil if OUTBOXD_TABLES has none.
	Tenants tenant.Source
	// Ownership tells this connector from another one with the same name.
	Ownership ownership.Source
	// Labels compares the settings of two instances of this connector.
	Labels LeaseLabels
	// SortKeys describes the order of the source's listings.
	SortKeys *sortkey.Keys

	// UseAccount replaces the user and password of the source's configuration with credentials that can be rotated.
	// It must be called before the first connection.
	UseAccount func(*login.Account)

	// WatchUpdates gives the streams a watcher, and must be called before the first is opened. It is nil on Postgres,
	// whose log does not show what an update has changed.
	WatchUpdates func(UpdateWatcher)

	// CheckResume returns the problems of a start from a position that the source has just validated. A failure means
	// that the instance would exit or not become ready. A table that may have rows which are not in the log is reported
	// through source.StartReporter, as by a stream.
	//
	// It calls the same functions as Open, so the two cannot disagree. It changes nothing, and is safe beside a running
	// instance.
	CheckResume func(ctx context.Context, saved source.Position) []preflight.Result

	// GrantUnreadable returns a GRANT statement for each table that the user may not read, of the named ones and the
	// tenants that at follows. at may be empty. Each also allows a purge if purge is set, and the SQL assignment mark
	// unless that is empty. It is for MySQL, which hides such a table from other checks, and is nil on Postgres.
	GrantUnreadable func(ctx context.Context, at source.Position, purge bool, mark string) []string

	// Horizon is postgres.Source.Horizon, whose transaction id lets a recovery skip the rows of older transactions.
	// It is nil on MySQL, whose rows do not name their transaction.
	Horizon func(ctx context.Context) (xid uint32, relations []uint32, err error)
}
