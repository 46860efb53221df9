package migrations

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const idsWerePublished = "were already published"

var mysqlAndMariaDB = []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb-defaults")}

// writeNumbered inserts an event of one aggregate for each number, in a transaction of its own.
func writeNumbered(f *e2e.Fixture, numbers ...int) {
	f.T.Helper()
	for _, n := range numbers {
		f.Exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'a', 'made', '{"seq": %d}')`, f.Types[0], n))
	}
}

// requirePublished requires the events of writeNumbered from 1 to n, in order, and returns how many ids they have.
func requirePublished(f *e2e.Fixture, n int) (ids int) {
	f.T.Helper()
	f.Tail.WaitRecords(f.T, n)
	var got, want []string
	seen := map[string]bool{}
	for _, r := range harness.Records(f.T, f.Topics...) {
		got = append(got, strings.ReplaceAll(string(r.Value), " ", ""))
		seen[e2e.EventID(r)] = true
	}
	for i := range n {
		want = append(want, fmt.Sprintf(`{"seq":%d}`, i+1))
	}
	if !slices.Equal(got, want) {
		f.T.Fatalf("Kafka has %q, want %q", got, want)
	}
	return len(seen)
}

//test:tier nightly=mariadb-defaults
func TestTruncateStopsBeforeAReusedID(t *testing.T) {
	e2e.EachParallel(t, mysqlAndMariaDB, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
		p := f.StartActive()
		writeNumbered(f, 1, 2)
		f.Exec("TRUNCATE outbox")
		requirePublished(f, 2)
		harness.Eventually(t, "the checkpoint is past the TRUNCATE", func() bool { return f.Problem("table.ids").Found != "" })
		p.Stop(t)

		// The third new id was never published, but must not overtake the others.
		writeNumbered(f, 3, 4, 5)
		e2e.RequireExit(t, f.Start(), 4, "event_refused", idsWerePublished)
		f.Exec("ALTER TABLE outbox AUTO_INCREMENT = 50") // that is too late
		writeNumbered(f, 6)
		p = f.Start("OUTBOXD_ON_REJECT=skip")
		e2e.RequireExit(t, p, 4, "event_refused", idsWerePublished)
		requirePublished(f, 2)
		e2e.RequireText(t, f.Problem("checkpoint.place").Found, "ids of published ones", true)

		// Without the copies, a skip passes over nothing.
		commands := f.CommandsOf(p)
		statements, skip := commands[:len(commands)-1], commands[len(commands)-1]
		f.Paste(skip)
		e2e.RequireExit(t, f.Start(), 4, "event_refused", idsWerePublished, "passed over nothing")

		f.Paste(statements...)
		writeNumbered(f, 7)
		f.Paste(statements...) // a second run repeats and reorders nothing
		f.Paste(skip)
		p = f.StartActive()
		if ids := requirePublished(f, 7); ids != 7 {
			t.Errorf("the 7 events have %d ids", ids)
		}
		f.RequireReady(p)
		f.Verify(0, "--wait")
		p.Stop(t)
		f.RequirePurge(5, nil, "--older-than", "0s")
	})
}

//test:tier nightly=mysql
func TestOnlyUnpublishedRowsAreInsertedAgain(t *testing.T) {
	e2e.EachParallel(t, mysqlAndMariaDB, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive()
		writeNumbered(f, 1, 2, 3)
		requirePublished(f, 3)
		f.Exec("DELETE FROM outbox WHERE id = 3")
		f.Exec("ALTER TABLE outbox AUTO_INCREMENT = 1, ADD token varchar(36) UNIQUE")
		writeNumbered(f, 4, 5)
		f.Exec("UPDATE outbox SET token = id")
		e2e.RequireExit(t, p, 4, "event_refused", idsWerePublished)

		// The unique column makes the copy fail, and the client goes on.
		commands := f.CommandsOf(p)
		session, err := f.DB.SQL().Conn(t.Context())
		require.NoError(t, "connect", err)
		defer session.Close()
		failures := 0
		for _, statement := range commands[:len(commands)-1] {
			if _, err := session.ExecContext(t.Context(), statement); err != nil {
				failures++
			}
		}
		expect.Equal(t, "failed statements", failures, 1)
		writeNumbered(f, 6)

		f.Exec("ALTER TABLE outbox DROP INDEX token")
		f.Paste(commands...)
		p = f.StartActive()
		expect.Equal(t, "ids of the 6 events", requirePublished(f, 6), 6)
		p.Stop(t)
	})
}

//test:tier nightly=mariadb-defaults
func TestRaisedCounterAndConsentNeedNoStop(t *testing.T) {
	e2e.EachParallel(t, mysqlAndMariaDB, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive()
		writeNumbered(f, 1, 2)
		requirePublished(f, 2)
		f.Exec("TRUNCATE outbox")
		var problem e2e.CheckLine
		harness.Eventually(t, "check notices the counter", func() bool {
			problem = f.Problem("table.ids")
			return len(problem.Commands) > 0
		})
		f.Paste(problem.Commands...)
		f.Run(0, "check")
		writeNumbered(f, 3)
		if ids := requirePublished(f, 3); ids != 3 {
			t.Errorf("the 3 events have %d ids", ids)
		}

		f.CreateLikeOutbox("blank")
		f.Exec("RENAME TABLE outbox TO archive, blank TO outbox")
		writeNumbered(f, 4)
		e2e.RequireExit(t, p, 4, "event_refused", idsWerePublished)
		p = f.StartActive(e2e.PrintedFix(t, p, "OUTBOXD_ON_REUSED_IDS=[a-z]+"))
		requirePublished(f, 4)
		f.Exec("TRUNCATE outbox")
		writeNumbered(f, 5)
		if ids := requirePublished(f, 5); ids != 3 {
			t.Errorf("the events have %d ids, want the 3 unchanged ones", ids)
		}
		p.Stop(t)
	})
}

func TestTruncateIsHarmlessIfTheCounterIsNotPublished(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	p := f.StartActive("OUTBOXD_COLUMN_ID=payload:$.seq", "OUTBOXD_COLUMN_ROW_ID=id")
	writeNumbered(f, 1, 2)
	f.Exec("TRUNCATE outbox")
	writeNumbered(f, 3)
	requirePublished(f, 3)
	p.Stop(t)
	e2e.RequireText(t, p.Log(), "reused", false)
}

//test:tier nightly
func TestHeldInstanceContinuesAfterTheRowsAreInsertedAgain(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics().ExactlyOnce()
	f.EnableCommands()
	p := f.StartActive("OUTBOXD_ON_STOP=hold")
	writeNumbered(f, 1)
	f.Exec("TRUNCATE outbox")
	writeNumbered(f, 2, 3)
	f.WaitHeld(p, "event_refused")
	held, _ := p.WaitLog(t, "held: ", 0)
	f.Paste(harness.CommandsIn(fmt.Sprint(held.Fields["fix"]))...)
	if ids := requirePublished(f, 3); ids != 3 {
		t.Errorf("the 3 events have %d ids", ids)
	}
	p.Stop(t)
}

// A position that is set back reads the same rows again, which is no reuse.
//
//test:tier nightly
func TestRereadingARaisedCounterDoesNotStop(t *testing.T) {
	e2e.EachParallel(t, mysqlAndMariaDB, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive()
		before := f.PurgeLogEnd()
		f.Exec("ALTER TABLE outbox AUTO_INCREMENT = 50")
		writeNumbered(f, 1, 2)
		requirePublished(f, 2)
		p.Stop(t)
		f.Run(0, "checkpoint", "set", "--to", before, "--yes")
		p = f.StartActive()
		f.Tail.WaitRecords(t, 4)
		p.Stop(t)
	})
}
