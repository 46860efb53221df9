package catalog

import (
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
}

// TemporaryPublicationPrefix begins the names of the publications that `outboxd dev` creates for its temporary slots.
// It cannot clash with the default name of a connector's publication, which has no hyphen.
const TemporaryPublicationPrefix = "outboxd-dev-"

// CreatePublicationSQL returns the statement that creates the publication. There may be no tables:
// a slot needs a publication even to decode logical messages.
//
// With tenants it publishes all tables. A tenant may be created and written to at any time, and only such a
// publication includes its first rows.
func (o Objects) CreatePublicationSQL(tables []pgsql.Table) string {
	if o.Tenants != nil {
		return o.publicationSQL(" FOR ALL TABLES")
	}
	return o.CreateListPublicationSQL(tables)
}

// CreateListPublicationSQL is like CreatePublicationSQL, but lists the tables even if there are tenants. That suits a
// role that may publish only its own tables.
func (o Objects) CreateListPublicationSQL(tables []pgsql.Table) string {
	forTables := ""
	if len(tables) > 0 {
		forTables = " FOR TABLE " + pgsql.Join(tables, ", ")
	}
	return o.publicationSQL(forTables)
}

func (o Objects) publicationSQL(forTables string) string {
	return fmt.Sprintf("CREATE PUBLICATION %s%s WITH (publish = 'insert', publish_via_partition_root = true)",
		pgsql.Quote(o.Publication), forTables)
}

// CreateSlotSQL returns the statement that creates the slot.
func (o Objects) CreateSlotSQL() string {
	failover := ""
	if o.Failover {
		failover = ", failover => true"
	}
	return fmt.Sprintf("SELECT pg_create_logical_replication_slot(%s, 'pgoutput'%s)", pgsql.Literal(o.Slot), failover)
}
