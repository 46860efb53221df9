package postgres

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

// This file checks that the server and the outbox tables allow streaming. A tenant is an outbox table that matches a
// pattern in OUTBOXD_TABLES. Unlike a table that is named there, one with unsuitable columns does not prevent a start.

// Values of server_version_num, which is the major version times 10000 plus the minor version.
const (
	minVersion         = 140000 // the oldest supported one; the lease needs its idle_session_timeout
	minFailoverVersion = 170000 // the first with failover slots
)

// inspector tests the prerequisites of one source. It resolves the source's tables on the way, so it is not safe for
// concurrent use.
type inspector struct {
	cfg    *sessionConfig
	dialer *dialer
	tables *tableSet
	roster *follow.Roster
	log    *zap.Logger
}

// newInspector returns the Inspector of a source.
func newInspector(cfg *sessionConfig, d *dialer, tables *tableSet, roster *follow.Roster, log *zap.Logger) *inspector {
	return &inspector{cfg: cfg, dialer: d, tables: tables, roster: roster, log: log}
}

// checkServerAndLoadTables checks the server's settings and the outbox tables, and sets the source's tables.
func (in *inspector) checkServerAndLoadTables(
	ctx context.Context,
	db *catalog.Conn,
) (warnings []preflight.Result, err error) {
	serverWarnings, err := in.checkServer(ctx, db)
	if err != nil {
		return nil, err
	}
	warnings, err = in.loadAndCheckTables(ctx, db)
	if err != nil {
		return nil, err
	}
	if err := in.validateTenantColumns(ctx, db); err != nil {
		return nil, err
	}
	return append(warnings, serverWarnings...), nil
}

// checkServer checks the server's version and settings.
func (in *inspector) checkServer(ctx context.Context, db *catalog.Conn) (warnings []preflight.Result, err error) {
	settings, err := db.ReadSettings(ctx)
	switch {
	case err != nil:
		return nil, err
	case settings.Version < minVersion:
		return nil, client.TooOld(strconv.Itoa(settings.Version / 10000))
	case db.Failover && settings.Version < minFailoverVersion:
		fix := "leave OUTBOXD_POSTGRES_FAILOVER_SLOT unset"
		if p := db.Provider(); p.Managed() {
			fix += ". " + p.SlotLoss
		}
		return nil, fault.Config(fault.CodeServerSetting, fix, nil,
			"the server is PostgreSQL %d, but failover slots require 17", settings.Version/10000)
	case settings.InRecovery:
		return nil, catalog.ErrStandby
	case settings.WALLevel != "logical":
		return nil, fault.Config(fault.CodeServerSetting, db.Provider().SetAndRestart("wal_level", "logical"),
			nil, "wal_level is %q, logical decoding needs \"logical\"", settings.WALLevel)
	case settings.CountsAsStandby(in.dialer.client.Application): // synchronous_standby_names matches, so commits would wait for outboxd
		w, err := standbyMatchWarning(ctx, db)
		return []preflight.Result{w}, err
	}
	return nil, nil
}

// loadAndCheckTables sets the source's tables to the named tables and the tenants. It passes the definition of each named table to
// Config.Validate; validateTenantColumns does the same for the tenants.
func (in *inspector) loadAndCheckTables(ctx context.Context, db *catalog.Conn) (warnings []preflight.Result, err error) {
	tables, partitioned, err := db.ResolveTables(ctx, in.tables.Configured(), in.cfg.Name)
	if err != nil {
		return nil, err
	}
	if err := db.RejectHypertables(ctx, tables); err != nil {
		return nil, err
	}
	tenants, err := db.ListTenants(ctx)
	if err != nil {
		return nil, err
	}
	in.tables.Set(slices.Concat(tables, tenants.Names()))
	if partitioned && db.IsPostgres14() { // always warn, because the catalog does not show whether this has happened
		warnings = append(warnings, warning("pg.partitions",
			"an outbox table is partitioned, and PostgreSQL 14 can silently skip the rows of a partition that is created, written to and attached in one transaction",
			"add partitions with CREATE TABLE … PARTITION OF, or upgrade to PostgreSQL 15 or newer"))
	}
	if in.cfg.Validate == nil {
		return warnings, nil
	}
	for _, t := range tables {
		table, unpublished, err := db.Describe(ctx, t) // unpublished are the columns that the stream omits
		if err != nil {
			return nil, err
		}
		err = in.cfg.Validate(table)
		if err == nil {
			continue
		}
		if fault.As(err) == nil {
			err = fault.Config(fault.CodeTableUnusable, "see the OUTBOXD_COLUMN_… variables", err,
				"the columns of %s do not match the configuration", table)
		}
		return nil, mentionUnpublished(err, unpublished)
	}
	return warnings, nil
}

// mentionUnpublished adds to a fault the columns that the table has but the stream omits.
func mentionUnpublished(err error, columns []catalog.UnpublishedColumn) error {
	if len(columns) == 0 {
		return err
	}
	f := *fault.As(err)
	names := make([]string, len(columns))
	for i, c := range columns {
		names[i] = fmt.Sprintf("column %q (%s)", c.Name, c.Reason)
		f.Fix += fmt.Sprintf(" or, for %q: %s", c.Name, c.Fix)
	}
	f.Found += "; the replication stream does not include " + strings.Join(names, ", ")
	return &f
}

// checkReplication tests the replication privilege by using it, because managed services grant it
// under other names.
func (in *inspector) checkReplication(ctx context.Context) error {
	repl, err := in.dialer.connectReplication(ctx)
	if err != nil {
		return err
	}
	repl.Close()
	return nil
}
