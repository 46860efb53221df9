package tenants

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// listPublication creates a publication that lists the tenants, and that the connector may not alter.
func listPublication(f *e2e.TenantFixture, tenants ...string) {
	f.T.Helper()
	tables := make([]string, len(tenants))
	for i, tenant := range tenants {
		tables[i] = f.Outbox(tenant)
	}
	f.Exec("CREATE PUBLICATION " + f.Env["OUTBOXD_NAME"] + " FOR TABLE " + strings.Join(tables, ", ") + " WITH (publish = 'insert', publish_via_partition_root = true)")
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
			f := e2e.NewPostgresTenants(t)
			f.WithShortTimers()
			f.Create("other", 0)
			f.Create("left", 0)
			if c.listed {
				listPublication(f, "other", "left")
			} else {
				f.WithPublication()
			}
			left := f.Outbox("left")
			p := f.StartActive()
			f.Write(left, 2)
			f.Exec(strings.NewReplacer("$publication", f.Env["OUTBOXD_NAME"], "$table", left).Replace(c.leave))
			f.Write(left, 3)
			f.WaitProblem(p, left, interruptionMessage)
			f.Write(f.Outbox("other"), 1)
			f.WaitLast()
			p.Stop(t)

			p = f.Start()
			fix := f.WaitProblem(p, left, interruptionMessage)
			f.Write(f.Outbox("other"), 1)
			f.WaitLast()
			f.Verify(1).RequireCounts(t, "while the tenant is outside the log", map[string]int{"missing": 3})
			if got := f.CheckFix("checkpoint.place"); !strings.Contains(got, "outboxd recover") {
				t.Errorf("check advises %q", got)
			}
			p.Stop(t)
			f.Run(0, "purge", "--older-than", "0s", "--yes")
			if rows := f.QueryString("SELECT count(*) FROM " + f.Outbox("other")); rows != "0" {
				t.Errorf("purge has kept %s rows of the other tenant", rows)
			}
			if rows := f.QueryString("SELECT count(*) FROM " + left); rows != "5" {
				t.Errorf("purge has left %s of the tenant's 5 rows", rows)
			}

			f.Paste(harness.CommandsIn(fix)...)
			f.Write(left, 1)
			f.Finish(f.Start())
		})
	}
}

// No row is left to show the loss.
func TestTenantThatLeftTheLogAndDeletesItsRowsNeedsADecision(t *testing.T) {
	f := e2e.NewPostgresTenants(t)
	f.Create("left", 0)
	listPublication(f, "left")
	left, alter := f.Outbox("left"), "ALTER PUBLICATION "+f.Env["OUTBOXD_NAME"]
	f.StartActive().Stop(t)
	f.Exec(alter + " DROP TABLE " + left)
	f.Write(left, 1)
	f.Expected = nil
	f.Exec("DELETE FROM " + left)
	p := f.Start()
	f.WaitProblem(p, left, interruptionMessage)
	f.Run(0, "setup", "--yes")
	p.Stop(t)
	f.Run(1, "verify")
	f.Exec(alter + " ADD TABLE " + left)
	e2e.RequireExit(t, f.Start(), 3, "publication_lost")
	f.Run(0, "recover", "--yes", "--accept-gap", "deleted")
	f.Write(left, 1)
	f.Finish(f.Start())
}

func TestTenantThatIsBackInTheLogDoesNotOvertakeItsMissingRows(t *testing.T) {
	f := e2e.NewPostgresTenants(t)
	f.Create("a", 0)
	listPublication(f, "a")
	outbox, alter := f.Outbox("a"), "ALTER PUBLICATION "+f.Env["OUTBOXD_NAME"]
	f.StartActive().Stop(t)
	f.Exec(alter + " DROP TABLE " + outbox)
	f.Write(outbox, 1)
	f.Exec(alter + " ADD TABLE " + outbox)
	f.Write(outbox, 1)
	e2e.RequireExit(t, f.Start(), 3, "publication_lost")
	f.Run(0, "recover", "--yes")
	f.Finish(f.Start())
}

// Adding a column with a volatile default rewrites the table, as SET LOGGED does.
func TestRewriteIsAGapUnlessTheColumnsExplainIt(t *testing.T) {
	f := e2e.NewPostgresTenants(t).WithPublication()
	outbox := f.Outbox("a")
	p := f.StartActive()
	f.Create("a", 2)
	f.Finish(p)
	writeUnlogged := func() {
		f.Exec("ALTER TABLE " + outbox + " SET UNLOGGED")
		f.Write(outbox, 2)
		f.Exec("ALTER TABLE " + outbox + " SET LOGGED")
	}

	writeUnlogged()
	f.Exec("ALTER TABLE " + outbox + " ALTER event_type SET DEFAULT 'created'") // which cannot explain a rewrite
	e2e.RequireExit(t, f.Start(), 3, "publication_lost")
	f.Run(0, "recover", "--yes")

	f.Exec("ALTER TABLE " + outbox + " ADD trace_id uuid DEFAULT gen_random_uuid()")
	f.Exec("ALTER TABLE " + outbox + " ALTER trace_id DROP DEFAULT")
	f.Write(outbox, 2)
	p = f.StartActive()
	f.WaitAll(p)
	f.Verify(0, "--wait")
	f.RequireReady(p)
	f.Finish(p)

	writeUnlogged()
	f.Exec("ALTER TABLE " + outbox + " ADD note text") // which leaves the same traces as that migration
	p = f.Start()
	fix := f.WaitProblem(p, outbox, "without passing through the log")
	p.Stop(t)
	f.Paste(harness.CommandsIn(fix)...)
	f.Finish(f.Start())
}

//test:tier nightly=postgres
func TestTenantWithoutItsColumnIsParked(t *testing.T) {
	eachTenantFixture(t, postgresAndMariaDB, func(t *testing.T, f *e2e.TenantFixture) {
		f.Create("other", 0)
		f.Create("odd", 0)
		if fix := f.CheckFix("table.tenants"); !strings.Contains(fix, "OUTBOXD_ON_REJECT=dead-letter") {
			t.Fatalf("check advises %q", fix)
		}
		f.WithDeadLetter()
		f.Env["OUTBOXD_PARK_MAX"] = "1"
		if fix := f.CheckFix("table.tenants"); fix != "" {
			t.Errorf("check still advises %q", fix)
		}
		odd := f.Outbox("odd")
		p := f.StartActive()
		f.Write(odd, 1)
		f.WaitLast()

		f.Exec("ALTER TABLE " + odd + " RENAME COLUMN payload TO body")
		writeOdd := func() {
			f.NextSeq++
			f.Exec(fmt.Sprintf(`INSERT INTO %s (id, aggregate_type, aggregate_id, event_type, body) VALUES (%d, '%s', '%s', 'created', '{"seq": %[2]d}')`,
				odd, f.NextSeq, f.Types[0], f.Prefix+"odd"))
			written := f.Table
			written.Name = fmt.Sprintf("(SELECT o.*, body AS payload FROM %s o WHERE id = %d) written", odd, f.NextSeq)
			f.Expected = append(f.Expected, f.DB.CommittedEvents(t, written)...)
		}
		writeOdd()
		writeOdd()
		f.Write(f.Outbox("other"), 1)
		f.WaitLast()
		parked, _ := p.WaitLog(t, "parked a rejected event", 0)
		p.Stop(t)
		for _, r := range e2e.ParseCheck(f.Run(0, "check")) {
			if strings.HasPrefix(r.Fix, "Set OUTBOXD_COLUMN_PAYLOAD") {
				t.Errorf("%s would break the other tenants: %s", r.ID, r.Fix)
			}
		}

		fix, _ := parked.Fields["fix"].(string)
		advice := regexp.MustCompile(`put (\S+) first in OUTBOXD_TABLES\. Set (OUTBOXD_TABLE_\w+_COLUMN_PAYLOAD) `).FindStringSubmatch(fix)
		if advice == nil {
			t.Fatalf("the advice is not for one tenant: %s", fix)
		}
		f.Set("OUTBOXD_TABLES="+advice[1]+","+f.Env["OUTBOXD_TABLES"], advice[2]+"=body")
		p = f.StartActive()
		writeOdd() // it must wait for the parked ones
		f.Write(f.Outbox("other"), 1)
		f.WaitLast()
		f.Run(0, "parked", "release", "--all", "--yes")
		f.Finish(p)
	})
}

//test:tier databases
func TestTenantInExceptClauseIsReported(t *testing.T) {
	harness.RequireVersion(t, "postgres", "19")
	e2e.EachParallel(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewTenantFixture(e2e.NewFixture(t, v)).WithPublication()
		f.Create("other", 0)
		f.StartActive().Stop(t)
		f.Create("excluded", 0)
		excluded := f.Outbox("excluded")
		publication := f.QueryString("SELECT quote_ident(pubname) FROM pg_publication")
		f.Exec("ALTER PUBLICATION " + publication + " SET ALL TABLES EXCEPT (TABLE " + excluded + ")")

		p := f.Start()
		if fix := f.WaitProblem(p, excluded, "cannot be published yet"); !strings.Contains(fix, "SET ALL TABLES") {
			t.Errorf("the fix does not change the EXCEPT clause: %s", fix)
		}
		problem := f.Problem("table.tenants")
		if problem.Status != preflight.StatusFail || !strings.Contains(problem.Found, "EXCEPT") {
			t.Errorf("check does not report the clause: %+v", problem)
		}
		f.Write(f.Outbox("other"), 1)
		f.WaitLast()

		standby := f.Start() // a waiting tenant blocks no rollout
		standby.WaitCode(t, e2e.RolloutProbe, http.StatusOK)
		standby.Stop(t)

		f.Paste(problem.Commands...)
		p.WaitReady(t)
		f.Write(excluded, 2)
		f.Finish(p)
	})
}
