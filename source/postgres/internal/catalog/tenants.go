package catalog

import (
	"context"
	"maps"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// TenantOIDs has the OID of each tenant.
type TenantOIDs map[pgsql.Table]uint32

// Names returns the sorted names.
func (t TenantOIDs) Names() []pgsql.Table { return slices.SortedFunc(maps.Keys(t), pgsql.Compare) }

// isOwnTable selects the relations c, in namespaces n, that can be outbox tables by themselves: ordinary and
// partitioned tables that are not partitions, temporary, or the server's own.
const isOwnTable = `c.relkind IN ('r', 'p') AND NOT c.relispartition AND c.relpersistence <> 't'
	AND n.nspname NOT IN ('pg_catalog', 'information_schema')`

// ListTenants returns the tenants, whatever the role's privileges on them.
func (c *Conn) ListTenants(ctx context.Context) (TenantOIDs, error) {
	tenants := TenantOIDs{}
	if c.Tenants == nil {
		return tenants, nil
	}

	type table struct {
		OID          uint32
		Schema, Name string
	}
	const query = `SELECT c.oid, n.nspname::text, c.relname::text
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname LIKE $1 ESCAPE '!' AND c.relname LIKE $2 ESCAPE '!' AND ` + isOwnTable
	for _, like := range c.Tenants.Like() {
		tables, err := Collect[table](ctx, c, query, like.Schema, like.Name)
		if err != nil {
			return nil, client.Wrap(err, "list the tables that match OUTBOXD_TABLES")
		}
		for _, t := range tables {
			name := pgsql.Table{Schema: t.Schema, Name: t.Name}
			if c.Tenants.Has(name) { // LIKE only narrows the search
				tenants[name] = t.OID
			}
		}
	}
	return tenants, nil
}

// CurrentName returns the name of the table with that OID. It is zero if the table is gone or has become a partition.
func (c *Conn) CurrentName(ctx context.Context, oid uint32) (pgsql.Table, error) {
	const query = `SELECT n.nspname::text, c.relname::text
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.oid = $1 AND ` + isOwnTable
	name, err := first[pgsql.Table](ctx, c, query, oid)
	return name, client.Wrap(err, "look up a table")
}

// TenantHistory is what the catalog shows of a table's past.
type TenantHistory struct {
	Published bool // the table is in the publication now
	// PublishedAtOnce means that the table was in the publication before any other transaction could write to it.
	PublishedAtOnce bool
	// Reliable means that a replication stream which was open when the table was added to the publication sends all of
	// its later rows. See decodesAdditionsReliably.
	Reliable bool
	// Written means that the table has had rows, possibly uncommitted ones.
	Written bool
	// Deleted means that rows were deleted. It comes from the server's statistics, which may lag by seconds.
	Deleted bool
}

// ReadTenantHistory returns the history of a table.
func (c *Conn) ReadTenantHistory(ctx context.Context, oid uint32) (h TenantHistory, err error) {
	// The columns are Published, PublishedAtOnce, Written, Deleted and the server's version.
	//
	// A table was published at once if the publication is of all tables, or if the transaction that created the table,
	// a.xmin, also wrote its entry r. In a publication of all tables, a table that is listed is in the EXCEPT clause.
	query := `
		SELECT p.puballtables <> listed
		         OR EXISTS (SELECT FROM ` + c.dialect().schemas + ` s JOIN pg_class c ON c.relnamespace = s.pnnspid
		                    WHERE s.pnpubid = p.oid AND c.oid = $1),
		       CASE WHEN p.puballtables THEN NOT listed
		            ELSE EXISTS (SELECT FROM pg_publication_rel r
		                         JOIN pg_attribute a ON a.attrelid = r.prrelid AND a.attnum = -1
		                         WHERE r.prpubid = p.oid AND r.prrelid = $1 AND r.xmin = a.xmin) END,
		       coalesce(pg_relation_size($1::oid) > 0, false),
		       EXISTS (SELECT FROM (SELECT $1::oid UNION SELECT relid FROM pg_partition_tree($1::oid)) t(oid)
		               WHERE pg_stat_get_tuples_deleted(oid) > 0),
		       current_setting('server_version_num')::int
		FROM pg_publication p,
		     LATERAL (SELECT EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = $1)) e(listed)
		WHERE p.pubname = $2`
	var version int
	row := c.QueryRow(ctx, query, oid, c.Publication)
	err = row.Scan(&h.Published, &h.PublishedAtOnce, &h.Written, &h.Deleted, &version)
	h.Reliable = h.PublishedAtOnce || decodesAdditionsReliably(version)
	return h, client.Wrap(err, "look up a new table")
}

// decodesAdditionsReliably reports whether a server with this server_version_num sends all rows that follow a table's
// addition to a publication. Older minor releases can miss some. Every release of a later major version is reliable.
func decodesAdditionsReliably(version int) bool {
	firstReliableMinor := map[int]int{14: 18, 15: 13, 16: 9, 17: 5}
	major, minor := version/10000, version%10000
	return minor >= firstReliableMinor[major]
}

// RejectDetached returns a fault if t is named like a partition of a tenant, as outbox_2026 is for a partitioned outbox
// in the same schema. It may be a detached partition, of which the catalog keeps no trace.
func (c *Conn) RejectDetached(ctx context.Context, t pgsql.Table) error {
	const query = `SELECT n.nspname::text, c.relname::text
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1 AND c.relkind = 'p' AND starts_with($2, c.relname || '_')`
	parents, err := Collect[pgsql.Table](ctx, c, query, t.Schema, t.Name)
	if err != nil {
		return client.Wrap(err, "look for the parent of %s", t)
	}
	for _, parent := range parents {
		if c.Tenants.Has(parent) {
			const fix = "If it is an outbox, list it by name in OUTBOXD_TABLES. If it was a partition, rename it out of the pattern."
			return fault.Config(fault.CodeTableUnusable, fix, nil,
				"%s may be a detached partition of %s, whose rows are already published", t, parent)
		}
	}
	return nil
}

// Namesakes returns the other tables that have the name and the column names of one of tables.
func (c *Conn) Namesakes(ctx context.Context, tables []pgsql.Table) ([]pgsql.Table, error) {
	const columns = `ARRAY(SELECT attname FROM pg_attribute
		WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped ORDER BY 1)`
	const query = `SELECT n.nspname::text, c.relname::text
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.relname = ANY($2::text[])
		  AND ` + isOwnTable + `
		  AND (c.relname, ` + columns + `) IN (SELECT c.relname, ` + columns + ` FROM ` + namedTables + `)
		ORDER BY 1, 2`
	schemas, names := unzip(tables)
	found, err := Collect[pgsql.Table](ctx, c, query, schemas, names)
	return pgsql.Except(found, tables), client.Wrap(err, "look for other outbox tables")
}
