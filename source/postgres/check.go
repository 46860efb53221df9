package postgres

import (
	"context"
	"fmt"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/postgres/internal/catalog"
	"github.com/outboxd/outboxd/source/postgres/internal/client"
)

// checker runs the tests of `outboxd check` that concern the server. It changes nothing there, and needs no lease.
type checker struct {
	cfg       *sessionConfig
	dialer    *dialer
	tables    *tableSet
	inspector *inspector
	positions *positionLoader
	provision provisionFactory
	snapshots *snapshotter
	bypasses  *tableWatch
}

// check implements Source.Check: it runs the tests of `outboxd check` that concern the Postgres server.
func (c *checker) check(ctx context.Context) []preflight.Result {
	var results preflight.Results
	db, err := c.dialer.connectForLease(ctx) // with the session settings that the lease needs; it does not take the lease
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
	serverWarnings, err := c.inspector.checkServer(ctx, db)
	results.Add("pg.wal_level", "logical", err)
	if err != nil {
		return results
	}
	tableWarnings, err := c.inspector.loadAndCheckTables(ctx, db)
	results.Add("pg.tables", "they exist and have the required columns", err)
	if err != nil {
		return results
	}
	results = append(results, c.checkTenants(ctx, db)...)
	results = append(results, c.checkChildren(ctx, db, preflight.Warn)...)
	results = append(results, c.checkDefaultPartitions(ctx, db)...)
	results = append(results, tableWarnings...)
	results = append(results, serverWarnings...)

	results.Add("pg.replication", "the role may replicate", c.inspector.checkReplication(ctx))
	p := c.provision.On(db)
	publicationState, err := p.checkPublication(ctx)
	results.Add("pg.publication", publicationState, err)

	slotState, err := p.checkSlot(ctx)
	if err == nil {
		err = c.requireFailoverSlot(ctx, p)
	}
	if service.Managed() {
		slotState += ". " + service.SlotLoss
	}
	results.Add("pg.slot", slotState, err)
	results = append(results, checkWALLimit(ctx, db))

	if c.cfg.WaitForVisibility {
		err := c.inspector.requireVisibility(ctx, db)
		results.Add("pg.visibility", "the server can prove that a commit is visible", err)
	}
	return append(results, c.checkFailover(ctx, db)...)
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
		return preflight.Result{Status: preflight.OK, ID: id, Found: found}
	}
	return warning(id, "max_slot_wal_keep_size is unlimited, so the disk can fill while outboxd is stopped",
		"Monitor the free space. If the application keeps its undelivered rows, set OUTBOXD_ON_LOST_POSITION=recover and a limit in MB that fits the disk: "+
			db.Provider().Set("max_slot_wal_keep_size", "10240"))
}

// requireFailoverSlot returns the fault that run would get if a failover slot is configured, the existing slot is not
// one, and OUTBOXD_AUTO_SETUP does not allow changing it.
func (c *checker) requireFailoverSlot(ctx context.Context, p provisioner) error {
	if !p.db.Failover || p.autoSetup {
		return nil
	}
	slot, err := p.db.ReadSlot(ctx)
	if err != nil {
		return err
	}
	if slot == nil || slot.Failover {
		return nil
	}
	repl, err := c.dialer.connectReplication(ctx)
	if err != nil {
		return err
	}
	defer repl.Close()
	return p.enableFailover(ctx, repl) // without autoSetup it only explains how
}

const firstStartCheck = "pg.first_start"

// checkFirst implements Source.CheckFirst. It reports what a start without a checkpoint would do. Such a start either
// continues from a slot that exists already, or must decide what to do with the rows in the tables.
func (c *checker) checkFirst(ctx context.Context, first source.First) []preflight.Result {
	var results preflight.Results
	db, err := c.dialer.connectForReading(ctx)
	if err != nil {
		results.Add(firstStartCheck, "", err)
		return results
	}
	defer db.Close()
	slot, err := c.inspector.inspectFirstStart(ctx, db, first, db.Database())
	if err == nil && slot != nil {
		err = requireAdoptable(db.Slot, slot, first)
	}
	if err != nil {
		results.Add(firstStartCheck, "", err)
		return results
	}
	if slot != nil && !c.inspector.examinesRowsWithSlot(first) {
		results.Add(firstStartCheck, fmt.Sprintf("it resumes from the position of slot %q", db.Slot), nil)
		return results
	}
	if first.Mode == source.StartNow { // it needs no rows
		return results
	}

	err = db.RequireSelect(ctx, c.tables.All())
	results.Add("pg.select", "the role may read the tables", err)
	if err != nil {
		return results
	}
	_, err = c.snapshots.planFirstStart(ctx, db, c.tables.All(), first)
	results.Add(firstStartCheck, snapshot.DescribeFirstStart(first.Mode), err)
	return results
}

func warning(id, problem, fix string) preflight.Result {
	return preflight.Result{Status: preflight.Warn, ID: id, Found: problem, Fix: []string{fix}}
}
