package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// ResolveTables checks that each configured table exists and is logged, and adds the schema to bare names. It also
// reports whether any is partitioned. The connector's name is used in an error.
func (c *Conn) ResolveTables(ctx context.Context, configured []pgsql.Table, connector string) (tables []pgsql.Table, partitioned bool, err error) {
	tables = make([]pgsql.Table, 0, len(configured))
	for _, t := range configured {
		name, isPartitioned, err := c.resolveTable(ctx, t, connector)
		if err != nil {
			return nil, false, err
		}
		tables = append(tables, name)
		partitioned = partitioned || isPartitioned
	}
	return tables, partitioned, nil
}

func (c *Conn) resolveTable(ctx context.Context, t pgsql.Table, connector string) (name pgsql.Table, partitioned bool, err error) {
	type match struct {
		Schema, Kind string
		Unlogged     bool
	}
	// The query finds the relations called $1, in schema $2 or, if that is empty, in any. Besides ordinary (r) and
	// partitioned tables (p) it finds views (v, m) and foreign tables (f), so that the error can explain them.
	const query = `
		SELECT n.nspname, c.relkind::text, c.relpersistence = 'u'
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.relname = $1
		  AND c.relnamespace = ANY(ARRAY(SELECT oid FROM pg_namespace WHERE $2 = '' OR nspname = $2))
		  AND c.relkind IN ('r', 'p', 'v', 'm', 'f')
		  AND n.nspname NOT IN ('pg_catalog', 'information_schema') AND c.relpersistence <> 't'
		ORDER BY 1`
	matches, err := Collect[match](ctx, c, query, t.Name, t.Schema)
	if err != nil {
		return name, false, client.Wrap(err, "look up table %s", t)
	}
	var names []pgsql.Table
	for _, m := range matches {
		names = append(names, pgsql.Table{Schema: m.Schema, Name: t.Name})
	}

	switch {
	case len(matches) == 0:
		return name, false, fault.New(fault.CodeTableMissing, fault.ExitConfig, nil,
			fmt.Sprintf("table %s does not exist in database %q", t, c.Database()),
			fault.Do("If the application's migrations create the table, start outboxd again after they have run."),
			fault.Do(`Otherwise check the database in OUTBOXD_SOURCE_URL, then create the table, or correct OUTBOXD_TABLES. A name with capitals or dots needs two pairs of quotes: '"My Outbox"'.`),
			fault.Do("If the table was renamed, set OUTBOXD_NAME=%s to keep the connector's name.", cmdline.ShellQuote(connector)))
	case len(matches) > 1:
		return name, false, fault.Config(fault.CodeConfig, "Add the schema in OUTBOXD_TABLES.", nil,
			"table %s is ambiguous: it matches %s", t, pgsql.Join(names, " and "))
	case matches[0].Kind != "r" && matches[0].Kind != "p":
		return name, false, fault.Config(fault.CodeTableUnusable, "Name an ordinary table in OUTBOXD_TABLES.", nil,
			"%s is a view or a foreign table, so its rows are not in the WAL", t)
	case matches[0].Unlogged:
		return name, false, fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil,
			fmt.Sprintf("table %s is unlogged, so its rows are not in the WAL", t),
			fault.SQL("", fmt.Sprintf("ALTER TABLE %s SET LOGGED", names[0])))
	}
	return names[0], matches[0].Kind == "p", nil
}

// Table is the current identity of a configured table.
type Table struct {
	Configured, Current pgsql.Table
	OID                 uint32
	// version is the xmin of the table's pg_class row and of its schema's pg_namespace row. So it changes if either is
	// renamed, even back to the same name, but not with DDL that leaves both rows alone.
	version string
}

// FindTables looks up tables by name, and omits those that were dropped. known maps OIDs to the names that a saved
// position has for them, which reveals renames: if "outbox" no longer exists, but known has it as OID 16400, the result
// is the table that has this OID now.
func (c *Conn) FindTables(ctx context.Context, tables []pgsql.Table, known position.TableOIDs) ([]Table, error) {
	type relation struct {
		OID                   uint32
		Schema, Name, Version string
	}
	const query = `
		SELECT c.oid, n.nspname::text, c.relname::text, concat(c.xmin, '/', n.xmin)
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE c.oid = ANY($3::oid[] || ARRAY(SELECT c.oid FROM ` + namedTables + `))
		  AND c.relkind IN ('r', 'p')
		ORDER BY c.oid`
	schemas, names := unzip(tables)
	relations, err := Collect[relation](ctx, c, query, schemas, names, slices.Collect(maps.Keys(known)))
	if err != nil {
		return nil, client.Wrap(err, "look up the outbox tables")
	}

	byName := map[pgsql.Table]relation{}
	byFormerName := map[pgsql.Table]relation{}
	for _, r := range relations {
		byName[pgsql.Table{Schema: r.Schema, Name: r.Name}] = r
		if formerName, ok := known[r.OID]; ok {
			byFormerName[formerName] = r
		}
	}

	var found []Table
	for _, name := range tables {
		r := cmp.Or(byName[name], byFormerName[name])
		if r.OID == 0 { // dropped
			continue
		}
		current := pgsql.Table{Schema: r.Schema, Name: r.Name}
		found = append(found, Table{Configured: name, Current: current, OID: r.OID, version: r.Version})
	}
	return found, nil
}

// namedTables is a FROM item with the relations c, in namespaces n, whose schemas and names are $1 and $2.
const namedTables = `unnest($1::text[], $2::text[]) wanted(schema, name)
	JOIN pg_namespace n ON n.nspname = wanted.schema::name
	JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = wanted.name::name`

// FirstNonEmpty returns the quoted name of the first table that has a row visible to the session, or "".
func (c *Conn) FirstNonEmpty(ctx context.Context, tables []pgsql.Table) (string, error) {
	if err := c.RequireSelect(ctx, tables); err != nil {
		return "", err
	}
	for _, t := range tables {
		var hasRows bool
		if err := c.QueryRow(ctx, fmt.Sprintf("SELECT EXISTS (SELECT FROM %s)", t)).Scan(&hasRows); err != nil {
			return "", client.Wrap(err, "look for rows in %s", t)
		}
		if hasRows {
			return t.String(), nil
		}
	}
	return "", nil
}

// RequireNotRewritten fails if a table was rewritten, for example by a column type change, after the transaction's
// snapshot was taken. Such a table appears empty. The caller must have read the tables already, which locks them
// against later rewrites.
func (c *Conn) RequireNotRewritten(ctx context.Context, tables []pgsql.Table) error {
	// A rewrite gives the table, or one of its partitions, a new file.
	const query = `
		SELECT EXISTS (
			SELECT FROM pg_class
			WHERE relfilenode <> pg_relation_filenode(oid) -- as of the snapshot, and current
			  AND (oid = $1::text::regclass OR oid IN (SELECT relid FROM pg_partition_tree($1::text::regclass))))`
	for _, t := range tables {
		var rewritten bool
		if err := c.QueryRow(ctx, query, t.String()).Scan(&rewritten); err != nil {
			return client.Wrap(err, "check whether table %s was rewritten", t)
		}
		if rewritten {
			return fmt.Errorf("table %s was rewritten while the snapshot was being taken, which hides its rows: starting again", t)
		}
	}
	return nil
}

// RequireSelect returns a fault unless the role can read all rows of the tables. Its fix covers all of them.
func (c *Conn) RequireSelect(ctx context.Context, tables []pgsql.Table) error {
	const query = `SELECT has_schema_privilege(n.oid, 'USAGE'),
		       has_any_column_privilege(c.oid, 'SELECT'),
		       row_security_active(c.oid)
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1 AND c.relname = $2`
	role := pgsql.Quote(c.Role())
	var denied, secured []pgsql.Table
	var grants []string
	for _, t := range tables {
		var canUseSchema, canSelect, rowSecurity bool
		err := c.QueryRow(ctx, query, t.Schema, t.Name).Scan(&canUseSchema, &canSelect, &rowSecurity)
		if errors.Is(err, pgx.ErrNoRows) && !c.Tenants.Has(t) {
			return c.droppedError(t)
		}
		if err != nil {
			return client.Wrap(err, "check the privileges on %s", t)
		}
		usage := fmt.Sprintf("GRANT USAGE ON SCHEMA %s TO %s;", pgsql.Quote(t.Schema), role)
		if !canUseSchema && !slices.Contains(grants, usage) {
			grants = append(grants, usage)
		}
		if !canSelect {
			grants = append(grants, fmt.Sprintf("GRANT SELECT ON %s TO %s;", t, role))
		}
		if !canUseSchema || !canSelect {
			denied = append(denied, t)
		}
		if rowSecurity {
			secured = append(secured, t)
		}
	}

	var fix fault.Advice
	if len(grants) > 0 {
		fix = fault.SQL("", grants...)
	}
	if len(secured) > 0 {
		fix = fault.Join(fix, c.Provider().BypassRowSecurity(c.Role()))
	}
	switch {
	// A tenant is read whatever OUTBOXD_START is, so its message does not name that setting.
	case len(denied) > 0 && c.Tenants.Has(denied[0]):
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, nil, fmt.Sprintf("role %q may not read %s", c.Role(), denied[0]), fix)
	case len(denied) > 0:
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, nil,
			fmt.Sprintf("role %q may not read %s, which OUTBOXD_START=auto and snapshot require", c.Role(), denied[0]), fix)
	case len(secured) > 0:
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, nil,
			fmt.Sprintf("OUTBOXD_START=auto and snapshot read %s, and row-level security may hide rows from role %q", secured[0], c.Role()), fix)
	}
	return nil
}

// CanPublish reports whether the role has the privileges to create a publication for t.
func (c *Conn) CanPublish(ctx context.Context, t pgsql.Table) (ok bool, err error) {
	const query = `SELECT has_database_privilege(current_database(), 'CREATE') AND pg_has_role(c.relowner, 'USAGE')
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1 AND c.relname = $2`
	err = c.QueryRow(ctx, query, t.Schema, t.Name).Scan(&ok)
	return ok, client.Wrap(err, "check the privileges on %s", t)
}

// Rows is the SQL for the rows that are logged under a table's name, which excludes those of inheritance children. With
// it, a query reads the same rows as the stream delivers.
type Rows struct {
	From   string // a FROM item
	Filter string // the publication's row filter, or ""
}

// OwnRows returns the Rows of t.
func (c *Conn) OwnRows(ctx context.Context, t pgsql.Table) (Rows, error) {
	// The query returns whether t is partitioned, and its row filter. Reading pg_publication_tables is costly, because
	// that view lists every published table. The EXISTS spares it in the usual case that no publication has a filter.
	dialect := c.dialect()
	query := `
		SELECT c.relkind = 'p',
		       coalesce((SELECT ` + dialect.rowFilter + ` FROM pg_publication_tables p
		                 WHERE p.pubname = $3 AND p.schemaname = n.nspname AND p.tablename = c.relname
		                   AND EXISTS (SELECT FROM pg_publication_rel r WHERE ` + dialect.hasFilter + `)
		                 LIMIT 1), '') -- usually spares listing the publication
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = $1 AND c.relname = $2`
	var partitioned bool
	rows := Rows{From: t.String()}
	err := c.QueryRow(ctx, query, t.Schema, t.Name, c.Publication).Scan(&partitioned, &rows.Filter)
	if !partitioned { // ONLY would exclude all rows of a partitioned table
		rows.From = "ONLY " + rows.From
	}
	return rows, client.Wrap(err, "look up table %s", t)
}

// PublishedRows returns a FROM item for the rows that the stream would deliver under t's name. With a row filter that
// is a subquery, which hides system columns such as xmin unless withSystemColumns is set.
func (c *Conn) PublishedRows(ctx context.Context, t pgsql.Table, withSystemColumns bool) (string, error) {
	rows, err := c.OwnRows(ctx, t)
	if err != nil {
		return "", err
	}
	if rows.Filter == "" {
		return rows.From, nil
	}
	columns := "*"
	if withSystemColumns {
		columns = "*, xmin, xmax, cmin, tableoid, ctid"
	}
	return fmt.Sprintf("(SELECT %s FROM %s WHERE %s) published", columns, rows.From, rows.Filter), nil
}

// droppedError reports a table that was dropped after ResolveTables.
func (c *Conn) droppedError(t pgsql.Table) error {
	return fault.Config(fault.CodeTableMissing, "Create the table, or correct OUTBOXD_TABLES.", nil,
		"table %s does not exist in database %q", t, c.Database())
}
