package catalog

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// SuggestTable adds the other tables that look like an outbox to an error of ResolveTables about a missing table.
func (c *Conn) SuggestTable(ctx context.Context, err error, configured []pgsql.Table) error {
	if !fault.Is(err, fault.CodeTableMissing) {
		return err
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
