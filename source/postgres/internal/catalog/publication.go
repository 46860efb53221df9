package catalog

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// Publication is the state of the connector's publication.
type Publication struct {
	Name    string
	OID     uint32
	Inserts bool
	Tables  []pgsql.Table // all that it publishes

	// These cover only the tables passed to ReadPublication.
	Marks       position.Marks
	Filtered    []pgsql.Table // published with a row filter
	ByPartition []pgsql.Table // partitioned, and published under the names of their partitions

	otherOperations string // for example ", update, delete"
}

// ReadPublication returns the connector's publication, or nil if it does not exist. It reads the marks
// first, so that a concurrent change appears in the other fields or invalidates the marks.
func (c *Conn) ReadPublication(ctx context.Context, tables []pgsql.Table) (*Publication, error) {
	p := Publication{Name: c.Publication}
	var viaRoot bool
	err := c.QueryRow(ctx, `SELECT oid, xmin::text FROM pg_publication WHERE pubname = $1`, p.Name).Scan(&p.OID, &p.Marks.Version)
	if err == nil {
		err = c.readEntries(ctx, &p, tables)
	}
	if err == nil {
		err = c.QueryRow(ctx, `SELECT pubinsert, pubviaroot,
			concat(CASE WHEN pubupdate THEN ', update' END, CASE WHEN pubdelete THEN ', delete' END, CASE WHEN pubtruncate THEN ', truncate' END)
			FROM pg_publication WHERE oid = $1`, p.OID).Scan(&p.Inserts, &viaRoot, &p.otherOperations)
	}
	if err == nil {
		p.Tables, err = collect[pgsql.Table](ctx, c, `SELECT schemaname::text, tablename::text FROM pg_publication_tables WHERE pubname = $1`, p.Name)
	}
	switch {
	case errors.Is(err, pgx.ErrNoRows):
		return nil, nil
	case err != nil:
		return nil, client.Wrap(err, "read publication %q", p.Name)
	case viaRoot:
		p.ByPartition = nil
	}
	return &p, nil
}

// readEntries sets p.Marks.Tables and p.Filtered, and lists the partitioned tables in p.ByPartition.
func (c *Conn) readEntries(ctx context.Context, p *Publication, tables []pgsql.Table) error {
	type entry struct {
		Schema, Name, OIDs    string
		Filtered, Partitioned bool
	}
	schemas, names := unzip(tables)
	d := c.dialect()
	entries, err := collect[entry](ctx, c, `
		SELECT n.nspname::text, c.relname::text, concat_ws('+', string_agg(r.oid::text, '+' ORDER BY r.oid),
		         (SELECT string_agg(s.oid::text, '+') FROM `+d.schemas+` s WHERE s.pnpubid = $1 AND s.pnnspid = c.relnamespace)),
		       coalesce(bool_or(`+d.hasFilter+`), false), c.relkind = 'p'
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		LEFT JOIN pg_publication_rel r ON r.prpubid = $1 AND (r.prrelid = c.oid OR r.prrelid IN (SELECT relid FROM pg_partition_ancestors(c.oid)))
		WHERE (n.nspname, c.relname) IN (SELECT * FROM unnest($2::text[], $3::text[]))
		GROUP BY n.nspname, c.oid, c.relname, c.relnamespace, c.relkind ORDER BY 1, 2`, p.OID, schemas, names)
	if err != nil {
		return fmt.Errorf("read its tables: %w", err)
	}
	p.Marks.Tables = make(map[pgsql.Table]string, len(tables))
	for _, e := range entries {
		t := pgsql.Table{Schema: e.Schema, Name: e.Name}
		p.Marks.Tables[t] = e.OIDs
		if e.Filtered {
			p.Filtered = append(p.Filtered, t)
		}
		if e.Partitioned {
			p.ByPartition = append(p.ByPartition, t)
		}
	}
	for _, t := range tables {
		if _, ok := p.Marks.Tables[t]; !ok {
			return fmt.Errorf("table %s no longer exists", t)
		}
	}
	return nil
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

// RepairSQL returns the statement that adds what Missing reports. It adds tables without their child
// tables, some of which may be in the publication already.
func (p *Publication) RepairSQL(tables []pgsql.Table) string {
	alter := "ALTER PUBLICATION " + pgsql.Quote(p.Name)
	switch {
	case len(p.ByPartition) > 0:
		return alter + " SET (publish_via_partition_root = true)"
	case !p.Inserts:
		return alter + " SET (publish = 'insert" + p.otherOperations + "')"
	}
	return alter + " ADD TABLE ONLY " + pgsql.Join(pgsql.Except(tables, p.Tables), ", ONLY ")
}

// PublicationByOID returns a publication's name and its Marks.Version. The name is "" if it does not exist.
func (c *Conn) PublicationByOID(ctx context.Context, oid uint32) (name, version string, err error) {
	err = c.QueryRow(ctx, `SELECT pubname::text, xmin::text FROM pg_publication WHERE oid = $1`, oid).Scan(&name, &version)
	if errors.Is(err, pgx.ErrNoRows) {
		return "", "", nil
	}
	return name, version, client.Wrap(err, "look up the checkpoint's publication")
}

// PublicationEntry returns the OID of a table's pg_publication_rel row, or "none".
func (c *Conn) PublicationEntry(ctx context.Context, publication uint32, t Table) (entry string, err error) {
	err = c.QueryRow(ctx, `SELECT coalesce(min(oid::text), 'none') FROM pg_publication_rel WHERE prpubid = $1 AND prrelid = $2`, publication, t.OID).Scan(&entry)
	return entry, client.Wrap(err, "look up table %s in the publication", t.Current)
}

// LikelyPublication guesses which publication the slot was created for: one with the slot's name,
// or else one that includes any of tables. It returns "" if there is none.
func (c *Conn) LikelyPublication(ctx context.Context, tables []pgsql.Table) (name string, err error) {
	schemas, names := unzip(tables)
	err = c.QueryRow(ctx, `
		SELECT pubname::text FROM pg_publication WHERE pubname = $1 OR pubname IN (
			SELECT pubname FROM pg_publication_tables WHERE (schemaname, tablename) IN (SELECT * FROM unnest($2::text[], $3::text[])))
		ORDER BY pubname = $1 DESC, 1 LIMIT 1`, c.Slot, schemas, names).Scan(&name)
	if errors.Is(err, pgx.ErrNoRows) {
		return "", nil
	}
	return name, client.Wrap(err, "list the publications")
}

// PublishedRows returns a FROM item for the rows that the stream would deliver under t's name. That
// excludes the rows of child tables and those outside the publication's row filter. withXmin keeps
// the xmin system column accessible.
func (c *Conn) PublishedRows(ctx context.Context, t pgsql.Table, withXmin bool) (string, error) {
	var partitioned bool
	var filter string
	err := c.QueryRow(ctx, `
		SELECT c.relkind = 'p', coalesce((SELECT `+c.dialect().rowFilter+` FROM pg_publication_tables p
			WHERE p.pubname = $3 AND p.schemaname = n.nspname AND p.tablename = c.relname LIMIT 1), '')
		FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = $1 AND c.relname = $2`,
		t.Schema, t.Name, c.Publication).Scan(&partitioned, &filter)
	if err != nil {
		return "", client.Wrap(err, "look up table %s", t)
	}
	from := t.String()
	if !partitioned {
		from = "ONLY " + from
	}
	if filter == "" {
		return from, nil
	}
	columns := "*"
	if withXmin {
		columns = "*, xmin"
	}
	return fmt.Sprintf("(SELECT %s FROM %s WHERE %s) published", columns, from, filter), nil
}
