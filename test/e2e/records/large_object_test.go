package records

import (
	"fmt"
	"slices"
	"testing"

	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const largeObjectWarning = "numbers of large objects"

func newTextPayloadFixture(t *testing.T) *e2e.Fixture {
	t.Helper()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.Exec("ALTER TABLE outbox ALTER payload TYPE text")
	return f
}

// insertPayload returns the statement for an old event whose payload is an SQL expression.
func insertPayload(f *e2e.Fixture, aggregate, payload string) string {
	return fmt.Sprintf("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at) VALUES ('%s', '%s', 'made', %s, '%s')",
		f.Types[0], aggregate, payload, e2e.PurgeOld)
}

// lob returns an SQL expression that does what Hibernate does for a String with @Lob. The connector's role may not read
// the object.
func lob(content string) string { return "lo_from_bytea(0, convert_to('" + content + "', 'UTF8'))" }

func requireValues(f *e2e.Fixture, want ...string) {
	f.T.Helper()
	f.Tail.WaitRecords(f.T, len(want))
	var got []string
	for _, r := range harness.Records(f.T, f.Topics...) {
		got = append(got, string(r.Value))
	}
	if !slices.Equal(got, want) {
		f.T.Fatalf("Kafka has %q, want %q", got, want)
	}
}

func TestLargeObjectsStopPublishingUntilTheyAreConverted(t *testing.T) {
	t.Parallel()
	f := newTextPayloadFixture(t)
	f.Exec(insertPayload(f, "a", lob("in the snapshot")))
	command := f.Command("OUTBOXD_SINK=stdout")
	command.Args = []string{"dev"}
	dev := harness.Start(t, command)
	dev.WaitLog(t, largeObjectWarning, 0)
	dev.Stop(t)

	f.Set("OUTBOXD_START=snapshot", "OUTBOXD_ON_REJECT=skip")
	problem := e2e.ProblemIn(f.Run(2, "check"), "record.preview")
	e2e.RequireText(t, problem.Found, largeObjectWarning, true)
	e2e.RequireExit(t, f.Start(), 4, "event_refused", largeObjectWarning)
	f.Paste(problem.Commands[0])
	p := f.StartActive()
	requireValues(f, "in the snapshot")

	f.Exec(insertPayload(f, "a", lob("Köln")))
	e2e.RequireExit(t, p, 4, "event_refused", largeObjectWarning, "@JdbcTypeCode(SqlTypes.LONGVARCHAR)")
	f.Exec("BEGIN; SAVEPOINT s; " + insertPayload(f, "a", lob("in a savepoint")) + "; COMMIT")
	f.Exec(insertPayload(f, "a", "'plain'"))
	f.Exec(insertPayload(f, "a", lob("deleted")) + "; DELETE FROM outbox WHERE id = 5")
	f.Paste(f.CommandsOf(p)[0])
	p = f.Start()
	e2e.RequireExit(t, p, 4, "event_refused", largeObjectWarning)
	f.Paste(f.CommandsOf(p)[1])

	p = f.StartActive()
	requireValues(f, "in the snapshot", "Köln", "in a savepoint", "plain", "deleted")
	f.Verify(0, "--wait")
	p.Stop(t)
	e2e.RequireText(t, f.Run(0, "check"), largeObjectWarning, false)
	f.RequirePurge(4, nil)
}

// An update hides from a snapshot that the object is the row's, so the number is published, with a warning.
func TestPublishedNumbersOfLargeObjectsAreKept(t *testing.T) {
	t.Parallel()
	for _, sink := range []string{"kafka", "stdout"} { // without Kafka there is no comparison
		f := newTextPayloadFixture(t)
		f.Set("OUTBOXD_SINK="+sink, "OUTBOXD_START=snapshot")
		f.Exec(insertPayload(f, "plain", "'{}'") + "; " + insertPayload(f, "lob", lob("content")))
		f.Exec("UPDATE outbox SET retry_count = 1")
		e2e.RequireText(t, e2e.ProblemIn(f.Run(0, "check"), "record.preview").Found, largeObjectWarning, true)
		p := f.StartActive()
		f.WaitMetric(p, "outboxd_events_delivered_total", 2)
		p.WaitLog(t, largeObjectWarning, 0)
		p.Stop(t)
		purge := f.RunProcess(1, "purge", "--older-than", "1d", "--yes")
		f.RequireRows("outbox", e2e.RowCounts{"lob": 1})
		line, _ := purge.WaitLog(t, largeObjectWarning, 0)
		if sink == "kafka" {
			f.Paste(harness.CommandsIn(fmt.Sprint(line.Fields["fix"]))[0])
			f.RequirePurge(0, e2e.RowCounts{"altered": 1})
			f.RequireReplay(0, 1, nil, "--id", "2")
			f.RequirePurge(1, nil)
		}
	}
}

func TestNumericPayloadsAreNotTakenForLargeObjects(t *testing.T) {
	t.Parallel()
	f := newTextPayloadFixture(t)
	f.Exec("SELECT lo_create(20001)")
	f.StartActive().Stop(t)
	for _, number := range []string{"20000", "20001", "20002"} {
		f.Exec(insertPayload(f, "number", number))
	}
	f.Exec("SELECT lo_create(20002)") // one object is older than its namesake's row, and one is newer
	p := f.StartActive()
	requireValues(f, "20000", "20001", "20002")
	p.Stop(t)
	e2e.RequireText(t, p.Log()+f.Run(0, "check"), largeObjectWarning, false)
	f.Exec("SELECT lo_unlink(20002)") // purging keeps the rows if most of the numbers have an object
	f.RequirePurge(3, nil, "--dry-run")
	f.Exec("REVOKE SELECT ON pg_largeobject_metadata FROM PUBLIC")
	f.RequirePurge(3, nil)
}

// The commits wait for the reader here, so it must not wait until it can see their objects.
func TestLookingForLargeObjectsBlocksNoCommit(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "postgres")
	f := newTextPayloadFixture(t)
	f.Exec(insertPayload(f, "a", "'first'"))
	command := f.Command("OUTBOXD_SINK=stdout")
	command.Args = []string{"dev"}
	dev := harness.Start(t, command)
	harness.Eventually(t, "dev reads the log", func() bool {
		return f.QueryString("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'") == "1"
	})
	f.SetStandbyNames("*")

	for _, rows := range []string{"2", "3"} { // the second commit reveals the first one's object
		committed := sourcesuite.InBackground(t, f.DB.SQL(), insertPayload(f, "a", lob("content")))
		harness.Eventually(t, "the commit is visible", func() bool { return f.QueryString("SELECT count(*) FROM outbox") == rows })
		committed()
	}
	dev.WaitLog(t, largeObjectWarning, 0)
}
