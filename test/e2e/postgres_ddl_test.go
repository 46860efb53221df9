package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// printedFix returns the part of the last log line's fix that pattern matches.
func printedFix(t *testing.T, p *harness.Process, pattern string) string {
	t.Helper()
	lines := p.Lines()
	fix, _ := lines[len(lines)-1].Fields["fix"].(string)
	found := regexp.MustCompile(pattern).FindString(fix)
	if found == "" {
		t.Fatalf("no %s in %q", pattern, fix)
	}
	return found
}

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
	f.run(0, strings.Fields(printedFix(t, p, "checkpoint set [^`]+")+" --yes")...)
	p = f.startActive()
	f.commit(5)
	f.tail.WaitEvents(t, 10)
	p.Stop(t)
}

func TestPostgresLargeObjectPayloadIsRejected(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"oid", "lo"} {
		f := newFixture(t, on("postgres")).withTopics()
		f.commit(1)
		f.exec("CREATE DOMAIN lo AS oid")
		f.exec("ALTER TABLE outbox ALTER payload TYPE " + kind + " USING lo_from_bytea(0, 'content')")
		f.env["OUTBOXD_START"] = "snapshot"
		for _, command := range []string{"check", "verify"} {
			if p := f.runProcess(2, command); !strings.Contains(p.Stdout()+p.Log(), "large object") {
				t.Errorf("%s: %s%s", command, p.Stdout(), p.Log())
			}
		}
		p := f.start()
		requireExit(t, p, 2, "table_unusable", "large object")
		f.exec(printedFix(t, p, `ALTER [^;]+`))
		p = f.startActive()
		f.tail.WaitEvents(t, 1)
		p.Stop(t)
		if got := harness.Records(t, f.topics...)[0].Value; string(got) != "content" {
			t.Errorf("value %q", got)
		}
	}
}
