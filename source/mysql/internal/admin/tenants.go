package admin

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/tenant"
)

// Tenants implements tenant.Source.
type Tenants struct {
	*follow.Roster
	Client    *client.Client
	Outbox    *session.Tables
	Inspector *prereq.Inspector
}

// Tables returns the named tables and the tenants in the catalog. It fails if at has a tenant that the user cannot see.
func (t Tenants) Tables(ctx context.Context, at source.Position) (names []string, _ error) {
	err := t.Outbox.RequireTenantAccess(ctx, at)
	for _, table := range t.Outbox.Names {
		names = append(names, session.PublicName(t.Client.Server.BinlogName(table)))
	}
	return names, err
}

// Unlisted returns a test for the tenants that the position at does not list, although they match one of its patterns.
// Such a tenant was dropped or has yet to start.
func (t Tenants) Unlisted(at source.Position) func(string) bool {
	p, _ := position.Parse(at) // a snapshot.Pair does not parse; p then has no patterns, so no name matches
	followed := t.Outbox.Selector().Within(p.Patterns)
	return follow.Unlisted(followed, position.DecodeNames(p.Tables, followed))
}

// FindWaiting implements tenant.Source.
func (t Tenants) FindWaiting(ctx context.Context, at source.Position) (all []tenant.Waiting, _ error) {
	q, err := t.Client.Refresh(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	listed, err := q.ListTenants(ctx, t.Outbox.Tenants)
	if err != nil {
		return nil, err
	}
	// The catalog hides a table for which the user has no privilege, but the position may know of it.
	p, _ := position.Parse(at) // an unreadable position has no tenants
	hidden := session.Except(position.DecodeNames(p.Waiting, t.Outbox.Selector()), listed)

	isNew := t.Unlisted(at)
	examiner := t.Inspector.Examiner()
	for _, table := range append(listed, hidden...) {
		name := session.PublicName(t.Client.Server.BinlogName(table))
		if !isNew(name) {
			continue
		}
		err := examiner.RequireJoinable(ctx, q, table)
		if f := fault.As(err); f != nil {
			all = append(all, tenant.Waiting{Problem: tenant.Problem{Table: name, Found: f.Summary(), Fix: f.Fix.Advice()}})
		} else if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// Omit implements tenant.Source.
func (t Tenants) Omit(tables []string) { t.Outbox.Omit(tables) }

// isEmpty reports whether t is known to have no rows.
func isEmpty(ctx context.Context, q *client.Session, t sqltext.TableName) bool {
	exists, err := q.QueryValue(ctx, "SELECT EXISTS (SELECT 1 FROM "+t.String()+")")
	return err == nil && exists == "0"
}
