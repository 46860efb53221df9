package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/message"
)

func newPostgresTenants(t *testing.T) *tenantFixture {
	t.Helper()
	t.Parallel()
	return newTenantFixture(newFixture(t, on("postgres")))
}

// listPublication creates a publication that lists the tenants, and that the connector may not alter.
func (f *tenantFixture) listPublication(tenants ...string) {
	f.t.Helper()
	tables := make([]string, len(tenants))
	for i, tenant := range tenants {
		tables[i] = f.outbox(tenant)
	}
	f.exec("CREATE PUBLICATION " + f.env["OUTBOXD_NAME"] + " FOR TABLE " + strings.Join(tables, ", ") + " WITH (publish = 'insert', publish_via_partition_root = true)")
}

func commandsIn(fix string) (commands []string) {
	for _, step := range message.Steps(fix) {
		commands = append(commands, step.Commands...)
	}
	return commands
}

const interruptionMessage = "the log may lack rows of a table"

func TestTenantThatLeavesTheLogDoesNotStopTheOthers(t *testing.T) {
	for name, c := range map[string]struct {
		listed bool
		leave  string
	}{
		"removed":  {true, "ALTER PUBLICATION $publication DROP TABLE $table"},
		"unlogged": {false, "ALTER TABLE $table SET UNLOGGED"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newPostgresTenants(t)
			f.withShortTimers()
			f.create("other", 0)
			f.create("left", 0)
			if c.listed {
				f.listPublication("other", "left")
			} else {
				f.withPublication()
			}
			left := f.outbox("left")
			p := f.startActive()
			f.write(left, 2)
			f.exec(strings.NewReplacer("$publication", f.env["OUTBOXD_NAME"], "$table", left).Replace(c.leave))
			f.write(left, 3)
			f.waitProblem(p, left, interruptionMessage)
			f.write(f.outbox("other"), 1)
			f.waitLast()
			p.Stop(t)

			p = f.start()
			fix := f.waitProblem(p, left, interruptionMessage)
			f.write(f.outbox("other"), 1)
			f.waitLast()
			f.verify(1).requireCounts(t, "while the tenant is outside the log", map[string]int{"missing": 3})
			if got := f.checkFix("checkpoint.place"); !strings.Contains(got, "outboxd recover") {
				t.Errorf("check advises %q", got)
			}
			p.Stop(t)
			f.run(0, "purge", "--older-than", "0s", "--yes")
			if rows := f.queryString("SELECT count(*) FROM " + f.outbox("other")); rows != "0" {
				t.Errorf("purge has kept %s rows of the other tenant", rows)
			}
			if rows := f.queryString("SELECT count(*) FROM " + left); rows != "5" {
				t.Errorf("purge has left %s of the tenant's 5 rows", rows)
			}

			f.paste(commandsIn(fix)...)
			f.write(left, 1)
			f.finish(f.start())
		})
	}
}

// No row is left to show the loss.
func TestTenantThatLeftTheLogAndDeletesItsRowsNeedsADecision(t *testing.T) {
	f := newPostgresTenants(t)
	f.create("left", 0)
	f.listPublication("left")
	left, alter := f.outbox("left"), "ALTER PUBLICATION "+f.env["OUTBOXD_NAME"]
	f.startActive().Stop(t)
	f.exec(alter + " DROP TABLE " + left)
	f.write(left, 1)
	f.expected = nil
	f.exec("DELETE FROM " + left)
	p := f.start()
	f.waitProblem(p, left, interruptionMessage)
	f.run(0, "setup", "--yes")
	p.Stop(t)
	f.run(1, "verify")
	f.exec(alter + " ADD TABLE " + left)
	requireExit(t, f.start(), 3, "publication_lost")
	f.run(0, "recover", "--yes", "--accept-gap", "deleted")
	f.write(left, 1)
	f.finish(f.start())
}

func TestTenantThatIsBackInTheLogDoesNotOvertakeItsMissingRows(t *testing.T) {
	f := newPostgresTenants(t)
	f.create("a", 0)
	f.listPublication("a")
	outbox, alter := f.outbox("a"), "ALTER PUBLICATION "+f.env["OUTBOXD_NAME"]
	f.startActive().Stop(t)
	f.exec(alter + " DROP TABLE " + outbox)
	f.write(outbox, 1)
	f.exec(alter + " ADD TABLE " + outbox)
	f.write(outbox, 1)
	requireExit(t, f.start(), 3, "publication_lost")
	f.run(0, "recover", "--yes")
	f.finish(f.start())
}

// Adding a column with a volatile default rewrites the table, as SET LOGGED does.
func TestRewriteIsAGapUnlessTheColumnsExplainIt(t *testing.T) {
	f := newPostgresTenants(t).withPublication()
	outbox := f.outbox("a")
	p := f.startActive()
	f.create("a", 2)
	f.finish(p)
	writeUnlogged := func() {
		f.exec("ALTER TABLE " + outbox + " SET UNLOGGED")
		f.write(outbox, 2)
		f.exec("ALTER TABLE " + outbox + " SET LOGGED")
	}

	writeUnlogged()
	f.exec("ALTER TABLE " + outbox + " ALTER event_type SET DEFAULT 'created'") // which cannot explain a rewrite
	requireExit(t, f.start(), 3, "publication_lost")
	f.run(0, "recover", "--yes")

	f.exec("ALTER TABLE " + outbox + " ADD trace_id uuid DEFAULT gen_random_uuid()")
	f.exec("ALTER TABLE " + outbox + " ALTER trace_id DROP DEFAULT")
	f.write(outbox, 2)
	p = f.startActive()
	f.waitAll(p)
	f.verify(0, "--wait")
	f.requireReady(p)
	f.finish(p)

	writeUnlogged()
	f.exec("ALTER TABLE " + outbox + " ADD note text") // which leaves the same traces as that migration
	p = f.start()
	fix := f.waitProblem(p, outbox, "without passing through the log")
	p.Stop(t)
	f.paste(commandsIn(fix)...)
	f.finish(f.start())
}

func TestTenantWithoutItsColumnIsParked(t *testing.T) {
	eachTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		f.create("other", 0)
		f.create("odd", 0)
		if fix := f.checkFix("table.tenants"); !strings.Contains(fix, "OUTBOXD_ON_REJECT=dead-letter") {
			t.Fatalf("check advises %q", fix)
		}
		f.withDeadLetter()
		f.env["OUTBOXD_PARK_MAX"] = "1"
		if fix := f.checkFix("table.tenants"); fix != "" {
			t.Errorf("check still advises %q", fix)
		}
		odd := f.outbox("odd")
		p := f.startActive()
		f.write(odd, 1)
		f.waitLast()

		f.exec("ALTER TABLE " + odd + " RENAME COLUMN payload TO body")
		writeOdd := func() {
			f.nextSeq++
			f.exec(fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, body) VALUES (%d, '%s', '%s', 'created', '{"seq": %[2]d}')`,
				odd, f.nextSeq, f.types[0], f.prefix+"odd"))
			written := f.table
			written.Name = fmt.Sprintf("(SELECT o.*, body AS payload FROM %s o WHERE id = %d) written", odd, f.nextSeq)
			f.expected = append(f.expected, f.db.CommittedEvents(t, written)...)
		}
		writeOdd()
		writeOdd()
		f.write(f.outbox("other"), 1)
		f.waitLast()
		parked, _ := p.WaitLog(t, "parked a rejected event", 0)
		p.Stop(t)
		for _, r := range parseCheck(f.run(0, "check")) {
			if strings.HasPrefix(r.fix, "Set OUTBOXD_COLUMN_PAYLOAD") {
				t.Errorf("%s would break the other tenants: %s", r.id, r.fix)
			}
		}

		fix, _ := parked.Fields["fix"].(string)
		advice := regexp.MustCompile(`put (\S+) first in OUTBOXD_TABLES\. Set (OUTBOXD_TABLE_\w+_COLUMN_PAYLOAD) `).FindStringSubmatch(fix)
		if advice == nil {
			t.Fatalf("the advice is not for one tenant: %s", fix)
		}
		f.set("OUTBOXD_TABLES="+advice[1]+","+f.env["OUTBOXD_TABLES"], advice[2]+"=body")
		p = f.startActive()
		writeOdd() // it must wait for the parked ones
		f.write(f.outbox("other"), 1)
		f.waitLast()
		f.run(0, "parked", "release", "--all", "--yes")
		f.finish(p)
	})
}

func TestPublicationSparesTimescaleDB(t *testing.T) {
	const allTables = "SELECT puballtables FROM pg_publication"
	t.Run("setup", func(t *testing.T) {
		f := newPostgresTenants(t)
		f.imitateHypertable()
		f.create("a", 0)
		f.env["OUTBOXD_SETUP_URL"] = strings.Replace(f.db.URL("cdc"), "cdc:cdc-pw", "postgres", 1)
		f.run(0, "setup", "--yes")
		if f.queryString(allTables) != "false" {
			t.Error("the publication has all tables")
		}
		p := f.startActive()
		f.write(f.outbox("a"), 2)
		f.finish(p)
	})
	t.Run("installed later", func(t *testing.T) {
		f := newPostgresTenants(t).withPublication()
		p := f.startActive()
		f.create("a", 2)
		f.finish(p)
		f.imitateHypertable()
		f.write(f.outbox("a"), 2)
		f.paste(f.problem("table.tenants").commands...)
		if f.queryString(allTables) != "false" {
			t.Error("the publication still has all tables")
		}
		f.write(f.outbox("a"), 2)
		f.finish(f.start())
	})
}
