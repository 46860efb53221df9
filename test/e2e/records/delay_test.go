package records

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// withSymfony gives a fixture Symfony's table, and returns a function that inserts a message of some age.
func withSymfony(f *e2e.Fixture) func(body string, age, delay time.Duration) {
	f.T.Helper()
	f.WithTopics()
	c := frameworkCases[slices.IndexFunc(frameworkCases, func(c frameworkCase) bool { return c.name == "symfony" })]
	f.Exec("DROP TABLE outbox")
	if f.IsPostgres() {
		f.Exec("CREATE TABLE outbox (" + c.postgres + "); ALTER TABLE outbox OWNER TO cdc")
	} else {
		f.Exec("CREATE TABLE outbox (" + c.mysql + ")")
	}
	f.Set("OUTBOXD_PRESET=symfony")
	return func(body string, age, delay time.Duration) {
		f.T.Helper()
		created := time.Now().UTC().Add(-age)
		f.Exec(fmt.Sprintf("INSERT INTO outbox (%s) VALUES ('%s', '[]', '%s', '%s', '%s')",
			c.columns, body, f.Topics[0], created.Format(time.DateTime), created.Add(delay).Format(time.DateTime)))
	}
}

func requireBodies(f *e2e.Fixture, want ...string) {
	f.T.Helper()
	f.Tail.WaitRecords(f.T, len(want))
	var got []string
	for _, r := range harness.RecordsAt(f.T, f.Level, f.Topics...) {
		got = append(got, string(r.Value))
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		f.T.Fatalf("Kafka has %q, want %q", got, want)
	}
}

const day = 24 * time.Hour

//test:tier nightly=mysql
func TestDelayedMessageIsPublishedWhenItIsDue(t *testing.T) {
	e2e.EachAlternatingMode(t, 0, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, f *e2e.Fixture) {
		insert := withSymfony(f)
		insert("overdue", 4*day, 3*day)
		p := f.StartActive("OUTBOXD_START=snapshot")
		insert("brief", 0, 2*time.Second)
		requireBodies(f, "overdue", "brief")
		insert("later", 0, 3*day)
		e2e.RequireExit(t, p, 4, "event_refused", "not_due", "OUTBOXD_ON_REJECT=dead-letter")
		e2e.RequireText(t, f.Problem("record.preview").Found, "is delayed until", true)

		f.WithDeadLetter()
		f.Set("OUTBOXD_REJECT_AFTER=1s")
		insert("plain", 0, 0)
		insert("soon", 0, 3*time.Second)
		p = f.StartActive()
		f.Tail.WaitRecords(t, 3)
		p.Stop(t)
		p = f.StartActive() // which takes the due times from the letters
		requireBodies(f, "overdue", "brief", "plain", "soon")

		f.WaitMetric(p, "outboxd_delayed_events", 1)
		f.WaitMetric(p, "outboxd_parked_events", 0)
		f.RequireReady(p)
		f.Run(0, "parked", "release", "--all", "--yes")
		checked := f.Run(0, "check")
		e2e.RequireText(t, checked, "parked entries", false)
		e2e.RequireText(t, checked, "would be rejected", false)
		f.Verify(0, "--wait").RequireCounts(t, "one is not due", map[string]int{"parked": 1})
		p.Stop(t)
	})
}

// A row from a table has no commit time, so it is due at its own time.
func TestDelayedRowsOfASnapshotAndARecoveryAreParked(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres"))
	insert := withSymfony(f)
	f.WithDeadLetter()
	f.Set("OUTBOXD_REJECT_AFTER=1s")
	insert("later", day, 3*day)
	insert("soon", 3*day-4*time.Second, 3*day)
	insert("plain", 0, 0)
	p := f.StartActive("OUTBOXD_START=snapshot")
	f.Tail.WaitRecords(t, 2)
	f.WaitMetric(p, "outboxd_delayed_events", 1)
	p.Stop(t)

	insert("missed and overdue", 4*day, 3*day)
	insert("missed", 0, 3*day)
	f.LosePosition()
	f.Run(0, "recover", "--yes")
	f.RequireReplay(1, 0, map[string]int{"parked": 1}, "--id", "5")
	requireBodies(f, "plain", "soon", "missed and overdue")
}
