package postgres

import (
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/validate"
)

// examiner finds what keeps one tenant from being published. Each obstacle is a fault. Unlike an Inspector, it may be
// used by any goroutine.
type examiner struct {
	connector  string
	configured []pgsql.Table
	roster     *follow.Roster // validates a table's columns
}

// examiner returns the Examiner of the source's tenants.
func (in *inspector) examiner() examiner {
	return examiner{connector: in.cfg.Name, configured: in.tables.Configured(), roster: in.roster}
}

// requireColumns checks that t's columns suit the configuration.
func (e examiner) requireColumns(ctx context.Context, db *catalog.Conn, t pgsql.Table) error {
	table, unpublished, err := db.Describe(ctx, t) // unpublished are columns that the log omits
	if err != nil {
		return err
	}
	err = e.roster.Validate(table)
	if fault.As(err) != nil {
		return mentionUnpublished(err, unpublished)
	}
	return err
}

// requireUsable checks that t can be an outbox table, and that the role may read it.
func (e examiner) requireUsable(ctx context.Context, db *catalog.Conn, t pgsql.Table) error {
	one := []pgsql.Table{t}
	if _, _, err := db.ResolveTables(ctx, one, e.connector); err != nil {
		return err
	}
	if err := e.requireColumns(ctx, db, t); err != nil {
		return err
	}
	return db.RequireSelect(ctx, one)
}

// requirePublishable checks that the publication has t, or that this connector can add it. pub is nil if the
// publication does not exist yet.
func (p provisioner) requirePublishable(ctx context.Context, pub *catalog.Publication, t pgsql.Table) error {
	one := []pgsql.Table{t}
	if pub == nil || pub.Includes(t) {
		return nil
	}
	if err := rejectExcluded(pub, one); err != nil {
		return err
	}
	allowed, err := p.db.CanAlterPublication(ctx, one)
	if err != nil {
		return err
	}
	if allowed && p.autoSetup {
		return nil
	}
	return fault.Config(fault.CodeGrantMissing,
		"as the owner of the publication and the table: "+pub.RepairSQL(one), nil,
		"publication %q does not include %s, and outboxd may not add it", pub.Name, t)
}

// requireJoinable checks that a new tenant is usable, and that all its rows will be in the log. All tables share one
// position, which a tenant that fails these checks could invalidate.
func (e examiner) requireJoinable(ctx context.Context, db *catalog.Conn, t pgsql.Table) error {
	one := []pgsql.Table{t}
	if err := e.requireUsable(ctx, db, t); err != nil {
		return err
	}
	if err := db.RejectHypertables(ctx, one); err != nil {
		return err
	}
	if err := rejectUnpublishedChildren(ctx, db, one, e.configured); err != nil {
		return err
	}
	return validate.Logged(ctx, db, nil, one) // nil: regardless of the publication
}

// prepare makes a new tenant part of the publication.
func (w *tenantWatch) prepare(ctx context.Context, db *catalog.Conn, t pgsql.Table) error {
	if err := w.examiner.requireJoinable(ctx, db, t); err != nil {
		return err
	}
	one := []pgsql.Table{t}
	return provisioner{db: db, tables: one, autoSetup: w.autoSetup, log: w.log}.addToPublication(ctx, one)
}

// requireTenantOrder checks that a snapshot can publish the rows of a new tenant in order. It may be called from any
// goroutine.
func (s *snapshotter) requireTenantOrder(ctx context.Context, db *catalog.Conn, t pgsql.Table) error {
	trial := snapshotter{cfg: s.configured, log: zap.NewNop()}
	trial.cfg.Where = "" // the snapshot of a new tenant has all its rows
	orders, err := trial.chooseOrders(ctx, db, []pgsql.Table{t})
	if err == nil && anyPartial(orders) { // without a key, a resumed snapshot could see the rows in another order
		return fault.Config(fault.CodeSnapshotOrder, "add a primary key to the table", nil,
			"%s has rows that are not in the log, and no primary key to read them by", t)
	}
	return follow.WithTenantOrderFix(err)
}

// validateTenantColumns passes the tenants' definitions to Config.Validate, so that the caller learns which column has
// which role. A tenant with unsuitable columns does not prevent a start, so faults are ignored here.
func (in *inspector) validateTenantColumns(ctx context.Context, db *catalog.Conn) error {
	if in.cfg.Validate == nil {
		return nil
	}
	follow.WarnOfUnmatched(db.Tenants, in.tables.All(), in.log)
	for _, t := range onlyTenants(db, in.tables.All()) {
		err := in.examiner().requireColumns(ctx, db, t)
		if err != nil && fault.As(err) == nil {
			return err
		}
	}
	return nil
}

// requireUsableTenants fails unless every tenant is usable. A new position must be able to cover them all.
func (in *inspector) requireUsableTenants(ctx context.Context, db *catalog.Conn) error {
	examine := func(t pgsql.Table) error { return in.examiner().requireUsable(ctx, db, t) }
	return follow.RequireAll(onlyTenants(db, in.tables.All()), examine)
}

// setAsideUnusableTenants fails if a tenant that cannot be published has rows. If such a tenant is empty, it is only
// removed from the source's tables. The new position then omits it, and it waits to be added like a tenant that was just created.
func (in *inspector) setAsideUnusableTenants(ctx context.Context, db *catalog.Conn) error {
	examine := func(t pgsql.Table) error { return in.examiner().requireUsable(ctx, db, t) }
	knownEmpty := func(t pgsql.Table) bool {
		empty, err := isEmpty(ctx, db, t)
		return err == nil && empty
	}
	unusable, err := follow.RequireUsableOrEmpty(onlyTenants(db, in.tables.All()), examine, knownEmpty)
	in.tables.Remove(unusable)
	return err
}

// checkTenants returns the results of `outboxd check` for the tenants. If no pattern is configured, it warns instead of
// unconfigured tables that have the name and the columns of an outbox table.
func (c *checker) checkTenants(ctx context.Context, db *catalog.Conn) []preflight.Result {
	if db.Tenants == nil {
		return follow.CheckNamesakes(db.Namesakes(ctx, c.tables.All()))
	}
	pub, err := db.ReadPublication(ctx, c.tables.All())
	if err != nil {
		return []preflight.Result{preflight.Failed(follow.CheckID, err)}
	}
	results := follow.CheckTenants(db.Tenants, onlyTenants(db, c.tables.All()), func(t pgsql.Table) error {
		if err := c.inspector.examiner().requireUsable(ctx, db, t); err != nil {
			return err
		}
		return c.provision.On(db).requirePublishable(ctx, pub, t)
	})
	return append(results, c.checkPublicationScope(ctx, db, pub)...)
}

// checkPublicationScope warns of two problems. A publication that lists its tables misses the first rows of a new
// tenant. A publication FOR ALL TABLES does not, but may keep TimescaleDB from creating a hypertable. pub is nil if the
// publication does not exist yet; the warning is then about the one that will be created.
func (c *checker) checkPublicationScope(
	ctx context.Context,
	db *catalog.Conn,
	pub *catalog.Publication,
) []preflight.Result {
	timescale, err := db.HasTimescaleDB(ctx)
	if err != nil {
		return []preflight.Result{preflight.Failed(follow.CheckID, err)}
	}
	const (
		risk      = "a new tenant's rows are not in the log until its table is added, and those that the application deletes before then are lost"
		addAtOnce = "if the application deletes rows, add each new table to the publication in the transaction that creates it; see docs/connect/tenants.md"
	)
	var found, fix string
	switch {
	case pub == nil && timescale:
		found = "the database has TimescaleDB, so the publication will list its tables; " + risk
		fix = addAtOnce
	case pub == nil && db.PgConn().ParameterStatus("is_superuser") != "on":
		found = "unless the publication has all tables, " + risk
		fix = "before the first start, as a superuser: " + db.CreatePublicationSQL(nil)
	case pub == nil:
		return nil
	case !pub.AllTables:
		found = fmt.Sprintf("publication %q does not have all tables, so %s", pub.Name, risk)
		fix = addAtOnce
	case timescale:
		found = fmt.Sprintf("publication %q has all tables, so TimescaleDB may refuse to create a hypertable", pub.Name)
		fix = fmt.Sprintf("If the application deletes its rows, pause its writes until the last step has finished. "+
			"Let outboxd catch up, and stop it. "+
			"As a superuser, run `DROP PUBLICATION %s; %s`. Then run `outboxd recover`.",
			pgsql.Quote(pub.Name), db.CreateListPublicationSQL(c.tables.All()))
	default:
		return nil
	}
	return []preflight.Result{warning(follow.CheckID, found, fix)}
}
