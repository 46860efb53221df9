package teardown

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/wiring/carryover"
	"github.com/outboxd/outboxd/internal/wiring/components"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/postgres"
)

// connector is everything outside the process that a teardown uses.
type connector struct {
	source   evidence.Log
	tenants  tenant.Source      // nil without table patterns
	postgres *postgres.Teardown // nil for MySQL, where a connector has no objects on the server
	leaser   source.Source      // grants the lease
	store    capability.Store
	// bypassed returns the tables with rows that never passed through the log, as evidence.Tables.Bypassed does.
	bypassed func(context.Context, checkpoint.Checkpoint) ([]string, error)
	// These are the functions of package carryover. They fail if the checkpoint is another connector's, or if a changed
	// setting has left the connector's state in another store or cluster.
	checkStoredOwner, checkMoved, checkCluster func(context.Context, *config.Config) error
	noteDeletion                               func(context.Context, *config.Config, *zap.Logger) // carryover.NoteDeletion
}

// connect returns the configured connector. It opens no connection. The caller closes the store.
func connect(c *config.Config, log *zap.Logger) (connector, error) {
	tables, err := components.NewEngineTables(c, log)
	if err != nil {
		return connector{}, err
	}
	conn := connector{
		store:            components.NewStore(c, log),
		bypassed:         tables.Bypassed,
		checkStoredOwner: carryover.CheckStoredOwner,
		checkMoved:       carryover.CheckMoved,
		checkCluster:     carryover.CheckCluster,
		noteDeletion:     carryover.NoteDeletion,
	}
	if c.Source.MySQL() {
		err = conn.useMySQL(c, log)
	} else {
		err = conn.usePostgres(c, log)
	}
	return conn, err
}

func (conn *connector) useMySQL(c *config.Config, log *zap.Logger) error {
	db, err := components.NewSource(c, c.Source.Login, nil, log) // nil: the tables' columns are not validated
	if err != nil {
		return err
	}
	conn.source = db
	conn.tenants = db.Capabilities().Tenants
	conn.leaser = db
	return nil
}

func (conn *connector) usePostgres(c *config.Config, log *zap.Logger) error {
	db, err := components.NewPostgres(c, c.Source.Login, log)
	if err != nil {
		return err
	}
	owner, err := components.NewPostgres(c, components.MaintenanceLogin(c), log)
	if err != nil {
		return err
	}
	conn.source = db
	conn.tenants = db.Capabilities().Tenants
	conn.postgres = &postgres.Teardown{Source: db, Owner: owner}
	conn.leaser = teardownLeaser{Source: db, teardown: conn.postgres}
	return nil
}

// teardownLeaser is a Postgres source whose lease does not require the tables to exist.
type teardownLeaser struct {
	source.Source
	teardown *postgres.Teardown
}

func (l teardownLeaser) Acquire(ctx context.Context, waiting func(holder string)) (source.Lease, error) {
	return l.teardown.Acquire(ctx, waiting)
}
