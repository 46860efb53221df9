package catalog

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/tenant"
)

// Objects names a connector's slot and publication.
type Objects struct {
	Slot, Publication string
	// Failover is set if the slot is to be synchronized to standbys.
	Failover bool
	// Temporary is set if the slot belongs to a session of this process. Streams then read copies of it.
	Temporary bool
	// Tenants is nil if OUTBOXD_TABLES has no patterns.
	Tenants *tenant.Selector
	// MessagePrefix selects the logical messages that are published. It is empty if none are.
	MessagePrefix string
	// AppliesUpdates is set if rows are published as they were committed, rather than as they were inserted.
	AppliesUpdates bool
}

// TemporaryPublicationPrefix begins the names of the publications that `outboxd dev` creates for its temporary slots.
// It cannot clash with the default name of a connector's publication, which has no hyphen.
const TemporaryPublicationPrefix = "outboxd-dev-"

// CreatePublicationSQL returns the statement that creates a publication of inserts, which is safe for any table. There
// may be no tables: a slot needs a publication even to decode logical messages.
//
// With tenants it publishes all tables. A tenant may be created and written to at any time, and only such a
// publication includes its first rows.
func (o Objects) CreatePublicationSQL(tables []pgsql.Table) string {
	if o.Tenants != nil {
		return o.publicationSQL(" FOR ALL TABLES", "insert")
	}
	return o.CreateListPublicationSQL(tables)
}

// CreateListPublicationSQL is like CreatePublicationSQL, but lists the tables even if there are tenants. That suits a
// role that may publish only its own tables.
func (o Objects) CreateListPublicationSQL(tables []pgsql.Table) string {
	return o.publicationSQL(listSQL(tables), "insert")
}

func listSQL(tables []pgsql.Table) string {
	if len(tables) == 0 {
		return ""
	}
	return " FOR TABLE " + pgsql.Join(tables, ", ")
}

func (o Objects) publicationSQL(forTables, operations string) string {
	return fmt.Sprintf("CREATE PUBLICATION %s%s WITH (publish = %s, publish_via_partition_root = true)",
		pgsql.Quote(o.Publication), forTables, pgsql.Literal(operations))
}

// PlanPublication returns the statement that creates the publication in this database. That has updates if they are
// wanted and safe.
func (c *Conn) PlanPublication(ctx context.Context, tables []pgsql.Table) (string, error) {
	if c.wantsUpdates() {
		safe, err := c.updatesAreSafe(ctx, tables)
		if safe {
			return c.publicationSQL(listSQL(tables), "insert, update"), nil
		}
		return c.CreatePublicationSQL(tables), err
	}
	// TimescaleDB refuses to make a hypertable of a published table, so there a publication of all tables would break
	// the application's migrations.
	installed, err := c.HasTimescaleDB(ctx)
	if installed {
		return c.CreateListPublicationSQL(tables), nil
	}
	return c.CreatePublicationSQL(tables), err
}

// CreateSlotSQL returns the statement that creates the slot.
func (o Objects) CreateSlotSQL() string {
	failover := ""
	if o.Failover {
		failover = ", failover => true"
	}
	return fmt.Sprintf("SELECT pg_create_logical_replication_slot(%s, 'pgoutput'%s)", pgsql.Literal(o.Slot), failover)
}
