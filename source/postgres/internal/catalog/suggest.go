package catalog

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// SuggestTable adds to an error of ResolveTables about a missing table the tables that may have been meant. tablesWith is
// database.Config.TablesWith.
func (c *Conn) SuggestTable(ctx context.Context, err error, configured []pgsql.Table, tablesWith func(map[source.TableName]source.TableName) string) error {
	if !fault.Is(err, fault.CodeTableMissing) {
		return err
	}
	if meant := c.inOtherCase(ctx, configured); len(meant) > 0 && tablesWith != nil {
		i := slices.IndexFunc(configured, func(t pgsql.Table) bool { return meant[t].Name != "" })
		return database.SuggestCapitals(err, meant[configured[i]], tablesWith(meant))
	}

	const query = `
		SELECT n.nspname::text, c.relname::text, a.attname::text
		FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE lower(a.attname) ~ $1 AND c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND NOT c.relispartition
		ORDER BY 1, 2`
	columns, lookupErr := Collect[database.CatalogColumn](ctx, c, query, database.OutboxColumnPattern)
	if lookupErr != nil {
		return err
	}
	columns = slices.DeleteFunc(columns, func(column database.CatalogColumn) bool {
		t := pgsql.Table{Schema: column.Schema, Name: column.Table}
		return c.Tenants.Has(t) || slices.Contains(configured, t) || slices.Contains(configured, pgsql.Table{Name: t.Name})
	})

	defaultSchema := "public"
	if slices.ContainsFunc(configured, func(t pgsql.Table) bool { return t.Schema != "" }) {
		defaultSchema = "" // the URL may have named another, in which a bare name would be looked for
	}
	entries := len(configured)
	if c.Tenants != nil {
		entries++
	}
	return database.SuggestTable(err, columns, defaultSchema, entries)
}

// inOtherCase maps each configured table that does not exist to the only one whose name differs just in case, if there
// is one. That has a schema only if the configured one does. After an error it finds none.
func (c *Conn) inOtherCase(ctx context.Context, configured []pgsql.Table) map[source.TableName]source.TableName {
	type match struct{ WantedSchema, WantedName, Schema, Name string }
	const query = `
		SELECT wanted.schema, wanted.name,
		       min(CASE WHEN wanted.schema = '' THEN '' ELSE n.nspname::text END), min(c.relname::text)
		FROM unnest($1::text[], $2::text[]) wanted(schema, name)
		JOIN pg_class c ON lower(c.relname) = lower(wanted.name) AND c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
		JOIN pg_namespace n ON n.oid = c.relnamespace AND lower(wanted.schema) IN ('', lower(n.nspname))
		GROUP BY 1, 2
		HAVING count(DISTINCT (CASE WHEN wanted.schema <> '' THEN n.nspname END, c.relname)) = 1
		   AND NOT bool_or(c.relname = wanted.name AND wanted.schema IN ('', n.nspname))`
	schemas, names := unzip(configured)
	matches, _ := Collect[match](ctx, c, query, schemas, names)
	meant := map[source.TableName]source.TableName{}
	for _, m := range matches {
		meant[source.TableName{Schema: m.WantedSchema, Name: m.WantedName}] = source.TableName{Schema: m.Schema, Name: m.Name}
	}
	return meant
}
