package recovery

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Writers are running. The gap includes a row with a lower id than delivered ones, and the first start left rows out.
//
//test:tier core=postgres,mysql
func TestAutoRecoveryFillsTheGap(t *testing.T) {
	e2e.EachExclusive(t, e2e.BothSources(0), func(t *testing.T, v e2e.Variant) {
		v.Shape = harness.Plain
		f := e2e.NewRecoveringFixture(t, v)
		if v.IsPostgres() {
			f.ExactlyOnce()
		}
		f.WithTopics()
		f.Commit(30)
		leftOut := f.CommittedEvents()
		p := f.StartActive("OUTBOXD_START=" + harness.DatedNow)
		f.Commit(50)
		late := f.InsertUncommitted()
		f.Commit(50)
		f.Tail.WaitEvents(t, 100)
		p.Stop(t)
		if err := late.Commit(); err != nil {
			t.Fatal(err)
		}
		f.Commit(200)
		f.LosePosition()

		writers := f.StartLoad(200)
		verify := startWaitingVerify(f)
		verify.Signal(syscall.SIGSTOP) // it allows only seconds for a recovery to begin
		p = f.Start()
		p.WaitLog(t, `"action":"recover"`, 0)
		verify.Signal(syscall.SIGCONT)
		f.WaitState(p, "active")
		f.WaitRecords(50)
		f.StopLoad(writers)
		expect.Equal(t, "exit code of the verify that began before the recovery", verify.Wait(t), 0)
		f.Verify(0, "--wait")
		p.Stop(t)
		f.RequireDelivered("recovered", e2e.Without(f.CommittedEvents(), leftOut), 0)
	})
}

// startWaitingVerify returns a verify that has found the position lost, and whose time limit outlasts the test.
func startWaitingVerify(f *e2e.Fixture) *harness.Process {
	f.T.Helper()
	p := harness.Start(f.T, f.CommandWithArgs("verify", "--wait=1h"))
	p.WaitLog(f.T, "waiting for an automatic recovery", 0)
	return p
}

// recoverAndStop starts the connector, waits until it has recovered, and stops it.
func recoverAndStop(f *e2e.Fixture) *harness.Process {
	f.T.Helper()
	p := f.Start()
	p.WaitLog(f.T, e2e.RecoveredLine, 0)
	f.WaitState(p, "active")
	p.Stop(f.T)
	return p
}

// requireRecoveryStops requires run to stop as without the setting, to say why, and to change nothing.
func requireRecoveryStops(f *e2e.Fixture, texts ...string) {
	f.T.Helper()
	before := f.ConnectorState()
	e2e.RequireExit(f.T, f.Start(), 3, append([]string{"position_lost", "automatic recovery has stopped"}, texts...)...)
	if after := f.ConnectorState(); after != before {
		f.T.Errorf("a refusal changed the state from\n%s\nto\n%s", before, after)
	}
}

// The ids have many holes, so the tally has only counts and sums. The second gap hides a row among the oldest.
func TestAutoRecoveryComparesOnlyWhatItMust(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql")
	f := e2e.NewRecoveringFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
	f.CommitBacklog(26000)
	f.Exec("CREATE TABLE spare AS SELECT * FROM outbox WHERE id = (SELECT min(id) FROM outbox WHERE id % 100 = 0)")
	f.Exec("DELETE FROM outbox WHERE id % 100 = 0")
	p := f.StartActive("OUTBOXD_START=snapshot")
	f.WaitDelivered()
	f.Commit(1)
	f.WaitDelivered()
	p.Stop(t)

	f.Commit(100)
	f.LosePosition()
	if log := recoverAndStop(f).Log(); strings.Contains(log, e2e.WiderLine) {
		t.Errorf("an ordinary gap needed a wider comparison:\n%s", log)
	}
	f.Exec("UPDATE spare SET aggregate_id = 'late'")
	f.Exec("INSERT INTO outbox SELECT * FROM spare")
	f.LosePosition()
	recoverAndStop(f).WaitLog(t, e2e.WiderLine, 0)
	f.RequireDelivered("two gaps", f.CommittedEvents(), 0)
}

// An open transaction delays the new slot. Its row has the lowest id, and is in neither the comparison nor the new WAL.
func TestAutoRecoveryIsVisibleAndCanBePaused(t *testing.T) {
	e2e.EachExclusive(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).ExactlyOnce().WithTopics()
		f.EnableCommands()
		p := f.StartActive()
		blocker := f.InsertUncommitted()
		f.Commit(20)
		f.WaitDelivered()
		f.Run(0, "pause", "--yes")
		f.Commit(20)
		f.LosePosition()
		p.Stop(t)
		p = f.Start()
		f.WaitState(p, "paused")
		requireNoSlot := func() {
			harness.Eventually(t, "there is no slot", func() bool { return strings.HasSuffix(f.ConnectorState(), "slots: 0") })
		}
		resume := func() {
			f.Run(0, "resume", "--yes")
			harness.Eventually(t, "the status shows the step", func() bool {
				return strings.Contains(fmt.Sprint(p.Status()["headline"]), "Recovering a lost position: creating a slot")
			})
		}
		requireNoSlot()
		resume()
		p.WaitCode(t, "/livez", http.StatusOK)
		f.Run(0, "check")
		f.Run(0, "pause", "--yes")
		requireNoSlot()
		resume()
		verify := startWaitingVerify(f)
		e2e.RequireExit(t, f.RunProcess(1, "verify", "--wait=15s"), 1, "verify_undecided", "has not finished") // longer than the wait for one to begin

		f.Exec("UPDATE outbox SET event_type = event_type") // the second read of the table now includes the delivered rows
		if err := blocker.Commit(); err != nil {
			t.Fatal(err)
		}
		f.WaitState(p, "active")
		if n, _ := p.Metric("outboxd_recoveries_total"); n != 1 {
			t.Errorf("outboxd_recoveries_total = %v, want 1", n)
		}
		expect.Equal(t, "exit code of the verify that began during the recovery", verify.Wait(t), 0)
		f.Finish(p, "paused twice", 0)
	})
}

// Instances are killed at each step. The last attempt is a standby's.
//
//test:tier nightly=mysql
func TestAutoRecoverySurvivesKills(t *testing.T) {
	e2e.EachExclusive(t, e2e.BothSources(1), func(t *testing.T, v e2e.Variant) {
		v.Shape, v.Store = harness.Plain, e2e.InTopic
		f := e2e.NewRecoveringFixture(t, v)
		if v.Service == "mysql" {
			f.ExactlyOnce()
		}
		f.WithTopics().DeliverAndStop(50)
		f.CommitBacklog(10000)
		f.LosePosition()
		writers, anyRecord := f.StartLoad(50), harness.NewTail(t, f.Topics...)
		slowly := []string{"OUTBOXD_BUFFER_EVENTS=1000", "OUTBOXD_KAFKA_BATCH_BYTES=1KiB"}
		for _, step := range []string{"looking for the missed events", `"action":"recover"`} {
			p := f.Start(slowly...)
			p.WaitLog(t, step, 0)
			p.Kill()
		}
		before := len(harness.Records(t, f.Topics...))
		p := f.Start(slowly...)
		anyRecord.WaitRecords(t, before+1)
		p.Signal(syscall.SIGSTOP)
		standby := f.Start()
		f.WaitState(standby, "standby")
		p.Kill()
		standby.WaitLog(t, e2e.RecoveredLine, 0)
		f.StopLoad(writers)
		f.Finish(standby, "killed three times", 0)
	})
}

func TestAutoRecoveryObjectsToDeletions(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mariadb")
	f := e2e.NewRecoveringFixture(t, e2e.On("mariadb")).WithTopics()
	f.DeliverAndStop(40)
	if out := f.Reported("table.recovery"); !strings.Contains(out, "OK nothing was found that would stop") {
		t.Errorf("check does not predict a recovery:\n%s", out)
	}
	deleteOldest(f, 10)
	if out := f.Run(0, "check"); !strings.Contains(out, "WARN table.recovery") {
		t.Errorf("check does not warn of deleted rows:\n%s", out)
	}
	f.Exec("DELETE FROM outbox")
	f.RequireFix(f.Run(2, "check"), "table.recovery")
	p := f.StartActive()
	p.WaitLog(t, "the application deletes its rows", 0)
	p.Stop(t)

	f.Commit(20)
	f.LosePosition()
	requireRecoveryStops(f, "have no row", "--accept-gap")
	f.Env["OUTBOXD_PURGE_AFTER"] = "24h" // it has purged nothing
	requireRecoveryStops(f, "have no row")
}

func TestAutoRecoveryStopsIfLossesRecur(t *testing.T) {
	e2e.EachExclusive(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		f.DeliverAndStop(5)
		lose := func() {
			f.Commit(5)
			f.LosePosition()
		}
		for range 5 {
			lose()
			recoverAndStop(f)
		}
		lose()
		requireRecoveryStops(f, "6 times in a row")
		held := f.Start("OUTBOXD_ON_STOP=hold")
		f.WaitState(held, "held")
		e2e.RequireExit(t, startWaitingVerify(f), 1, "verify_differs", "5 events are missing", "outboxd recover")
		held.Kill()
		f.RecoverJSON(0, map[string]int{"fromTable": 5})
		lose()
		recoverAndStop(f)
		f.RequireDelivered("seven losses", f.CommittedEvents(), 0)
	})
}

func TestAutoRecoveryLeavesOtherRepairsToAnOperator(t *testing.T) {
	e2e.EachExclusive(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		f.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "events"
		f.DeliverAndStop(5)
		f.LosePosition()
		f.Exec("DROP PUBLICATION events")
		requireRecoveryStops(f, "the publication needs a repair")
		f.RecoverJSON(0, nil)

		f.CommitEvent("passed over", 1)
		f.Run(0, "checkpoint", "set", "--to", f.QueryString("SELECT pg_current_wal_flush_lsn()::text"), "--yes")
		f.LosePosition()
		requireRecoveryStops(f, "from before the checkpoint are not in Kafka")
		f.RecoverJSON(0, nil)

		// A row of the gap is deleted while an open transaction delays the new slot. A restart must not hide that.
		f.CommitEvent("deleted", 1)
		f.CommitEvent("kept", 1)
		f.LosePosition()
		blocker, p := f.InsertUncommitted(), f.Start()
		p.WaitLog(t, `"action":"recover"`, 0)
		f.Exec("DELETE FROM outbox WHERE aggregate_id = 'deleted'")
		if err := blocker.Rollback(); err != nil {
			t.Fatal(err)
		}
		e2e.RequireExit(t, p, 3, "operation_unfinished", "1 events are not in Kafka")
		e2e.RequireExit(t, f.Start(), 3, "operation_unfinished")
		f.RecoverJSON(0, map[string]int{"fromTable": 1})

		f.Env["OUTBOXD_POSTGRES_SLOT"] = "another"
		e2e.RequireExit(t, f.Start(), 3, "foreign")
	})
}

// The gap has a row of a parked aggregate, and a rejected event that the operator skips on the held instance.
func TestAutoRecoveryParksAndSkips(t *testing.T) {
	t.Parallel()
	f := e2e.NewRecoveringFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain})
	f.Env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = "20000"
	f.WithLimitedTopics().WithDeadLetter()
	p := f.StartActive()
	f.CommitEvent("parked", 30000)
	harness.Eventually(t, "the event is parked", func() bool { return len(f.ParkedList()) == 1 })
	p.Stop(t)
	f.CommitEvent("parked", 1)
	f.Commit(30)
	f.CommitEvent("skipped", 30000)
	f.Commit(30)
	f.LosePosition()
	want := slices.DeleteFunc(f.CommittedEvents(), func(e checker.Event) bool { return string(e.Key) == "parked" || string(e.Key) == "skipped" })

	p = f.Start("OUTBOXD_ON_REJECT=stop", "OUTBOXD_ON_STOP=hold")
	f.WaitHeld(p, "event_refused")
	f.Run(0, "skip", "--id", f.QueryString("SELECT id FROM outbox WHERE aggregate_id = 'skipped'"), "--yes")
	f.WaitState(p, "active")
	if parked := f.ParkedList(); len(parked) != 1 || parked[f.Topics[0]+"/parked"] != 2 {
		t.Errorf("parked entries = %v, want two events of one aggregate", parked)
	}
	p.Stop(t)
	f.RequireDelivered("after the skip", want, 0)
}

// The connector keeps running, and its workers take up the recovered rows.
//
//test:tier nightly=postgres
func TestAutoRecoveryWithMarkingAndPurging(t *testing.T) {
	e2e.EachExclusive(t, e2e.BothSources(1), func(t *testing.T, v e2e.Variant) {
		v.Shape = harness.Plain
		f := e2e.NewRecoveringFixture(t, v).WithTopics().WithMarking()
		f.Exec("GRANT DELETE ON outbox TO " + f.MarkingUser())
		f.EnableCommands()
		p := f.StartActive("OUTBOXD_PURGE_AFTER=10m")
		var all []checker.Event
		markAndPurge := func() {
			all = append(all, f.CommittedEvents()...)
			p.WaitActive(t)
			f.WaitUnmarked(p, "every row is marked", "false")
			f.Exec("UPDATE outbox SET created_at = '2020-01-01 00:00:00'")
			harness.Eventually(t, "every row is purged", func() bool { return f.MarkingCount("true") == 0 })
		}
		f.Commit(30)
		markAndPurge()
		f.CommitEvent("young", 1)
		f.WaitUnmarked(p, "the young row is marked", "false")
		f.Run(0, "pause", "--yes")
		f.Commit(30)
		f.LosePosition()
		f.Run(0, "resume", "--yes")
		p.WaitLog(t, e2e.RecoveredLine, 0)
		markAndPurge()
		p.Stop(t)
		f.RequireDelivered("marked and purged", all, 0)
	})
}

func TestAutoRecoveryIsPredictedByCheck(t *testing.T) {
	e2e.EachExclusive(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		f.DeliverAndStop(5)
		f.Exec("ALTER TABLE outbox OWNER TO postgres")
		f.Exec(regexp.MustCompile(`GRANT SELECT ON \S+ TO \S+`).FindString(f.RequireFix(f.Run(2, "check"), "table.recovery")))
		if out := f.Run(0, "check", "--json"); !strings.Contains(out, "ALTER SYSTEM SET max_slot_wal_keep_size") {
			t.Errorf("check recommends no limit:\n%s", out)
		}

		f.Env["TMPDIR"] = filepath.Join(f.Dir, "absent")
		f.RequireFix(f.Run(2, "check"), "table.recovery")
		f.LosePosition()
		requireRecoveryStops(f, "TMPDIR")
		delete(f.Env, "TMPDIR")

		f.Exec("CREATE TABLE unordered (id uuid PRIMARY KEY, aggregate_type text, aggregate_id text, event_type text, payload jsonb); ALTER TABLE unordered OWNER TO cdc")
		f.Env["OUTBOXD_TABLES"], f.Env["OUTBOXD_NAME"] = "unordered", harness.Unique("unordered-")
		if out := f.Run(0, "check"); !strings.Contains(out, "cannot be put in order") {
			t.Errorf("check does not warn of a table without an order:\n%s", out)
		}
	})
}

// A purge of old rows does not explain why new ones are gone.
func TestAutoRecoveryTellsDeletionsFromPurging(t *testing.T) {
	e2e.EachExclusive(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		f.Env["OUTBOXD_PURGE_AFTER"] = "168h"
		p := f.StartActive()
		for _, aggregate := range []string{"old", "kept", "deleted", "newest"} {
			f.CommitEvent(aggregate, 1)
		}
		f.WaitDelivered()
		f.Exec("UPDATE outbox SET created_at = '2020-01-01' WHERE aggregate_id = 'old'")
		harness.Eventually(t, "the old row is purged", func() bool { return f.MarkingCount("true") == 3 })
		p.Stop(t)
		f.LosePosition()
		recoverAndStop(f)

		f.LosePosition()
		for _, rows := range []string{"aggregate_id = 'deleted'", "true"} {
			f.Exec("DELETE FROM outbox WHERE " + rows)
			requireRecoveryStops(f, "the application deletes its rows")
			f.RequireFix(f.Run(2, "check"), "table.recovery")
			f.RequireRecoverRefuses(2, "decision_needed", "the application deletes its rows", "--accept-gap")
		}
		f.Run(0, "recover", "--accept-gap", "they were delivered", "--yes")
	})
}

func TestAutoRecoveryDoesNotGuessTheOrder(t *testing.T) {
	e2e.EachExclusive(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		f.Exec(`CREATE TABLE timed (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregate_type text, aggregate_id text, event_type text, payload jsonb, created_at timestamptz);
			ALTER TABLE timed OWNER TO cdc`)
		f.Env["OUTBOXD_TABLES"] = "outbox,timed"
		insert := func(aggregate, age string) {
			f.Exec("INSERT INTO timed SELECT gen_random_uuid(), aggregate_type, $1, event_type, payload, now() - $2::interval FROM outbox LIMIT 1", aggregate, age)
		}
		p := f.StartActive()
		f.CommitEvent("first", 1)
		insert("contended", "0")
		insert("contended", "1 hour") // its transaction began earlier, and waited for the aggregate's lock
		f.Tail.WaitEvents(t, 3)
		p.Stop(t)
		if out := f.Run(0, "check"); !strings.Contains(out, "track_commit_timestamp") {
			t.Errorf("check does not warn of the order:\n%s", out)
		}

		insert("a", "0")
		insert("a", "0")
		f.LosePosition()
		requireRecoveryStops(f, "does not follow the commit order")
		f.Env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "created_at" // naming the column does not make it right
		requireRecoveryStops(f, "does not follow the commit order")
		f.PasteFix(f.RunProcess(2, "recover", "--yes"))

		insert("b", "0")
		f.CommitEvent("b", 1)
		f.LosePosition()
		requireRecoveryStops(f, "in different tables")
	})
}

//test:tier nightly=mysql,mariadb
func TestInstanceWarnsThatItCouldNotRecover(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive("OUTBOXD_ON_LOST_POSITION=recover")
		tx := f.InsertUncommitted()
		if _, err := tx.Exec("DELETE FROM outbox"); err != nil {
			t.Fatal(err)
		}
		f.PurgeCommit(tx)
		p.WaitLog(t, "the application deletes its rows", 1)
		p.Stop(t)
	})
}
