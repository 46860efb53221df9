package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// defaultServers have their own default settings.
var defaultServers = []variant{on("postgres"), {"mysql-nogtid", inTopic, harness.Plain}}

func daysAgo(n int) string { return time.Now().UTC().AddDate(0, 0, -n).Format(time.DateTime) }

// requireVerdict runs a command and requires its exit code and the beginning of its output.
func (f *fixture) requireVerdict(exit int, verdict string, args ...string) {
	f.t.Helper()
	if out := f.run(exit, args...); !strings.HasPrefix(out, verdict) {
		f.t.Errorf("%v does not begin with %q:\n%s", args, verdict, out)
	}
}

// pasteFix runs the first command that a failed process has suggested, and requires it to succeed.
func (f *fixture) pasteFix(p *harness.Process) {
	f.t.Helper()
	var args []string
	for i, part := range strings.Split(strings.Trim(printedFix(f.t, p, "`outboxd [^`]+`"), "`"), "'") {
		if quoted := i%2 == 1; quoted {
			args = append(args, part)
		} else {
			args = append(args, strings.Fields(part)...)
		}
	}
	f.run(0, args[1:]...)
}

func (f *fixture) requireRecords(n int) {
	f.t.Helper()
	if got := len(harness.Records(f.t, f.topics...)); got != n {
		f.t.Errorf("the topics have %d records, want %d", got, n)
	}
}

func TestVerifyCountsEventsWhoseRowsAreDeleted(t *testing.T) {
	eachParallel(t, defaultServers, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.startActive().Stop(t)
		for range 5 {
			tx := f.insertUncommitted()
			if _, err := tx.ExecContext(t.Context(), "DELETE FROM outbox"); err != nil {
				t.Fatal(err)
			}
			f.purgeCommit(tx)
		}
		f.requireVerdict(1, "Undecided: the table has no rows to compare, and the log has 5 events", "verify", "--wait=0s")
		p := f.startActive()
		f.requireVerdict(0, "Verified: ", "verify", "--wait")
		p.Stop(t)
		f.requireRecords(5)
	})
}

// The table is far older than the topics' retention, and the gap began days before the last save.
func TestRecoverNeedsNoDecisionAfterRecordsExpire(t *testing.T) {
	eachExclusive(t, defaultServers, func(t *testing.T, v variant) {
		f := newFixture(t, v).withLimitedTopics()
		f.env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = "20000"
		p := f.startActive()
		f.exec(f.purgeInsert("outbox", "a", 20, daysAgo(30), 0))
		f.waitDelivered()
		f.exec(f.purgeInsert("outbox", "a", 1, daysAgo(3), 21000))
		f.exec(f.purgeInsert("outbox", "a", 5, daysAgo(3), 0))
		requireExit(t, p, 4, "event_refused")
		requireExit(t, f.start(), 4, "event_refused")
		harness.DeleteRecords(t, f.topics...)
		f.exec("DELETE FROM outbox WHERE id <= 5") // as a job that keeps 30 days would
		f.exec(f.purgeInsert("outbox", "a", 5, daysAgo(0), 0))
		f.losePosition()
		f.setSizeLimit("1000000")
		delete(f.env, "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES")

		f.recoverJSON(0, map[string]int{"delivered": 15, "fromTable": 11}, "--dry-run")
		tooLate := f.runProcess(2, "recover", "--since", "1d", "--yes")
		requireExit(t, tooLate, 2, "decision_needed", "6 rows", "never published")
		f.pasteFix(tooLate)
		f.requireRecords(11)
		f.verify(0, "--wait").requireCounts(t, "recovered", map[string]int{"expired": 15})

		// The recovery has left evidence for the next one.
		harness.DeleteRecords(t, f.topics...)
		f.commitOld("b", 2)
		f.losePosition()
		f.requireVerdict(0, "Recovered: published 2 events", "recover", "--yes")
	})
}

func TestRecoverPublishesRowsWithTheIDsOfLeftOutOnes(t *testing.T) {
	eachExclusive(t, defaultServers, func(t *testing.T, v variant) {
		for _, backdated := range []bool{false, true} {
			f := newFixture(t, v).withTopics()
			f.exec(f.purgeInsert("outbox", "a", 20, daysAgo(2), 0))
			f.startActive("OUTBOXD_START=now").Stop(t)
			if v.isPostgres() {
				f.exec("TRUNCATE outbox RESTART IDENTITY")
			} else {
				f.exec("TRUNCATE outbox")
			}
			if backdated { // no creation time shows that the rows are new
				f.commitOld("a", 10)
				f.losePosition()
				f.pasteFix(f.runProcess(2, "recover", "--yes"))
			} else {
				f.commit(10)
				f.losePosition()
				f.recoverJSON(0, map[string]int{"fromTable": 10, "leftOut": 0})
			}
			f.requireDelivered("truncated", f.committedEvents(), 0)
			f.allowPurge().requirePurge(10, nil, "--older-than", "0s")
		}
	})
}

func TestVerifyIgnoresAnotherConnectorsLetters(t *testing.T) {
	t.Parallel()
	first := newFixture(t, on("mysql")).withName().withLimitedTopics()
	second := newFixture(t, on("mysql")).withName()
	second.types, second.topics = first.types, first.topics
	second.env["OUTBOXD_DEAD_LETTER_TOPIC"] = first.withDeadLetter()
	p := first.startActive()
	first.commitEvent("a", 30000)
	harness.Eventually(t, "the event is parked", func() bool { return len(first.parkedList()) == 1 })
	p.Stop(t)
	first.verify(0, "--wait").requireCounts(t, "its own letter", map[string]int{"parked": 1})

	second.startActive().Stop(t)
	second.commitEvent("a", 1)
	second.run(0, "checkpoint", "set", "--to", second.purgeLogEnd(), "--yes")
	second.verify(1, "--wait").requireCounts(t, "another's letter", map[string]int{"missing": 1})
}

func TestRecoverAfterLeavingOutManyRandomIDs(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.exec("ALTER TABLE outbox ALTER id DROP DEFAULT, ALTER id TYPE uuid USING gen_random_uuid(), ALTER id SET DEFAULT gen_random_uuid()")
	f.exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, created_at)
		SELECT '%s', 'old', 'made', '{}', now() - interval '1 hour' FROM generate_series(1, 20000)`, f.types[0]))
	f.startActive("OUTBOXD_START=now").Stop(t)
	f.commitEvent("a", 1)
	f.losePosition()
	f.recoverJSON(0, map[string]int{"fromTable": 1, "leftOut": 20000})

	// A row among the left-out ones cannot be identified, but it is noticed.
	f.commitOld("b", 1)
	f.losePosition()
	f.requireRecoverRefuses(2, "decision_needed", "left out on purpose")
}

func TestPurgeKeepsRowsThatWereNeverLogged(t *testing.T) {
	eachExclusive(t, []variant{on("mysql-nogtid"), on("mariadb-defaults")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics().allowPurge()
		f.enableCommands()
		f.exec("CREATE TABLE orders (id INT PRIMARY KEY)")
		f.exec("CREATE TABLE customers AS SELECT 1 AS id")
		f.exec("CREATE TRIGGER announce AFTER INSERT ON orders FOR EACH ROW " + f.purgeInsert("outbox", "trigger", 1, purgeOld, 0))
		swap := func(extraRows int) {
			f.exec("CREATE TABLE ghost LIKE outbox")
			f.exec("INSERT INTO ghost SELECT * FROM outbox")
			if extraRows > 0 {
				f.exec(f.purgeInsert("ghost", "extra", extraRows, purgeOld, 0))
			}
			f.exec("RENAME TABLE outbox TO old, ghost TO outbox")
			f.exec("DROP TABLE old")
		}
		waitKept := func(deleted, kept int) {
			t.Helper()
			harness.Eventually(t, fmt.Sprintf("purge would delete %d rows and keep %d", deleted, kept), func() bool {
				r := f.purge("--dry-run")
				if r.Deleted > deleted {
					t.Fatalf("purge would delete %d rows, but %d were delivered", r.Deleted, deleted)
				}
				return r.Deleted == deleted && r.Kept["gap"] == kept
			})
		}
		p := f.startActive()
		f.commitOld("a", 4)
		f.tail.WaitEvents(t, 4)
		swap(0)
		f.commitOld("a", 1)
		waitKept(5, 0)
		f.verify(0, "--wait")
		f.execAsStatement("DELETE FROM customers")
		f.commitOld("a", 1)
		waitKept(6, 0)
		f.requireReady(p)

		f.execAsStatement("INSERT INTO orders VALUES (1)")
		f.waitUnpublished(p, "outbox", "run: outboxd recover")
		f.commitOld("a", 1)
		waitKept(7, 1)
		p.Stop(t)
		swap(3)
		if r := f.purge("--dry-run"); r.Deleted > 7 {
			t.Errorf("before the connector has seen the swap, purge would delete %d rows", r.Deleted)
		}
		p = f.start()
		f.waitUnpublished(p, "outbox", "run: outboxd recover")
		f.commitOld("a", 1)
		waitKept(8, 4)
		f.verify(1, "--wait").requireCounts(t, "unlogged", map[string]int{"missing": 4})
		p.Stop(t)
		f.recoverJSON(0, map[string]int{"fromTable": 4})
		f.requirePurge(12, nil)
		f.requireReady(f.startActive())
	})
}

// The application deletes its rows, and checkpoint set passes over some.
func TestAdviceAbandonsDeletedEventsOnlyWithAcceptGap(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.deliverAndStop(3)
	f.commit(5)
	f.exec("DELETE FROM outbox")
	f.commitEvent("kept", 1)
	f.run(0, "checkpoint", "set", "--to", f.queryString("SELECT pg_current_wal_lsn()::text"), "--yes")
	f.startActive().Stop(t)
	requireExit(t, f.runProcess(1, "verify", "--wait=0s"), 1, "verify_differs", "`outboxd recover`")
	requireExit(t, f.runProcess(2, "recover", "--since", "2d", "--yes"), 2, "decision_needed", "--accept-gap")
	f.pasteFix(f.runProcess(2, "recover", "--yes"))
	f.verify(0, "--wait=0s")
}
