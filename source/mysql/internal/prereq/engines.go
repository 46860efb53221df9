package prereq

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// blackhole is the storage engine whose rows exist only in the binlog.
const blackhole = "BLACKHOLE"

// Engines describes the tenants whose storage engine has no transactions. The server logs the inserts into such a table
// even if the application rolls back.
type Engines struct {
	Unfit    []sqltext.TableName // those that must wait if they have yet to start
	Warnings []preflight.Result  // about each of them
}

// InspectEngines returns a fault if a table that is configured by name has no transactions. It is not part of
// RequireStartable, because the commands that publish nothing take the lease too. `outboxd dev` accepts any engine.
func (in *Inspector) InspectEngines(ctx context.Context) (Engines, error) {
	if in.Snapshot.BestEffort {
		return Engines{}, nil
	}
	q, err := in.Client.Connect(ctx)
	if err != nil {
		return Engines{}, err
	}
	defer q.Disconnect()
	return in.InspectEnginesOn(ctx, q)
}

// InspectEnginesOn is InspectEngines for a caller that has a session.
func (in *Inspector) InspectEnginesOn(ctx context.Context, q *client.Session) (e Engines, _ error) {
	engines, err := q.NonTransactionalEngines(ctx, in.Tables.Names...)
	if err != nil {
		return e, err
	}
	for _, t := range in.Tables.Named {
		if engine := engines[t]; engine != "" {
			return e, engineError(t, engine)
		}
	}
	for _, t := range in.Tables.CatalogTenants() {
		if engine := engines[t]; engine != "" {
			e.Warnings = append(e.Warnings, preflight.Of(preflight.StatusWarn, follow.CheckID, engineError(t, engine)))
		}
		if mustWait(engines[t]) {
			e.Unfit = append(e.Unfit, t)
		}
	}
	return e, nil
}

// mustWait reports whether a new tenant with that result of NonTransactionalEngines waits until it is converted. It is
// then published from its table, so waiting would lose every event of a table that keeps no rows.
func mustWait(engine string) bool { return engine != "" && engine != blackhole }

// requireTransactions returns the fault of a new tenant that must wait because of its engine.
func (e Examiner) requireTransactions(ctx context.Context, q *client.Session, t sqltext.TableName) error {
	if e.order.BestEffort {
		return nil
	}
	engines, err := q.NonTransactionalEngines(ctx, t)
	if err != nil || !mustWait(engines[t]) {
		return err
	}
	return engineError(t, engines[t])
}

// EngineTest returns a txn.Lookup.RequireTransactions that queries the catalog until ctx ends, or nil for `outboxd dev`.
func (in *Inspector) EngineTest(ctx context.Context, catalog client.Catalog) func(t sqltext.TableName, isTenant bool) error {
	if in.Snapshot.BestEffort {
		return nil
	}
	return func(t sqltext.TableName, isTenant bool) error {
		engine, err := catalog.NonTransactionalEngine(ctx, t, !isTenant)
		if fault.As(err) != nil {
			return nil //nolint:nilerr // a refused login says nothing about the table, and the next stream looks again
		}
		if err != nil || engine == "" || isTenant && !mustWait(engine) {
			return err
		}
		return engineError(t, engine)
	}
}

func engineError(t sqltext.TableName, engine string) error {
	var deleteRows fault.Advice
	if engine == blackhole {
		deleteRows = fault.Do("To keep the table empty, have the application delete each row in the transaction that inserts it.")
	}
	return fault.New(fault.CodeTableUnusable, fault.ExitConfig, nil, fmt.Sprintf("table %s uses the %s engine, which has no transactions", t, engine),
		fault.Detail("Its events would be published even if the application rolled back."),
		fault.Detail("Converting it loses no event, but does not take back those that were rolled back before."),
		fault.SQL("", fmt.Sprintf("ALTER TABLE %s ENGINE = InnoDB", t)),
		deleteRows)
}
