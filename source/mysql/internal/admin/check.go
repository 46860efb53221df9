package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/internal/follow"
	"github.com/outboxd/outboxd/source/internal/maintain"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/position"
	"github.com/outboxd/outboxd/source/mysql/internal/prereq"
	"github.com/outboxd/outboxd/source/mysql/internal/resume"
	"github.com/outboxd/outboxd/source/mysql/internal/session"
	mysnapshot "github.com/outboxd/outboxd/source/mysql/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
	"github.com/outboxd/outboxd/source/mysql/internal/table"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Parts has the parts of a source that a Checker, a Locator and a Restarter work with.
type Parts struct {
	Client    *client.Client
	Tables    *session.Tables
	Inspector *prereq.Inspector
	Validator *resume.Validator
	Snapshots *mysnapshot.Snapshotter
}

// Checker implements `outboxd check` and `outboxd setup`. It changes nothing.
type Checker struct {
	Parts
	New source.Start // what happens to the existing rows of an added table
}

// Check tests the server and the tables. It stops at a requirement that fails if later checks depend on it.
func (c *Checker) Check(ctx context.Context) []preflight.Result {
	var all preflight.Results
	// add records one requirement. found is the text for a success. A failure without a fix gets one if it is known.
	add := func(id, found string, err error) (passed bool) {
		passed = all.Add(id, found, err)
		result := &all[len(all)-1]
		if fix := client.RetriedErrorFix(err); fix != "" && len(result.Fix) == 0 {
			result.Add(fault.Do("%s", fix))
		}
		return passed
	}

	defer c.Client.ReuseSessions()()
	q, err := c.Client.Connect(ctx)
	if !add("mysql.reachable", "connected and authenticated", err) {
		return all
	}
	defer q.Disconnect()
	all = append(all, prereq.CheckProxy(ctx, q)...)

	err = q.CheckServer(ctx)
	if !add("mysql.binlog", "the binlog is on and in row format", err) {
		return all
	}
	q.PrepareSessions(2) // CheckReplication uses one up, and so does the validation that usually follows a check
	err = c.Inspector.RequireNamedTables(ctx, q)
	if !add("mysql.tables", "the outbox tables exist and are usable", err) {
		if err := c.Client.CheckReplication(ctx, nil); fault.Is(err, fault.CodeGrantMissing) { // it needs no table
			add("mysql.replication", "", err)
		}
		return all
	}
	locksErr := prereq.RequireLocks(ctx, q) // while the other session logs in
	err = c.Client.CheckReplication(ctx, c.Tables.Named)
	if !add("mysql.replication", "the user has the replication privileges", err) {
		return all
	}
	if !add("mysql.lease", "the server grants the kind of lock that elects the active instance", locksErr) {
		return all
	}

	all = append(all, c.checkTenants(ctx, q)...)
	all = append(all, c.Inspector.CheckVisibility(ctx, q)...)
	return slices.Concat(
		all,
		c.checkEngines(ctx, q),
		checkSettings(q.Server(), c.Tables.Locator().ForceFile),
		c.checkReplica(ctx, q),
		[]preflight.Result{checkRetention(ctx, q)},
		checkSync(ctx, q),
		checkCluster(q.Server(), len(c.Client.Addrs())),
	)
}

// checkEngines reports the tables that have no transactions.
func (c *Checker) checkEngines(ctx context.Context, q *client.Session) []preflight.Result {
	engines, err := c.Inspector.InspectEnginesOn(ctx, q)
	if err != nil {
		return []preflight.Result{preflight.Failed("mysql.tables", err)}
	}
	return engines.Warnings
}

// checkTenants returns the preflight results for the tenants. If there is no pattern, it reports on other tables that
// are named like a configured one, and so may be meant to be tenants.
func (c *Checker) checkTenants(ctx context.Context, q *client.Session) []preflight.Result {
	if c.Tables.Tenants == nil {
		return follow.CheckNamesakes(q.Namesakes(ctx, c.Tables.Named))
	}
	if err := c.Tables.Refresh(ctx); err != nil {
		return []preflight.Result{preflight.Failed(follow.CheckID, err)}
	}
	examiner := c.Inspector.Examiner()
	examine := func(t sqltext.TableName) error { return examiner.RequireUsable(ctx, q, t) }
	return follow.CheckTenants(c.Tables.Selector(), c.Tables.CatalogTenants(), examine)
}

// Setup only checks the server, so it always returns false: nothing was created.
func (c *Checker) Setup(ctx context.Context) (bool, error) {
	q, err := c.Client.Connect(ctx)
	if err != nil {
		return false, err
	}
	defer q.Disconnect()
	if err := c.Inspector.RequireBasics(ctx, q); err != nil {
		return false, err
	}
	if _, err := c.Inspector.InspectEnginesOn(ctx, q); err != nil {
		return false, err
	}
	return false, q.RequireLogged(ctx, c.Tables.Named...)
}

const firstStartCheck = "mysql.first_start"

// CheckFirst reports what would prevent a start without a checkpoint.
func (c *Checker) CheckFirst(ctx context.Context, first database.First) []preflight.Result {
	var all preflight.Results
	fail := func(err error) []preflight.Result {
		all.Add(firstStartCheck, "", err)
		return all
	}

	q, err := c.Client.Connect(ctx)
	if err != nil {
		return fail(err)
	}
	defer q.Disconnect()
	if _, err := c.Tables.Locator().Template(q); err != nil { // the server lacks the configured kind of position
		return fail(err)
	}
	if err := c.Inspector.ChooseFirstTables(ctx); err != nil {
		return fail(err)
	}

	if first.Mode == source.StartResume {
		return fail(prereq.NothingToResumeError(c.New))
	}
	if err := c.Inspector.RequireOwnWrites(ctx, q, first.Mode); err != nil {
		return fail(err)
	}
	err = c.Inspector.RequireNewConnector(ctx, q, first.Mode)
	switch {
	case first.Mode == source.StartAuto:
		if err == nil {
			err = mysnapshot.RequireEmpty(ctx, q, c.Tables.Names, "")
		}
		snapshot.AddOutlook(err, func() error { return c.Snapshots.RequireStartable(ctx, q) })
		all.Add(firstStartCheck, snapshot.DescribeFirstStart(first.Mode), err)
	case err != nil:
		return fail(err)
	case first.Mode == source.StartSnapshot:
		all.Add(firstStartCheck, snapshot.DescribeFirstStart(first.Mode), c.Snapshots.RequireStartable(ctx, q))
	}
	return all
}

// CheckResume reports what would go wrong if a stream were opened at saved.
//
// A valid position does not ensure that the next start succeeds, because that start may have more to do than read the
// binlog: it continues an unfinished snapshot, and adds the tables that the position does not list. Those are the added
// tables, which are new in the configuration, and the tenants that have appeared in the database.
func (c *Checker) CheckResume(ctx context.Context, saved source.Position) []preflight.Result {
	defer c.Client.ReuseSessions()()
	known, latest, err := c.resumePositions(ctx, saved)
	if err != nil {
		return []preflight.Result{preflight.Failed(firstStartCheck, err)}
	}
	q, err := c.Client.Connect(ctx)
	if err != nil {
		return []preflight.Result{preflight.Failed(firstStartCheck, err)}
	}
	defer q.Disconnect()
	engines, err := c.Inspector.InspectEnginesOn(ctx, q)
	if err != nil {
		return []preflight.Result{preflight.Failed(firstStartCheck, err)}
	}

	// A position lists the tables whose rows it accounts for. A tenant that has appeared under one of the position's
	// own patterns is in neither result of Partition, so it has to be taken from the catalog.
	listed := slices.Concat(c.Tables.Listed(known), c.Tables.Listed(latest))
	_, unlisted := c.Tables.Partition(latest)
	added := session.Except(unlisted, slices.Concat(listed, engines.Unfit))
	appeared := session.Except(c.Tables.CatalogTenants(), slices.Concat(listed, added))

	var results preflight.Results
	if c.Tables.CanConvertToGTIDs(known) {
		results = append(results, prereq.FileCheckpointWarning())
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
func (c *Checker) resumePositions(ctx context.Context, saved source.Position) (known, latest position.Position, err error) {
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
func (c *Checker) resumePosition(ctx context.Context, saved source.Position) (position.Position, error) {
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
func (c *Checker) requireAddable(ctx context.Context, q *client.Session, added []sqltext.TableName) error {
	if c.Tables.IncludesTenant(added) {
		if err := c.Inspector.RequireUsableTenants(ctx); err != nil {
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

// checkNewTenants returns a failure for each new tenant that cannot be published.
//
// waiting has the tenants that the position records as needing a snapshot, so a snapshot of each must be possible. The
// other tenants that have appeared need only be usable, and even an unusable one is harmless while it is empty.
func (c *Checker) checkNewTenants(
	ctx context.Context,
	q *client.Session,
	appeared, waiting []sqltext.TableName,
) []preflight.Result {
	examiner := c.Inspector.Examiner()
	results := follow.CheckWaiting(waiting, func(t sqltext.TableName) error {
		err := examiner.RequireSnapshot(ctx, q, t)
		if fault.Is(err, fault.CodeTableMissing) { // it was dropped, so it no longer waits
			return nil
		}
		return err
	})
	others := follow.CheckWaiting(session.Except(appeared, waiting), func(t sqltext.TableName) error {
		err := examiner.RequireJoinable(ctx, q, t)
		if err != nil && isEmpty(ctx, q, t) {
			return nil
		}
		return err
	})
	return append(results, others...)
}

// GrantUnreadable implements database.MySQL. It leaves every other problem to Check.
func (c *Checker) GrantUnreadable(ctx context.Context, at source.Position, purge bool, mark string) (grants []string) {
	if c.Tables.Refresh(ctx) != nil {
		return nil
	}
	known, _ := position.Parse(snapshot.KnownPosition(at)) // an unreadable position has no tenants
	hidden := session.Except(position.DecodeNames(known.Tables, c.Tables.Selector()), c.Tables.Names)
	q, err := c.Client.Connect(ctx)
	if err != nil {
		return nil
	}
	defer q.Disconnect()

	privileges := "SELECT"
	if purge {
		privileges += ", DELETE"
	}
	if columns := maintain.MySQL.AssignedColumns(mark); len(columns) > 0 {
		privileges += ", UPDATE (" + table.NameList(columns) + ")"
	}
	for _, t := range slices.Concat(c.Tables.Named, hidden) {
		if fault.Is(prereq.RequireReadable(ctx, q, t, c.Inspector.Connector), fault.CodeGrantMissing) {
			grants = append(grants, fmt.Sprintf("GRANT %s ON %s TO %s;", privileges, t, q.Server().QuotedAccount()))
		}
	}
	return grants
}
