package database

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
)

// MySQL is what only a MySQL or MariaDB Database has.
type MySQL interface {
	// Standstill returns why the log of the latest stream does not get the application's commits, as on a stopped replica,
	// or nil. It does no I/O, and may be called from any goroutine.
	Standstill() *Standstill
	// CheckCurrent asks the server the same, and returns a warning or nothing.
	CheckCurrent(ctx context.Context) []preflight.Result
	// GrantUnreadable returns a GRANT statement for each table that the user may not read, which MySQL hides from the other
	// checks. It covers the named tables and the tenants that at follows; at may be empty. Each statement also allows a
	// purge if purge is set, and the SQL assignment mark unless that is empty.
	GrantUnreadable(ctx context.Context, at source.Position, purge bool, mark string) []string
	// CounterMayBeReset reports whether DDL before a position may have set a table's id counter back, and no row has
	// followed. It does no I/O.
	CounterMayBeReset(at source.Position, t *source.Table) bool
	// MissingTables returns those of the named tables of a database that are known not to exist. A position does not
	// follow a renamed table, so only the absence of the old name hints at a rename.
	MissingTables(ctx context.Context, database string, names []string) ([]string, error)
}

// Standstill describes a log that has stopped growing although the application may be writing, as on a stopped replica.
type Standstill struct {
	fault.Advice
	Since time.Time // when it was noticed
	// Partial means that the log still gets some commits, which may be all that matter. It can then last for good.
	Partial bool
}

// Finisher is a Stream of MySQL, which can tell at its end how far it has read. A stream needs this if it reports its
// position only now and then while there are no outbox rows, and its server deletes old logs whether or not they were
// read. Without the final position, a restart could ask for a log that was read to its end and has since been deleted.
type Finisher interface {
	// Finish ends the stream, and returns a position after its last batch with no row in between, or "".
	Finish(ctx context.Context) source.Position
}

// ReplicaDoubt says whether a Maintenance may be on a writable replica. The zero value means that it is not.
type ReplicaDoubt struct {
	Warning *preflight.Result
	// Wait, unless it is nil, says why a worker must not write yet: the server has been a replica, and has had no write of
	// its own since. The worker's write would pass for a promotion, and so hide that replication has stopped.
	Wait error
}

// ReplicaDoubter is implemented by the Maintenance of MySQL.
type ReplicaDoubter interface{ ReplicaDoubt() ReplicaDoubt }

// ReplicaDoubtOf returns the doubt of any session.
func ReplicaDoubtOf(session Maintenance) ReplicaDoubt {
	if doubter, ok := session.(ReplicaDoubter); ok {
		return doubter.ReplicaDoubt()
	}
	return ReplicaDoubt{}
}
