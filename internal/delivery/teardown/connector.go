package teardown

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/app/carryover"
	"github.com/outboxd/outboxd/internal/app/components"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres"
)

// connector is everything outside the process that a teardown uses.
type connector struct {
	source   evidence.Log
	postgres *postgres.Teardown // nil for MySQL, where a connector has no objects on the server
	leaser   source.Source      // grants the lease
	store    components.Store
	// bypassed is evidence.Tables.Bypassed.
	bypassed func(context.Context, checkpoint.Checkpoint) ([]string, error)
	// These are the functions of package carryover.
	checkStoredOwner, checkMoved, checkCluster func(context.Context, *config.Config) error
}

// connect returns the configured connector. It opens no connection. The caller closes the store.
func connect(c *config.Config, log *zap.Logger) (connector, error) {
	db, err := components.NewSource(c, c.Source.Login, nil, log)
	if err != nil {
		return connector{}, err
	}
	tables, err := components.NewEngineTables(c, log)
	if err != nil {
		return connector{}, err
	}
	conn := connector{
		source: db, leaser: db, bypassed: tables.Bypassed,
		checkStoredOwner: carryover.CheckStoredOwner, checkMoved: carryover.CheckMoved, checkCluster: carryover.CheckCluster,
	}
	if pg, ok := db.(*postgres.Source); ok {
		owner, err := components.NewSource(c, components.MaintenanceLogin(c), nil, log)
		if err != nil {
			return connector{}, err
		}
		conn.postgres = &postgres.Teardown{Source: pg, Owner: owner.(*postgres.Source)}
		conn.leaser = teardownLeaser{db, conn.postgres}
	}
	conn.store = components.NewStore(c, log)
	return conn, nil
}

// teardownLeaser is a Postgres source whose lease does not require the tables to exist.
type teardownLeaser struct {
	source.Source
	teardown *postgres.Teardown
}

func (l teardownLeaser) Acquire(ctx context.Context, waiting func(holder string)) (source.Lease, error) {
	return l.teardown.Acquire(ctx, waiting)
}
