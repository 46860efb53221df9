package mysql

import (
	"context"
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/internal/snapshot"
	"github.com/outboxd/outboxd/source/mysql/internal/client"
	"github.com/outboxd/outboxd/source/mysql/internal/sqltext"
)

// check implements Source.Check. It stops at the first requirement that fails, because later checks depend on it.
func (a *admin) check(ctx context.Context) []preflight.Result {
	var all preflight.Results
	// add records one requirement. found is the text for a success. A failure without a fix gets one if it is known.
	add := func(id, found string, err error) (passed bool) {
		passed = all.Add(id, found, err)
		result := &all[len(all)-1]
		if fix := client.RetriedErrorFix(err); fix != "" && len(result.Fix) == 0 {
			result.Fix = []string{fix}
		}
		return passed
	}

	q, err := a.client.Connect(ctx)
	if !add("mysql.reachable", "connected and authenticated", err) {
		return all
	}
	defer q.Disconnect()
	all = append(all, checkProxy(ctx, q)...)

	err = q.CheckServer(ctx)
	if !add("mysql.binlog", "the binlog is on and in row format", err) {
		return all
	}
	err = a.checker().requireTables(ctx, q)
	if !add("mysql.tables", "the outbox tables exist and are usable", err) {
		return all
	}
	err = a.client.CheckReplication(ctx, a.named)
	if !add("mysql.replication", "the user has the replication privileges", err) {
		return all
	}
	err = requireLocks(ctx, q)
	if !add("mysql.lease", "the server grants the kind of lock that elects the active instance", err) {
		return all
	}

	all = append(all, a.checkTenants(ctx, q)...)
	all = append(all, a.checkVisibility(ctx, q)...)
	return slices.Concat(
		all,
		checkEngines(ctx, q, a.tables.Names),
		checkSettings(q.Server()),
		[]preflight.Result{checkRetention(ctx, q), checkSync(ctx, q)},
		checkCluster(q.Server(), len(a.client.Addrs())),
	)
}

const firstStartCheck = "mysql.first_start"

// checkFirstStart implements Source.CheckFirst. It reports what would prevent a start without a checkpoint.
func (a *admin) checkFirstStart(ctx context.Context, first source.First) []preflight.Result {
	var all preflight.Results
	fail := func(err error) []preflight.Result {
		all.Add(firstStartCheck, "", err)
		return all
	}

	q, err := a.client.Connect(ctx)
	if err != nil {
		return fail(err)
	}
	defer q.Disconnect()
	if _, err := a.locator.Template(q); err != nil { // the server lacks the configured kind of position
		return fail(err)
	}
	if err := a.requireUsableTenants(ctx); err != nil { // a table that matches a pattern is unusable
		return fail(err)
	}

	switch first.Mode {
	case source.StartResume:
		return fail(nothingToResumeError())
	case source.StartAuto:
		const noLock = ""
		all.Add(firstStartCheck, snapshot.DescribeFirstStart(first.Mode), requireEmpty(ctx, q, a.tables.Names, noLock))
	case source.StartSnapshot:
		all.Add(firstStartCheck, snapshot.DescribeFirstStart(first.Mode), a.requireFirstSnapshot(ctx, q))
	}
	return all
}

// requireFirstSnapshot returns the fault that would keep the initial snapshot from starting.
func (a *admin) requireFirstSnapshot(ctx context.Context, q *client.Session) error {
	if _, err := a.snapshots.plan(ctx, q); err != nil {
		return err
	}
	return a.requireBoundary(ctx, q)
}

// checkEngines warns of each outbox table whose storage engine has no transactions.
func checkEngines(ctx context.Context, q *client.Session, tables []sqltext.TableName) (warnings []preflight.Result) {
	// This is the table's engine if that has no transactions, and otherwise NULL.
	const nonTransactional = "(SELECT e.ENGINE FROM information_schema.ENGINES e WHERE e.ENGINE = TABLES.ENGINE AND e.TRANSACTIONS = 'NO')"
	for _, t := range tables {
		engine, err := q.TableProperty(ctx, t, "COALESCE("+nonTransactional+", '')")
		if err != nil || engine == "" { // an error also fails the checks that follow
			continue
		}
		warnings = append(warnings, preflight.Result{
			Status: preflight.Warn,
			ID:     "mysql.tables",
			Found:  fmt.Sprintf("table %s uses the %s engine, which has no transactions: an event is published even if the application rolls back", t, engine),
			Fix:    []string{fmt.Sprintf("ALTER TABLE %s ENGINE = InnoDB;", t)},
		})
	}
	return warnings
}
