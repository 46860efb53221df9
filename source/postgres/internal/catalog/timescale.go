package catalog

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// HasTimescaleDB reports whether that extension is installed in the database.
func (c *Conn) HasTimescaleDB(ctx context.Context) (installed bool, _ error) {
	err := c.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = '_timescaledb_catalog' AND c.relname = 'hypertable')`).Scan(&installed)
	return installed, client.Wrap(err, "look for TimescaleDB")
}

// RejectHypertables returns a fault if one of the tables is a TimescaleDB hypertable. Every row of a hypertable is
// stored in a chunk, which is a child table that no publication of the hypertable includes.
func (c *Conn) RejectHypertables(ctx context.Context, tables []pgsql.Table) error {
	installed, err := c.HasTimescaleDB(ctx)
	if err != nil || !installed {
		return err
	}

	const query = `SELECT schema_name::text, table_name::text
		FROM _timescaledb_catalog.hypertable
		WHERE (schema_name, table_name) IN (SELECT * FROM unnest($1::text[], $2::text[]))
		ORDER BY 1, 2 LIMIT 1`
	schemas, names := unzip(tables)
	t, err := first[pgsql.Table](ctx, c, query, schemas, names)
	switch {
	case client.PermissionDenied(err): // UnpublishedChildren then finds the chunks
		return nil
	case err != nil, t.Name == "":
		return client.Wrap(err, "look for hypertables")
	}

	var columns string
	if err := c.QueryRow(ctx, "SELECT "+storedColumns, t.String()).Scan(&columns); err != nil {
		return client.Wrap(err, "look for hypertables")
	}
	return c.hypertableError(t, columns)
}

// hypertableError returns the fault for hypertable t, with the SQL that copies its columns to an ordinary table.
func (c *Conn) hypertableError(t pgsql.Table, columns string) error {
	// The names are shortened to leave room for the suffix, because an identifier has at most 63 bytes.
	oldName := fmt.Sprintf("%.50s_hypertable", t.Name)
	plain := pgsql.Table{Schema: t.Schema, Name: fmt.Sprintf("%.50s_plain", t.Name)}

	// The copy is filled under another name, so that a publication of all tables does not send its rows as events.
	replace := fault.SQL("Replace it with an ordinary table:", "BEGIN",
		fmt.Sprintf("LOCK TABLE %s", t),
		fmt.Sprintf("CREATE TABLE %s (LIKE %s INCLUDING ALL)", plain, t),
		fmt.Sprintf("INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE SELECT %[2]s FROM %s", plain, columns, t),
		fmt.Sprintf("ALTER TABLE %s RENAME TO %s", t, pgsql.Quote(oldName)),
		fmt.Sprintf("ALTER TABLE %s RENAME TO %s", plain, pgsql.Quote(t.Name)),
		fmt.Sprintf("GRANT SELECT ON %s TO %s", t, pgsql.Quote(c.Role())),
		"COMMIT")
	return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil,
		fmt.Sprintf("table %s is a TimescaleDB hypertable, whose rows are logged under the names of its chunks and cannot be published", t),
		fault.Risk("Do not delete its rows."),
		replace,
		fault.Do("Give it the old table's owner and privileges, and continue its id sequence if that is an identity."),
		fault.Run("If this connector has run before, then run this command, which publishes the rows that Kafka lacks:", "outboxd recover"))
}
