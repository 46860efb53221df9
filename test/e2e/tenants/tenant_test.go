package tenants

import (
	"crypto/md5"
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// MySQL and MariaDB take turns in the scenarios where they share the code.
var (
	postgresAndMySQL   = e2e.TenantVariants[:2]
	postgresAndMariaDB = []e2e.Variant{e2e.TenantVariants[0], e2e.TenantVariants[2]}
)

// eachTenantFixture is e2e.EachTenantFixture for some of the databases.
func eachTenantFixture(t *testing.T, variants []e2e.Variant, test func(t *testing.T, f *e2e.TenantFixture)) {
	e2e.EachParallel(t, variants, func(t *testing.T, v e2e.Variant) {
		test(t, e2e.NewTenantFixture(e2e.NewFixture(t, v)).WithPublication())
	})
}

//test:tier core=postgres databases
func TestTenantsComeAndGo(t *testing.T) {
	e2e.EachTenantFixture(t, func(t *testing.T, f *e2e.TenantFixture) {
		f.Create("first", 2)
		f.Expected = nil
		f.Env["OUTBOXD_START"] = harness.DatedNow // applies only to the tables that exist
		p := f.StartActive()
		f.Write(f.Outbox("first"), 3)
		f.Create("running", 3)
		f.CreateReadableSchema("moved")
		f.Move("moved", 3)
		f.Write(f.Outbox("moved"), 3)
		f.WaitAll(p)
		f.Drop("running")
		f.Write(f.Outbox("first"), 1)
		f.WaitAll(p)
		p.Stop(t)

		f.Create("stopped", 3)
		f.Create("emptied", 3)
		f.Exec("DELETE FROM " + f.Outbox("emptied"))
		f.Create("brief", 3)
		f.Drop("brief")
		f.Write(f.Outbox("moved"), 3)
		f.Drop("moved")
		f.Create("running", 3)
		p = f.StartActive()
		f.Write(f.Outbox("stopped"), 3)
		f.Finish(p)
	})
}

//test:tier nightly=postgres
func TestTenantsLeaveTheCheckpoint(t *testing.T) {
	eachTenantFixture(t, postgresAndMariaDB, func(t *testing.T, f *e2e.TenantFixture) {
		p := f.StartActive()
		f.Create("stays", 2)
		f.Create("leaves", 2)
		f.Create("before", 2)
		f.WaitAll(p)
		f.Drop("leaves")
		f.CreateReadableSchema("after")
		if f.IsPostgres() {
			f.Exec("ALTER TABLE " + f.Outbox("before") + " SET SCHEMA " + f.Prefix + "after")
		} else {
			f.Exec("RENAME TABLE " + f.Outbox("before") + " TO " + f.Outbox("after"))
		}
		f.Write(f.Outbox("after"), 2)
		harness.Eventually(t, "the checkpoint has only the current tenants", func() bool {
			shown := f.Run(0, "checkpoint", "show", "--json")
			has := func(tenant string) bool { return strings.Contains(shown, f.Outbox(tenant)) }
			return has("stays") && has("after") && !has("leaves") && !has("before")
		})
		f.Write(f.Outbox("after"), 2)
		f.Finish(p)
	})
}

//test:tier nightly=mysql-nogtid
func TestTenantWaitsForItsFix(t *testing.T) {
	eachTenantFixture(t, postgresAndMySQL, func(t *testing.T, f *e2e.TenantFixture) {
		f.WithShortTimers()
		f.Create("other", 0)
		p := f.StartActive()
		f.CreateSchema("denied")
		f.Move("denied", 3)
		fix := f.WaitProblem(p, f.Outbox("denied"), "cannot be published yet")
		f.Write(f.Outbox("denied"), 3)
		f.Write(f.Outbox("other"), 1)
		f.WaitLast()
		harness.Eventually(t, "check fails with "+fix, func() bool { // on MySQL only the checkpoint shows the tenant
			r := f.Problem("table.tenants")
			return r.Status == preflight.StatusFail && strings.Contains(r.Fix, fix)
		})
		f.Run(2, "verify")
		p.Stop(t)
		p = f.Start()
		f.WaitProblem(p, f.Outbox("denied"), "cannot be published yet")
		f.Exec(fix)
		f.WaitAll(p)
		p.WaitReady(t)

		odd := f.Outbox("odd")
		f.CreateReadableSchema("odd")
		f.Exec(strings.Replace(f.CreateSQL(odd), "payload", "misnamed", 1))
		f.Exec(fmt.Sprintf(`INSERT INTO %s VALUES (0, '%s', 'odd', 'created', '{"seq": 1}', NULL, NULL)`, odd, f.Types[0]))
		f.WaitProblem(p, odd, "cannot be published yet")
		f.Write(f.Outbox("denied"), 1)
		f.WaitLast()
		f.Exec("ALTER TABLE " + odd + " RENAME COLUMN misnamed TO payload")
		table := f.Table
		table.Name = odd
		f.Expected = append(f.Expected, f.DB.CommittedEvents(t, table)...)
		f.Finish(p)
	})
}

//test:tier nightly=postgres
func TestTenantDroppedWhileWaitingIsReported(t *testing.T) {
	eachTenantFixture(t, postgresAndMariaDB, func(t *testing.T, f *e2e.TenantFixture) {
		f.WithShortTimers()
		f.Create("other", 0)
		p := f.StartActive()
		f.CreateSchema("denied")
		f.Move("denied", 1)
		f.Write(f.Outbox("denied"), 1)
		f.Write(f.Outbox("other"), 1)
		f.WaitLast()
		f.Drop("denied")
		f.WaitProblem(p, f.Outbox("denied"), "deleted or dropped before")
	})
}

// Without a superuser the publication lists its tables, and the first rows of a new one are only in the table.
func TestTenantJoinsAListedPublication(t *testing.T) {
	t.Parallel()
	f := e2e.NewTenantFixture(e2e.NewFixture(t, e2e.On("postgres")))
	f.Env["OUTBOXD_SNAPSHOT_WHERE"], f.Env["OUTBOXD_START"] = "id < 0", "snapshot"
	p := f.StartActive()
	own := func(tenant string) {
		f.CreateReadableSchema(tenant)
		f.Write(f.Outbox(tenant), 3, f.CreateSQL(f.Outbox(tenant)), "ALTER TABLE "+f.Outbox(tenant)+" OWNER TO cdc")
	}
	own("own")
	f.WaitAll(p)
	f.Drop("own")
	own("own")
	f.Create("foreign", 3)
	_, statement, _ := strings.Cut(f.WaitProblem(p, f.Outbox("foreign"), "cannot be published yet"), ": ")
	f.Write(f.Outbox("own"), 1)
	f.WaitLast()
	f.Exec(statement)
	f.Write(f.Outbox("foreign"), 3)
	f.Finish(p)

	f.Create("added", 0)
	f.Write(f.Outbox("added"), 3, "ALTER PUBLICATION "+f.Env["OUTBOXD_NAME"]+" ADD TABLE "+f.Outbox("added"))
	f.Exec("DELETE FROM " + f.Outbox("added"))
	f.Finish(f.Start())

	own("late")
	f.Exec("DELETE FROM " + f.Outbox("late"))
	f.WaitProblem(f.Start(), f.Outbox("late"), "deleted or dropped before")
}

//test:tier nightly=mysql-nogtid
func TestTenantsReplaceAList(t *testing.T) {
	eachTenantFixture(t, postgresAndMySQL, func(t *testing.T, f *e2e.TenantFixture) {
		pattern := f.Env["OUTBOXD_TABLES"]
		f.Env["OUTBOXD_TABLES"] = f.Outbox("listed")
		f.Create("listed", 0)
		f.Create("missed", 3)
		f.StartActive().Stop(t)
		f.Write(f.Outbox("listed"), 3)
		if out := f.Run(0, "check"); !strings.Contains(out, "outbox table: "+f.Outbox("missed")+"\n") {
			t.Errorf("check does not warn of just the missed table:\n%s", out)
		}
		f.Env["OUTBOXD_TABLES"] = pattern
		if out := f.Run(2, "check"); strings.Contains(out, "table.unconfigured") {
			t.Errorf("check still warns:\n%s", out)
		}
		e2e.RequireExit(t, f.Start(), 2, "start_choice_needed", "missed")
		f.Finish(f.Start("OUTBOXD_START=snapshot"))
		f.Create("later", 3)
		f.Finish(f.Start("OUTBOXD_START=now"))
	})
}

func TestTenantSurvivesOnlineSchemaChange(t *testing.T) {
	t.Parallel()
	f := e2e.NewTenantFixture(e2e.NewFixture(t, e2e.On("mariadb-defaults")))
	f.Env["OUTBOXD_TABLES"] = f.Prefix + "*.*outbox*"
	p := f.StartActive()
	f.Create("a", 3)
	outbox := f.Outbox("a")
	for _, names := range [][2]string{{"_outbox_gho", "_outbox_del"}, {"_outbox_new", "_outbox_old"}} {
		shadow, old := f.Prefix+"a."+names[0], f.Prefix+"a."+names[1]
		f.Exec("CREATE TABLE " + shadow + " LIKE " + outbox)
		f.Exec("ALTER TABLE " + shadow + " ADD " + names[0] + " INT FIRST")
		f.Exec("INSERT INTO " + shadow + " SELECT 0, o.* FROM " + outbox + " o")
		f.Exec("RENAME TABLE " + outbox + " TO " + old + ", " + shadow + " TO " + outbox)
		f.Write(outbox, 3)
		f.Exec("DROP TABLE " + old)
	}
	f.Finish(p)
}

// MySQL logs CREATE TABLE IF NOT EXISTS even for a table that has rows, and hides a table from a user without privileges.
func TestTenantThatWasHiddenKeepsItsRows(t *testing.T) {
	t.Parallel()
	f := e2e.NewTenantFixture(e2e.NewFixture(t, e2e.On("mysql-nogtid")))
	hidden := f.Outbox("hidden")
	f.CreateSchema("hidden")
	f.Write(hidden, 3, f.CreateSQL(hidden))
	f.Create("visible", 0)
	p := f.StartActive()
	f.Write(f.Outbox("visible"), 1)
	f.WaitLast()
	p.Stop(t)
	f.Write(hidden, 3, f.CreateSQL(hidden))
	if out := f.Run(0, "verify"); strings.HasPrefix(out, "Verified") {
		t.Errorf("verify overlooks the hidden table:\n%s", out)
	}
	p = f.Start()
	f.Exec(f.WaitProblem(p, hidden, "cannot be published yet"))
	f.Finish(p)
}

//test:tier nightly=postgres
func TestTenantsAreVerifiedMarkedRecoveredAndPurged(t *testing.T) {
	e2e.EachExclusive(t, postgresAndMariaDB, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewTenantFixture(e2e.NewFixture(t, v).WithShortTimers()).WithPublication()
		count := func(tenant, where string) string {
			return f.QueryString("SELECT count(*) FROM " + f.Outbox(tenant) + where)
		}
		f.Create("empty", 0)
		p := f.StartActive("OUTBOXD_MARK_DELIVERED=published_at = now()")
		for _, tenant := range []string{"a", "b"} {
			f.Create(tenant, 3)
			harness.Eventually(t, "its rows are marked", func() bool { return count(tenant, " WHERE published_at IS NULL") == "0" })
		}
		f.Run(0, "verify", "--wait")
		f.Finish(p)

		f.Write(f.Outbox("a"), 2)
		f.Create("c", 3)
		f.LosePosition()
		f.Run(0, "recover", "--yes")
		f.Write(f.Outbox("c"), 2)
		f.Finish(f.Start())
		f.Run(0, "verify")

		f.Create("unread", 3)
		f.Run(0, "purge", "--older-than", "0s", "--table", f.Outbox("a"), "--yes")
		if a, b := count("a", ""), count("b", ""); a != "0" || b != "3" {
			t.Errorf("after purging a, it has %s rows and b has %s", a, b)
		}
		f.Run(0, "purge", "--older-than", "0s", "--yes")
		if c, unread := count("c", ""), count("unread", ""); c != "0" || unread != "3" {
			t.Errorf("after purging, c has %s rows and the unread tenant has %s", c, unread)
		}

		f.Finish(f.Start())
		if db, ok := f.DB.(*harness.Postgres); ok {
			f.Env["OUTBOXD_MAINTENANCE_URL"] = strings.Replace(db.URL("cdc"), "cdc:cdc-pw", "postgres", 1)
			f.Run(0, "teardown", "--yes")
			if db.Int(t, "SELECT count(*) FROM pg_publication") != 0 {
				t.Error("teardown has kept the publication")
			}
		}
	})
}

//test:tier race nightly=mysql
func TestTenantsJoinExactlyOnceWhenKilled(t *testing.T) {
	e2e.EachParallel(t, e2e.BothSources(0), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewTenantFixture(e2e.NewFixture(t, e2e.On(v.Service)).ExactlyOnce()).WithPublication()
		f.Create("first", 0)
		p := f.StartActive()
		for i, step := range []string{"a new table matches", "found the start position", "publishing existing rows"} {
			created, moved := fmt.Sprint("created", i), fmt.Sprint("moved", i)
			f.CreateReadableSchema(moved)
			f.Exec(f.CreateSQL(f.Prefix + moved + ".staging"))
			f.Write(f.Prefix+moved+".staging", 1500)
			f.Write(f.Outbox("first"), 1)
			f.WaitLast() // the position passes the staged rows
			harness.Eventually(t, "the earlier events are consumed", func() bool { _, n := f.Tail.Counts(); return n == len(f.Expected)-1500 })
			logged := len(p.Lines())
			f.Rename(moved, "staging", "outbox")
			f.Write(f.Outbox(moved), 3)
			f.Create(created, 1500)
			p.WaitLog(t, step, logged)
			p.Kill()
			for _, tenant := range []string{"first", created, moved} {
				f.Write(f.Outbox(tenant), 3)
			}
			f.Create(fmt.Sprint("brief", i), 3)
			f.Drop(fmt.Sprint("brief", i))
			p = f.StartActive()
		}
		f.Finish(p)
	})
}

func TestTenantJoinsWhileAnotherIsLocked(t *testing.T) {
	t.Parallel()
	f := e2e.NewTenantFixture(e2e.NewFixture(t, e2e.On("postgres"))).WithPublication()
	f.Create("locked", 0)
	p := f.StartActive()
	tx, err := f.DB.SQL().BeginTx(t.Context(), nil)
	if err == nil {
		_, err = tx.Exec("LOCK TABLE " + f.Outbox("locked"))
	}
	if err != nil {
		t.Fatal(err)
	}
	f.Create("new", 3)
	f.Finish(p)
}

func TestTenantsDetachedPartitionIsNotPublishedAgain(t *testing.T) {
	t.Parallel()
	f := e2e.NewTenantFixture(e2e.NewFixture(t, e2e.On("postgres"))).WithPublication()
	outbox := f.Outbox("a")
	p := f.StartActive("OUTBOXD_TABLES=" + outbox + "*")
	f.CreateReadableSchema("a")
	f.Write(outbox, 3, f.CreateSQL(outbox)+" PARTITION BY RANGE (id)", "CREATE TABLE "+outbox+"_1 PARTITION OF "+outbox+" DEFAULT")
	f.WaitAll(p)
	f.Exec("ALTER TABLE " + outbox + " DETACH PARTITION " + outbox + "_1")
	f.WaitProblem(p, outbox+"_1", "detached partition")
	f.Exec("DROP TABLE " + outbox + "_1")
	f.Finish(p)
}

// The rows of a table that takes a tenant's name are not the delivered ones, even if they have the same ids.
//
//test:tier nightly=postgres
func TestTenantIsReplaced(t *testing.T) {
	eachTenantFixture(t, postgresAndMySQL, func(t *testing.T, f *e2e.TenantFixture) {
		p := f.StartActive()
		for _, tenant := range []string{"dropped", "swapped"} {
			f.Create(tenant, 3)
			staging := f.Prefix + tenant + ".staging"
			f.Exec(f.CreateSQL(staging))
			f.Exec("INSERT INTO " + staging + " SELECT id, aggregate_type, 'other', event_type, payload, now(), NULL FROM " + f.Outbox(tenant))
		}
		f.Create("last", 1)
		f.Finish(p)
		f.Exec("DROP TABLE " + f.Outbox("dropped"))
		f.Rename("dropped", "staging", "outbox")
		f.Rename("swapped", "outbox", "former")
		f.Rename("swapped", "staging", "outbox")
		p = f.Start()
		f.Tail.WaitRecords(t, len(f.Expected)+3)
		f.Write(f.Outbox("last"), 1)
		f.WaitLast()
		f.WaitAll(p)
		p.Stop(t)
		// The command fails if the instance has had time to become certain of the rows.
		if purge := harness.Start(t, f.CommandWithArgs("purge", "--older-than", "0s", "--yes")); purge.Wait(t) != 0 {
			e2e.RequireExit(t, purge, 1, "verify_differs", "swapped.outbox without passing through the log")
		}
		if left := f.QueryString("SELECT count(*) FROM " + f.Outbox("swapped")); left != "3" {
			t.Errorf("%s of 3 unpublished rows remain", left)
		}
	})
}

//test:tier nightly=mysql-nogtid
func TestTenantFromTemplateIsReadAfterItsDrop(t *testing.T) {
	e2e.EachParallel(t, e2e.TenantVariants[1:], func(t *testing.T, v e2e.Variant) {
		f := e2e.NewTenantFixture(e2e.NewFixture(t, v))
		f.CreateSchema("unreadable")
		template := f.Prefix + "unreadable.template"
		f.Exec(f.CreateSQL(template))
		f.StartActive().Stop(t)
		f.Create("other", 1)
		f.CreateReadableSchema("a")
		f.Write(f.Outbox("a"), 3, "CREATE TABLE "+f.Outbox("a")+" LIKE outbox")
		f.Drop("a")
		f.Finish(f.Start())

		f.CreateReadableSchema("b")
		f.Write(f.Outbox("b"), 3, "CREATE TABLE "+f.Outbox("b")+" LIKE "+template)
		f.Drop("b")
		p := f.Start()
		e2e.RequireExit(t, p, 3, "schema_unknown")
		for statement := range strings.SplitSeq(e2e.PrintedFix(t, p, `CREATE DATABASE.*GRANT[^;]*`), ";") {
			f.Exec(statement)
		}
		f.Finish(f.Start())
	})
}

// Every tenant numbers its own events and aggregates, so two may write exactly the same.
//
//test:tier nightly=postgres
func TestTenantsWithEqualEventsAreRecovered(t *testing.T) {
	e2e.EachExclusive(t, postgresAndMySQL, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewTenantFixture(e2e.NewFixture(t, v)).WithPublication()
		f.Env["OUTBOXD_ON_LOST_POSITION"] = "recover"
		insert := func(tenant string, ids ...int) {
			for _, id := range ids {
				f.Exec(fmt.Sprintf("INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload) VALUES (%d, '%s', '1', 'created', '{}')", f.Outbox(tenant), id, f.Types[0]))
			}
		}
		f.Create("a", 0)
		p := f.StartActive()
		insert("a", 1, 2)
		f.Tail.WaitRecords(t, 2)
		p.Stop(t)
		for i, repair := range []func(){func() { f.Run(0, "recover", "--yes") }, func() {}} {
			tenant := fmt.Sprint("new", i)
			f.Create(tenant, 0)
			insert(tenant, 1, 2)
			insert("a", 3+i)
			f.LosePosition()
			repair()
			p = f.Start()
			f.Tail.WaitRecords(t, 5+3*i)
			f.WaitState(p, "active")
			p.Stop(t)
		}
		if out := f.Run(0, "verify"); strings.Contains(out, "suspect") || len(harness.Records(t, f.Topics...)) != 8 {
			t.Errorf("want 8 records in order:\n%s", out)
		}

		// Now the records of the other tenants have no rows.
		f.Run(0, "purge", "--older-than", "0s", "--yes")
		f.Create("last", 0)
		insert("last", 1, 2)
		f.Exec("UPDATE " + f.Outbox("last") + " SET created_at = created_at + INTERVAL '5' SECOND, aggregate_id = concat(id)")
		f.LosePosition()
		f.Start()
		f.Tail.WaitRecords(t, 10)
	})
}

// At the limit, tenants with long random names and a history fit in a checkpoint record of Kafka's default size.
//
//test:tier nightly
func TestTenantLimit(t *testing.T) {
	const limit = 1200
	variants := harness.SelectCases(e2e.TenantVariants, e2e.TenantVariants[2:]...) // MariaDB creates tables fastest
	e2e.EachExclusive(t, variants, func(t *testing.T, v e2e.Variant) {
		v.Store = e2e.InTopic
		f := e2e.NewTenantFixture(e2e.NewFixture(t, v)).WithPublication()
		f.Env["OUTBOXD_START"], f.Env["OUTBOXD_LOG_LEVEL"] = harness.DatedNow, "warn"
		name := func(i int) string { return fmt.Sprintf("%x", md5.Sum(fmt.Append(nil, i))) }
		for i := range limit + 1 {
			f.Create(name(i), 1)
		}
		f.Expected = nil
		e2e.RequireExit(t, f.Start(), 2, "config_invalid", "more than 1200 tables")
		f.Drop(name(limit))
		p := f.StartActive()
		for i := range 2 * limit {
			f.Write(f.Outbox(name(i%limit)), 1)
		}
		f.WaitAll(p)
		f.Create("surplus", 2)
		f.WaitProblem(p, f.Outbox("surplus"), "more than 1200 tables")
		f.Drop(name(0))
		f.WaitAll(p)
		t.Logf("peak memory: %d MiB", p.PeakMemory(t)>>20)
		f.Finish(p)

		last, size := map[string]string{}, 0
		for _, r := range harness.Records(t, f.CheckpointTopic()) {
			last[string(r.Key)] = string(r.Value)
		}
		hasTally := false
		for _, value := range last {
			size += len(value)
			hasTally = hasTally || strings.Contains(value, `"tally1:`)
		}
		t.Logf("checkpoint: %d KiB", size>>10)
		if size > 1<<20 || !hasTally {
			t.Errorf("the checkpoint has %d bytes, and a tally: %t", size, hasTally)
		}
	})
}
