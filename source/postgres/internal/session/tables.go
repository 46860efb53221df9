package session

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Tables owns the list of a source's outbox tables. The parts of the source share one, so each sees what another has
// resolved. A goroutine is given the result of All or Configured instead.
type Tables struct {
	connector  string
	configured []pgsql.Table
	resolved   []pgsql.Table
	omitted    []pgsql.Table // the tenants that a recovery leaves waiting; see tenant.Source.Omit
}

// NewTables returns the tables of a connector. configured are the entries of OUTBOXD_TABLES that are not patterns.
func NewTables(connector string, configured []pgsql.Table) *Tables {
	return &Tables{connector: connector, configured: configured}
}

// Configured returns the tables that OUTBOXD_TABLES names, as they are written there. They may lack their schemas.
func (t *Tables) Configured() []pgsql.Table { return t.configured }

// All returns the configured tables with their schemas, followed by the tenants. It is nil until Set or Refresh has
// been called.
func (t *Tables) All() []pgsql.Table { return t.resolved }

// Resolve asks the catalog for the tables, in the form of All and without the omitted tenants. It does not change All.
func (t *Tables) Resolve(ctx context.Context, db *catalog.Conn) ([]pgsql.Table, error) {
	tables, _, err := db.ResolveTables(ctx, t.configured, t.connector)
	if err != nil {
		return nil, err
	}
	tenants, err := db.ListTenants(ctx)
	return append(tables, pgsql.Except(tenants.Names(), t.omitted)...), err
}

// Refresh replaces All with the result of Resolve.
func (t *Tables) Refresh(ctx context.Context, db *catalog.Conn) (err error) {
	t.resolved, err = t.Resolve(ctx, db)
	return err
}

// Set replaces All.
func (t *Tables) Set(tables []pgsql.Table) { t.resolved = tables }

// Remove removes tables from All, until the next Set or Refresh.
func (t *Tables) Remove(tables []pgsql.Table) { t.resolved = pgsql.Except(t.resolved, tables) }

// Omit replaces the list of the tenants that Resolve leaves out.
func (t *Tables) Omit(tenants []pgsql.Table) { t.omitted = tenants }

// RemoveOmitted removes the omitted tenants from All.
func (t *Tables) RemoveOmitted() { t.Remove(t.omitted) }

// EventTableName names a table as source.Table.String does.
func EventTableName(t pgsql.Table) string {
	return (&source.Table{Schema: t.Schema, Name: t.Name}).String()
}

// TableOf returns the name of a table in a snapshot's cursor.
func TableOf(t snapshot.Table) pgsql.Table { return pgsql.Table{Schema: t.Schema, Name: t.Name} }

// ListedTables returns the tables that pos lists.
func ListedTables(pos position.Position) []pgsql.Table { return pos.Tables(nil) }

// OnlyTenants returns the tenants among tables.
func OnlyTenants(db *catalog.Conn, tables []pgsql.Table) []pgsql.Table {
	return slices.DeleteFunc(slices.Clone(tables), func(t pgsql.Table) bool { return !db.Tenants.Has(t) })
}

// WithoutTenants returns the tables that are not tenants.
func WithoutTenants(db *catalog.Conn, tables []pgsql.Table) []pgsql.Table {
	return slices.DeleteFunc(slices.Clone(tables), func(t pgsql.Table) bool { return db.Tenants.Has(t) })
}
