package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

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
		f.create("other", 0)
		p := f.startActive()
		f.createSchema("denied")
		f.move("denied", 3)
		fix := f.waitProblem(p, f.outbox("denied"), "cannot be published yet")
		f.write(f.outbox("denied"), 3)
		f.write(f.outbox("other"), 1)
		f.waitLast()
		if out := f.run(0, "check"); !strings.Contains(out, fix) {
			t.Errorf("check does not print %q:\n%s", fix, out)
		}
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
		if out := f.run(0, "check"); strings.Contains(out, "table.unconfigured") {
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
		p := f.startActive()
		f.write(hidden, 3, f.createSQL(hidden))
		f.exec(f.waitProblem(p, hidden, "cannot be published yet"))
		f.finish(p)
	})
}

func TestTenantsAreVerifiedMarkedRecoveredAndPurged(t *testing.T) {
	eachExclusive(t, tenantVariants, func(t *testing.T, v variant) {
		f := newTenantFixture(newFixture(t, v)).withPublication()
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
	})
}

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
