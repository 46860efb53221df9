package postgres

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
)

// This file is the part of `outboxd check` for a connector that has a valid position. Its next start can still fail,
// because that start may have more to do than to stream: it continues an unfinished snapshot, and starts new tables.
//
// A tenant is a table that matches a pattern in OUTBOXD_TABLES. A table can therefore be new in two ways, which a start
// treats differently. Say that the position was saved with the pattern shop_*.outbox:
//
//   - billing.outbox is "added" if the operator has since put it in OUTBOXD_TABLES.
//   - shop_7.outbox has "appeared" if the application has since created it.

// checkResume implements capability.Source.CheckResume. It reports what would stop a start from the position saved.
// Like a first start's, its results about snapshots have the ID firstStartCheck.
func (c *checker) checkResume(ctx context.Context, saved source.Position) []preflight.Result {
	db, err := c.dialer.connectForReading(ctx)
	if err != nil {
		return []preflight.Result{preflight.Failed(firstStartCheck, err)}
	}
	defer db.Close()

	known, latest, err := c.loadKnownAndLatest(ctx, db, saved)
	if err != nil {
		return []preflight.Result{preflight.Failed(firstStartCheck, err)}
	}

	covered := slices.Concat(known.Tables(c.tables.All()), latest.Tables(c.tables.All()))
	newTables := pgsql.Except(c.tables.All(), covered)
	savedPatterns := db.Tenants.Within(latest.Patterns)
	added := slices.DeleteFunc(slices.Clone(newTables), func(t pgsql.Table) bool { return savedPatterns.Has(t) })
	appeared := pgsql.Except(newTables, added)

	var results preflight.Results
	if latest.Snapshot != nil {
		results.Add(firstStartCheck, "the unfinished snapshot can continue", c.requireResumable(ctx, db, latest))
	}
	if len(added) > 0 {
		if found, err := c.provision.On(db).checkAddition(ctx, added); found != "" || err != nil {
			results.Add("pg.publication", found, err)
		}
		results.Add(firstStartCheck, snapshot.DescribeAdded(added), c.requireAddable(ctx, db, added))
	}
	if err := c.requireFailoverSlot(ctx, c.provision.On(db)); err != nil {
		results.Add("pg.slot", "", err)
	}
	if err := c.bypasses.queueForCheck(ctx, db, known, known.Tables(c.tables.All())); err != nil {
		results.Add("pg.partitions", "", err)
	}
	return slices.Concat(results, c.checkNewTenants(ctx, db, appeared), c.checkChildren(ctx, db, preflight.Fail))
}

// loadKnownAndLatest decodes saved. While tables are being added, saved holds two positions (see snapshot.Pair): known
// is that of the earlier tables, and latest is that of the tables being added. At other times the two are equal.
// Either way, an unfinished snapshot is in latest.
func (c *checker) loadKnownAndLatest(
	ctx context.Context,
	db *catalog.Conn,
	saved source.Position,
) (known, latest position.Position, err error) {
	known, err = c.positions.Load(ctx, db, saved)
	if err != nil {
		return known, latest, err
	}
	pair, adding := snapshot.ParsePair(saved)
	if !adding {
		return known, known, nil
	}
	latest, err = c.positions.Load(ctx, db, pair.New)
	return known, latest, err
}

// queueForCheck looks for bypasses, which are ways for rows to reach an outbox table without being in the log:
// another table was swapped in under its name, it was rewritten, or a partition with rows was attached to it. It finds
// those since pos was last checked against the catalog.
//
// A bypass is not returned as an error. Its report is queued, and the caller of checkResume gets it from Source.Starts.
func (w *tableWatch) queueForCheck(ctx context.Context, db *catalog.Conn, pos position.Position, tables []pgsql.Table) error {
	f := bypassFinder{db: db, tables: tables, configured: w.configured}
	swapped, err := f.bySwap(ctx, pos)
	if err != nil {
		return err
	}
	rewritten, err := f.byRewrite(ctx, pos)
	if err != nil {
		return err
	}
	attached, _, err := f.byAttach(ctx, pos) // what it has found is valid even after an error
	for _, b := range slices.Concat(swapped, rewritten, attached) {
		w.queue.Add(b.report)
	}
	return err
}

// requireResumable returns the fault that would keep the snapshot at pos from continuing.
func (c *checker) requireResumable(ctx context.Context, db *catalog.Conn, pos position.Position) error {
	// The cursor lists the tables that the snapshot has yet to finish. It continues without the dropped tenants.
	isDroppedTenant := func(t snapshot.Table) bool {
		return db.Tenants.Has(tableOf(t)) && !slices.Contains(c.tables.All(), tableOf(t))
	}
	cursor := pos.Snapshot.Without(isDroppedTenant)
	if cursor == nil { // only dropped tenants were left
		return nil
	}
	if err := c.snapshots.requireConfigured(cursor, c.tables.All()); err != nil {
		return err
	}
	var remaining []pgsql.Table
	for _, t := range cursor.Tables {
		remaining = append(remaining, tableOf(t))
	}
	return db.RequireSelect(ctx, remaining)
}

// requireAddable returns the fault that would keep tables that are new in the configuration from starting.
func (c *checker) requireAddable(ctx context.Context, db *catalog.Conn, added []pgsql.Table) error {
	if len(onlyTenants(db, added)) > 0 {
		if err := c.inspector.requireUsableTenants(ctx, db); err != nil {
			return err
		}
	}
	_, err := c.snapshots.planAddedTables(ctx, db, added, c.cfg.New)
	return err
}

// checkNewTenants returns a failure for each tenant that has appeared and cannot be published.
func (c *checker) checkNewTenants(ctx context.Context, db *catalog.Conn, tenants []pgsql.Table) []preflight.Result {
	if len(tenants) == 0 {
		return nil
	}
	pub, err := db.ReadPublication(ctx, c.tables.All())
	if err != nil {
		return []preflight.Result{preflight.Failed(follow.CheckID, err)}
	}
	e := c.inspector.examiner()
	return follow.CheckWaiting(tenants, func(t pgsql.Table) error {
		if err := e.requireJoinable(ctx, db, t); err != nil {
			return err
		}
		return c.provision.On(db).requirePublishable(ctx, pub, t)
	})
}
