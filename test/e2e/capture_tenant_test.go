package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// These are the tests of capture_test.go for tables that a pattern matches.

func TestReadyMeansCapturedForNewTenant(t *testing.T) {
	eachTenantFixture(t, func(_ *testing.T, f *tenantFixture) {
		f.create("first", 0)
		p := f.startActive()
		f.create("second", 0)
		f.startTrustingWriter(f.outbox("second"), alreadyReady).crashAndFinish(p)
	})
}

// A tenant that has waited for a fix starts with a snapshot. The application stays away from it until outboxd is ready.
func TestReadyMeansCapturedForRepairedTenant(t *testing.T) {
	eachTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		f.create("other", 0)
		p := f.startActive()
		f.createSchema("denied")
		f.move("denied", 3)
		fix := f.waitProblem(p, f.outbox("denied"), "cannot be published yet")
		f.write(f.outbox("other"), 1) // the stream passes the tenant's rows
		f.waitLast()
		endDelay := f.delayNewSlots()
		f.exec(fix)
		if f.isPostgres() {
			f.waitSlotDelayed()
			harness.Never(t, "ready before the tenant has a start position", anyReady("/readyz", p))
		}
		endDelay()
		p.WaitReady(t)
		p.Kill()
		f.startTrustingWriter(f.outbox("denied"), alreadyReady).crashAndFinish()
	})
}

// A tenant appears as soon as the instance with the new pattern is ready.
func TestReadyMeansCapturedForAddedPattern(t *testing.T) {
	eachTenantFixture(t, func(_ *testing.T, f *tenantFixture) {
		f.create("a1", 0)
		f.create("b1", 1500)
		f.createReadableSchema("b2")
		f.env["OUTBOXD_TABLES"] = f.outbox("a*")
		f.startActive().Stop(f.t)
		f.env["OUTBOXD_TABLES"] += ",second=" + f.outbox("b*")
		f.env["OUTBOXD_START"] = "snapshot"
		f.startActive().Kill()
		f.exec(f.createSQL(f.outbox("b2")))
		f.startTrustingWriter(f.outbox("b2"), alreadyReady).crashAndFinish()
	})
}

// The tenant is added to the publication as check advises.
//
//test:tier databases
func TestReadyMeansCapturedForTenantOfListedPublication(t *testing.T) {
	eachParallel(t, postgresOnly, func(t *testing.T, v variant) {
		f := newTenantFixture(newFixture(t, v))
		p := f.startActive()
		if out := f.run(0, "check"); !strings.Contains(out, "in the transaction that creates it") {
			t.Errorf("check does not say when to add a table:\n%s", out)
		}
		f.createReadableSchema("new")
		f.exec(f.createSQL(f.outbox("new")) + "; ALTER PUBLICATION " + f.env["OUTBOXD_NAME"] + " ADD TABLE " + f.outbox("new"))
		f.startTrustingWriter(f.outbox("new"), alreadyReady).crashAndFinish(p)
	})
}

// The tenant joins the publication after its creation, and a slow transaction has written to it when outboxd looks.
func TestReadyMeansCapturedForTenantWithSlowWriter(t *testing.T) {
	t.Parallel()
	f := newTenantFixture(newFixture(t, on("postgres")))
	f.startActive().Stop(t)
	f.create("new", 0)
	f.exec("ALTER PUBLICATION " + f.env["OUTBOXD_NAME"] + " ADD TABLE " + f.outbox("new"))
	slow, err := f.db.SQL().BeginTx(t.Context(), nil)
	if err == nil {
		_, err = slow.Exec(fmt.Sprintf("INSERT INTO %s VALUES (1, '%s', 'slow', 'created', '1')", f.outbox("new"), f.types[0]))
	}
	if err != nil {
		t.Fatal(err)
	}
	w := f.startTrustingWriter(f.outbox("new"), alreadyReady)
	w.waitCommits()
	p := f.start()
	p.WaitLog(t, "new table", 0) // it waits for the writer, or has given up on the log
	if err := slow.Commit(); err != nil {
		t.Fatal(err)
	}
	w.finish(p)
}

// A table that is renamed to match has rows that the log lacks, so it starts with a snapshot. That cannot have the rows
// which the application deletes meanwhile.
func TestRowsDeletedBeforeATenantsSnapshotAreReported(t *testing.T) {
	eachTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		f.createReadableSchema("moved")
		staging := f.prefix + "moved.staging"
		f.write(staging, 3, f.createSQL(staging))
		f.create("other", 0)
		f.startActive().Stop(t)
		f.rename("moved", "staging", "outbox")
		f.write(f.outbox("moved"), 1)
		f.exec(fmt.Sprintf("DELETE FROM %s WHERE id = %d", f.outbox("moved"), f.nextSeq))
		if f.isPostgres() {
			harness.Eventually(t, "the statistics show the deletion", func() bool {
				return f.queryString("SELECT pg_stat_get_tuples_deleted('"+f.outbox("moved")+"'::regclass)") != "0"
			})
		}
		f.waitProblem(f.start(), f.outbox("moved"), "deleted or dropped before")
	})
}

// A connector whose pattern has no tenant yet owns its checkpoint too.
func TestCopyCannotReplacePatternWithoutTenants(t *testing.T) {
	eachTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		f.env["OUTBOXD_TABLES"] = f.outbox("a*")
		f.startActive().Stop(t)
		anotherConnectors.require(t, f.start("OUTBOXD_TABLES="+f.outbox("b*")))
		f.create("a1", 0)
		f.startTrustingWriter(f.outbox("a1"), alreadyReady).crashAndFinish()
	})
}
