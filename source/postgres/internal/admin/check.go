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
	"github.com/outboxd/outboxd/source/postgres/internal/bypass"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
	"github.com/outboxd/outboxd/source/postgres/internal/hidden"
	"github.com/outboxd/outboxd/source/postgres/internal/pgsql"
	"github.com/outboxd/outboxd/source/postgres/internal/position"
	"github.com/outboxd/outboxd/source/postgres/internal/prereq"
	"github.com/outboxd/outboxd/source/postgres/internal/provision"
	"github.com/outboxd/outboxd/source/postgres/internal/resume"
	"github.com/outboxd/outboxd/source/postgres/internal/session"
	pgsnapshot "github.com/outboxd/outboxd/source/postgres/internal/snapshot"
	"github.com/outboxd/outboxd/source/snapshot"
)

// Parts has the parts of a source that most of its commands work with.
type Parts struct {
	Dialer    *session.Dialer
	Tables    *session.Tables
	Inspector *prereq.Inspector
	Positions *resume.Positions
	Provision provision.Factory
}

// Checker runs the tests of `outboxd check` that concern the server. It changes nothing there, and needs no lease.
type Checker struct {
	Parts
	Config    *session.Config
	Snapshots *pgsnapshot.Snapshotter
	Bypasses  *bypass.Watch
}

const firstStartCheck = "pg.first_start"

// Check tests what every start needs.
func (c *Checker) Check(ctx context.Context) []preflight.Result {
	var results preflight.Results
	db, err := c.Dialer.Borrow(ctx)
	if err != nil {
		return append(results, preflight.Failed("pg.reachable", err))
	}
	defer db.Close()

	connected := "connected and authenticated"
	service := db.Provider()
	if service.Managed() {
		connected += "; the server is " + service.Name
	}
	results.Add("pg.reachable", connected, nil)

	// The remaining checks need a usable server and the resolved tables.
	serverWarnings, err := c.Inspector.CheckServer(ctx, db)
	results.Add("pg.wal_level", "it allows logical decoding", err)
	if err != nil {
		return results
	}
	tableWarnings, err := c.Inspector.LoadAndCheckTables(ctx, db)
	results.Add("pg.tables", "they exist and have the required columns", err)
	if err != nil {
		if err := c.Inspector.CheckReplication(ctx); fault.Is(err, fault.CodeGrantMissing) { // it needs no table
			results.Add("pg.replication", "", err)
		}
		return results
	}
	results = append(results, c.checkTenants(ctx, db)...)
	results = append(results, c.checkChildren(ctx, db, preflight.StatusWarn)...)
	results = append(results, c.checkDefaultPartitions(ctx, db)...)
	results = append(results, tableWarnings...)
	results = append(results, serverWarnings...)
	results = append(results, c.checkStandbyNames(ctx, db)...)

	err = c.Inspector.CheckReplication(ctx)
	if err == nil {
		err = db.RequirePgoutput(ctx)
	}
	results.Add("pg.replication", "the role may replicate", err)
	p := c.Provision.On(db)
	publicationState, err := p.CheckPublication(ctx)
	if results.Add("pg.publication", publicationState, err); err == nil {
		results = append(results, hidden.Check(ctx, db, c.Tables.All())...)
	}

	slotState, err := p.CheckSlot(ctx)
	if err == nil {
		err = c.requireFailoverSlot(ctx, p)
	}
	if results.Add("pg.slot", slotState, err) && service.Managed() {
		results[len(results)-1].Add(fault.Do("%s", service.SlotLoss))
	}
	results = append(results, checkWALLimit(ctx, db))

	if c.Config.WaitForVisibility {
		err := c.Inspector.RequireVisibility(ctx, db)
		results.Add("pg.visibility", "the server can prove that a commit is visible", err)
	}
	return append(results, c.checkFailover(ctx, db)...)
}

// checkStandbyNames returns a failure if no stream may be opened, because it could become a synchronous standby.
func (c *Checker) checkStandbyNames(ctx context.Context, db *catalog.Conn) []preflight.Result {
	if err := c.Inspector.StandbyNames().RequireUnmatched(ctx, db); err != nil {
		return []preflight.Result{preflight.Failed(prereq.StandbyMatchCheck, err)}
	}
	return nil
}

// checkWALLimit warns if the slot can fill the disk. With a limit the server invalidates the slot instead, so the fix
// recommends one only if the events could then be recovered from the table.
func checkWALLimit(ctx context.Context, db *catalog.Conn) preflight.Result {
	const id = "pg.wal_limit"
	var limit string
	if err := db.QueryRow(ctx, "SELECT current_setting('max_slot_wal_keep_size')").Scan(&limit); err != nil {
		return preflight.Failed(id, client.Wrap(err, "read the server's settings"))
	}
	if limit != "-1" {
		found := "the slot retains at most " + limit + " of WAL; beyond that the position is lost"
		return preflight.Result{Status: preflight.StatusOK, ID: id, Found: found}
	}
	r := preflight.Warn(id, "max_slot_wal_keep_size is unlimited, so the disk can fill while outboxd is stopped",
		fault.Do("Monitor the free space. If the application keeps its undelivered rows, set OUTBOXD_ON_LOST_POSITION=recover and a limit in MB that fits the disk."),
		db.Provider().Set("max_slot_wal_keep_size", "10240"))
	// Every default server gets this warning, and the right fix depends on the application. So the steps are only in
	// the JSON form, and the text leaves them to `outboxd help`.
	r.StepsInHelp = true
	return r
}

// requireFailoverSlot returns the fault that run would get if a failover slot is configured, the existing slot is not
// one, and OUTBOXD_AUTO_SETUP does not allow changing it.
func (c *Checker) requireFailoverSlot(ctx context.Context, p provision.Provisioner) error {
	if !p.DB.Failover || p.AutoSetup {
		return nil
	}
	slot, err := p.DB.ReadSlot(ctx)
	if err != nil {
		return err
	}
	if slot == nil || slot.Failover {
		return nil
	}
	repl, err := c.Dialer.ConnectReplication(ctx)
	if err != nil {
		return err
	}
	defer repl.Close()
	return p.EnableFailover(ctx, repl) // without AutoSetup it only explains how
}

// checkTenants returns the results of `outboxd check` for the tenants. If no pattern is configured, it warns instead of
// unconfigured tables that have the name and the columns of an outbox table.
func (c *Checker) checkTenants(ctx context.Context, db *catalog.Conn) []preflight.Result {
	if db.Tenants == nil {
		return follow.CheckNamesakes(db.Namesakes(ctx, c.Tables.All()))
	}
	pub, err := db.ReadPublication(ctx, c.Tables.All())
	if err != nil {
		return []preflight.Result{preflight.Failed(follow.CheckID, err)}
	}
	results := follow.CheckTenants(db.Tenants, session.OnlyTenants(db, c.Tables.All()), func(t pgsql.Table) error {
		if err := c.Inspector.Examiner().RequireUsable(ctx, db, t); err != nil {
			return err
		}
		return c.Provision.On(db).RequirePublishable(ctx, pub, t)
	})
	return append(results, c.checkPublicationScope(ctx, db, pub)...)
}

// checkPublicationScope warns of two problems. A publication that lists its tables misses the first rows of a new
// tenant. A publication FOR ALL TABLES does not, but may keep TimescaleDB from creating a hypertable. pub is nil if the
// publication does not exist yet; the warning is then about the one that will be created.
func (c *Checker) checkPublicationScope(ctx context.Context, db *catalog.Conn, pub *catalog.Publication) []preflight.Result {
	timescale, err := db.HasTimescaleDB(ctx)
	if err != nil {
		return []preflight.Result{preflight.Failed(follow.CheckID, err)}
	}
	const risk = "a new tenant's rows are not in the log until its table is added, and those that the application deletes before then are lost"
	addAtOnce := fault.Do("If the application deletes rows, add each new table to the publication in the transaction that creates it.")
	var found string
	var fix fault.Advice
	switch {
	case pub == nil && timescale:
		found = "the database has TimescaleDB, so the publication will list its tables; " + risk
		fix = addAtOnce
	case pub == nil && db.PgConn().ParameterStatus("is_superuser") != "on":
		found = "unless the publication has all tables, " + risk
		fix = fault.SQL("Before the first start, as a superuser:", db.CreatePublicationSQL(nil))
	case pub == nil:
		return nil
	case !pub.AllTables:
		found = fmt.Sprintf("publication %q does not have all tables, so %s", pub.Name, risk)
		fix = addAtOnce
	case timescale:
		found = fmt.Sprintf("publication %q has all tables, so TimescaleDB may refuse to create a hypertable", pub.Name)
		fix = fault.Join(
			fault.Do("If the application deletes its rows, pause its writes until the last step has finished."),
			fault.Do("Let outboxd catch up, and stop it."),
			fault.SQL("As a superuser, run:", "DROP PUBLICATION "+pgsql.Quote(pub.Name), db.CreateListPublicationSQL(c.Tables.All())),
			fault.Run("Then run:", "outboxd recover"))
	default:
		return nil
	}
	return []preflight.Result{preflight.Warn(follow.CheckID, found, fix)}
}

// checkChildren returns a result for each unpublished child. It is a warning if the child is empty, and otherwise has
// the status withRows.
func (c *Checker) checkChildren(ctx context.Context, db *catalog.Conn, withRows preflight.Status) (results []preflight.Result) {
	const id = "pg.inheritance"
	children, err := db.UnpublishedChildren(ctx, c.Tables.All(), c.Tables.Configured())
	if err != nil {
		return []preflight.Result{preflight.Failed(id, err)}
	}
	for _, child := range children {
		problem, fix, hasRows, err := explainChild(ctx, db, child)
		if err != nil {
			return append(results, preflight.Failed(id, err))
		}
		result := preflight.WithSubject(child.Table().String(), preflight.Warn(id, problem, fix))
		if hasRows {
			result.Status = withRows
		}
		results = append(results, result)
	}
	return results
}

// explainChild describes an unpublished child, with a fix that loses none of its rows. hasRows is also true if the
// child cannot be read.
func explainChild(ctx context.Context, db *catalog.Conn, child catalog.ChildTable) (problem string, fix fault.Advice, hasRows bool, err error) {
	problem, fix = child.Explain()
	hasRows, err = db.MayHaveRows(ctx, child)
	if err != nil {
		return "", fault.Advice{}, false, err
	}
	if !hasRows {
		return problem, fix, false, nil
	}
	fix, err = db.RescueChild(ctx, child)
	return problem + ", and it has rows or cannot be read", fix, true, err
}

// checkDefaultPartitions returns a warning for each default partition that has rows.
func (c *Checker) checkDefaultPartitions(ctx context.Context, db *catalog.Conn) (results []preflight.Result) {
	filled, err := db.FilledDefaultPartitions(ctx, c.Tables.All(), nil) // nil: omit none
	if err != nil {
		return []preflight.Result{preflight.Warn("pg.partitions", err.Error(), fault.Do("Run outboxd check again."))}
	}
	for _, p := range filled {
		results = append(results, prereq.DefaultPartitionWarning(p))
	}
	return results
}

// CheckFirst reports what a first start would do. It either continues from a slot that exists already, or must decide
// what to do with the rows in the tables.
func (c *Checker) CheckFirst(ctx context.Context, first database.First) []preflight.Result {
	var results preflight.Results
	db, err := c.Dialer.ConnectForReading(ctx)
	if err != nil {
		results.Add(firstStartCheck, "", err)
		return results
	}
	defer db.Close()
	slot, err := c.Inspector.InspectFirstStart(ctx, db, first, db.Database())
	if err == nil && slot != nil {
		first, err = prereq.ResumeIfRead(ctx, db, first)
	}
	if err == nil && slot != nil {
		err = prereq.RequireAdoptable(db.Slot, slot, first)
	}
	if err != nil {
		results.Add(firstStartCheck, "", err)
		return results
	}
	if slot != nil && !c.Inspector.ExaminesRowsWithSlot(first) {
		results.Add(firstStartCheck, fmt.Sprintf("it resumes from the position of slot %q", db.Slot), nil)
		return results
	}
	if first.Mode == source.StartNow { // it needs no rows
		return results
	}

	err = db.RequireSelect(ctx, c.Tables.All())
	results.Add("pg.select", "the role may read the tables", err)
	if err != nil {
		return results
	}
	_, err = c.Snapshots.PlanFirstStart(ctx, db, c.Tables.All(), first)
	snapshot.AddOutlook(err, func() error {
		_, err := c.Snapshots.PlanFirstStart(ctx, db, c.Tables.All(), database.First{Mode: source.StartSnapshot, ExactlyOnce: first.ExactlyOnce})
		return err
	})
	results.Add(firstStartCheck, snapshot.DescribeFirstStart(first.Mode), err)
	return results
}

// CheckResume reports what would stop a start from a valid position. That start may have more to do than to stream: it
// continues an unfinished snapshot, and starts new tables. Like a first start's, the results about snapshots have the
// ID firstStartCheck. Bypasses are not among the results, and the caller gets them from TakeStarts.
//
// A table can be new in two ways, which a start treats differently. Say that the position was saved with the pattern
// shop_*.outbox:
//
//   - billing.outbox is "added" if the operator has since put it in OUTBOXD_TABLES.
//   - shop_7.outbox has "appeared" if the application has since created it.
func (c *Checker) CheckResume(ctx context.Context, saved source.Position) []preflight.Result {
	db, err := c.Dialer.ConnectForReading(ctx)
	if err != nil {
		return []preflight.Result{preflight.Failed(firstStartCheck, err)}
	}
	defer db.Close()

	known, latest, err := c.loadKnownAndLatest(ctx, db, saved)
	if err != nil {
		return []preflight.Result{preflight.Failed(firstStartCheck, err)}
	}

	covered := slices.Concat(known.Tables(c.Tables.All()), latest.Tables(c.Tables.All()))
	newTables := pgsql.Except(c.Tables.All(), covered)
	savedPatterns := db.Tenants.Within(latest.Patterns)
	added := slices.DeleteFunc(slices.Clone(newTables), func(t pgsql.Table) bool { return savedPatterns.Has(t) })
	appeared := pgsql.Except(newTables, added)

	results := preflight.Results(c.checkStandbyNames(ctx, db))
	if err := (hidden.Updates{Dialer: c.Dialer}).RequireUnmarkedOn(ctx, db, saved); err != nil {
		results.Add("pg.publication", "", err)
	}
	if latest.Snapshot != nil {
		results.Add(firstStartCheck, "the unfinished snapshot can continue", c.requireResumable(ctx, db, latest))
	}
	if len(added) > 0 {
		if found, err := c.Provision.On(db).CheckAddition(ctx, added); found != "" || err != nil {
			results.Add("pg.publication", found, err)
		}
		results.Add(firstStartCheck, snapshot.DescribeAdded(added), c.requireAddable(ctx, db, added))
	}
	if err := c.requireFailoverSlot(ctx, c.Provision.On(db)); err != nil {
		results.Add("pg.slot", "", err)
	}
	if err := c.Bypasses.QueueForCheck(ctx, db, known, known.Tables(c.Tables.All())); err != nil {
		results.Add("pg.partitions", "", err)
	}
	return slices.Concat(results, c.checkNewTenants(ctx, db, appeared), c.checkChildren(ctx, db, preflight.StatusFail))
}

// loadKnownAndLatest decodes saved. If it is a pair, latest is the position of the added tables. Otherwise the two
// results are equal. Either way, an unfinished snapshot is in latest.
func (c *Checker) loadKnownAndLatest(ctx context.Context, db *catalog.Conn, saved source.Position) (known, latest position.Position, err error) {
	known, err = c.Positions.Load(ctx, db, saved)
	if err != nil {
		return known, latest, err
	}
	pair, adding := snapshot.ParsePair(saved)
	if !adding {
		return known, known, nil
	}
	latest, err = c.Positions.Load(ctx, db, pair.New)
	return known, latest, err
}

// requireResumable returns the fault that would keep the snapshot at pos from continuing.
func (c *Checker) requireResumable(ctx context.Context, db *catalog.Conn, pos position.Position) error {
	// The cursor lists the tables that the snapshot has yet to finish. It continues without the dropped tenants.
	isDroppedTenant := func(t snapshot.Table) bool {
		return db.Tenants.Has(session.TableOf(t)) && !slices.Contains(c.Tables.All(), session.TableOf(t))
	}
	cursor := pos.Snapshot.Without(isDroppedTenant)
	if cursor == nil { // only dropped tenants were left
		return nil
	}
	if err := c.Snapshots.RequireConfigured(cursor, c.Tables.All()); err != nil {
		return err
	}
	var remaining []pgsql.Table
	for _, t := range cursor.Tables {
		remaining = append(remaining, session.TableOf(t))
	}
	return db.RequireSelect(ctx, remaining)
}

// requireAddable returns the fault that would keep tables that are new in the configuration from starting.
func (c *Checker) requireAddable(ctx context.Context, db *catalog.Conn, added []pgsql.Table) error {
	if len(session.OnlyTenants(db, added)) > 0 {
		if err := c.Inspector.RequireUsableTenants(ctx, db); err != nil {
			return err
		}
	}
	_, err := c.Snapshots.PlanAddedTables(ctx, db, added, c.Config.New)
	return err
}

// checkNewTenants returns a failure for each tenant that has appeared and cannot be published.
func (c *Checker) checkNewTenants(ctx context.Context, db *catalog.Conn, tenants []pgsql.Table) []preflight.Result {
	if len(tenants) == 0 {
		return nil
	}
	pub, err := db.ReadPublication(ctx, c.Tables.All())
	if err != nil {
		return []preflight.Result{preflight.Failed(follow.CheckID, err)}
	}
	e := c.Inspector.Examiner()
	return follow.CheckWaiting(tenants, func(t pgsql.Table) error {
		if err := e.RequireJoinable(ctx, db, t); err != nil {
			return err
		}
		return c.Provision.On(db).RequirePublishable(ctx, pub, t)
	})
}
