package mysql

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// A tenant is a table that matches a pattern in OUTBOXD_TABLES, such as shop_*.outbox. Tenants are created and dropped
// without a change of the configuration, so the stored position lists them, along with the patterns. This file compares
// those lists with the server's catalog before a stream opens. tenantWatch follows the tenants while the stream runs.
//
// A tenant is waiting if it needs a snapshot before it can be streamed.

// validateTenantColumns passes the tenants' definitions to Config.Validate, which also records how each is mapped.
func (c *checker) validateTenantColumns(ctx context.Context, q *client.Session) error {
	if err := c.Tables.Refresh(ctx); err != nil {
		return err
	}
	if c.Validate == nil {
		return nil
	}

	follow.WarnOfUnmatched(c.Tables.Selector(), c.Tables.Names, c.Log)
	for _, t := range c.Tables.CatalogTenants() {
		// A tenant that is gone, forbidden or unusable must not keep the others from starting.
		columns, err := q.Columns(ctx, t)
		if fault.As(err) != nil {
			continue
		}
		if err != nil {
			return err
		}
		_ = c.Tables.Roster.Validate(declaredTable(t, columns))
	}
	return nil
}

// IncludesTenant reports whether any of the tables matches a pattern.
func (s *outboxTables) IncludesTenant(tables []sqltext.TableName) bool {
	return slices.ContainsFunc(tables, func(t sqltext.TableName) bool { return s.Selector().Has(t) })
}

// UsableTenants fails unless every tenant in the catalog is usable. A new position must cover them all.
func (c *checker) UsableTenants(ctx context.Context) error {
	if c.Tables.Tenants == nil {
		return nil
	}
	if err := c.Tables.Refresh(ctx); err != nil {
		return err
	}
	q, err := c.Client.Connect(ctx)
	if err != nil {
		return err
	}
	defer q.Disconnect()

	examiner := c.Examiner()
	examine := func(t sqltext.TableName) error { return examiner.RequireUsable(ctx, q, t) }
	return follow.RequireAll(c.Tables.CatalogTenants(), examine)
}

// RequireTenantAccess refreshes the tables. It returns a fault if pos has a tenant that the user may not read. The
// catalog hides such a table, so it would otherwise seem to have been dropped.
func (s *outboxTables) RequireTenantAccess(ctx context.Context, pos source.Position) error {
	if err := s.Refresh(ctx); err != nil {
		return err
	}
	// While tables are being added, pos is a snapshot.Pair. Take the half that belongs to the earlier tables.
	pos = snapshot.KnownPosition(pos)
	at, _ := position.Parse(pos) // an unreadable position has no tenants
	tenants := except(position.DecodeNames(at.Tables+","+at.Waiting, s.Selector()), s.omitted)

	for _, t := range except(tenants, s.Names) { // each was either dropped or hidden from this user
		_, err := s.client.Catalog().TableExists(ctx, t)
		if fault.Is(err, fault.CodeGrantMissing) {
			fix := "GRANT SELECT ON " + t.String() + " TO " + s.client.Server.QuotedAccount()
			return fault.Config(fault.CodeGrantMissing, fix, nil, "the user has no SELECT privilege on %s", t)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkTenants returns the preflight results for the tenants. If there is no pattern, it reports on other tables that
// are named like a configured one, and so may be meant to be tenants.
func (c *preflightChecker) checkTenants(ctx context.Context, q *client.Session) []preflight.Result {
	if c.Tables.Tenants == nil {
		return follow.CheckNamesakes(q.Namesakes(ctx, c.Tables.Named))
	}
	if err := c.Tables.Refresh(ctx); err != nil {
		return []preflight.Result{preflight.Failed(follow.CheckID, err)}
	}
	examiner := c.Require.Examiner()
	examine := func(t sqltext.TableName) error { return examiner.RequireUsable(ctx, q, t) }
	return follow.CheckTenants(c.Tables.Selector(), c.Tables.CatalogTenants(), examine)
}

// openForTenants returns a stream that saves a new pattern or adds waiting tenants. If neither is due, it returns nil,
// and the caller goes on to open a stream itself.
//
// added are the tables that are new in the configuration, rather than in the database. The caller adds them, as
// OUTBOXD_START says, before any waiting tenant is added here.
func (s *streamer) openForTenants(
	ctx context.Context,
	start position.Start,
	added []sqltext.TableName,
) (source.Stream, error) {
	at := start.At
	selector := s.tables.Selector()
	switch {
	case selector == nil: // there is no pattern
		return nil, nil
	case s.tables.IncludesTenant(added): // a new pattern already has tenants, which the caller adds
		return nil, s.require.UsableTenants(ctx)
	case at.Patterns != selector.Encode(): // the patterns have changed but add no tenant, so only save them
		at.Patterns = selector.Encode()
		return follow.MoveTo(at.Encode()), nil
	case len(added) > 0 || at.Snapshot != nil: // the added tables or the unfinished snapshot go first
		return nil, nil
	}

	// Add those of the waiting tenants that can start now.
	waiting := position.DecodeNames(at.Waiting, selector)
	started := position.DecodeNames(at.Tables, selector)
	ready, err := s.require.Examiner().ExamineWaiting(ctx, waiting, len(started))
	if err != nil {
		return nil, err
	}
	if len(ready) == 0 {
		return nil, nil
	}
	return s.adder().startTenants(ctx, start, ready)
}

// PruneDroppedTenants removes the tenants that no longer exist from an unfinished snapshot, and reports their rows
// as lost.
func (s *outboxTables) PruneDroppedTenants(ctx context.Context, at position.Position) (position.Position, error) {
	var lookupErr error
	isDropped := func(t snapshot.Table) bool {
		name := cursorTableName(t)
		isTenant := s.Selector().Has(name)
		if !isTenant || slices.Contains(s.Names, name) {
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

// tenantSource implements tenant.Source.
type tenantSource struct {
	*follow.Roster
	Client  *client.Client
	Outbox  *outboxTables
	Require *checker
}

// Tables returns the named tables and the tenants in the catalog. It fails if at has a tenant that the user cannot see.
func (t tenantSource) Tables(ctx context.Context, at source.Position) (names []string, _ error) {
	err := t.Outbox.RequireTenantAccess(ctx, at)
	for _, table := range t.Outbox.Names {
		names = append(names, publicName(t.Client.Server.BinlogName(table)))
	}
	return names, err
}

// Unlisted returns a test for the tenants that the position at does not list, although they match one of its patterns.
// Such a tenant was dropped or has yet to start.
func (t tenantSource) Unlisted(at source.Position) func(string) bool {
	p, _ := position.Parse(at) // a snapshot.Pair does not parse; p then has no patterns, so no name matches
	followed := t.Outbox.Selector().Within(p.Patterns)
	return follow.Unlisted(followed, position.DecodeNames(p.Tables, followed))
}
