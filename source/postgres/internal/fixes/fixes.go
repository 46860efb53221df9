// Package fixes holds the instructions that several errors share. It recognizes managed PostgreSQL services, whose
// users have no superuser, ALTER SYSTEM or pg_hba.conf, and words fixes in their terms.
package fixes

import (
	"fmt"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// A wrong setting can look like data loss, so one of these precedes any instruction that destroys a slot or a
// checkpoint.
var (
	CheckHost  = fault.Do("Check first that OUTBOXD_SOURCE_URL names the current primary and not a copy of it.")
	CheckNames = fault.Do("Check first that OUTBOXD_NAME, OUTBOXD_CHECKPOINT, OUTBOXD_KAFKA_BROKERS, OUTBOXD_POSTGRES_SLOT and OUTBOXD_SOURCE_URL are this connector's.")
)

// A recovery is the standard way out of an unusable position. NewServer is its form for a checkpoint from another
// database.
var (
	CheckHostAndRecover  = fault.Join(CheckHost, Recover("If it does, run"))
	CheckNamesAndRecover = fault.Join(CheckNames, Recover("If they are, run"))
	NewServer            = fault.Run("If the database was upgraded or moved, run:", "outboxd recover --new-server")
)

// Recover returns the step that runs a recovery. lead begins its sentence, as "Run" or "Otherwise run" does.
func Recover(lead string) fault.Advice {
	return fault.Run(lead+" this command, which publishes the rows that Kafka lacks and takes a new position:", "outboxd recover")
}

// DropSlotSQL returns the statement that drops a slot.
func DropSlotSQL(slot string) string {
	return fmt.Sprintf("SELECT pg_drop_replication_slot(%s)", pgsql.Literal(slot))
}

// AsOwner returns the step that runs statements which change a table or its place in the publication.
func AsOwner(statements ...string) fault.Advice {
	return fault.SQL("As the owner of the publication and the table:", statements...)
}

// Patroni explains how to keep Patroni from dropping the slot. It avoids a `slots` entry, with which Patroni would
// create a missing slot itself, possibly before the publication.
func Patroni(slot string) fault.Advice {
	return fault.Do("Unless the slot is listed under slots, add this with patronictl edit-config: `ignore_slots: [{name: %q, type: logical}]`.", slot)
}

// GrantSelect explains how to let a role read a table. It covers both a missing privilege and row-level security,
// because the server uses one SQLSTATE for both. If the publication has a column list, the grant keeps to it.
func GrantSelect(p Provider, t pgsql.Table, role string, columnList []string) fault.Advice {
	grant := fault.SQL("", fmt.Sprintf("GRANT SELECT ON %s TO %s", t, pgsql.Quote(role)))
	if len(columnList) > 0 {
		grant = fault.Join(
			fault.SQL("", fmt.Sprintf("GRANT SELECT (%s, xmin, xmax, cmin, tableoid, ctid) ON %s TO %s", strings.Join(columnList, ", "), t, pgsql.Quote(role))),
			fault.Do("If the role has that privilege already, a row filter, a condition or the order of the rows needs the other columns too."))
	}
	return fault.Join(
		grant,
		fault.Do("If row-level security is enabled, the role must also bypass it."),
		p.BypassRowSecurity(role))
}
