package postgres

import (
	"context"

	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// A tenant, a table that matches a pattern, is interrupted if its rows stop reaching the log after its publishing has
// started: it is removed from the publication, or set unlogged. The other tables continue:
//
//  1. The monitor's validation finds a tenant.Interruption that the position does not record, and ends the stream.
//  2. Open records it in the position, where it outlasts restarts and the repair of its cause.
//  3. From then on each validation reports it. The connector is unready, and commands such as purge treat the tenant's
//     rows as possibly unpublished. The rows that the log has from before the interruption are still published.
//  4. Once the cause is repaired, the position is unusable, because the tenant's new rows would overtake the missing
//     ones.
//  5. A recovery compares the table with Kafka, and makes a new position.

// findInterruption validates pos. The result is nil unless the log may lack rows of a tenant.
func (u *tenantUpdater) findInterruption(ctx context.Context, pos position.Position) (*tenant.Interruption, error) {
	_, err := u.validator.Position(ctx, pos, pos.Tables(u.tables))
	// The validator reports an interruption as an error. Here it is the result, and only other errors are returned.
	return tenant.InterruptionIn(err), tenant.ExceptInterruption(err)
}

// withInterruption returns pos with a record of found, which may be nil.
func withInterruption(pos position.Position, found *tenant.Interruption) position.Position {
	if found == nil {
		return pos
	}
	tables := make([]pgsql.Table, len(found.Tables))
	for i, t := range found.Tables {
		tables[i] = t
	}
	return pos.WithInterrupted(tables)
}

// isRecorded reports whether withInterruption would leave pos as it is.
func isRecorded(pos position.Position, found *tenant.Interruption) bool {
	if found == nil {
		return true
	}
	recorded := pos.PublicationFingerprint() // the part of the position that lists its tables
	for _, t := range found.Tables {
		if !recorded.IsInterrupted(t) {
			return false
		}
	}
	return true
}
