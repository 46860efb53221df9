package records

import (
	"fmt"
	"slices"
	"testing"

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

// For a String with @Lob, Hibernate creates a large object and stores its number. The connector's role may not read it.
func TestLargeObjectNumbersAreReportedAndKept(t *testing.T) {
	t.Parallel()
	const content = `{"city": "Köln"}`
	const lob = "lo_from_bytea(0, convert_to('" + content + "', 'UTF8'))"
	f := newTextPayloadFixture(t)
	f.Exec(insertPayload(f, "dev", lob))
	command := f.Command("OUTBOXD_SINK=stdout")
	command.Args = []string{"dev"}
	dev := harness.Start(t, command)
	dev.WaitLog(t, largeObjectWarning, 0)
	dev.Stop(t)
	f.Exec("TRUNCATE outbox RESTART IDENTITY")

	p := f.StartActive()
	f.Exec(insertPayload(f, "plain", "'{}'") + "; " + insertPayload(f, "lob", lob)) // in one batch
	f.Tail.WaitRecords(t, 2)
	line, _ := p.WaitLog(t, largeObjectWarning, 0)
	e2e.RequireText(t, line.Text, "@JdbcTypeCode(SqlTypes.LONGVARCHAR)", true)
	e2e.RequireText(t, line.Msg+fmt.Sprint(line.Fields["fix"]), f.QueryString("SELECT payload FROM outbox WHERE id = 2"), false)
	p.Stop(t)
	p = f.StartActive("OUTBOXD_PURGE_AFTER=1d") // a start purges at once
	p.WaitLog(t, "some rows are not purged", 0)
	f.WaitRows(e2e.RowCounts{"lob": 1})
	p.Stop(t)
	e2e.RequireText(t, f.RunProcess(1, "purge", "--older-than", "1d", "--from-id", "1", "--yes").Log(), largeObjectWarning, true)
	f.RequireRows("outbox", e2e.RowCounts{"lob": 1})

	problem := f.Problem("record.preview")
	e2e.RequireText(t, problem.Found, largeObjectWarning, true)
	id := f.QueryString(problem.Commands[0])
	f.RequirePurge(0, e2e.RowCounts{"altered": 1})
	f.RequireReplay(0, 1, nil, "--id", id)
	f.RequireReplay(0, 1, nil, "--since", "2020-01-01T00:00:00Z")
	var values []string
	for _, r := range harness.Records(t, f.Topics...) {
		values = append(values, string(r.Value))
	}
	if !slices.Contains(values, content) {
		t.Errorf("Kafka has %q, want %s among them", values, content)
	}
	e2e.RequireText(t, f.Run(0, "check"), largeObjectWarning, false)
	f.RequirePurge(1, nil)
}

func TestLargeObjectNumbersAreKeptWithoutAComparison(t *testing.T) {
	t.Parallel()
	f := newTextPayloadFixture(t)
	f.Set("OUTBOXD_SINK=stdout")
	p := f.StartActive()
	f.Exec(insertPayload(f, "plain", "'{}'"))
	f.Exec(insertPayload(f, "lob", "lo_from_bytea(0, '{}')"))
	harness.Eventually(t, "both events are printed", func() bool {
		delivered, _ := p.Metric("outboxd_events_delivered_total")
		return delivered == 2
	})
	p.Stop(t)
	f.RequirePurge(1, e2e.RowCounts{"missing": 1})
}

func TestNumericPayloadsAreNotTakenForLargeObjects(t *testing.T) {
	t.Parallel()
	f := newTextPayloadFixture(t)
	f.Exec("SELECT lo_create(20001)")
	p := f.StartActive()
	for _, number := range []string{"20000", "20001", "20002"} {
		f.Exec(insertPayload(f, "number", number))
	}
	f.Tail.WaitRecords(t, 3)
	p.Stop(t)
	e2e.RequireText(t, p.Log()+f.Run(0, "check"), largeObjectWarning, false)
	f.RequirePurge(3, nil, "--dry-run")
	f.Exec("REVOKE SELECT ON pg_largeobject_metadata FROM PUBLIC")
	f.RequirePurge(3, nil)
}
