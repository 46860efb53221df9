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

// preflightChecker implements `outboxd check` and `outboxd setup`. It changes nothing.
type preflightChecker struct {
	Client    *client.Client
	Tables    *outboxTables
	Require   *checker
	Validator *validator
	Snapshots *snapshotter
	New       source.Start // what happens to the existing rows of an added table
}

// Check stops at the first requirement that fails, because later checks depend on it.
func (c *preflightChecker) Check(ctx context.Context) []preflight.Result {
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

	q, err := c.Client.Connect(ctx)
	if !add("mysql.reachable", "connected and authenticated", err) {
		return all
	}
	defer q.Disconnect()
	all = append(all, checkProxy(ctx, q)...)

	err = q.CheckServer(ctx)
	if !add("mysql.binlog", "the binlog is on and in row format", err) {
		return all
	}
	err = c.Require.NamedTables(ctx, q)
	if !add("mysql.tables", "the outbox tables exist and are usable", err) {
		return all
	}
	err = c.Client.CheckReplication(ctx, c.Tables.Named)
	if !add("mysql.replication", "the user has the replication privileges", err) {
		return all
	}
	err = requireLocks(ctx, q)
	if !add("mysql.lease", "the server grants the kind of lock that elects the active instance", err) {
		return all
	}

	all = append(all, c.checkTenants(ctx, q)...)
	all = append(all, c.Require.CheckVisibility(ctx, q)...)
	return slices.Concat(
		all,
		checkEngines(ctx, q, c.Tables.Names),
		checkSettings(q.Server()),
		[]preflight.Result{checkRetention(ctx, q), checkSync(ctx, q)},
		checkCluster(q.Server(), len(c.Client.Addrs())),
	)
}

const firstStartCheck = "mysql.first_start"

// CheckFirst reports what would prevent a start without a checkpoint.
func (c *preflightChecker) CheckFirst(ctx context.Context, first source.First) []preflight.Result {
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
	if err := c.Require.UsableTenants(ctx); err != nil { // a table that matches a pattern is unusable
		return fail(err)
	}

	switch first.Mode {
	case source.StartResume:
		return fail(nothingToResumeError())
	case source.StartAuto:
		const noLock = ""
		all.Add(firstStartCheck, snapshot.DescribeFirstStart(first.Mode), requireEmpty(ctx, q, c.Tables.Names, noLock))
	case source.StartSnapshot:
		all.Add(firstStartCheck, snapshot.DescribeFirstStart(first.Mode), c.Snapshots.RequireStartable(ctx, q))
	}
	return all
}

// RequireStartable returns the fault that would keep the initial snapshot from starting.
func (s *snapshotter) RequireStartable(ctx context.Context, q *client.Session) error {
	if _, err := s.plan(ctx, q); err != nil {
		return err
	}
	return s.RequireBoundary(ctx, q)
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
