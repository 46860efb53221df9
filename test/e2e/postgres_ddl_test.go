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
func TestPostgresRenameWithDefaultName(t *testing.T) {
	t.Parallel()
	s := newFixture(t, variant{"postgres", inTopic, harness.Plain}).withTopics()
	s.once(5)
	s.commit(5)
	s.exec("DELETE FROM outbox")
	s.exec("ALTER TABLE outbox RENAME TO events")
	s.env["OUTBOXD_TABLES"] = "events"
	p := s.start()
	requireExit(t, p, 2, "start_choice_needed")
	p = s.startActive(printedFix(t, p, `OUTBOXD_NAME=\S+`))
	s.tail.WaitEvents(t, 10)
	p.Stop(t)
}

func TestPostgresRecreatedTableFix(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	p := s.startActive()
	s.commit(5)
	s.waitDelivered()
	s.exec("DROP TABLE outbox")
	s.db.CreateOutbox(t, harness.Plain)
	s.exec("ALTER SEQUENCE outbox_id_seq RESTART 100")
	requireExit(t, p, 3, "publication_lost")
	s.exec(printedFix(t, p, `ALTER [^;]+`))
	s.run(0, strings.Fields(printedFix(t, p, "checkpoint set [^`]+")+" --yes")...)
	p = s.startActive()
	s.commit(5)
	s.tail.WaitEvents(t, 10)
	p.Stop(t)
}

func TestPostgresLargeObjectPayload(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"oid", "lo"} {
		s := newFixture(t, on("postgres")).withTopics()
		s.commit(1)
		s.exec("CREATE DOMAIN lo AS oid")
		s.exec("ALTER TABLE outbox ALTER payload TYPE " + kind + " USING lo_from_bytea(0, 'content')")
		s.env["OUTBOXD_START"] = "snapshot"
		for _, command := range []string{"check", "verify"} {
			if p := s.ended(2, command); !strings.Contains(p.Stdout()+p.Log(), "large object") {
				t.Errorf("%s: %s%s", command, p.Stdout(), p.Log())
			}
		}
		p := s.start()
		requireExit(t, p, 2, "table_unusable", "large object")
		s.exec(printedFix(t, p, `ALTER [^;]+`))
		p = s.startActive()
		s.tail.WaitEvents(t, 1)
		p.Stop(t)
		if got := harness.Records(t, s.topics...)[0].Value; string(got) != "content" {
			t.Errorf("value %q", got)
		}
	}
}
