package records

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// newSymfonyFixture returns a fixture with Symfony's table, and a function that inserts a message of some age.
func newSymfonyFixture(t *testing.T, v e2e.Variant) (*e2e.Fixture, func(body string, age, delay time.Duration)) {
	t.Helper()
	f := e2e.NewFixture(t, v).WithTopics()
	c := frameworkCases[slices.IndexFunc(frameworkCases, func(c frameworkCase) bool { return c.name == "symfony" })]
	f.Exec("DROP TABLE outbox")
	if f.IsPostgres() {
		f.Exec("CREATE TABLE outbox (" + c.postgres + "); ALTER TABLE outbox OWNER TO cdc")
	} else {
		f.Exec("CREATE TABLE outbox (" + c.mysql + ")")
	}
	f.Set("OUTBOXD_PRESET=symfony")
	return f, func(body string, age, delay time.Duration) {
		t.Helper()
		created := time.Now().UTC().Add(-age)
		f.Exec(fmt.Sprintf("INSERT INTO outbox (%s) VALUES ('%s', '[]', '%s', '%s', '%s')",
			c.columns, body, f.Topics[0], created.Format(time.DateTime), created.Add(delay).Format(time.DateTime)))
	}
}

func requireBodies(f *e2e.Fixture, want ...string) {
	f.T.Helper()
	f.Tail.WaitRecords(f.T, len(want))
	var got []string
	for _, r := range harness.Records(f.T, f.Topics...) {
		got = append(got, string(r.Value))
	}
	if slices.Sort(got); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		f.T.Fatalf("Kafka has %q, want %q", got, want)
	}
}

const day = 24 * time.Hour

//test:tier nightly=mysql
func TestDelayedMessageIsRejectedUntilItIsDue(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f, insert := newSymfonyFixture(t, v)
		insert("overdue", 4*day, 3*day)
		p := f.StartActive("OUTBOXD_START=snapshot")
		requireBodies(f, "overdue")
		insert("later", 0, 3*day)
		e2e.RequireExit(t, p, 4, "event_refused", "not_due", "OUTBOXD_ON_REJECT=dead-letter")
		e2e.RequireText(t, f.Problem("record.preview").Found, "is delayed until", true)

		f.WithDeadLetter()
		f.EnableCommands()
		insert("soon", 0, 5*time.Second)
		insert("plain", 0, 0)
		p = f.StartActive()
		f.Tail.WaitRecords(t, 2)
		harness.Eventually(t, "a release publishes the message that has become due", func() bool {
			harness.Start(t, f.CommandWithArgs("parked", "release", "--all", "--yes")).Wait(t)
			return len(f.ParkedList()) == 1
		})
		requireBodies(f, "overdue", "plain", "soon")
		f.Verify(0, "--wait").RequireCounts(t, "one is not due", map[string]int{"parked": 1})
		p.Stop(t)
	})
}

// A row from a table has no commit time, so it is due at its own time.
func TestDelayedRowsOfASnapshotAndARecoveryAreParked(t *testing.T) {
	t.Parallel()
	f, insert := newSymfonyFixture(t, e2e.On("postgres"))
	f.WithDeadLetter()
	f.EnableCommands()
	insert("later", day, 3*day)
	insert("soon", 3*day-5*time.Second, 3*day)
	insert("plain", 0, 0)
	p := f.StartActive("OUTBOXD_START=snapshot")
	f.Tail.WaitRecords(t, 1)
	harness.Eventually(t, "a release publishes the row that has become due", func() bool {
		harness.Start(t, f.CommandWithArgs("parked", "release", "--all", "--yes")).Wait(t)
		return len(f.ParkedList()) == 1
	})
	p.Stop(t)

	insert("missed and overdue", 4*day, 3*day)
	insert("missed", 0, 3*day)
	f.LosePosition()
	f.Run(0, "recover", "--yes")
	f.RequireReplay(1, 0, map[string]int{"parked": 1}, "--id", "5")
	requireBodies(f, "plain", "soon", "missed and overdue")
}
