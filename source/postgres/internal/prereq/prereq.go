// Package prereq tests what streaming requires of the server, the role and the outbox tables. A start and `outboxd
// check` call the same functions, so that the two cannot disagree. Nothing here changes the server.
//
// An [Inspector] tests the source as a whole, and the further conditions of a first start. An [Examiner] tests one
// tenant. An unusable table that OUTBOXD_TABLES names prevents every start, whereas a tenant that has become unusable,
// or is created so, must not stop the other tables.
package prereq

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
)

// Values of server_version_num, which is the major version times 10000 plus the minor version.
const (
	minVersion           = 140000 // the oldest supported one; the lease needs its idle_session_timeout
	MinFailoverVersion   = 170000 // the first with failover slots
	minOnDemandVersion   = 190000 // the first in which a logical slot turns decoding on
	minVisibilityVersion = 140005 // before it, pg_xact_status reports a commit that is not visible yet
)

// Inspector tests the prerequisites of one source. It resolves the source's tables on the way, so it is not safe for
// concurrent use.
type Inspector struct {
	// Warnings remembers which of the warnings of its checks have been logged.
	Warnings Warnings

	cfg    *session.Config
	dialer *session.Dialer
	tables *session.Tables
	roster *follow.Roster
	log    *zap.Logger
}

// NewInspector returns the Inspector of a source.
func NewInspector(cfg *session.Config, d *session.Dialer, tables *session.Tables, roster *follow.Roster, log *zap.Logger) *Inspector {
	return &Inspector{cfg: cfg, dialer: d, tables: tables, roster: roster, log: log}
}

// CheckStreaming checks the prerequisites for streaming. It runs before the lease is requested.
func (in *Inspector) CheckStreaming(ctx context.Context, db *catalog.Conn) (warnings []preflight.Result, err error) {
	warnings, err = in.CheckServerAndLoadTables(ctx, db)
	if err != nil {
		return nil, err
	}
	if err := in.CheckReplication(ctx); err != nil {
		return nil, err
	}
	if err := in.RequireVisibility(ctx, db); err != nil {
		return nil, err
	}
	return warnings, nil
}

// CheckServerAndLoadTables checks the server's settings and the outbox tables, and sets the source's tables.
func (in *Inspector) CheckServerAndLoadTables(ctx context.Context, db *catalog.Conn) (warnings []preflight.Result, err error) {
	serverWarnings, err := in.CheckServer(ctx, db)
	if err != nil {
		return nil, err
	}
	warnings, err = in.LoadAndCheckTables(ctx, db)
	if err != nil {
		return nil, err
	}
	if err := in.validateTenantColumns(ctx, db); err != nil {
		return nil, err
	}
	return append(warnings, serverWarnings...), nil
}

// CheckServer checks the server's version and settings.
func (in *Inspector) CheckServer(ctx context.Context, db *catalog.Conn) (warnings []preflight.Result, err error) {
	settings, err := db.ReadSettings(ctx)
	switch {
	case err != nil:
		return nil, err
	case settings.Version < minVersion:
		return nil, client.TooOld(strconv.Itoa(settings.Version / 10000))
	case db.Failover && settings.Version < MinFailoverVersion:
		fix := "Leave OUTBOXD_POSTGRES_FAILOVER_SLOT unset."
		if p := db.Provider(); p.Managed() {
			fix += " " + p.SlotLoss
		}
		return nil, fault.Config(fault.CodeServerSetting, fix, nil,
			"the server is PostgreSQL %d, but failover slots require 17", settings.Version/10000)
	case settings.InRecovery:
		return nil, catalog.ErrStandby
	case !allowsDecoding(settings):
		return nil, fault.New(fault.CodeServerSetting, fault.ExitConfig, nil,
			fmt.Sprintf(`wal_level is %q, logical decoding needs "logical"`, settings.WALLevel),
			db.Provider().SetAndRestart("wal_level", "logical"))
	case in.StandbyNames().Tolerated && settings.CountsAsStandby(in.dialer.Client.Application):
		w, err := StandbyMatchWarning(ctx, db)
		return []preflight.Result{w}, err
	}
	return nil, nil
}

// allowsDecoding reports whether the server's wal_level allows a logical slot.
//
// From PostgreSQL 19 on, a server at the level replica logs what decoding needs for as long as it has a valid logical
// slot, even a temporary one. No slot can miss a row that way. A transaction that was writing when the first slot was
// created goes on without that logging, but every new slot starts only after such transactions have ended, and its
// snapshot has their rows.
func allowsDecoding(s catalog.Settings) bool {
	return s.WALLevel == "logical" || (s.WALLevel == "replica" && s.Version >= minOnDemandVersion)
}

// LoadAndCheckTables sets the source's tables to the named tables and the tenants. It passes the definition of each
// named table to Config.Validate; validateTenantColumns does the same for the tenants.
func (in *Inspector) LoadAndCheckTables(ctx context.Context, db *catalog.Conn) (warnings []preflight.Result, err error) {
	tables, partitioned, err := db.ResolveTables(ctx, in.tables.Configured(), in.cfg.Name)
	if err != nil {
		return nil, db.SuggestTable(ctx, err, in.tables.Configured(), in.cfg.TablesWith)
	}
	if err := db.RejectHypertables(ctx, tables); err != nil {
		return nil, err
	}
	tenants, err := db.ListTenants(ctx)
	if err != nil {
		return nil, err
	}
	in.tables.Set(slices.Concat(tables, tenants.Names()))
	db.Outboxes = in.tables.All()
	if partitioned && db.IsPostgres14() { // always warn, because the catalog does not show whether this has happened
		warnings = append(warnings, preflight.Warn("pg.partitions",
			"an outbox table is partitioned, and PostgreSQL 14 can silently skip the rows of a partition that is created, written to and attached in one transaction",
			fault.Do("Add partitions with CREATE TABLE … PARTITION OF, or upgrade to PostgreSQL 15 or newer.")))
	}
	if in.cfg.Validate == nil {
		return warnings, nil
	}
	for _, t := range tables {
		table, err := db.Describe(ctx, t)
		if err != nil {
			return nil, err
		}
		err = in.cfg.Validate(table)
		if err == nil {
			continue
		}
		if fault.As(err) == nil {
			err = fault.Config(fault.CodeTableUnusable, "See the OUTBOXD_COLUMN_… variables.", err,
				"the columns of %s do not match the configuration", table)
		}
		return nil, mentionUnsent(err, table.Unsent)
	}
	return warnings, nil
}

// mentionUnsent adds to a fault the columns that the table has but the stream omits.
func mentionUnsent(err error, columns []source.UnsentColumn) error {
	if len(columns) == 0 {
		return err
	}
	f := *fault.As(err)
	names := make([]string, len(columns))
	for i, c := range columns {
		names[i] = fmt.Sprintf("column %q (%s)", c.Name, c.Reason)
		sameFix := func(earlier source.UnsentColumn) bool { return earlier.Fix.String() == c.Fix.String() }
		if !slices.ContainsFunc(columns[:i], sameFix) {
			f.Add(c.Fix)
		}
	}
	f.Add(fault.Detail("The replication stream does not include %s.", strings.Join(names, ", ")))
	return &f
}

// validateTenantColumns passes the tenants' definitions to Config.Validate, so that the caller learns which column has
// which role. A tenant with unsuitable columns does not prevent a start, so faults are ignored here.
func (in *Inspector) validateTenantColumns(ctx context.Context, db *catalog.Conn) error {
	if in.cfg.Validate == nil {
		return nil
	}
	follow.WarnOfUnmatched(db.Tenants, in.tables.All(), in.log)
	for _, t := range session.OnlyTenants(db, in.tables.All()) {
		err := in.Examiner().requireColumns(ctx, db, t)
		if err != nil && fault.As(err) == nil {
			return err
		}
	}
	return nil
}

// RequireUsableTenants fails unless every tenant is usable. A new position must be able to cover them all.
func (in *Inspector) RequireUsableTenants(ctx context.Context, db *catalog.Conn) error {
	examine := func(t pgsql.Table) error { return in.Examiner().RequireUsable(ctx, db, t) }
	return follow.RequireAll(session.OnlyTenants(db, in.tables.All()), examine)
}

// SetAsideUnusableTenants fails if a tenant that cannot be published has rows. If such a tenant is empty, it is only
// removed from the source's tables. The new position then omits it, and it waits to be added like a tenant that was
// just created.
func (in *Inspector) SetAsideUnusableTenants(ctx context.Context, db *catalog.Conn) error {
	examine := func(t pgsql.Table) error { return in.Examiner().RequireUsable(ctx, db, t) }
	knownEmpty := func(t pgsql.Table) bool {
		empty, err := session.IsEmpty(ctx, db, t)
		return err == nil && empty
	}
	unusable, err := follow.RequireUsableOrEmpty(session.OnlyTenants(db, in.tables.All()), examine, knownEmpty)
	in.tables.Remove(unusable)
	return err
}

// CheckReplication tests the replication privilege by using it, because managed services grant it under other names.
func (in *Inspector) CheckReplication(ctx context.Context) error {
	repl, err := in.dialer.ConnectReplication(ctx)
	if err != nil {
		return err
	}
	repl.Close()
	return nil
}

// RequireStandbyPrivilege returns a fault if the settings require waiting for the standbys, but the role cannot see
// them.
func (in *Inspector) RequireStandbyPrivilege(ctx context.Context, db *catalog.Conn) error {
	if !in.cfg.WaitForStandby {
		return nil
	}
	return db.RequireStandbyProgress(ctx)
}

// RequireVisibility returns a fault if the settings require waiting for visibility, but the server does not allow it.
func (in *Inspector) RequireVisibility(ctx context.Context, db *catalog.Conn) error {
	if !in.cfg.WaitForVisibility {
		return nil
	}
	if err := RequireVisibilitySettings(ctx, db, in.dialer.Client.Application); err != nil {
		return err
	}
	// Run the gate's query without any transaction, to test the privileges. It calls pg_sleep only when it has to wait,
	// so that function needs a test of its own.
	_, err := db.AwaitVisible(ctx, nil)
	if err == nil {
		_, err = db.Exec(ctx, "SELECT pg_sleep(0)")
	}
	if client.PermissionDenied(err) {
		const functions = "pg_sleep, pg_xact_status, pg_current_snapshot, pg_snapshot_xmax, pg_snapshot_xip, pg_visible_in_snapshot"
		return fault.New(fault.CodeGrantMissing, fault.ExitConfig, err,
			fmt.Sprintf("OUTBOXD_WAIT_FOR_VISIBILITY is set, but role %q may not call the functions that it needs", db.Role()),
			fault.SQL("", "GRANT EXECUTE ON FUNCTION "+functions+" TO "+pgsql.Quote(db.Role())))
	}
	return err
}

// RequireVisibilitySettings returns a fault if the server is too old, or counts the stream as a synchronous standby.
// application is the stream's application_name.
func RequireVisibilitySettings(ctx context.Context, db *catalog.Conn, application string) error {
	settings, err := db.ReadSettings(ctx)
	switch {
	case err != nil:
		return err
	case settings.Version < minVisibilityVersion:
		return fault.Config(fault.CodeServerSetting, "Upgrade the server to PostgreSQL 14.5 or later.", nil,
			"OUTBOXD_WAIT_FOR_VISIBILITY is set, but PostgreSQL 14.%d reports commits before they are visible",
			settings.Version%10000)
	case !settings.CountsAsStandby(application):
		return nil
	}
	fix, err := standbyMatchFix(ctx, db)
	if err != nil {
		return err
	}
	return fault.New(fault.CodeServerSetting, fault.ExitConfig, standbyMatchCause(settings),
		"OUTBOXD_WAIT_FOR_VISIBILITY is set, but synchronous_standby_names matches outboxd, so a commit and outboxd could wait for each other forever",
		fix)
}

// DefaultPartitionWarning describes the risk of moving rows out of a default partition.
func DefaultPartitionWarning(p catalog.Partition) preflight.Result {
	return preflight.Warn("pg.partitions",
		fmt.Sprintf("default partition %s of %s has rows; they are published, but moving them to another partition, as pg_partman's partition_data_proc does, publishes them again after later events",
			p.Table(), p.Root()),
		fault.Do("Create partitions ahead of time, and purge or move these rows. The manual shows how (%s).", cmdline.Manual("connect/postgres.md#default-partitions")))
}
