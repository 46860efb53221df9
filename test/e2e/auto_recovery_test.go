package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	recoveredLine = "recovered from a lost position"
	widerLine     = "comparing more rows and records"
)

func newRecoveringFixture(t *testing.T, v variant) *fixture {
	t.Helper()
	f := newFixture(t, v)
	f.env["OUTBOXD_ON_LOST_POSITION"] = "recover"
	return f
}

// Writers are running. The gap includes a row with a lower id than delivered ones, and the first start left rows out.
//
//test:tier core=postgres,mysql
func TestAutoRecoveryFillsTheGap(t *testing.T) {
	eachExclusive(t, allServers(0)[:4], func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newRecoveringFixture(t, v)
		if v.service == "mariadb" || v.isPostgres() {
			f.exactlyOnce()
		}
		f.withTopics()
		f.commit(30)
		leftOut := f.committedEvents()
		p := f.startActive("OUTBOXD_START=now")
		f.commit(50)
		late := f.insertUncommitted()
		f.commit(50)
		f.tail.WaitEvents(t, 100)
		p.Stop(t)
		if err := late.Commit(); err != nil {
			t.Fatal(err)
		}
		f.commit(200)
		f.losePosition()

		writers := f.startLoad(200)
		p = f.start()
		p.WaitLog(t, `"action":"recover"`, 0)
		f.waitState(p, "active")
		f.waitRecords(50)
		f.stopLoad(writers)
		f.verify(0, "--wait")
		p.Stop(t)
		f.requireDelivered("recovered", without(f.committedEvents(), leftOut), 0)
	})
}

// recoverAndStop starts the connector, waits until it has recovered, and stops it.
func (f *fixture) recoverAndStop() *harness.Process {
	f.t.Helper()
	p := f.start()
	p.WaitLog(f.t, recoveredLine, 0)
	f.waitState(p, "active")
	p.Stop(f.t)
	return p
}

// requireRecoveryStops requires run to stop as without the setting, to say why, and to change nothing.
func (f *fixture) requireRecoveryStops(texts ...string) {
	f.t.Helper()
	before := f.connectorState()
	requireExit(f.t, f.start(), 3, append([]string{"position_lost", "automatic recovery has stopped"}, texts...)...)
	if after := f.connectorState(); after != before {
		f.t.Errorf("a refusal changed the state from\n%s\nto\n%s", before, after)
	}
}

// The ids have many holes, so the tally has only counts and sums. The second gap hides a row among the oldest.
func TestAutoRecoveryComparesOnlyWhatItMust(t *testing.T) {
	eachExclusive(t, bothSources(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newRecoveringFixture(t, v).withTopics()
		f.commitBacklog(26000)
		f.exec("CREATE TABLE spare AS SELECT * FROM outbox WHERE id = (SELECT min(id) FROM outbox WHERE id % 100 = 0)")
		f.exec("DELETE FROM outbox WHERE id % 100 = 0")
		p := f.startActive("OUTBOXD_START=snapshot")
		f.waitDelivered()
		f.commit(1)
		f.waitDelivered()
		p.Stop(t)

		f.commit(100)
		f.losePosition()
		if log := f.recoverAndStop().Log(); strings.Contains(log, widerLine) {
			t.Errorf("an ordinary gap needed a wider comparison:\n%s", log)
		}
		f.exec("UPDATE spare SET aggregate_id = 'late'")
		f.exec("INSERT INTO outbox SELECT * FROM spare")
		f.losePosition()
		f.recoverAndStop().WaitLog(t, widerLine, 0)
		f.requireDelivered("two gaps", f.committedEvents(), 0)
	})
}

// An open transaction delays the new slot. Its row has the lowest id, and is in neither the comparison nor the new WAL.
func TestAutoRecoveryIsVisibleAndCanBePaused(t *testing.T) {
	eachExclusive(t, postgresOnly, func(t *testing.T, v variant) {
		f := newRecoveringFixture(t, v).exactlyOnce().withTopics()
		f.enableCommands()
		p := f.startActive()
		blocker := f.insertUncommitted()
		f.commit(20)
		f.waitDelivered()
		f.run(0, "pause", "--yes")
		f.commit(20)
		f.losePosition()
		p.Stop(t)
		p = f.start()
		f.waitState(p, "paused")
		requireNoSlot := func() {
			harness.Eventually(t, "there is no slot", func() bool { return strings.HasSuffix(f.connectorState(), "slots: 0") })
		}
		resume := func() {
			f.run(0, "resume", "--yes")
			harness.Eventually(t, "the status shows the step", func() bool {
				return strings.Contains(fmt.Sprint(p.Status()["headline"]), "Recovering a lost position: creating a slot")
			})
		}
		requireNoSlot()
		resume()
		p.WaitCode(t, "/livez", http.StatusOK)
		f.run(0, "check")
		f.run(0, "pause", "--yes")
		requireNoSlot()
		resume()

		f.exec("UPDATE outbox SET event_type = event_type") // the second read of the table now includes the delivered rows
		if err := blocker.Commit(); err != nil {
			t.Fatal(err)
		}
		f.waitState(p, "active")
		if n, _ := p.Metric("outboxd_recoveries_total"); n != 1 {
			t.Errorf("outboxd_recoveries_total = %v, want 1", n)
		}
		f.finish(p, "paused twice", 0)
	})
}

// Instances are killed at each step. The last attempt is a standby's.
func TestAutoRecoverySurvivesKills(t *testing.T) {
	eachExclusive(t, allDatabases(1), func(t *testing.T, v variant) {
		v.shape, v.store = harness.Plain, inTopic
		f := newRecoveringFixture(t, v)
		if v.service == "mysql" {
			f.exactlyOnce()
		}
		f.withTopics().deliverAndStop(50)
		f.commitBacklog(10000)
		f.losePosition()
		writers, anyRecord := f.startLoad(50), harness.NewTail(t, f.topics...)
		slowly := []string{"OUTBOXD_BUFFER_EVENTS=1000", "OUTBOXD_KAFKA_BATCH_BYTES=1KiB"}
		for _, step := range []string{"looking for the missed events", `"action":"recover"`} {
			p := f.start(slowly...)
			p.WaitLog(t, step, 0)
			p.Kill()
		}
		before := len(harness.Records(t, f.topics...))
		p := f.start(slowly...)
		anyRecord.WaitRecords(t, before+1)
		p.Signal(syscall.SIGSTOP)
		standby := f.start()
		f.waitState(standby, "standby")
		p.Kill()
		standby.WaitLog(t, recoveredLine, 0)
		f.stopLoad(writers)
		f.finish(standby, "killed three times", 0)
	})
}

func TestAutoRecoveryObjectsToDeletions(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newRecoveringFixture(t, v).withTopics()
		f.deliverAndStop(40)
		if out := f.run(0, "check"); !strings.Contains(out, "nothing was found that would stop") {
			t.Errorf("check does not predict a recovery:\n%s", out)
		}
		f.deleteOldest(10)
		if out := f.run(0, "check"); !strings.Contains(out, "WARN table.recovery") {
			t.Errorf("check does not warn of deleted rows:\n%s", out)
		}
		f.exec("DELETE FROM outbox")
		f.requireFix(f.run(2, "check"), "table.recovery")
		p := f.startActive()
		p.WaitLog(t, "the application deletes its rows", 0)
		p.Stop(t)

		f.commit(20)
		f.losePosition()
		f.requireRecoveryStops("have no row", "--accept-gap")
		f.env["OUTBOXD_PURGE_AFTER"] = "24h" // it has purged nothing
		f.requireRecoveryStops("have no row")
	})
}

func TestAutoRecoveryStopsIfLossesRecur(t *testing.T) {
	eachExclusive(t, postgresOnly, func(t *testing.T, v variant) {
		f := newRecoveringFixture(t, v).withTopics()
		f.deliverAndStop(5)
		lose := func() {
			f.commit(5)
			f.losePosition()
		}
		for range 5 {
			lose()
			f.recoverAndStop()
		}
		lose()
		f.requireRecoveryStops("6 times in a row")
		f.recoverJSON(0, map[string]int{"fromTable": 5})
		lose()
		f.recoverAndStop()
		f.requireDelivered("seven losses", f.committedEvents(), 0)
	})
}

func TestAutoRecoveryLeavesOtherRepairsToAnOperator(t *testing.T) {
	eachExclusive(t, postgresOnly, func(t *testing.T, v variant) {
		f := newRecoveringFixture(t, v).withTopics()
		f.env["OUTBOXD_POSTGRES_PUBLICATION"] = "events"
		f.deliverAndStop(5)
		f.losePosition()
		f.exec("DROP PUBLICATION events")
		f.requireRecoveryStops("the publication needs a repair")
		f.recoverJSON(0, nil)

		f.commitEvent("passed over", 1)
		f.run(0, "checkpoint", "set", "--to", f.queryString("SELECT pg_current_wal_flush_lsn()::text"), "--yes")
		f.losePosition()
		f.requireRecoveryStops("from before the lost position")
		f.recoverJSON(0, nil)

		// A row of the gap is deleted while an open transaction delays the new slot. A restart must not hide that.
		f.commitEvent("deleted", 1)
		f.commitEvent("kept", 1)
		f.losePosition()
		blocker, p := f.insertUncommitted(), f.start()
		p.WaitLog(t, `"action":"recover"`, 0)
		f.exec("DELETE FROM outbox WHERE aggregate_id = 'deleted'")
		if err := blocker.Rollback(); err != nil {
			t.Fatal(err)
		}
		requireExit(t, p, 3, "operation_unfinished", "1 events are not in Kafka")
		requireExit(t, f.start(), 3, "operation_unfinished")
		f.recoverJSON(0, map[string]int{"fromTable": 1})

		f.env["OUTBOXD_POSTGRES_SLOT"] = "another"
		requireExit(t, f.start(), 3, "foreign")
	})
}

// The gap has a row of a parked aggregate, and a rejected event that the operator skips on the held instance.
func TestAutoRecoveryParksAndSkips(t *testing.T) {
	eachExclusive(t, bothSources(1), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newRecoveringFixture(t, v)
		f.env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = "20000"
		if !v.isPostgres() {
			f.exactlyOnce()
		}
		f.withLimitedTopics().withDeadLetter()
		p := f.startActive()
		f.commitEvent("parked", 30000)
		harness.Eventually(t, "the event is parked", func() bool { return len(f.parkedList()) == 1 })
		p.Stop(t)
		f.commitEvent("parked", 1)
		f.commit(30)
		f.commitEvent("skipped", 30000)
		f.commit(30)
		f.losePosition()
		want := slices.DeleteFunc(f.committedEvents(), func(e checker.Event) bool { return string(e.Key) == "parked" || string(e.Key) == "skipped" })

		p = f.start("OUTBOXD_ON_REJECT=stop", "OUTBOXD_ON_STOP=hold")
		f.waitHeld(p, "event_refused")
		f.run(0, "skip", "--id", f.queryString("SELECT id FROM outbox WHERE aggregate_id = 'skipped'"), "--yes")
		f.waitState(p, "active")
		if parked := f.parkedList(); len(parked) != 1 || parked[f.topics[0]+"/parked"] != 2 {
			t.Errorf("parked entries = %v, want two events of one aggregate", parked)
		}
		p.Stop(t)
		f.requireDelivered("after the skip", want, 0)
	})
}

// The connector keeps running, and its workers take up the recovered rows.
func TestAutoRecoveryWithMarkingAndPurging(t *testing.T) {
	eachExclusive(t, allDatabases(1), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newRecoveringFixture(t, v).withTopics().withMarking()
		f.exec("GRANT DELETE ON outbox TO " + f.markingUser())
		f.enableCommands()
		p := f.startActive("OUTBOXD_PURGE_AFTER=48h")
		var all []checker.Event
		markAndPurge := func() {
			all = append(all, f.committedEvents()...)
			p.WaitActive(t)
			f.waitUnmarked(p, "every row is marked", "false")
			f.exec("UPDATE outbox SET created_at = '2020-01-01 00:00:00'")
			harness.Eventually(t, "every row is purged", func() bool { return f.markingCount("true") == 0 })
		}
		f.commit(30)
		markAndPurge()
		f.commitEvent("young", 1)
		f.waitUnmarked(p, "the young row is marked", "false")
		f.run(0, "pause", "--yes")
		f.commit(30)
		f.losePosition()
		f.run(0, "resume", "--yes")
		p.WaitLog(t, recoveredLine, 0)
		markAndPurge()
		p.Stop(t)
		f.requireDelivered("marked and purged", all, 0)
	})
}

func TestAutoRecoveryIsPredictedByCheck(t *testing.T) {
	eachExclusive(t, postgresOnly, func(t *testing.T, v variant) {
		f := newRecoveringFixture(t, v).withTopics()
		f.deliverAndStop(5)
		f.exec("ALTER TABLE outbox OWNER TO postgres")
		f.exec(regexp.MustCompile(`GRANT SELECT ON \S+ TO \S+`).FindString(f.requireFix(f.run(2, "check"), "table.recovery")))
		if out := f.run(0, "check"); !strings.Contains(out, "ALTER SYSTEM SET max_slot_wal_keep_size") {
			t.Errorf("check recommends no limit:\n%s", out)
		}

		f.env["TMPDIR"] = filepath.Join(f.dir, "absent")
		f.requireFix(f.run(2, "check"), "table.recovery")
		f.losePosition()
		f.requireRecoveryStops("TMPDIR")
		delete(f.env, "TMPDIR")

		f.exec("CREATE TABLE unordered (id uuid PRIMARY KEY, aggregate_type text, aggregate_id text, event_type text, payload jsonb); ALTER TABLE unordered OWNER TO cdc")
		f.env["OUTBOXD_TABLES"], f.env["OUTBOXD_NAME"] = "unordered", harness.Unique("unordered-")
		if out := f.run(0, "check"); !strings.Contains(out, "cannot be put in order") {
			t.Errorf("check does not warn of a table without an order:\n%s", out)
		}
	})
}
