package e2e

import (
	"strings"
	"testing"
)

// The log shows a position as the database's tools do, and a recovery does not raise the alarm that it is ending.
func TestStartAndRecoveryLogOnlyWhatHolds(t *testing.T) {
	eachParallel(t, []variant{on("mysql"), on("mariadb")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.enableCommands()
		f.deliverOld(1)
		f.exec("CREATE TABLE replacement LIKE outbox")
		f.exec("INSERT INTO replacement SELECT * FROM outbox")
		f.exec(f.purgeInsert("replacement", "b", 1, purgeOld, 0))
		f.exec("RENAME TABLE outbox TO replaced, replacement TO outbox")
		p := f.start()
		f.waitUnpublished(p)
		p.Stop(t)
		for _, line := range p.Lines() {
			position, _ := line.Fields["position"].(string)
			if line.Level == "info" && strings.Contains(position, "?") {
				t.Errorf("an encoded position: %s", line.Text)
			}
		}

		f.requireFix(f.run(2, "check"), "checkpoint.place")
		for _, line := range f.runProcess(0, "recover", "--yes").Lines() {
			if line.Level == "error" {
				t.Errorf("a successful recovery logs %s", line.Text)
			}
		}
		f.requireAllPublished(2)
	})
}

func TestPurgeWarnsOnceOfTheZoneOfItsTables(t *testing.T) {
	eachTenantFixture(t, func(t *testing.T, f *tenantFixture) {
		withoutZone := "DATETIME"
		if f.isPostgres() {
			withoutZone = "TIMESTAMP"
		}
		for _, tenant := range []string{"a", "b", "c"} {
			f.createReadableSchema(tenant)
			f.write(f.outbox(tenant), 1, strings.Replace(f.createSQL(f.outbox(tenant)), "TIMESTAMP(3) DEFAULT CURRENT_TIMESTAMP(3)", withoutZone, 1))
		}
		f.set("OUTBOXD_START=snapshot")
		f.finish(f.startActive())
		const warning = "has no time zone"
		if n := countWarnings(f.runProcess(0, "purge", "--older-than", "1d", "--dry-run"), warning); n != 1 {
			t.Errorf("%d warnings for all tables, want 1", n)
		}
		p := f.runProcess(0, "purge", "--older-than", "1d", "--dry-run", "--table", f.outbox("b"))
		if line, _ := p.WaitLog(t, warning, 0); line.Fields["table"] != f.outbox("b") {
			t.Errorf("the warning is about another table: %s", line.Text)
		}
	})
}
