package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// Publication is the state of the connector's publication. Postgres streams only the changes that it selects, and omits
// all others without an error.
//
// A table's entries are the catalog rows that put it into the publication: one for the table itself, for a table that
// it is a partition of, or for its schema.
//
// A partitioned table needs more than an entry. Unless publish_via_partition_root is on, the inserts on outbox are
// streamed as inserts on outbox_2026_01, say. Such a table is listed in ByPartition instead of Tables.
type Publication struct {
	Name    string
	OID     uint32
	Inserts bool // it publishes inserts
	// Tables lists the tables that it publishes. If OUTBOXD_TABLES has patterns, and from ReadEntries, the list may be
	// limited to the tables that were asked for.
	Tables []pgsql.Table

	// These cover only the tables passed to ReadPublication.
	Fingerprint position.Fingerprint // identifies the catalog rows, to reveal a later ALTER PUBLICATION
	Filtered    []pgsql.Table        // published with a row filter
	ByPartition []pgsql.Table        // partitioned, and published under the names of their partitions

	AllTables bool // it is FOR ALL TABLES
	// Excluded lists all tables of its EXCEPT clause, which PostgreSQL 19 allows after FOR ALL TABLES.
	Excluded []pgsql.Table

	allSequences    bool   // it is FOR ALL SEQUENCES too
	otherOperations string // what it publishes besides inserts, for example ", update, delete"
	// keyless has what keeps the tables that it lacks from being added. It is empty unless it has updates or deletions.
	keyless []Keyless
}

// ReadPublication returns the connector's publication, or nil if it does not exist.
func (c *Conn) ReadPublication(ctx context.Context, tables []pgsql.Table) (*Publication, error) {
	// With patterns there may be very many tables, and pg_publication_tables would wait for a lock on any one of them.
	return c.findPublication(ctx, tables, c.Tenants == nil)
}

// ReadEntries is ReadPublication for a caller that also looks for DDL traces, and has no use for the publication's
// other tables. Its cost does not grow with their number, unless one of tables seems to be missing.
func (c *Conn) ReadEntries(ctx context.Context, tables []pgsql.Table) (*Publication, error) {
	p, err := c.findPublication(ctx, tables, false)
	if p != nil && c.Tenants == nil && len(p.Tables) < len(tables) { // a partition may be published by its parent's schema
		return c.ReadPublication(ctx, tables)
	}
	return p, err
}

func (c *Conn) findPublication(ctx context.Context, tables []pgsql.Table, listsAll bool) (*Publication, error) {
	p, err := c.readPublication(ctx, tables, listsAll)
	if errors.Is(err, pgx.ErrNoRows) {
		return nil, nil
	}
	if err != nil {
		return nil, client.Wrap(err, "read publication %q", c.Publication)
	}
	return p, nil
}

// readPublication reads the fingerprint first. A change that commits between its queries then either shows in the other
// fields, or makes the fingerprint outdated, which the next validation notices.
func (c *Conn) readPublication(ctx context.Context, tables []pgsql.Table, listsAll bool) (*Publication, error) {
	p := &Publication{Name: c.Publication}
	const versionQuery = `SELECT oid, xmin::text FROM pg_publication WHERE pubname = $1`
	if err := c.QueryRow(ctx, versionQuery, p.Name).Scan(&p.OID, &p.Fingerprint.Version); err != nil {
		return nil, err
	}

	const optionsQuery = `SELECT pubinsert, pubviaroot, puballtables,
		       to_jsonb(p) @> '{"puballsequences": true}', -- a column since PostgreSQL 19
		       concat(CASE WHEN pubupdate THEN ', update' END,
		              CASE WHEN pubdelete THEN ', delete' END,
		              CASE WHEN pubtruncate THEN ', truncate' END)
		FROM pg_publication p
		WHERE oid = $1`
	var viaRoot bool
	readOptions := intoRow(&p.Inserts, &viaRoot, &p.AllTables, &p.allSequences, &p.otherOperations)
	requests := []request{c.entriesRequest(p, tables), {sql: optionsQuery, args: []any{p.OID}, read: readOptions}}
	if listsAll {
		const tablesQuery = `SELECT schemaname::text, tablename::text FROM pg_publication_tables WHERE pubname = $1`
		requests = append(requests, request{sql: tablesQuery, args: []any{p.Name}, read: intoSlice(&p.Tables)})
	}
	err := c.run(ctx, requests...)
	if err != nil {
		return nil, err
	}

	if p.AllTables { // a row in pg_publication_rel then excludes its table
		const excludedQuery = `SELECT n.nspname::text, c.relname::text
			FROM pg_publication_rel r JOIN pg_class c ON c.oid = r.prrelid JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE r.prpubid = $1
			ORDER BY 1, 2`
		p.Excluded, err = Collect[pgsql.Table](ctx, c, excludedQuery, p.OID)
		if err != nil {
			return nil, err
		}
	}
	if viaRoot { // partitioned tables are published under their own names
		p.ByPartition = nil
	}

	if !listsAll { // the list is derived from the entries
		p.Tables = slices.DeleteFunc(slices.Clone(tables), func(t pgsql.Table) bool {
			return !p.Includes(t) || slices.Contains(p.ByPartition, t)
		})
	}
	needsKeys := strings.Contains(p.otherOperations, "update") || strings.Contains(p.otherOperations, "delete")
	if unlisted := p.Unlisted(tables); needsKeys && len(unlisted) > 0 {
		p.keyless, err = c.FindKeyless(ctx, unlisted)
	}
	return p, err
}

// entriesRequest returns the request whose result p.readEntries takes.
func (c *Conn) entriesRequest(p *Publication, tables []pgsql.Table) request {
	// The query returns a row for each table c, whose schema is n. OIDs identifies its entries, as in "16401+16407",
	// and is "" if it has none. r is an entry for the table or one that it is a partition of, and s one for its schema.
	// OFFSET 0 keeps the planner from merging the subquery into the join.
	dialect := c.dialect()
	query := `
		SELECT n.nspname::text,
		       c.relname::text,
		       concat_ws('+',
		           string_agg(r.oid::text, '+' ORDER BY r.oid),
		           (SELECT string_agg(s.oid::text, '+') FROM ` + dialect.schemas + ` s
		            WHERE s.pnpubid = $3 AND s.pnnspid = c.relnamespace)),
		       coalesce(bool_or(` + dialect.hasFilter + `), false),
		       c.relkind = 'p'
		FROM ` + namedTables + `
		LEFT JOIN LATERAL (
			SELECT * FROM pg_publication_rel
			WHERE prpubid = $3 AND prrelid = ANY(c.oid || ARRAY(SELECT relid::oid FROM pg_partition_ancestors(c.oid)))
			OFFSET 0) r ON true
		GROUP BY n.nspname, c.oid, c.relname, c.relnamespace, c.relkind
		ORDER BY 1, 2`
	schemas, names := unzip(tables)
	read := func(rows pgx.Rows) error { return p.readEntries(rows, tables) }
	return request{sql: query, args: []any{schemas, names, p.OID}, read: read}
}

// readEntries sets p.Fingerprint.Tables and p.Filtered, and lists the partitioned tables in p.ByPartition.
func (p *Publication) readEntries(rows pgx.Rows, tables []pgsql.Table) error {
	type entry struct {
		Schema, Name, OIDs    string
		Filtered, Partitioned bool
	}
	entries, err := pgx.CollectRows(rows, pgx.RowToStructByPos[entry])
	if err != nil {
		return fmt.Errorf("read its tables: %w", err)
	}

	p.Fingerprint.Tables = make(map[pgsql.Table]string, len(tables))
	for _, e := range entries {
		t := pgsql.Table{Schema: e.Schema, Name: e.Name}
		p.Fingerprint.Tables[t] = e.OIDs
		if e.Filtered {
			p.Filtered = append(p.Filtered, t)
		}
		if e.Partitioned {
			p.ByPartition = append(p.ByPartition, t)
		}
	}

	for _, t := range tables {
		if _, ok := p.Fingerprint.Tables[t]; !ok {
			return fmt.Errorf("table %s no longer exists", t)
		}
	}
	return nil
}

// Includes reports whether p includes t, under its own name or those of its partitions.
func (p *Publication) Includes(t pgsql.Table) bool {
	listed := p.Fingerprint.Tables[t] != ""
	if p.AllTables { // it lists only the tables of its EXCEPT clause
		return !listed
	}
	return listed
}

// Missing describes the first thing that p lacks to publish inserts on tables, or returns "".
func (p *Publication) Missing(tables []pgsql.Table) string {
	if !p.Inserts {
		return "inserts"
	}
	if missing := pgsql.Except(tables, p.Tables); len(missing) > 0 {
		return "table " + missing[0].String()
	}
	return ""
}

// RepairSQL returns the first of Repairs, or "".
func (p *Publication) RepairSQL(tables []pgsql.Table) string {
	if statements := p.Repairs(tables); len(statements) > 0 {
		return statements[0]
	}
	return ""
}

// PublishInsertsSQL returns the statement that makes p publish inserts. Even if p already publishes them, running it
// rewrites the pg_publication row, and so changes Fingerprint.Version.
func (p *Publication) PublishInsertsSQL() string {
	return "ALTER PUBLICATION " + pgsql.Quote(p.Name) + " SET (publish = 'insert" + p.otherOperations + "')"
}

// Unlisted returns the tables that ADD TABLE must add, which are normally those that p.Tables lacks. The exception is a
// partitioned table while publish_via_partition_root is off. p.Tables then lacks it even if it has been added.
func (p *Publication) Unlisted(tables []pgsql.Table) []pgsql.Table {
	return slices.DeleteFunc(pgsql.Except(tables, p.Tables), func(t pgsql.Table) bool {
		return slices.Contains(p.ByPartition, t) && p.Includes(t)
	})
}

// Repairs returns all the statements that make p publish the inserts on tables, under the tables' own names. ADD TABLE
// uses ONLY, because a child table may be in the publication already. Whoever runs or prints them must ask RejectKeyless
// first.
func (p *Publication) Repairs(tables []pgsql.Table) (statements []string) {
	alter := "ALTER PUBLICATION " + pgsql.Quote(p.Name)
	if len(p.ByPartition) > 0 {
		statements = append(statements, alter+" SET (publish_via_partition_root = true)")
	}
	if !p.Inserts {
		statements = append(statements, p.PublishInsertsSQL())
	}
	switch added := p.Unlisted(tables); {
	case len(added) == 0:
	case len(p.Excluded) > 0:
		statements = append(statements, alter+" SET "+p.allTablesExcept(pgsql.Except(p.Excluded, added)))
	default:
		statements = append(statements, alter+" ADD TABLE ONLY "+pgsql.Join(added, ", ONLY "))
	}
	return statements
}

// allTablesExcept returns the objects of p, which is FOR ALL TABLES, with another EXCEPT clause.
func (p *Publication) allTablesExcept(excluded []pgsql.Table) string {
	objects := "ALL TABLES"
	if len(excluded) > 0 {
		objects += " EXCEPT (TABLE ONLY " + pgsql.Join(excluded, ", ONLY ") + ")"
	}
	if p.allSequences {
		objects += ", ALL SEQUENCES"
	}
	return objects
}

// PublicationByOID returns a publication's name and its Fingerprint.Version. The name is "" if it does not exist.
func (c *Conn) PublicationByOID(ctx context.Context, oid uint32) (name, version string, err error) {
	const query = `SELECT pubname::text, xmin::text FROM pg_publication WHERE oid = $1`
	found, err := first[struct{ Name, Version string }](ctx, c, query, oid)
	return found.Name, found.Version, client.Wrap(err, "look up the checkpoint's publication")
}

// PublicationEntry returns the OID of a table's pg_publication_rel row, or "none".
func (c *Conn) PublicationEntry(ctx context.Context, publication uint32, t Table) (entry string, err error) {
	const query = `SELECT coalesce(min(oid::text), 'none') FROM pg_publication_rel WHERE prpubid = $1 AND prrelid = $2`
	err = c.QueryRow(ctx, query, publication, t.OID).Scan(&entry)
	return entry, client.Wrap(err, "look up table %s in the publication", t.Current)
}

// LikelyPublication guesses which publication the slot was created for: one with the slot's name, or else one that
// includes any of tables. It returns "" if there is none.
func (c *Conn) LikelyPublication(ctx context.Context, tables []pgsql.Table) (name string, err error) {
	const query = `
		SELECT pubname::text
		FROM pg_publication
		WHERE pubname = $1 OR pubname IN (
			SELECT pubname FROM pg_publication_tables
			WHERE (schemaname, tablename) IN (SELECT * FROM unnest($2::text[], $3::text[]))
			  AND NOT starts_with(pubname::text, $4))
		ORDER BY pubname = $1 DESC, 1
		LIMIT 1`
	schemas, names := unzip(tables)
	found, err := first[struct{ Name string }](ctx, c, query, c.Slot, schemas, names, TemporaryPublicationPrefix)
	return found.Name, client.Wrap(err, "list the publications")
}

// CanAlterPublication reports whether the role owns the publication and the tables that are to be added to it.
func (c *Conn) CanAlterPublication(ctx context.Context, added []pgsql.Table) (ok bool, err error) {
	const query = `
		SELECT bool_and(pg_has_role(owner, 'USAGE'))
		FROM (
			SELECT pubowner FROM pg_publication WHERE pubname = $1
			UNION ALL
			SELECT c.relowner FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
			WHERE (n.nspname, c.relname) IN (SELECT * FROM unnest($2::text[], $3::text[]))) t(owner)`
	schemas, names := unzip(added)
	err = c.QueryRow(ctx, query, c.Publication, schemas, names).Scan(&ok)
	return ok, client.Wrap(err, "check the privileges on publication %q", c.Publication)
}
