package session

import (
	"cmp"
	"context"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/snapshot"
	"github.com/outboxd/outboxd/source/tenant"
)

// Config is what OUTBOXD_TABLES and OUTBOXD_MYSQL_POSITION say.
type Config struct {
	Tables       []sqltext.TableName // names and patterns; an empty schema means the URL's database
	RequireGTIDs bool                // OUTBOXD_MYSQL_POSITION=gtid
	ForceFile    bool                // OUTBOXD_MYSQL_POSITION=file
}

// Tables owns the list of outbox tables. All parts of a source point to the same one, so each sees the tenants
// that another has found. It is not synchronized: a goroutine takes a copy with Only, or keeps just what it needs.
type Tables struct {
	position.TableSet // Names is Named, followed by the tenants that Refresh last found

	Configured []sqltext.TableName // names and patterns, each with its database
	Named      []sqltext.TableName // Configured without the patterns
	Roster     *follow.Roster      // what is known about each tenant

	client       *client.Client
	requireGTIDs bool
	forceFile    bool
	omitted      []sqltext.TableName // the tenants that a recovery leaves waiting; see tenant.Source.Omit
}

// NewTables returns the configured tables. They include no tenants until Refresh is called.
func NewTables(cfg Config, c *client.Client, roster *follow.Roster) *Tables {
	configured := make([]sqltext.TableName, len(cfg.Tables))
	for i, t := range cfg.Tables {
		configured[i] = sqltext.TableName{Schema: cmp.Or(t.Schema, c.Database()), Name: t.Name}
	}
	named, patterns := tenant.Select(configured)
	return &Tables{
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
func (s *Tables) Only(names []sqltext.TableName, c *client.Client) *Tables {
	return &Tables{
		TableSet:     position.TableSet{Names: names, Tenants: s.Tenants, Server: &c.Server},
		client:       c,
		requireGTIDs: s.requireGTIDs,
		forceFile:    s.forceFile,
	}
}

// Connect opens a session with connect, and returns it with the named tables, followed by the tenants that the catalog
// shows to this user. The caller must disconnect the session.
func (s *Tables) Connect(ctx context.Context, connect func(context.Context) (*client.Session, error)) (*client.Session, []sqltext.TableName, error) {
	q, err := connect(ctx)
	if err != nil {
		return nil, nil, err
	}
	tenants, err := q.ListTenants(ctx, s.Tenants)
	if err != nil {
		q.Disconnect()
		return nil, nil, err
	}
	return q, slices.Concat(s.Named, Except(tenants, s.omitted)), nil
}

// Refresh lists the tenants again. Without patterns it does nothing.
func (s *Tables) Refresh(ctx context.Context) error {
	if s.Tenants == nil {
		return nil
	}
	q, tables, err := s.Connect(ctx, s.client.Refresh)
	if err != nil {
		return err
	}
	defer q.Disconnect()
	s.Names = tables
	return nil
}

// CatalogTenants returns the tenants that Refresh has found.
func (s *Tables) CatalogTenants() []sqltext.TableName { return s.Names[len(s.Named):] }

// Listed returns the configured tables that a stream opened at a position reads from the binlog.
func (s *Tables) Listed(at position.Position) []sqltext.TableName {
	at, _ = s.Prune(at)          // without the tables that are no longer configured
	listed, _ := s.Partition(at) // without those that are new in the configuration
	return listed
}

// Locator returns a locator whose positions list the tables as they are known now.
func (s *Tables) Locator() position.Locator {
	return position.Locator{Tables: s.TableSet, RequireGTIDs: s.requireGTIDs, ForceFile: s.forceFile}
}

// CurrentPosition returns the position at the end of the binlog.
func (s *Tables) CurrentPosition(ctx context.Context) (position.Position, error) {
	q, err := s.client.Connect(ctx)
	if err != nil {
		return position.Position{}, err
	}
	defer q.Disconnect()
	return s.Locator().Current(ctx, q)
}

// CanConvertToGTIDs reports whether at is a file and offset although a first start would now use GTIDs.
func (s *Tables) CanConvertToGTIDs(at position.Position) bool {
	wouldUseGTIDs := s.client.Server.GTIDMode && !s.forceFile
	return wouldUseGTIDs && !at.ByGTID
}

// IncludesTenant reports whether any of the tables matches a pattern.
func (s *Tables) IncludesTenant(tables []sqltext.TableName) bool {
	return slices.ContainsFunc(tables, func(t sqltext.TableName) bool { return s.Selector().Has(t) })
}

// RequireTenantAccess refreshes the tables. It returns a fault if pos has a tenant that the user may not read. The
// catalog hides such a table, so it would otherwise seem to have been dropped.
func (s *Tables) RequireTenantAccess(ctx context.Context, pos source.Position) error {
	if err := s.Refresh(ctx); err != nil {
		return err
	}
	at, _ := position.Parse(snapshot.KnownPosition(pos)) // an unreadable position has no tenants
	tenants := Except(position.DecodeNames(at.Tables+","+at.Waiting, s.Selector()), s.omitted)

	for _, t := range Except(tenants, s.Names) { // each was either dropped or hidden from this user
		_, err := s.client.Catalog().TableExists(ctx, t)
		if fault.Is(err, fault.CodeGrantMissing) {
			return preflight.About(t.String(), s.client.Server.SelectDeniedError(t, nil, ""))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// PruneDroppedTenants removes the tenants that no longer exist from an unfinished snapshot, and reports their rows
// as lost.
func (s *Tables) PruneDroppedTenants(ctx context.Context, at position.Position) (position.Position, error) {
	var lookupErr error
	isDropped := func(t snapshot.Table) bool {
		name := CursorName(t)
		if !s.Selector().Has(name) || slices.Contains(s.Names, name) {
			return false
		}
		// The catalog also hides a table that the user may not read, so ask for this one by name.
		exists, err := s.client.Catalog().TableExists(ctx, name)
		if err != nil {
			lookupErr = err
		} else if !exists {
			s.Roster.ReportLost(name)
		}
		return !exists
	}
	at.Snapshot = at.Snapshot.Without(isDropped)
	return at, lookupErr
}

// Omit replaces the tenants that Connect and Refresh leave out.
func (s *Tables) Omit(tables []string) {
	s.omitted = nil
	for _, name := range tables {
		s.omitted = append(s.omitted, tenant.Split(name))
	}
}

// WithOmittedWaiting returns at with the omitted tenants among its waiting ones, so that the connector goes on
// reporting them, and adds them once it can.
func (s *Tables) WithOmittedWaiting(at source.Position) source.Position {
	p, err := position.Parse(at)
	if err != nil || len(s.omitted) == 0 {
		return at
	}
	others := Except(position.DecodeNames(p.Waiting, s.Selector()), s.omitted)
	p.Waiting = position.EncodeNames(append(others, s.omitted...))
	return p.Encode()
}
