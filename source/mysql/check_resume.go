package mysql

import (
	"context"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// A valid position does not ensure that the next start succeeds, because that start may have more to do than read the
// binlog. This file checks that work beforehand: continuing an unfinished snapshot, and adding the tables that the
// position does not list. There are two kinds of such tables:
//
//   - An added table is new in the configuration.
//   - An appeared table is new in the database. It is a tenant: a table that matches a pattern in OUTBOXD_TABLES.

// CheckResume reports what would go wrong if a stream were opened at saved.
func (c *preflightChecker) CheckResume(ctx context.Context, saved source.Position) []preflight.Result {
	q, err := c.Client.Connect(ctx)
	if err != nil {
		return []preflight.Result{preflight.Failed(firstStartCheck, err)}
	}
	defer q.Disconnect()
	known, latest, err := c.resumePositions(ctx, saved)
	if err != nil {
		return []preflight.Result{preflight.Failed(firstStartCheck, err)}
	}

	// A position lists the tables whose rows it accounts for. A tenant that has appeared under one of the position's
	// own patterns is in neither result of Partition, so it has to be taken from the catalog.
	listed := slices.Concat(c.Tables.Listed(known), c.Tables.Listed(latest))
	_, unlisted := c.Tables.Partition(latest)
	added := except(unlisted, listed)
	appeared := except(c.Tables.CatalogTenants(), slices.Concat(listed, added))

	var results preflight.Results
	if c.Tables.CanConvertToGTIDs(known) {
		results = append(results, fileCheckpointWarning())
	}
	if latest.Snapshot != nil {
		err := c.Snapshots.RequireConfigured(latest.Snapshot)
		results.Add(firstStartCheck, "the unfinished snapshot can continue", err)
	}
	if len(added) > 0 {
		results.Add(firstStartCheck, snapshot.DescribeAdded(added), c.requireAddable(ctx, q, added))
	}
	waiting := position.DecodeNames(known.Waiting, c.Tables.Selector())
	return append(results, c.checkNewTenants(ctx, q, appeared, waiting)...)
}

// resumePositions returns the positions in a checkpoint, each as by resumePosition. While tables are being added, there
// are two: known for the earlier tables, and latest for those being added. Otherwise the two results are the same.
func (c *preflightChecker) resumePositions(
	ctx context.Context,
	saved source.Position,
) (known, latest position.Position, err error) {
	pair, adding := snapshot.ParsePair(saved)
	if !adding {
		known, err = c.resumePosition(ctx, saved)
		return known, known, err
	}
	known, err = c.resumePosition(ctx, pair.Known)
	if err != nil {
		return known, latest, err
	}
	latest, err = c.resumePosition(ctx, pair.New)
	return known, latest, err
}

// resumePosition returns a saved position as Open would read it: with its tables' current names, and without those that
// are gone.
func (c *preflightChecker) resumePosition(ctx context.Context, saved source.Position) (position.Position, error) {
	start, err := c.Validator.Validate(ctx, saved)
	if err != nil {
		return position.Position{}, err
	}
	at, err := c.Validator.ApplyRenames(ctx, start)
	if err != nil {
		return at, err
	}
	at, _ = c.Tables.Prune(at) // removes the tables that are no longer configured
	return c.Tables.PruneDroppedTenants(ctx, at)
}

// requireAddable returns the fault that would keep tables that are new in the configuration from starting.
func (c *preflightChecker) requireAddable(ctx context.Context, q *client.Session, added []sqltext.TableName) error {
	if c.Tables.IncludesTenant(added) {
		if err := c.Require.UsableTenants(ctx); err != nil {
			return err
		}
	}
	mode, err := c.Snapshots.ForTables(added).ChooseStart(ctx, c.New)
	if err != nil {
		return err
	}
	if mode != source.StartSnapshot {
		return nil
	}
	return c.Snapshots.RequireBoundary(ctx, q)
}

// RequireBoundary fails unless a snapshot can be given a boundary: a binlog position such that the snapshot has exactly
// the rows that were committed before it.
func (s *snapshotter) RequireBoundary(ctx context.Context, q *client.Session) error {
	if q.Server().MariaDB { // only MySQL has an obstacle: binlog_order_commits=OFF without GTIDs
		return nil
	}
	at, err := s.tables.Locator().Template(q)
	if err != nil {
		return err
	}
	_, err = commitsInOrder(ctx, q, at)
	return err
}

// checkNewTenants returns a failure for each new tenant that cannot be published.
//
// waiting has the tenants that the position records as needing a snapshot, so a snapshot of each must be possible. The
// other tenants that have appeared need only be usable, and even an unusable one is harmless while it is empty.
func (c *preflightChecker) checkNewTenants(
	ctx context.Context,
	q *client.Session,
	appeared, waiting []sqltext.TableName,
) []preflight.Result {
	examiner := c.Require.Examiner()
	results := follow.CheckWaiting(waiting, func(t sqltext.TableName) error {
		err := examiner.RequireSnapshot(ctx, q, t)
		if fault.Is(err, fault.CodeTableMissing) { // it was dropped, so it no longer waits
			return nil
		}
		return err
	})
	others := follow.CheckWaiting(except(appeared, waiting), func(t sqltext.TableName) error {
		err := examiner.RequireUsable(ctx, q, t)
		if err == nil {
			return nil
		}
		if isEmpty(ctx, q, t) {
			return nil
		}
		return err
	})
	return append(results, others...)
}
