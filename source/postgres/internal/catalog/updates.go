package catalog

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// keylessSQL returns the FROM and WHERE clauses of a query for the relations c that are keyless. tables is an expression
// of type regclass[], and c is one of those or a partition of one.
//
// Postgres refuses every UPDATE of a relation that is in a publication with updates and has no replica identity. A
// deferrable key is none, and since PostgreSQL 18 neither is one with a generated column. A partitioned table needs a
// primary key whatever its replica identity, because a new partition inherits only the key.
func keylessSQL(tables string) string {
	return `FROM unnest(` + tables + `) t
    JOIN pg_class c ON c.oid = ANY (t || ARRAY(SELECT relid FROM pg_partition_tree(t))),
    LATERAL (SELECT ARRAY(SELECT attnum FROM pg_attribute WHERE attrelid = c.oid AND attgenerated <> '')) g(columns)
    WHERE CASE WHEN c.relkind = 'r' AND c.relreplident = 'f' THEN g.columns <> '{}' ELSE NOT EXISTS (
      SELECT FROM pg_index WHERE indrelid = c.oid AND indimmediate AND NOT indkey::int2[] && g.columns
        AND CASE WHEN c.relkind = 'p' OR c.relreplident = 'd' THEN indisprimary ELSE indisreplident END) END`
}

// updatesAreSafeSQL returns the condition under which a publication that lists tables may have updates. tables is as for
// keylessSQL. The children of a table inherit no key, and a publication lists them too.
func updatesAreSafeSQL(tables string) string {
	return `NOT EXISTS (
    SELECT ` + keylessSQL(tables) + `
      OR c.relkind = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE inhparent = c.oid))`
}

// namedClasses is namedTables as an argument of keylessSQL.
const namedClasses = `ARRAY(SELECT c.oid::regclass FROM ` + namedTables + `)`

// wantsUpdates reports whether the publication should have updates, provided that they are safe for its tables. Nobody
// knows that of a future tenant.
func (o Objects) wantsUpdates() bool { return o.AppliesUpdates && o.Tenants == nil }

// PlanPublicationOffline is Conn.PlanPublication for a caller that cannot see the tables. Its statement leaves it to the
// server to find out whether updates are safe.
func (o Objects) PlanPublicationOffline(tables []pgsql.Table) string {
	create := o.CreatePublicationSQL(tables)
	if !o.wantsUpdates() {
		return create
	}
	safe := updatesAreSafeSQL("ARRAY[" + pgsql.Literals(pgsql.Names(tables)) + "]::regclass[]")
	body := fmt.Sprintf(`BEGIN
  %s;
  -- Publish updates too, unless the application's UPDATE could then fail for lack of a key.
  IF %s
  THEN
    ALTER PUBLICATION %s SET (publish = 'insert, update');
  END IF;
END`, create, safe, pgsql.Quote(o.Publication))
	quote := "$$"
	for strings.Contains(body, quote) { // a name can have dollar signs
		quote = "$q" + quote[1:]
	}
	return "DO " + quote + " " + body + " " + quote
}

// updatesAreSafe reports whether a new publication of tables may have updates.
func (c *Conn) updatesAreSafe(ctx context.Context, tables []pgsql.Table) (safe bool, _ error) {
	schemas, names := unzip(tables)
	err := c.QueryRow(ctx, "SELECT "+updatesAreSafeSQL(namedClasses), schemas, names).Scan(&safe)
	return safe, client.Wrap(err, "read the keys of the outbox tables")
}

// Updates says what the connector's publication does with updates. It is zero if there is no publication.
type Updates struct {
	Published bool
	// AddSQL is the statement that publishes them. It is "" unless that is both wanted and safe.
	AddSQL string
}

// ReadUpdates returns the Updates of the publication.
func (c *Conn) ReadUpdates(ctx context.Context) (Updates, error) {
	// A publication of all tables or of a schema can gain a keyless table at any time. A row filter or a column list
	// makes UPDATE fail unless it suits the key.
	dialect := c.dialect()
	query := `
		SELECT p.pubupdate,
		       concat('insert, update', CASE WHEN p.pubdelete THEN ', delete' END, CASE WHEN p.pubtruncate THEN ', truncate' END),
		       p.pubinsert AND NOT p.pubupdate AND NOT p.puballtables
		         AND NOT EXISTS (SELECT FROM ` + dialect.schemas + ` s WHERE s.pnpubid = p.oid)
		         AND NOT EXISTS (SELECT FROM pg_publication_rel r
		                         WHERE r.prpubid = p.oid AND (` + dialect.hasFilter + ` OR ` + dialect.hasColumns + `))
		         AND ` + updatesAreSafeSQL(`ARRAY(SELECT prrelid::regclass FROM pg_publication_rel WHERE prpubid = p.oid)`) + `
		FROM pg_publication p
		WHERE p.pubname = $1`
	found, err := first[struct {
		Published  bool
		Operations string
		CanAdd     bool
	}](ctx, c, query, c.Publication)
	updates := Updates{Published: found.Published}
	if found.CanAdd && c.wantsUpdates() {
		updates.AddSQL = fmt.Sprintf("ALTER PUBLICATION %s SET (publish = %s)", pgsql.Quote(c.Publication), pgsql.Literal(found.Operations))
	}
	return updates, client.Wrap(err, "read publication %q", c.Publication)
}

// Keyless is a relation that may not be in a publication with updates; see keylessSQL.
type Keyless struct {
	TableSchema, TableName string // the table that was asked about
	Schema, Name           string // that table, or a partition of it
	Partitioned            bool
	HasGenerated           bool // it has a generated column
}

// Relation returns its name.
func (k Keyless) Relation() pgsql.Table { return pgsql.Table{Schema: k.Schema, Name: k.Name} }

// Fix returns the steps that give it a replica identity.
func (k Keyless) Fix() fault.Advice {
	addKey := fault.Do("Give %s a primary key that is neither deferrable nor generated, and the default replica identity.", k.Relation())
	if k.Partitioned || k.HasGenerated {
		return addKey
	}
	return fault.Join(addKey, fault.SQL("Or, as its owner, let the whole row identify it:",
		fmt.Sprintf("ALTER TABLE %s REPLICA IDENTITY FULL", k.Relation())))
}

// FindKeyless returns those of tables and their partitions that are keyless. A table precedes its partitions.
func (c *Conn) FindKeyless(ctx context.Context, tables []pgsql.Table) ([]Keyless, error) {
	query := `
		SELECT tn.nspname::text, tc.relname::text, n.nspname::text, k.relname::text, k.relkind = 'p', k.columns <> '{}'
		FROM (SELECT t, c.oid, c.relname, c.relnamespace, c.relkind, g.columns ` + keylessSQL(namedClasses) + `) k
		JOIN pg_namespace n ON n.oid = k.relnamespace
		JOIN pg_class tc ON tc.oid = k.t
		JOIN pg_namespace tn ON tn.oid = tc.relnamespace
		ORDER BY 1, 2, k.oid <> k.t, 3, 4`
	schemas, names := unzip(tables)
	found, err := Collect[Keyless](ctx, c, query, schemas, names)
	return found, client.Wrap(err, "read the keys of the outbox tables")
}

// RejectKeyless returns a fault if adding tables to p could make the application's statements fail.
func (p *Publication) RejectKeyless(tables []pgsql.Table) error {
	i := slices.IndexFunc(p.keyless, func(k Keyless) bool {
		return slices.Contains(tables, pgsql.Table{Schema: k.TableSchema, Name: k.TableName})
	})
	if i < 0 {
		return nil
	}
	k := p.keyless[i]
	return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil,
		fmt.Sprintf("table %s has no usable primary key, so it cannot be added to publication %q", k.Relation(), p.Name),
		fault.Detail("The publication has updates or deletions, which Postgres refuses to make in a table without a replica identity."),
		k.Fix(),
		fault.Do("Or publish the table with a connector of its own, whose publication then has only inserts."))
}
