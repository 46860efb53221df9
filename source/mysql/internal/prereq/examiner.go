package prereq

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// Examiner finds what keeps a tenant from being published. Each obstacle is a fault.
type Examiner struct {
	client    *client.Client
	connector string
	roster    *follow.Roster    // remembers each tenant's obstacle
	order     mysnapshot.Config // without its filter, because all rows of a new tenant are published
}

// Examiner returns an examiner with a client of its own, so that another goroutine can use it.
func (in *Inspector) Examiner() Examiner {
	order := in.Snapshot
	order.Where = ""
	return Examiner{client: in.Client.Clone(), connector: in.Connector, roster: in.Tables.Roster, order: order}
}

// RequireUsable checks that a stream can publish t's future rows.
func (e Examiner) RequireUsable(ctx context.Context, q *client.Session, t sqltext.TableName) error {
	err := requireTable(ctx, q, t, e.connector, e.roster.Validate)
	if fault.Is(err, fault.CodeGrantMissing) {
		return q.Server().SelectDeniedError(t, err, "")
	}
	if err != nil {
		return err
	}
	return q.RequireLogged(ctx, t)
}

// RequireJoinable is RequireUsable for a tenant that has yet to start.
func (e Examiner) RequireJoinable(ctx context.Context, q *client.Session, t sqltext.TableName) error {
	if err := e.RequireUsable(ctx, q, t); err != nil {
		return err
	}
	return e.requireTransactions(ctx, q, t)
}

// RequireSnapshot checks that a snapshot can publish t's rows in order.
func (e Examiner) RequireSnapshot(ctx context.Context, q *client.Session, t sqltext.TableName) error {
	if err := e.RequireJoinable(ctx, q, t); err != nil {
		return err
	}
	return follow.WithTenantOrderFix(mysnapshot.RequireOrder(ctx, q, e.order, t))
}

// ExamineWaiting returns the waiting tenants that can have their snapshot now. It records the obstacles of the others
// in the roster. started is the number of tenants that are already published, which count towards the limit on tenants.
func (e Examiner) ExamineWaiting(
	ctx context.Context,
	waiting []sqltext.TableName,
	started int,
) (ready []sqltext.TableName, _ error) {
	// Forget the obstacles of the tenants that no longer wait.
	e.roster.Retain(func(t source.TableName) bool { return slices.Contains(waiting, t) })
	if len(waiting) == 0 {
		return nil, nil
	}
	q, err := e.client.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer q.Disconnect()
	for _, t := range waiting {
		ok, err := e.roster.Examine(t, func() error {
			if err := follow.RequireWithinLimit(started + len(ready) + 1); err != nil {
				return err
			}
			return e.RequireSnapshot(ctx, q, t)
		})
		if err != nil {
			return nil, err
		}
		if ok {
			ready = append(ready, t)
		}
	}
	return ready, nil
}
