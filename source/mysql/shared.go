package mysql

import (
	"cmp"
	"context"
	"slices"

	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// tablesConfig is what OUTBOXD_TABLES and OUTBOXD_MYSQL_POSITION say.
type tablesConfig struct {
	Tables       []sqltext.TableName // names and patterns; an empty schema means the URL's database
	RequireGTIDs bool                // see position.Locator
	ForceFile    bool
}

// outboxTables owns the list of outbox tables. All parts of a source point to the same one, so each sees the tenants
// that another has found. It is not synchronized: a goroutine takes a copy with Only, or keeps just what it needs.
type outboxTables struct {
	position.TableSet // Names is Named, followed by the tenants that Refresh last found

	Configured []sqltext.TableName // names and patterns, each with its database
	Named      []sqltext.TableName // Configured without the patterns
	Roster     *follow.Roster      // what is known about each tenant

	client       *client.Client
	requireGTIDs bool
	forceFile    bool
	omitted      []sqltext.TableName // the tenants that a recovery leaves waiting; see tenant.Omitter
}

// newTables returns the configured tables. They include no tenants until Refresh is called.
func newTables(cfg tablesConfig, c *client.Client, roster *follow.Roster) *outboxTables {
	configured := make([]sqltext.TableName, len(cfg.Tables))
	for i, t := range cfg.Tables {
		configured[i] = sqltext.TableName{Schema: cmp.Or(t.Schema, c.Database()), Name: t.Name}
	}
	named, patterns := tenant.Select(configured)
	return &outboxTables{
		TableSet:     position.TableSet{Names: named, Tenants: patterns, Server: &c.Server},
		Configured:   configured,
		Named:        named,
		Roster:       roster,
		client:       c,
		requireGTIDs: cfg.RequireGTIDs,
		forceFile:    cfg.ForceFile,
	}
}

// Only returns a fixed list of some tables, for a goroutine that has the client c. It must not be refreshed.
func (s *outboxTables) Only(names []sqltext.TableName, c *client.Client) *outboxTables {
	return &outboxTables{
		TableSet:     position.TableSet{Names: names, Tenants: s.Tenants, Server: &c.Server},
		client:       c,
		requireGTIDs: s.requireGTIDs,
		forceFile:    s.forceFile,
	}
}

// Current returns the named tables, followed by the tenants that the catalog shows to this user.
func (s *outboxTables) Current(ctx context.Context, q *client.Session) ([]sqltext.TableName, error) {
	tenants, err := q.ListTenants(ctx, s.Tenants)
	return slices.Concat(s.Named, except(tenants, s.omitted)), err
}

// Refresh lists the tenants again. Without patterns it does nothing.
func (s *outboxTables) Refresh(ctx context.Context) error {
	if s.Tenants == nil {
		return nil
	}
	q, err := s.client.Refresh(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	tables, err := s.Current(ctx, q)
	if err != nil {
		return err
	}
	s.Names = tables
	return nil
}

// CatalogTenants returns the tenants that Refresh has found.
func (s *outboxTables) CatalogTenants() []sqltext.TableName { return s.Names[len(s.Named):] }

// Listed returns the configured tables that a stream opened at a position reads from the binlog.
func (s *outboxTables) Listed(at position.Position) []sqltext.TableName {
	at, _ = s.Prune(at)          // without the tables that are no longer configured
	listed, _ := s.Partition(at) // without those that are new in the configuration
	return listed
}

// Locator returns a locator whose positions list the tables as they are known now.
func (s *outboxTables) Locator() position.Locator {
	return position.Locator{Tables: s.TableSet, RequireGTIDs: s.requireGTIDs, ForceFile: s.forceFile}
}

// CurrentPosition returns the position at the end of the binlog.
func (s *outboxTables) CurrentPosition(ctx context.Context) (position.Position, error) {
	q, err := s.client.Connect(ctx)
	if err != nil {
		return position.Position{}, err
	}
	defer q.Disconnect()
	return s.Locator().Current(ctx, q)
}

// Omit replaces the tenants that Current and Refresh leave out.
func (s *outboxTables) Omit(tables []string) {
	s.omitted = nil
	for _, name := range tables {
		s.omitted = append(s.omitted, tenant.Split(name))
	}
}

// publicName returns a table's name as other packages see it, in source.Table.String. t must be spelled as in the
// binlog.
func publicName(t sqltext.TableName) string {
	return (&source.Table{Schema: t.Schema, Name: t.Name}).String()
}

// cursorTableName returns the name of a table in a snapshot's cursor.
func cursorTableName(t snapshot.Table) sqltext.TableName {
	return sqltext.TableName{Schema: t.Schema, Name: t.Name}
}

func nameOf(t *source.Table) sqltext.TableName {
	return sqltext.TableName{Schema: t.Schema, Name: t.Name}
}

// except returns a copy of tables without those in excluded.
func except(tables, excluded []sqltext.TableName) []sqltext.TableName {
	return slices.DeleteFunc(slices.Clone(tables), func(t sqltext.TableName) bool {
		return slices.Contains(excluded, t)
	})
}
