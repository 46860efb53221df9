package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Renaming the table changes the default connector name. That must not abandon the slot.
func TestPostgresTableRenameKeepsSlot(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withTopics()
	f.deliverAndStop(5)
	f.commit(5)
	f.exec("DELETE FROM outbox")
	f.exec("ALTER TABLE outbox RENAME TO events")
	f.env["OUTBOXD_TABLES"] = "events"
	p := f.start()
	requireExit(t, p, 2, "start_choice_needed")
	p = f.startActive(printedFix(t, p, `OUTBOXD_NAME=\S+`))
	f.tail.WaitEvents(t, 10)
	p.Stop(t)
}

func TestPostgresRecreatedTableHasWorkingFix(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	p := f.startActive()
	f.commit(5)
	f.waitDelivered()
	f.exec("DROP TABLE outbox")
	f.db.CreateOutbox(t, harness.Plain)
	f.exec("ALTER SEQUENCE outbox_id_seq RESTART 100")
	requireExit(t, p, 3, "publication_lost")
	f.exec(printedFix(t, p, `ALTER [^;]+`))
	f.run(0, printedFix(t, p, "recover"), "--accept-gap", "the table was dropped", "--yes")
	p = f.startActive()
	f.commit(5)
	f.tail.WaitEvents(t, 10)
	p.Stop(t)
}

// A renamed table is followed, and the advice printed at the next start keeps the checkpoint and the unread events.
func TestMySQLTableRenameKeepsCheckpoint(t *testing.T) {
	eachParallel(t, []variant{on("mysql"), on("mariadb-defaults")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(10)
		f.exec("ALTER TABLE outbox RENAME TO moved")
		f.exec("CREATE VIEW outbox AS SELECT * FROM moved") // for the load generator
		f.commit(10)
		f.waitDelivered()
		f.exec("DROP VIEW outbox")
		f.exec("RENAME TABLE moved TO outbox")
		p.Stop(t)
		f.commit(10)
		f.exec("RENAME TABLE outbox TO outbox_events")
		p = f.start()
		requireExit(t, p, 2, "table_missing", "renamed")
		name := regexp.MustCompile(`OUTBOXD_NAME=[a-z0-9-]+`).FindString(p.Log())
		f.exec("CREATE VIEW outbox AS SELECT * FROM outbox_events")
		f.commit(10)
		p = f.startActive("OUTBOXD_TABLES=outbox_events", name)
		f.commit(10)
		f.finish(p, "a renamed table", 0)
	})
}

// When a schema change breaks the column mapping, the error lists the table's columns. A corrected mapping continues
// with the first row after the change.
func TestMappingIsValidatedAfterSchemaChange(t *testing.T) {
	t.Parallel()
	for _, server := range []string{"postgres", "mysql"} {
		t.Run(server, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, on(server)).withTopics()
			f.exec("ALTER TABLE outbox ADD COLUMN tenant varchar(10) NOT NULL DEFAULT 'a'")
			f.env["OUTBOXD_COLUMN_PLACEMENT"] = "tenant:header"
			p := f.startActive()
			f.commit(20)
			f.waitDelivered()
			f.exec("ALTER TABLE outbox RENAME COLUMN tenant TO customer")
			f.commit(1)
			if code := p.Wait(t); code != 4 || !strings.Contains(p.Log(), `no column \"tenant\", which is placed as header; its columns are id`) || !strings.Contains(p.Log(), "OUTBOXD_COLUMN_PLACEMENT") {
				t.Fatalf("exit code %d\n%s", code, p.Log())
			}
			if out := f.run(2, "check"); !strings.Contains(out, `no column "tenant"`) || !strings.Contains(out, "customer") {
				t.Errorf("check does not report the renamed column:\n%s", out)
			}
			f.env["OUTBOXD_COLUMN_PLACEMENT"] = "customer:header:tenant"
			p = f.startActive()
			f.waitDelivered()
			p.Stop(t)
			for _, r := range harness.Records(t, f.topics...) {
				if last := r.Headers[len(r.Headers)-1]; last.Name != "tenant" || string(last.Value) != "a" {
					t.Errorf("headers %v", r.Headers)
				}
			}
		})
	}
}
