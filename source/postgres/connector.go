package postgres

import (
	"context"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/contract/tenant"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
)

// connector is the state that the parts of a Source share. There is one per Source, and the parts point to it, so each
// sees what another changes.
type connector struct {
	cfg Config
	log *zap.Logger

	// dialer changes after New: acquiring the lease pins its address, Capabilities().UseAccount sets its account, and
	// NewTemporary makes its slot temporary. A goroutine therefore takes a copy.
	dialer dialer

	configured []pgsql.Table // cfg.Tables without the patterns
	// tables has the configured tables with their schemas, followed by the tenants, which are the tables that match a
	// pattern. It is nil until loadAndCheckTables or loadPosition has resolved them.
	tables []pgsql.Table
	// omitted are the tenants that a recovery leaves waiting; see tenant.Omitter.
	omitted []pgsql.Table

	labelKeys []int64 // the advisory locks that accompany the lease; see leaseLabels
}

func newConnector(cfg Config, log *zap.Logger) (*connector, error) {
	if len(cfg.Tables) == 0 && cfg.MessagePrefix == "" {
		return nil, fault.Config(fault.CodeConfig, "set OUTBOXD_TABLES", nil, "no outbox table is configured")
	}
	d := dialer{
		client: cfg.client(log),
		objects: catalog.Objects{
			Slot:          cfg.Slot,
			Publication:   cfg.Publication,
			Failover:      cfg.Failover,
			MessagePrefix: cfg.MessagePrefix,
		},
		messages:     cfg.MessagePrefix != "",
		idleInterval: cfg.IdleInterval,
	}
	if err := d.client.Validate(); err != nil {
		return nil, err
	}

	c := &connector{cfg: cfg, log: log, dialer: d}
	for _, t := range cfg.Tables {
		c.configured = append(c.configured, pgsql.Table(t))
	}
	// Separate the plain names from the patterns.
	c.configured, c.dialer.objects.Tenants = tenant.Select(c.configured)
	return c, nil
}

// resolveTables asks the catalog for the configured tables and the tenants, in the form of c.tables. It does not set
// that field.
func (c *connector) resolveTables(ctx context.Context, db *catalog.Conn) ([]pgsql.Table, error) {
	tables, _, err := db.ResolveTables(ctx, c.configured, c.cfg.Name)
	if err != nil {
		return nil, err
	}
	tenants, err := db.ListTenants(ctx)
	return append(tables, pgsql.Except(tenants.Names(), c.omitted)...), err
}

func (c *connector) rowDescriber() rowDescriber {
	return rowDescriber{columns: c.cfg.Columns, log: c.log}
}

func (c *connector) provisioner(db *catalog.Conn) provisioner {
	return provisioner{db: db, tables: c.tables, autoSetup: c.cfg.AutoSetup, client: c.dialer.client, log: c.log}
}
