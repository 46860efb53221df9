package recovery

import (
	"fmt"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// defaultServers have their own default settings.
var defaultServers = []e2e.Variant{e2e.On("postgres"), {Service: "mysql-nogtid", Store: e2e.InTopic, Shape: harness.Plain}}

func daysAgo(n int) string { return time.Now().UTC().AddDate(0, 0, -n).Format(time.DateTime) }

//test:tier nightly=postgres
func TestVerifyCountsEventsWhoseRowsAreDeleted(t *testing.T) {
	e2e.EachParallel(t, defaultServers, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.StartActive().Stop(t)
		for range 5 {
			tx := f.InsertUncommitted()
			if _, err := tx.ExecContext(t.Context(), "DELETE FROM outbox"); err != nil {
				t.Fatal(err)
			}
			f.PurgeCommit(tx)
		}
		f.RequireVerdict(1, "Not verified: the table has no rows to compare, and the log has 5 events", "verify", "--wait=0s")
		p := f.StartActive()
		f.RequireVerdict(0, "Verified: ", "verify", "--wait")
		p.Stop(t)
		f.RequireRecords(5)
	})
}

// The table is far older than the topics' retention, and the gap began days before the last save.
func TestRecoverNeedsNoDecisionAfterRecordsExpire(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql-nogtid")
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql-nogtid", Store: e2e.InTopic, Shape: harness.Plain}).WithLimitedTopics()
	f.Env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = "20000"
	p := f.StartActive()
	f.Exec(f.PurgeInsert("outbox", "a", 20, daysAgo(30), 0))
	f.WaitDelivered()
	f.Exec(f.PurgeInsert("outbox", "a", 1, daysAgo(3), 21000))
	f.Exec(f.PurgeInsert("outbox", "a", 5, daysAgo(3), 0))
	e2e.RequireExit(t, p, 4, "event_refused")
	e2e.RequireExit(t, f.Start(), 4, "event_refused")
	harness.DeleteRecords(t, f.Topics...)
	f.Exec("DELETE FROM outbox WHERE id <= 5") // as a job that keeps 30 days would
	f.Exec(f.PurgeInsert("outbox", "a", 5, daysAgo(0), 0))
	f.LosePosition()
	f.SetSizeLimit("1000000")
	delete(f.Env, "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES")

	f.RecoverJSON(0, map[string]int{"delivered": 15, "fromTable": 11}, "--dry-run")
	tooLate := f.RunProcess(2, "recover", "--since", "1d", "--yes")
	e2e.RequireExit(t, tooLate, 2, "decision_needed", "6 missing rows", "never published")
	f.PasteFix(tooLate)
	f.RequireRecords(11)
	f.Verify(0, "--wait").RequireCounts(t, "recovered", map[string]int{"expired": 15})

	// The recovery has left evidence for the next one.
	harness.DeleteRecords(t, f.Topics...)
	f.CommitOld("b", 2)
	f.LosePosition()
	f.RequireVerdict(0, "Recovered: published 2 events", "recover", "--yes")
}

//test:tier nightly=mysql-nogtid
func TestRecoverPublishesRowsWithTheIDsOfLeftOutOnes(t *testing.T) {
	e2e.EachExclusive(t, defaultServers, func(t *testing.T, v e2e.Variant) {
		for _, backdated := range []bool{false, true} {
			f := e2e.NewFixture(t, v).WithTopics()
			f.Exec(f.PurgeInsert("outbox", "a", 20, daysAgo(2), 0))
			f.StartActive("OUTBOXD_START=" + harness.DatedNow).Stop(t)
			if v.IsPostgres() {
				f.Exec("TRUNCATE outbox RESTART IDENTITY")
			} else {
				f.Exec("TRUNCATE outbox")
			}
			if backdated { // no creation time shows that the rows are new
				f.CommitOld("a", 10)
				f.LosePosition()
				f.PasteFix(f.RunProcess(2, "recover", "--yes"))
			} else {
				f.Commit(10)
				f.LosePosition()
				f.RecoverJSON(0, map[string]int{"fromTable": 10, "leftOut": 0})
			}
			f.RequireDelivered("truncated", f.CommittedEvents(), 0)
			f.AllowPurge().RequirePurge(10, nil, "--older-than", "0s")
		}
	})
}

func TestVerifyIgnoresAnotherConnectorsLetters(t *testing.T) {
	t.Parallel()
	first := e2e.NewFixture(t, e2e.On("mysql")).WithName().WithLimitedTopics()
	second := e2e.NewFixture(t, e2e.On("mysql")).WithName()
	second.Types, second.Topics = first.Types, first.Topics
	second.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = first.WithDeadLetter()
	p := first.StartActive()
	first.CommitEvent("a", 30000)
	harness.Eventually(t, "the event is parked", func() bool { return len(first.ParkedList()) == 1 })
	p.Stop(t)
	first.Verify(0, "--wait").RequireCounts(t, "its own letter", map[string]int{"parked": 1})

	second.StartActive().Stop(t)
	second.CommitEvent("a", 1)
	second.Run(0, "checkpoint", "set", "--to", second.PurgeLogEnd(), "--yes")
	second.Verify(1, "--wait").RequireCounts(t, "another's letter", map[string]int{"missing": 1})
}

func TestRecoverAfterLeavingOutManyRandomIDs(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.Exec("ALTER TABLE outbox ALTER id DROP DEFAULT, ALTER id TYPE uuid USING gen_random_uuid(), ALTER id SET DEFAULT gen_random_uuid()")
	f.Exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at)
		SELECT '%s', 'old', 'made', '{}', now() - interval '1 hour' FROM generate_series(1, 20000)`, f.Types[0]))
	f.StartActive("OUTBOXD_START=" + harness.DatedNow).Stop(t)
	f.CommitEvent("a", 1)
	f.LosePosition()
	f.RecoverJSON(0, map[string]int{"fromTable": 1, "leftOut": 20000})

	// A row among the left-out ones cannot be identified, but it is noticed.
	f.CommitOld("b", 1)
	f.LosePosition()
	f.RequireRecoverRefuses(2, "decision_needed", "left out on purpose")
}

//test:tier nightly=mysql-nogtid
func TestPurgeKeepsRowsThatWereNeverLogged(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mysql-nogtid"), e2e.On("mariadb-defaults")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics().AllowPurge()
		f.EnableCommands()
		f.Exec("CREATE TABLE orders (id INT PRIMARY KEY)")
		f.Exec("CREATE TABLE customers AS SELECT 1 AS id")
		f.Exec("CREATE TRIGGER announce AFTER INSERT ON orders FOR EACH ROW " + f.PurgeInsert("outbox", "trigger", 1, e2e.PurgeOld, 0))
		swap := func(extraRows int) {
			f.Exec("CREATE TABLE ghost LIKE outbox")
			f.Exec("INSERT INTO ghost SELECT * FROM outbox")
			if extraRows > 0 {
				f.Exec(f.PurgeInsert("ghost", "extra", extraRows, e2e.PurgeOld, 0))
			}
			f.Exec("RENAME TABLE outbox TO old, ghost TO outbox")
			f.Exec("DROP TABLE old")
		}
		waitKept := func(deleted, kept int) {
			t.Helper()
			harness.Eventually(t, fmt.Sprintf("purge would delete %d rows and keep %d", deleted, kept), func() bool {
				r := f.Purge("--dry-run")
				if r.Deleted > deleted {
					t.Fatalf("purge would delete %d rows, but %d were delivered", r.Deleted, deleted)
				}
				return r.Deleted == deleted && r.Kept["gap"] == kept
			})
		}
		p := f.StartActive()
		f.CommitOld("a", 4)
		f.Tail.WaitEvents(t, 4)
		swap(0)
		f.CommitOld("a", 1)
		waitKept(5, 0)
		f.Verify(0, "--wait")
		f.ExecAsStatement("DELETE FROM customers")
		f.CommitOld("a", 1)
		waitKept(6, 0)
		f.RequireReady(p)

		f.ExecAsStatement("INSERT INTO orders VALUES (1)")
		f.WaitUnpublished(p, "outbox", "run: outboxd recover")
		f.CommitOld("a", 1)
		waitKept(7, 1)
		p.Stop(t)
		swap(3)
		if r := f.Purge("--dry-run"); r.Deleted > 7 {
			t.Errorf("before the connector has seen the swap, purge would delete %d rows", r.Deleted)
		}
		p = f.Start()
		f.WaitUnpublished(p, "outbox", "run: outboxd recover")
		f.CommitOld("a", 1)
		waitKept(8, 4)
		f.Verify(1, "--wait").RequireCounts(t, "unlogged", map[string]int{"missing": 4})
		p.Stop(t)
		f.RecoverJSON(0, map[string]int{"fromTable": 4})
		f.RequirePurge(12, nil)
		f.RequireReady(f.StartActive())
	})
}

// The application deletes its rows, and checkpoint set passes over some.
func TestAdviceAbandonsDeletedEventsOnlyWithAcceptGap(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.DeliverAndStop(3)
	f.Commit(5)
	f.Exec("DELETE FROM outbox")
	f.CommitEvent("kept", 1)
	f.Run(0, "checkpoint", "set", "--to", f.QueryString("SELECT pg_current_wal_lsn()::text"), "--yes")
	f.StartActive().Stop(t)
	e2e.RequireExit(t, f.RunProcess(1, "verify", "--wait=0s"), 1, "verify_differs", "`outboxd recover`")
	e2e.RequireExit(t, f.RunProcess(2, "recover", "--since", "2d", "--yes"), 2, "decision_needed", "--accept-gap")
	f.PasteFix(f.RunProcess(2, "recover", "--yes"))
	f.Verify(0, "--wait=0s")
}
