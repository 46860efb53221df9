package catalog

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// ChildTable is a descendant of an outbox table whose rows are not published with that table's. It is either an
// unlogged or foreign partition, whose rows are not in the WAL, or an inheritance child, whose rows are logged under
// its own name.
type ChildTable struct {
	OID                      uint32
	Schema, Name             string
	ParentSchema, ParentName string
	RootSchema, RootName     string // the outbox table
	Partition, Foreign       bool
	Readable                 bool // the role may select from it by its own name
}

// Table returns the child's name.
func (c ChildTable) Table() pgsql.Table { return pgsql.Table{Schema: c.Schema, Name: c.Name} }

func (c ChildTable) parent() pgsql.Table {
	return pgsql.Table{Schema: c.ParentSchema, Name: c.ParentName}
}

// isConfigured reports whether c is an inheritance child that is configured, with or without its schema.
func (c ChildTable) isConfigured(configured []pgsql.Table) bool {
	if c.Partition {
		return false
	}
	return slices.Contains(configured, c.Table()) || slices.Contains(configured, pgsql.Table{Name: c.Name})
}

// Explain says why the table's rows are not published. Its fix is enough if the table is empty, or if the connector has
// not started yet. Otherwise see RescueChild.
func (c ChildTable) Explain() (problem string, fix fault.Advice) {
	t, parent := c.Table(), c.parent()
	switch {
	case c.Foreign && !c.Partition:
		problem = fmt.Sprintf("table %s inherits from %s and is a foreign table, so its rows are not in the WAL", t, parent)
		fix = fault.SQL("", c.disinheritSQL())
	case !c.Partition:
		problem = fmt.Sprintf("table %s inherits from %s, but its rows are logged under its own name", t, parent)
		fix = fault.Join(
			fault.Do("Add %s to OUTBOXD_TABLES (OUTBOXD_START decides what happens to its existing rows).", t),
			fault.SQL("Or, if its rows are not events:", c.disinheritSQL()))
	case c.Foreign:
		problem = fmt.Sprintf("partition %s of %s is a foreign table, so its rows are not in the WAL", t, parent)
		fix = fault.SQL("", fmt.Sprintf("ALTER TABLE %s DETACH PARTITION %s", parent, t))
	default:
		problem = fmt.Sprintf("partition %s of %s is unlogged, so its rows are not in the WAL", t, parent)
		fix = fault.SQL("", fmt.Sprintf("ALTER TABLE %s SET LOGGED", t))
	}
	return problem, fix
}

// UnpublishedChildren returns the ChildTables of tables. It omits the inheritance children that are outbox tables
// themselves, by name or as tenants.
func (c *Conn) UnpublishedChildren(ctx context.Context, tables, configured []pgsql.Table) ([]ChildTable, error) {
	// tree has all descendants of the tables. Of those that are not temporary, the query keeps the inheritance
	// children, the foreign tables (relkind f) and the unlogged partitions (relpersistence u).
	const query = `
		WITH RECURSIVE tree(child, parent, root_schema, root_name) AS (
			SELECT i.inhrelid, i.inhparent, n.nspname, t.relname
			FROM pg_class t
			JOIN pg_namespace n ON n.oid = t.relnamespace
			JOIN pg_inherits i ON i.inhparent = t.oid
			WHERE (n.nspname, t.relname) IN (SELECT * FROM unnest($1::text[], $2::text[]))
			UNION
			SELECT i.inhrelid, i.inhparent, root_schema, root_name
			FROM tree JOIN pg_inherits i ON i.inhparent = tree.child)
		SELECT DISTINCT ON (2, 3)
		       c.oid, n.nspname::text, c.relname::text,
		       pn.nspname::text, p.relname::text,
		       root_schema::text, root_name::text,
		       c.relispartition, c.relkind = 'f',
		       has_schema_privilege(n.oid, 'USAGE') AND has_any_column_privilege(c.oid, 'SELECT') IS TRUE
		FROM tree
		JOIN pg_class c ON c.oid = tree.child JOIN pg_namespace n ON n.oid = c.relnamespace
		JOIN pg_class p ON p.oid = tree.parent JOIN pg_namespace pn ON pn.oid = p.relnamespace
		WHERE c.relpersistence <> 't'
		  AND (NOT c.relispartition OR c.relkind = 'f' OR c.relkind = 'r' AND c.relpersistence = 'u')
		ORDER BY 2, 3`
	schemas, names := unzip(tables)
	children, err := Collect[ChildTable](ctx, c, query, schemas, names)
	if err != nil {
		return nil, client.Wrap(err, "list the child tables of the outbox tables")
	}

	return slices.DeleteFunc(children, func(child ChildTable) bool {
		canBeTenant := !child.Partition && !child.Foreign
		return child.isConfigured(configured) || (canBeTenant && c.Tenants.Has(child.Table()))
	}), nil
}

// MayHaveRows reports whether a child has rows, or cannot be shown to have none.
func (c *Conn) MayHaveRows(ctx context.Context, child ChildTable) (bool, error) {
	if !child.Foreign { // an empty file is recognized without any privilege
		found, err := c.probe(ctx, fmt.Sprintf("pg_relation_size('%d') > 0", child.OID))
		if found == no { // or probe has failed
			return false, client.Wrap(err, "look for rows in %s", child.Table())
		}
	}

	rows := "ONLY " + child.Table().String()
	if !child.Readable { // the privilege on the outbox table extends to the rows of its children
		root := pgsql.Table{Schema: child.RootSchema, Name: child.RootName}
		rows = fmt.Sprintf("%s WHERE tableoid = '%d'", root, child.OID)
	}
	found, err := c.probe(ctx, "EXISTS (SELECT FROM "+rows+")")
	return found != no, client.Wrap(err, "look for rows in %s", child.Table())
}

func (c ChildTable) disinheritSQL() string {
	return fmt.Sprintf("ALTER TABLE %s NO INHERIT %s", c.Table(), c.parent())
}

// RescueChild says how to publish the rows that a child has received since the first start.
func (c *Conn) RescueChild(ctx context.Context, child ChildTable) (fault.Advice, error) {
	thenRecover := fault.Run("Then run:", "outboxd recover")
	t, parent := child.Table(), child.parent()
	switch {
	case !child.Foreign && child.Partition: // an unlogged partition
		return fault.Join(fault.SQL("", fmt.Sprintf("ALTER TABLE %s SET LOGGED", t)), thenRecover), nil
	case !child.Foreign: // an ordinary inheritance child
		prepare, err := c.prepareChild(ctx, child)
		return fault.Join(prepare,
			fault.Do("Add %s to OUTBOXD_TABLES and restart with OUTBOXD_START=%s, which publishes its rows.", t, source.StartSnapshot.Dated()),
			fault.SQL("Or, if its rows are not events:", child.disinheritSQL()),
			thenRecover), err
	}

	// The rows of a foreign table must be copied to this server.
	const query = `SELECT coalesce(pg_get_expr(relpartbound, oid), ''), ` + storedColumns + `
		FROM pg_class WHERE oid = $2`
	var bound, columns string
	if err := c.QueryRow(ctx, query, parent.String(), child.OID).Scan(&bound, &columns); err != nil {
		return fault.Advice{}, client.Wrap(err, "describe table %s", t)
	}
	if !child.Partition { // insert the rows into the parent, which puts them in the WAL
		return fault.Join(
			fault.SQL("", "BEGIN", child.disinheritSQL(),
				fmt.Sprintf("INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE SELECT %[2]s FROM %s", parent, columns, t),
				"COMMIT"),
			thenRecover), nil
	}

	// Copying before the ATTACH keeps the rows out of the stream, so those that were published earlier are not sent
	// again. The name is shortened, because an identifier has at most 63 bytes.
	local := pgsql.Table{Schema: child.Schema, Name: fmt.Sprintf("%.50s_local", child.Name)}
	return fault.Join(
		fault.SQL("Replace it with a local copy:", "BEGIN",
			fmt.Sprintf("ALTER TABLE %s DETACH PARTITION %s", parent, t),
			fmt.Sprintf("CREATE TABLE %s (LIKE %s INCLUDING ALL EXCLUDING IDENTITY)", local, parent),
			fmt.Sprintf("INSERT INTO %s (%s) SELECT %[2]s FROM %s", local, columns, t),
			fmt.Sprintf("ALTER TABLE %s ATTACH PARTITION %s %s", parent, local, bound),
			"COMMIT"),
		thenRecover), nil
}

// prepareChild returns the statements that make an inheritance child usable as an outbox table. A child inherits
// neither its parent's primary key, nor its privileges, nor its place in the publication. The result is empty if
// nothing is needed.
func (c *Conn) prepareChild(ctx context.Context, child ChildTable) (fault.Advice, error) {
	// The second column is the parent's primary key, if the child has none.
	const query = `
		SELECT quote_ident(current_user),
		       coalesce((SELECT pg_get_constraintdef(k.oid)
		                 FROM pg_constraint k JOIN pg_inherits i ON i.inhparent = k.conrelid
		                 WHERE i.inhrelid = $1 AND k.contype = 'p'
		                   AND NOT EXISTS (SELECT FROM pg_constraint WHERE conrelid = $1 AND contype = 'p')
		                 LIMIT 1), ''),
		       EXISTS (SELECT FROM pg_publication_tables WHERE pubname = $2 AND schemaname = $3 AND tablename = $4),
		       EXISTS (SELECT FROM pg_publication WHERE pubname = $2 AND (pubupdate OR pubdelete))`
	var role, missingKey string
	var published, needsKey bool
	row := c.QueryRow(ctx, query, child.OID, c.Publication, child.Schema, child.Name)
	if err := row.Scan(&role, &missingKey, &published, &needsKey); err != nil {
		return fault.Advice{}, client.Wrap(err, "describe table %s", child.Table())
	}
	keyless, err := c.FindKeyless(ctx, []pgsql.Table{child.Table()})
	if err != nil {
		return fault.Advice{}, err
	}
	getsUsableKey := missingKey != "" && !strings.Contains(missingKey, " DEFERRABLE")
	willHaveKey := len(keyless) == 0 || getsUsableKey && !keyless[0].HasGenerated

	var statements []string
	if !child.Readable {
		statements = append(statements, fmt.Sprintf("GRANT SELECT ON %s TO %s", child.Table(), role))
	}
	if missingKey != "" {
		statements = append(statements, fmt.Sprintf("ALTER TABLE %s ADD %s", child.Table(), missingKey))
	}
	if !published && (!needsKey || willHaveKey) { // otherwise the start says what the child needs
		statements = append(statements, fmt.Sprintf("ALTER PUBLICATION %s ADD TABLE ONLY %s", pgsql.Quote(c.Publication), child.Table()))
	}
	if statements == nil {
		return fault.Advice{}, nil
	}
	return fault.SQL("", slices.Concat([]string{"BEGIN"}, statements, []string{"COMMIT"})...), nil
}

// storedColumns is an expression for the quoted list of the columns of table $1 that an INSERT can set.
const storedColumns = `(SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
	WHERE attrelid = $1::text::regclass AND attnum > 0 AND NOT attisdropped AND attgenerated = '')`
