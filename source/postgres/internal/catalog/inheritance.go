package catalog

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// ChildTable is a child of an outbox table whose rows are not published with its parent's. It is
// either an unlogged or foreign partition, whose rows are not in the WAL, or an inheritance child,
// whose rows are logged under its own name.
type ChildTable struct {
	Schema, Name             string
	ParentSchema, ParentName string
	Partition, Foreign       bool
}

// UnpublishedChildren returns the ChildTables of tables. It omits inheritance children that are
// configured as outbox tables themselves.
func (c *Conn) UnpublishedChildren(ctx context.Context, tables, configured []pgsql.Table) ([]ChildTable, error) {
	schemas, names := unzip(tables)
	children, err := collect[ChildTable](ctx, c, `
		SELECT n.nspname::text, c.relname::text, pn.nspname::text, p.relname::text, c.relispartition, c.relkind = 'f'
		FROM pg_class t JOIN pg_namespace tn ON tn.oid = t.relnamespace
		CROSS JOIN LATERAL (SELECT inhrelid, inhparent FROM pg_inherits WHERE inhparent = t.oid
			UNION SELECT inhrelid, inhparent FROM `+partitionsOf+`) h(child, parent)
		JOIN pg_class c ON c.oid = h.child JOIN pg_namespace n ON n.oid = c.relnamespace
		JOIN pg_class p ON p.oid = h.parent JOIN pg_namespace pn ON pn.oid = p.relnamespace
		WHERE (tn.nspname, t.relname) IN (SELECT * FROM unnest($1::text[], $2::text[])) AND c.relpersistence <> 't'
		  AND (NOT c.relispartition OR c.relkind = 'f' OR c.relkind = 'r' AND c.relpersistence = 'u')
		ORDER BY 1, 2`, schemas, names)
	return slices.DeleteFunc(children, func(t ChildTable) bool { return t.isConfigured(configured) }), client.Wrap(err, "list the child tables of the outbox tables")
}

func (c ChildTable) isConfigured(configured []pgsql.Table) bool {
	return !c.Partition && (slices.Contains(configured, pgsql.Table{Schema: c.Schema, Name: c.Name}) || slices.Contains(configured, pgsql.Table{Name: c.Name}))
}

// Explain says why the table's rows are not published. firstStartFix applies before the first start.
// laterFix applies afterwards, when no snapshot will read the rows that the table holds.
func (c ChildTable) Explain() (problem, firstStartFix, laterFix string) {
	t, parent := pgsql.Table{Schema: c.Schema, Name: c.Name}, pgsql.Table{Schema: c.ParentSchema, Name: c.ParentName}
	switch {
	case c.Foreign && !c.Partition:
		fix := fmt.Sprintf("ALTER TABLE %s NO INHERIT %s", t, parent)
		return fmt.Sprintf("table %s inherits from %s and is a foreign table, so its rows are not in the WAL", t, parent), fix, fix
	case !c.Partition:
		fix := fmt.Sprintf("add %s to OUTBOXD_TABLES (OUTBOXD_START decides what happens to its existing rows); or, if its rows are not events: ALTER TABLE %[1]s NO INHERIT %s", t, parent)
		return fmt.Sprintf("table %s inherits from %s, but its rows are logged under its own name", t, parent), fix, fix
	case c.Foreign:
		fix := fmt.Sprintf("ALTER TABLE %s DETACH PARTITION %s", parent, t)
		return fmt.Sprintf("partition %s of %s is a foreign table, so its rows are not in the WAL", t, parent), fix,
			"list the rows missing from Kafka with `outboxd verify`; then " + fix + ", and insert them again"
	}
	fix := fmt.Sprintf("ALTER TABLE %s SET LOGGED", t)
	return fmt.Sprintf("partition %s of %s is unlogged, so its rows are not in the WAL", t, parent), fix,
		fix + "; then list the rows missing from Kafka with `outboxd verify`, and insert them again"
}
