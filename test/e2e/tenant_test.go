package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/support/harness"
)

//test:tier core=postgres databases
func TestTenantsComeAndGo(t *testing.T) {
	eachTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		f.create("first", 2)
		f.expected = nil
		f.env["OUTBOXD_START"] = "now" // applies only to the tables that exist
		p := f.startActive()
		f.write(f.outbox("first"), 3)
		f.create("running", 3)
		f.createReadableSchema("moved")
		f.move("moved", 3)
		f.write(f.outbox("moved"), 3)
		f.waitAll(p)
		f.drop("running")
		f.write(f.outbox("first"), 1)
		f.waitAll(p)
		p.Stop(t)

		f.create("stopped", 3)
		f.create("emptied", 3)
		f.exec("DELETE FROM " + f.outbox("emptied"))
		f.create("brief", 3)
		f.drop("brief")
		f.write(f.outbox("moved"), 3)
		f.drop("moved")
		f.create("running", 3)
		p = f.startActive()
		f.write(f.outbox("stopped"), 3)
		f.finish(p)
	})
}

func TestTenantsLeaveTheCheckpoint(t *testing.T) {
	eachTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		p := f.startActive()
		f.create("stays", 2)
		f.create("leaves", 2)
		f.create("before", 2)
		f.waitAll(p)
		f.drop("leaves")
		f.createReadableSchema("after")
		if f.isPostgres() {
			f.exec("ALTER TABLE " + f.outbox("before") + " SET SCHEMA " + f.prefix + "after")
		} else {
			f.exec("RENAME TABLE " + f.outbox("before") + " TO " + f.outbox("after"))
		}
		f.write(f.outbox("after"), 2)
		harness.Eventually(t, "the checkpoint has only the current tenants", func() bool {
			shown := f.run(0, "checkpoint", "show", "--json")
			has := func(tenant string) bool { return strings.Contains(shown, f.outbox(tenant)) }
			return has("stays") && has("after") && !has("leaves") && !has("before")
		})
		f.write(f.outbox("after"), 2)
		f.finish(p)
	})
}

func TestTenantWaitsForItsFix(t *testing.T) {
	eachTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		f.withShortTimers()
		f.create("other", 0)
		p := f.startActive()
		f.createSchema("denied")
		f.move("denied", 3)
		fix := f.waitProblem(p, f.outbox("denied"), "cannot be published yet")
		f.write(f.outbox("denied"), 3)
		f.write(f.outbox("other"), 1)
		f.waitLast()
		harness.Eventually(t, "check fails with "+fix, func() bool { // on MySQL only the checkpoint shows the tenant
			r := f.problem("table.tenants")
			return r.status == preflight.Fail && strings.Contains(r.fix, fix)
		})
		f.run(2, "verify")
		p.Stop(t)
		p = f.start()
		f.waitProblem(p, f.outbox("denied"), "cannot be published yet")
		f.exec(fix)
		f.waitAll(p)
		p.WaitReady(t)

		odd := f.outbox("odd")
		f.createReadableSchema("odd")
		f.exec(strings.Replace(f.createSQL(odd), "payload", "misnamed", 1))
		f.exec(fmt.Sprintf(`INSERT INTO %s VALUES (0, '%s', 'odd', 'created', '{"seq": 1}', NULL, NULL)`, odd, f.types[0]))
		f.waitProblem(p, odd, "cannot be published yet")
		f.write(f.outbox("denied"), 1)
		f.waitLast()
		f.exec("ALTER TABLE " + odd + " RENAME COLUMN misnamed TO payload")
		table := f.table
		table.Name = odd
		f.expected = append(f.expected, f.db.CommittedEvents(t, table)...)
		f.finish(p)
	})
}

func TestTenantDroppedWhileWaitingIsReported(t *testing.T) {
	eachTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		f.withShortTimers()
		f.create("other", 0)
		p := f.startActive()
		f.createSchema("denied")
		f.move("denied", 1)
		f.write(f.outbox("denied"), 1)
		f.write(f.outbox("other"), 1)
		f.waitLast()
		f.drop("denied")
		f.waitProblem(p, f.outbox("denied"), "deleted or dropped before")
	})
}

// Without a superuser the publication lists its tables, and the first rows of a new one are only in the table.
func TestTenantJoinsAListedPublication(t *testing.T) {
	t.Parallel()
	f := newTenantFixture(newFixture(t, on("postgres")))
	f.env["OUTBOXD_SNAPSHOT_WHERE"], f.env["OUTBOXD_START"] = "id < 0", "snapshot"
	p := f.startActive()
	own := func(tenant string) {
		f.createReadableSchema(tenant)
		f.write(f.outbox(tenant), 3, f.createSQL(f.outbox(tenant)), "ALTER TABLE "+f.outbox(tenant)+" OWNER TO cdc")
	}
	own("own")
	f.waitAll(p)
	f.drop("own")
	own("own")
	f.create("foreign", 3)
	_, statement, _ := strings.Cut(f.waitProblem(p, f.outbox("foreign"), "cannot be published yet"), ": ")
	f.write(f.outbox("own"), 1)
	f.waitLast()
	f.exec(statement)
	f.write(f.outbox("foreign"), 3)
	f.finish(p)

	f.create("added", 0)
	f.write(f.outbox("added"), 3, "ALTER PUBLICATION "+f.env["OUTBOXD_NAME"]+" ADD TABLE "+f.outbox("added"))
	f.exec("DELETE FROM " + f.outbox("added"))
	f.finish(f.start())

	own("late")
	f.exec("DELETE FROM " + f.outbox("late"))
	f.waitProblem(f.start(), f.outbox("late"), "deleted or dropped before")
}

func TestTenantsReplaceAList(t *testing.T) {
	eachTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		pattern := f.env["OUTBOXD_TABLES"]
		f.env["OUTBOXD_TABLES"] = f.outbox("listed")
		f.create("listed", 0)
		f.create("missed", 3)
		f.startActive().Stop(t)
		f.write(f.outbox("listed"), 3)
		if out := f.run(0, "check"); !strings.Contains(out, "outbox table: "+f.outbox("missed")+"\n") {
			t.Errorf("check does not warn of just the missed table:\n%s", out)
		}
		f.env["OUTBOXD_TABLES"] = pattern
		if out := f.run(2, "check"); strings.Contains(out, "table.unconfigured") {
			t.Errorf("check still warns:\n%s", out)
		}
		requireExit(t, f.start(), 2, "start_choice_needed", "missed")
		f.finish(f.start("OUTBOXD_START=snapshot"))
		f.create("later", 3)
		f.finish(f.start("OUTBOXD_START=now"))
	})
}

func TestTenantSurvivesOnlineSchemaChange(t *testing.T) {
	eachParallel(t, variantsOn(0, "mysql", "mariadb-defaults"), func(t *testing.T, v variant) {
		f := newTenantFixture(newFixture(t, on(v.service)))
		f.env["OUTBOXD_TABLES"] = f.prefix + "*.*outbox*"
		p := f.startActive()
		f.create("a", 3)
		outbox := f.outbox("a")
		for _, names := range [][2]string{{"_outbox_gho", "_outbox_del"}, {"_outbox_new", "_outbox_old"}} {
			shadow, old := f.prefix+"a."+names[0], f.prefix+"a."+names[1]
			f.exec("CREATE TABLE " + shadow + " LIKE " + outbox)
			f.exec("ALTER TABLE " + shadow + " ADD " + names[0] + " INT FIRST")
			f.exec("INSERT INTO " + shadow + " SELECT 0, o.* FROM " + outbox + " o")
			f.exec("RENAME TABLE " + outbox + " TO " + old + ", " + shadow + " TO " + outbox)
			f.write(outbox, 3)
			f.exec("DROP TABLE " + old)
		}
		f.finish(p)
	})
}

// MySQL logs CREATE TABLE IF NOT EXISTS even for a table that has rows, and hides a table from a user without privileges.
func TestTenantThatWasHiddenKeepsItsRows(t *testing.T) {
	eachParallel(t, tenantVariants[1:], func(t *testing.T, v variant) {
		f := newTenantFixture(newFixture(t, v))
		hidden := f.outbox("hidden")
		f.createSchema("hidden")
		f.write(hidden, 3, f.createSQL(hidden))
		f.create("visible", 0)
		p := f.startActive()
		f.write(f.outbox("visible"), 1)
		f.waitLast()
		p.Stop(t)
		f.write(hidden, 3, f.createSQL(hidden))
		if out := f.run(0, "verify"); strings.HasPrefix(out, "Verified") {
			t.Errorf("verify overlooks the hidden table:\n%s", out)
		}
		p = f.start()
		f.exec(f.waitProblem(p, hidden, "cannot be published yet"))
		f.finish(p)
	})
}

func TestTenantsAreVerifiedMarkedRecoveredAndPurged(t *testing.T) {
	eachExclusive(t, tenantVariants, func(t *testing.T, v variant) {
		f := newTenantFixture(newFixture(t, v).withShortTimers()).withPublication()
		count := func(tenant, where string) string {
			return f.queryString("SELECT count(*) FROM " + f.outbox(tenant) + where)
		}
		f.create("empty", 0)
		p := f.startActive("OUTBOXD_MARK_DELIVERED=published_at = now()")
		for _, tenant := range []string{"a", "b"} {
			f.create(tenant, 3)
			harness.Eventually(t, "its rows are marked", func() bool { return count(tenant, " WHERE published_at IS NULL") == "0" })
		}
		f.run(0, "verify", "--wait")
		f.finish(p)

		f.write(f.outbox("a"), 2)
		f.create("c", 3)
		f.losePosition()
		f.run(0, "recover", "--yes")
		f.write(f.outbox("c"), 2)
		f.finish(f.start())
		f.run(0, "verify")

		f.create("unread", 3)
		f.run(0, "purge", "--older-than", "0s", "--table", f.outbox("a"), "--yes")
		if a, b := count("a", ""), count("b", ""); a != "0" || b != "3" {
			t.Errorf("after purging a, it has %s rows and b has %s", a, b)
		}
		f.run(0, "purge", "--older-than", "0s", "--yes")
		if c, unread := count("c", ""), count("unread", ""); c != "0" || unread != "3" {
			t.Errorf("after purging, c has %s rows and the unread tenant has %s", c, unread)
		}

		f.finish(f.start())
		if db, ok := f.db.(*harness.Postgres); ok {
			f.env["OUTBOXD_MAINTENANCE_URL"] = strings.Replace(db.URL("cdc"), "cdc:cdc-pw", "postgres", 1)
			f.run(0, "teardown", "--yes")
			if db.Int(t, "SELECT count(*) FROM pg_publication") != 0 {
				t.Error("teardown has kept the publication")
			}
		}
	})
}

//test:tier race
func TestTenantsJoinExactlyOnceWhenKilled(t *testing.T) {
	eachParallel(t, variantsOn(0, "postgres", "mysql", "mariadb"), func(t *testing.T, v variant) {
		f := newTenantFixture(newFixture(t, on(v.service)).exactlyOnce()).withPublication()
		f.create("first", 0)
		p := f.startActive()
		for i, step := range []string{"a new table matches", "found the start position", "publishing existing rows"} {
			created, moved := fmt.Sprint("created", i), fmt.Sprint("moved", i)
			f.createReadableSchema(moved)
			f.exec(f.createSQL(f.prefix + moved + ".staging"))
			f.write(f.prefix+moved+".staging", 1500)
			f.write(f.outbox("first"), 1)
			f.waitLast() // the position passes the staged rows
			harness.Eventually(t, "the earlier events are consumed", func() bool { _, n := f.tail.Counts(); return n == len(f.expected)-1500 })
			logged := len(p.Lines())
			f.rename(moved, "staging", "outbox")
			f.write(f.outbox(moved), 3)
			f.create(created, 1500)
			p.WaitLog(t, step, logged)
			p.Kill()
			for _, tenant := range []string{"first", created, moved} {
				f.write(f.outbox(tenant), 3)
			}
			f.create(fmt.Sprint("brief", i), 3)
			f.drop(fmt.Sprint("brief", i))
			p = f.startActive()
		}
		f.finish(p)
	})
}

func TestTenantJoinsWhileAnotherIsLocked(t *testing.T) {
	t.Parallel()
	f := newTenantFixture(newFixture(t, on("postgres"))).withPublication()
	f.create("locked", 0)
	p := f.startActive()
	tx, err := f.db.SQL().BeginTx(t.Context(), nil)
	if err == nil {
		_, err = tx.Exec("LOCK TABLE " + f.outbox("locked"))
	}
	if err != nil {
		t.Fatal(err)
	}
	f.create("new", 3)
	f.finish(p)
}

func TestTenantsDetachedPartitionIsNotPublishedAgain(t *testing.T) {
	t.Parallel()
	f := newTenantFixture(newFixture(t, on("postgres"))).withPublication()
	outbox := f.outbox("a")
	p := f.startActive("OUTBOXD_TABLES=" + outbox + "*")
	f.createReadableSchema("a")
	f.write(outbox, 3, f.createSQL(outbox)+" PARTITION BY RANGE (id)", "CREATE TABLE "+outbox+"_1 PARTITION OF "+outbox+" DEFAULT")
	f.waitAll(p)
	f.exec("ALTER TABLE " + outbox + " DETACH PARTITION " + outbox + "_1")
	f.waitProblem(p, outbox+"_1", "detached partition")
	f.exec("DROP TABLE " + outbox + "_1")
	f.finish(p)
}

// The rows of a table that takes a tenant's name are not the delivered ones, even if they have the same ids.
func TestTenantIsReplaced(t *testing.T) {
	eachTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		p := f.startActive()
		for _, tenant := range []string{"dropped", "swapped"} {
			f.create(tenant, 3)
			staging := f.prefix + tenant + ".staging"
			f.exec(f.createSQL(staging))
			f.exec("INSERT INTO " + staging + " SELECT id, aggregate_type, 'other', event_type, payload, now(), NULL FROM " + f.outbox(tenant))
		}
		f.create("last", 1)
		f.finish(p)
		f.exec("DROP TABLE " + f.outbox("dropped"))
		f.rename("dropped", "staging", "outbox")
		f.rename("swapped", "outbox", "former")
		f.rename("swapped", "staging", "outbox")
		p = f.start()
		f.tail.WaitRecords(t, len(f.expected)+3)
		f.write(f.outbox("last"), 1)
		f.waitLast()
		f.waitAll(p)
		p.Stop(t)
		f.run(0, "purge", "--older-than", "0s", "--yes")
		if left := f.queryString("SELECT count(*) FROM " + f.outbox("swapped")); left != "3" {
			t.Errorf("%s of 3 unpublished rows remain", left)
		}
	})
}

func TestTenantFromTemplateIsReadAfterItsDrop(t *testing.T) {
	eachParallel(t, tenantVariants[1:], func(t *testing.T, v variant) {
		f := newTenantFixture(newFixture(t, v))
		f.createSchema("unreadable")
		template := f.prefix + "unreadable.template"
		f.exec(f.createSQL(template))
		f.startActive().Stop(t)
		f.create("other", 1)
		f.createReadableSchema("a")
		f.write(f.outbox("a"), 3, "CREATE TABLE "+f.outbox("a")+" LIKE outbox")
		f.drop("a")
		f.finish(f.start())

		f.createReadableSchema("b")
		f.write(f.outbox("b"), 3, "CREATE TABLE "+f.outbox("b")+" LIKE "+template)
		f.drop("b")
		p := f.start()
		requireExit(t, p, 3, "schema_unknown")
		for statement := range strings.SplitSeq(printedFix(t, p, `CREATE DATABASE.*GRANT[^;]*`), ";") {
			f.exec(statement)
		}
		f.finish(f.start())
	})
}

// Every tenant numbers its own events and aggregates, so two may write exactly the same.
func TestTenantsWithEqualEventsAreRecovered(t *testing.T) {
	eachExclusive(t, tenantVariants[:2], func(t *testing.T, v variant) {
		f := newTenantFixture(newFixture(t, v)).withPublication()
		f.env["OUTBOXD_ON_LOST_POSITION"] = "recover"
		insert := func(tenant string, ids ...int) {
			for _, id := range ids {
				f.exec(fmt.Sprintf("INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, payload) VALUES (%d, '%s', '1', 'created', '{}')", f.outbox(tenant), id, f.types[0]))
			}
		}
		f.create("a", 0)
		p := f.startActive()
		insert("a", 1, 2)
		f.tail.WaitRecords(t, 2)
		p.Stop(t)
		for i, repair := range []func(){func() { f.run(0, "recover", "--yes") }, func() {}} {
			tenant := fmt.Sprint("new", i)
			f.create(tenant, 0)
			insert(tenant, 1, 2)
			insert("a", 3+i)
			f.losePosition()
			repair()
			p = f.start()
			f.tail.WaitRecords(t, 5+3*i)
			f.waitState(p, "active")
			p.Stop(t)
		}
		if out := f.run(0, "verify"); strings.Contains(out, "suspect") || len(harness.Records(t, f.topics...)) != 8 {
			t.Errorf("want 8 records in order:\n%s", out)
		}

		// Now the records of the other tenants have no rows.
		f.run(0, "purge", "--older-than", "0s", "--yes")
		f.create("last", 0)
		insert("last", 1, 2)
		f.exec("UPDATE " + f.outbox("last") + " SET created_at = created_at + INTERVAL '5' SECOND, aggregate_id = concat(id)")
		f.losePosition()
		f.start()
		f.tail.WaitRecords(t, 10)
	})
}
