package mysql

import (
	"context"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
)

var _ tenant.Omitter = tenantSource{}

// FindWaiting implements tenant.Omitter.
func (t tenantSource) FindWaiting(ctx context.Context, at source.Position) (all []tenant.Waiting, _ error) {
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
	hidden := except(position.DecodeNames(p.Waiting, t.Outbox.Selector()), listed)

	isNew := t.Unlisted(at)
	examiner := t.Require.Examiner()
	for _, table := range append(listed, hidden...) {
		name := publicName(t.Client.Server.BinlogName(table))
		if !isNew(name) {
			continue
		}
		err := examiner.RequireUsable(ctx, q, table)
		if f := fault.As(err); f != nil {
			all = append(all, tenant.Waiting{Problem: tenant.Problem{Table: name, Found: f.Found, Fix: f.Fix}})
		} else if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// Omit implements tenant.Omitter.
func (t tenantSource) Omit(tables []string) { t.Outbox.Omit(tables) }

// WithOmittedWaiting returns at with the omitted tenants among its waiting ones, so that the connector goes on
// reporting them, and adds them once it can.
func (s *outboxTables) WithOmittedWaiting(at source.Position) source.Position {
	p, err := position.Parse(at)
	if err != nil || len(s.omitted) == 0 {
		return at
	}
	others := except(position.DecodeNames(p.Waiting, s.Selector()), s.omitted)
	p.Waiting = position.EncodeNames(append(others, s.omitted...))
	return p.Encode()
}
