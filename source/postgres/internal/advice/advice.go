// Package advice holds the instructions that several errors share. It recognizes managed PostgreSQL services, whose
// users have no superuser, ALTER SYSTEM or pg_hba.conf, and words fixes in their terms.
package advice

import (
	"fmt"

	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// A wrong setting can look like data loss, so one of these precedes any instruction that destroys a slot or a
// checkpoint.
const (
	CheckHost  = "check first that OUTBOXD_SOURCE_URL names the current primary and not a copy of it. If it does, "
	CheckNames = "check first that OUTBOXD_NAME, OUTBOXD_CHECKPOINT, OUTBOXD_KAFKA_BROKERS, OUTBOXD_POSTGRES_SLOT and OUTBOXD_SOURCE_URL are this connector's. If they are, "
)

// Recover is the standard way out of an unusable position. NewServer is its form for a checkpoint from another
// database.
const (
	Recover   = "run `outboxd recover`, which publishes the rows that Kafka lacks and takes a new position"
	NewServer = "if the database was upgraded or moved, run `outboxd recover --new-server`"
)

// DropSlotSQL returns the statement that drops a slot.
func DropSlotSQL(slot string) string {
	return fmt.Sprintf("SELECT pg_drop_replication_slot(%s)", pgsql.Literal(slot))
}

// Patroni explains how to keep Patroni from dropping the slot. It avoids a `slots` entry, with which Patroni would
// create a missing slot itself, possibly before the publication.
func Patroni(slot string) string {
	return fmt.Sprintf("unless the slot is listed under slots, add this with patronictl edit-config: ignore_slots: [{name: %q, type: logical}]", slot)
}

// GrantSelect explains how to let a role read a table. It covers both a missing privilege and row-level security,
// because the server uses one SQLSTATE for both.
func GrantSelect(p Provider, t pgsql.Table, role string) string {
	return fmt.Sprintf("GRANT SELECT ON %s TO %s; or, if row-level security is enabled, %s",
		t, pgsql.Quote(role), p.BypassRowSecurity(role))
}
