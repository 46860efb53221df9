package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

// recoverResult is the JSON output of recover.
type recoverResult struct {
	Needed    bool
	Rows      map[string]any
	Doubts    []string
	Published int
}

// recoverJSON runs recover and requires the exit code and the row counts. Counts that are not listed are not checked.
func (f *fixture) recoverJSON(exit int, rows map[string]int, args ...string) (r recoverResult) {
	f.t.Helper()
	out := f.run(exit, append([]string{"recover", "--json", "--yes"}, args...)...)
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		f.t.Fatalf("recover %v: %v: %s", args, err, out)
	}
	for name, want := range rows {
		if r.Rows[name] != float64(want) {
			f.t.Errorf("recover %v: %s = %v, want %d\n%s", args, name, r.Rows[name], want, out)
		}
	}
	return r
}

// requireRecoverRefuses requires recover to fail with the code and texts, and to change nothing.
func (f *fixture) requireRecoverRefuses(exit int, texts ...string) {
	f.t.Helper()
	before := f.connectorState()
	requireExit(f.t, f.runProcess(exit, "recover", "--yes"), exit, texts...)
	if after := f.connectorState(); after != before {
		f.t.Errorf("a refusal changed the state from\n%s\nto\n%s", before, after)
	}
}

// deleteOldest deletes the n rows with the lowest ids. Those are not 1 to n, because the load rolls some rows back.
func (f *fixture) deleteOldest(n int) {
	f.t.Helper()
	last := f.queryString(fmt.Sprintf("SELECT id FROM outbox ORDER BY id LIMIT 1 OFFSET %d", n-1))
	f.exec("DELETE FROM outbox WHERE id <= " + last)
}

// connectorState describes the checkpoint, the slots and the number of records.
func (f *fixture) connectorState() string {
	f.t.Helper()
	state := f.run(0, "checkpoint", "show") + fmt.Sprint(len(harness.Records(f.t, f.topics...)), " records")
	if f.isPostgres() {
		state += ", slots: " + f.queryString("SELECT count(*)::text FROM pg_replication_slots WHERE database = current_database()")
	}
	return state
}

// The runbooks are followed while writers are running. The gap includes a row with a lower id and an earlier time than
// delivered ones, and the table has rows that the first start left out.
//
//test:tier core=postgres,mysql databases brokers
func TestRecoverFollowsRunbook(t *testing.T) {
	eachExclusive(t, allServers(0)[:4], func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v)
		if v.service == "mariadb" || v.isPostgres() {
			f.exactlyOnce()
		}
		f.withTopics()
		f.commit(30)
		leftOut := f.committedEvents()
		p := f.startActive("OUTBOXD_START=now")
		late := f.insertUncommitted()
		f.commit(100)
		f.tail.WaitEvents(t, 100)
		if r := f.recoverJSON(0, nil); r.Needed {
			t.Errorf("a healthy connector needs a recovery: %+v", r)
		}
		p.Stop(t)
		if err := late.Commit(); err != nil {
			t.Fatal(err)
		}
		f.commit(200)
		f.losePosition()
		requireExit(t, f.start(), 3, "position_lost", "outboxd recover")

		before := f.connectorState()
		f.recoverJSON(0, map[string]int{"delivered": 100, "fromTable": 201, "leftOut": 30}, "--dry-run")
		requireExit(t, f.runProcess(2, "recover"), 2, "config_invalid", "--yes")
		if after := f.connectorState(); after != before {
			t.Errorf("the state changed from\n%s\nto\n%s", before, after)
		}

		writers := f.startLoad(200)
		runbook := "Purged binlog"
		if v.isPostgres() {
			runbook = "Lost slot"
		}
		p = f.pasteShell(strings.NewReplacer("slot lost", "slot", "binlog purged", "binlog").Replace(codeBlocks(t, "operate/recovery.md", runbook, "sh")[0]))
		p.WaitActive(t)
		f.waitRecords(50)
		f.stopLoad(writers)
		if counts := f.verify(0, "--wait").Report.Counts; counts["skipped"] != 30 {
			t.Errorf("verify counts %v, want the 30 left-out rows as skipped", counts)
		}
		p.Stop(t)
		f.requireDelivered("recovered", without(f.committedEvents(), leftOut), 0)
	})
}

// recover is killed while it publishes, beside a held instance. Neither delivery mode causes a duplicate.
//
//test:tier race
func TestRecoverResumesWhenKilled(t *testing.T) {
	eachExclusive(t, allDatabases(1), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v)
		if v.service == "mysql" {
			f.exactlyOnce()
		}
		f.withTopics().deliverAndStop(50)
		killPoints := []string{"first-kill", "second-kill"}
		for _, point := range killPoints {
			f.commitBacklog(3500)
			f.commitEvent(point+point, 1) // twice, because the proxy can read a request in two parts
		}
		f.commitBacklog(3000)
		f.losePosition()
		f.enableCommands()
		held := f.start("OUTBOXD_ON_STOP=hold")
		f.waitState(held, "held")

		writers := f.startLoad(50)
		for _, point := range killPoints {
			f.killRecoverAt(point)
			requireExit(t, f.start("OUTBOXD_HTTP_ADDR=off"), 3, "operation_unfinished", "outboxd recover")
		}
		finished := f.runProcess(0, "recover", "--yes", "--reason", "third attempt")
		finished.WaitLog(t, `"action":"recover"`, 0)
		harness.Eventually(t, "the held instance continues", func() bool {
			harness.Start(t, f.commandWithArgs("resume")).Wait(t)
			return held.Status()["state"] == "active"
		})
		f.stopLoad(writers)
		f.finish(held, "killed twice", 0)
	})
}

// killRecoverAt starts recover and kills it when it sends a record that contains text.
func (f *fixture) killRecoverAt(text string) {
	f.t.Helper()
	proxy, err := kafkaproxy.New(harness.Brokers(f.t)[0])
	if err != nil {
		f.t.Fatal(err)
	}
	defer proxy.Close()
	request := proxy.Hold(func(sent []byte) bool { return strings.Contains(string(sent), text) })
	command := f.command("OUTBOXD_KAFKA_BROKERS="+proxy.Addr(), "OUTBOXD_KAFKA_COMPRESSION=none", "OUTBOXD_BUFFER_EVENTS=1000")
	command.Args = []string{"recover", "--yes"}
	attempt := harness.Start(f.t, command)
	harness.Eventually(f.t, "recover sends "+text, request.Caught)
	attempt.Kill()
}

// A row that was deleted from the table is recovered from the part of the log that remains.
func TestRecoverUsesRemainingLog(t *testing.T) {
	eachExclusive(t, allDatabases(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(20)
		f.commit(30)
		if v.isPostgres() {
			f.callOnSlots("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
		} else {
			f.losePosition()
		}
		f.commit(40)
		f.commitEvent("transient", 1)
		all := f.committedEvents()
		f.exec("DELETE FROM outbox WHERE aggregate_id = 'transient'")
		if r := f.recoverJSON(0, map[string]int{"delivered": 20, "fromTable": 30, "fromLog": 41}); r.Published != 71 {
			t.Errorf("published %d events, want 71", r.Published)
		}
		f.requireDelivered("before run", all, 0)
		p := f.startActive()
		f.commitEvent("next", 1)
		f.tail.WaitEvents(t, 92)
		p.Stop(t)
		f.requireDelivered("after run", append(all, without(f.committedEvents(), all)...), 0)
	})
}

// Rows that the publication missed lie between rows that the slot still has.
func TestRecoverRepairsPublication(t *testing.T) {
	eachParallel(t, postgresOnly, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.env["OUTBOXD_POSTGRES_PUBLICATION"] = "events"
		f.deliverAndStop(20)
		f.commit(50)
		f.exec("ALTER PUBLICATION events DROP TABLE outbox")
		f.commit(50)
		f.exec("ALTER PUBLICATION events ADD TABLE outbox")
		f.commit(50)
		requireExit(t, f.start(), 3, "publication_lost", "outboxd recover")
		f.recoverJSON(0, map[string]int{"fromTable": 150})

		f.exec("DROP PUBLICATION events")
		f.exec("ALTER TABLE outbox OWNER TO postgres; GRANT SELECT ON outbox TO cdc")
		f.commit(50)
		f.requireRecoverRefuses(2, "grant_missing", "CREATE PUBLICATION")
		f.env["OUTBOXD_MAINTENANCE_URL"] = strings.Replace(f.db.URL("cdc"), "cdc:cdc-pw", "postgres", 1)
		f.recoverJSON(0, map[string]int{"fromTable": 50})
		p := f.startActive()
		f.commit(10)
		f.finish(p, "publication repaired", 0)
	})
}

func TestRecoverAsksWhereCompletenessIsUnknown(t *testing.T) {
	eachExclusive(t, bothSources(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(40)

		// The application deletes rows.
		f.deleteOldest(10)
		f.commit(20)
		f.losePosition()
		f.requireRecoverRefuses(2, "decision_needed", "have no row", "--accept-gap")
		f.recoverJSON(0, map[string]int{"fromTable": 20}, "--accept-gap", "old rows only")

		// Retention has removed the records of delivered rows.
		f.exec("UPDATE outbox SET created_at = '2020-01-01 00:00:00'")
		expired := len(f.committedEvents())
		harness.DeleteRecords(t, f.topics...)
		f.commit(25)
		f.losePosition()
		f.recoverJSON(0, map[string]int{"fromTable": 25, "delivered": expired})
		if n := len(harness.Records(t, f.topics...)); n != 25 {
			t.Errorf("%d records, want the 25 of the gap", n)
		}
		f.run(0, "verify")

		// The checkpoint is gone too.
		f.run(0, "checkpoint", "delete", "--yes")
		f.commit(5)
		f.losePosition()
		requireExit(t, f.runProcess(2, "recover", "--yes"), 2, "decision_needed", "OUTBOXD_NAME", "retention", "--all-missing")
		f.recoverJSON(0, map[string]int{"fromTable": 5, "beforeSince": expired}, "--since", "1d")
		f.startActive("OUTBOXD_START=resume").Stop(t)
	})
}

// The new cluster is filled as by a dump and restore, and its writers resume before outboxd does.
//
//test:tier nightly
func TestMovingToAnotherPostgres(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain}).exactlyOnce().withTopics()
	f.commit(10)
	f.exec("UPDATE outbox SET created_at = '2020-01-01'")
	leftOut := f.committedEvents()
	p := f.startActive("OUTBOXD_START=now")
	f.commit(100)
	blocks := codeBlocks(t, "migrate/moving.md", "Upgrading or replacing Postgres", "sh")
	f.pasteShell(blocks[0])
	p.Stop(t)

	dump, sequences := f.queryString("SELECT json_agg(o)::text FROM outbox o"), f.queryString("SELECT json_agg(a)::text FROM aggregates a")
	harness.Exclusive(t, "postgres-timestamps")
	f.db = harness.NewDatabase(t, "postgres-timestamps")
	f.db.CreateOutbox(t, f.shape)
	f.exec("INSERT INTO outbox SELECT * FROM json_populate_recordset(NULL::outbox, $1)", dump)
	f.exec("CREATE TABLE aggregates (id INT PRIMARY KEY, seq BIGINT NOT NULL)")
	f.exec("INSERT INTO aggregates SELECT * FROM json_populate_recordset(NULL::aggregates, $1)", sequences)
	f.exec("SELECT setval('outbox_id_seq', 1000)")
	f.commit(50)
	f.env["OUTBOXD_SOURCE_URL"] = f.db.URL("cdc")
	requireExit(t, f.start(), 3, "foreign", "--new-server")
	f.requireRecoverRefuses(3, "foreign", "OUTBOXD_SOURCE_URL", "--new-server")

	p = f.pasteShell(strings.Replace(blocks[1], "postgres://outboxd:secret@green:5432/shop", f.db.URL("cdc"), 1))
	f.commit(50)
	f.tail.WaitEvents(t, 200)
	p.Stop(t)
	f.requireDelivered("moved", without(f.committedEvents(), leftOut), 0)
	f.run(0, "purge", "--older-than", "0s", "--yes")
	if left := len(f.committedEvents()); left != len(leftOut) {
		t.Errorf("purge left %d rows, want the %d that were never published", left, len(leftOut))
	}

	// The purge explains the records without a row.
	f.commit(5)
	f.losePosition()
	f.recoverJSON(0, map[string]int{"fromTable": 5, "leftOut": 10})
}

// The rows of a second table are deleted by the application, so nothing shows what its part of the gap held.
func TestRecoverAsksAboutEmptyTable(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.exec("CREATE TABLE more (LIKE outbox INCLUDING ALL); ALTER TABLE more OWNER TO cdc")
	f.env["OUTBOXD_TABLES"] = "outbox,more"
	f.deliverAndStop(10)
	f.losePosition()
	f.requireRecoverRefuses(2, "decision_needed", "is empty")
}

// The slot still has the log, but the parked entries were lost with the checkpoint.
func TestRecoverAsksAboutForgottenParkedEvents(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withLimitedTopics()
	f.withDeadLetter()
	p := f.startActive()
	f.commitEvent("a", 30000)
	harness.Eventually(t, "the event is parked", func() bool { return len(f.parkedList()) == 1 })
	p.Stop(t)
	f.run(0, "checkpoint", "delete", "--parked", "--yes")
	f.commitEvent("a", 1)
	f.requireRecoverRefuses(2, "decision_needed", "parked")
	f.setSizeLimit("1000000")
	f.recoverJSON(0, map[string]int{"fromTable": 1, "fromLog": 1}, "--all-missing")
	f.requireDelivered("without a checkpoint", f.committedEvents(), 0)
}

// With GTIDs, another MySQL server's error has the code diverged.
func TestRecoverRefusesUnrelatedMySQL(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mysql")).withTopics()
	f.env["OUTBOXD_NAME"] = harness.Unique("moved-")
	f.deliverAndStop(5)
	harness.Exclusive(t, "mysql")
	other := harness.NewDatabase(t, "mysql")
	other.CreateOutbox(t, f.shape)
	f.env["OUTBOXD_SOURCE_URL"] = other.URL("cdc")
	requireExit(t, f.runProcess(3, "recover", "--since", "1d", "--yes"), 3, "diverged", "--new-server")
}

// forgetLedger changes the checkpoint file as a save by the first release would.
func (f *fixture) forgetLedger() {
	f.t.Helper()
	path, fields := filepath.Join(f.dir, checkpointFile), map[string]json.RawMessage{}
	data, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(data, &fields)
	}
	delete(fields, "ledger")
	delete(fields, "ledger_checksum")
	delete(fields, "tally")
	if err == nil {
		data, _ = json.Marshal(fields)
		err = os.WriteFile(path, data, 0o600)
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

// The first release does not record which rows its first start left out.
func TestRecoverWithoutLedger(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.commit(10)
	leftOut := f.committedEvents()
	p := f.startActive("OUTBOXD_START=now")
	f.commit(20)
	f.tail.WaitEvents(t, 20)
	p.Stop(t)
	f.forgetLedger()
	f.commit(30)
	f.losePosition()
	f.requireRecoverRefuses(2, "decision_needed", "10 rows", "left out on purpose")
	f.recoverJSON(0, map[string]int{"fromTable": 30, "maybeLeftOut": 10}, "--accept-gap", "they predate the connector")
	f.requireDelivered("accepted", without(f.committedEvents(), leftOut), 0)

	f.losePosition()
	f.recoverJSON(0, map[string]int{"fromTable": 0, "leftOut": 10})
	f.recoverJSON(0, map[string]int{"fromTable": 10}, "--all-missing", "--allow-reorder")
	f.tail.WaitEvents(t, 60)
}

// checkpoint set leaves a gap that later events overtake.
func TestRecoverNeedsPermissionToReorder(t *testing.T) {
	eachParallel(t, postgresOnly, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(10)
		f.commitEvent("a", 1)
		f.commitEvent("b", 1)
		f.callOnSlots("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
		f.run(0, "checkpoint", "set", "--to", "slot", "--yes")
		p := f.startActive()
		f.commitEvent("a", 1)
		f.tail.WaitEvents(t, 11)
		p.Stop(t)

		requireExit(t, f.runProcess(2, "teardown", "--yes"), 2, "decision_needed", "passed over")
		f.requireRecoverRefuses(2, "decision_needed", "--allow-reorder", "1 missing")
		f.recoverJSON(0, map[string]int{"fromTable": 2}, "--allow-reorder")
		f.tail.WaitEvents(t, 13)
		if r := f.recoverJSON(0, nil); r.Needed {
			t.Errorf("the gap is still recorded: %+v", r)
		}
	})
}

// Debezium's table has random ids and no time, so the order of an aggregate's rows is unknown.
func TestRecoverRefusesAmbiguousOrder(t *testing.T) {
	variants := []variant{{"postgres", inFile, harness.Debezium}, {"mysql", inFile, harness.Binary}}
	eachExclusive(t, variants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(100)
		f.commit(300)
		f.losePosition()
		f.requireRecoverRefuses(2, "snapshot_order_needed", "OUTBOXD_SNAPSHOT_ORDER_BY")
		f.env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "CAST(JSON_EXTRACT(CONVERT(payload USING utf8mb4), '$.seq') AS SIGNED)"
		if v.isPostgres() {
			f.env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "(payload->>'seq')::bigint"
		}
		f.recoverJSON(0, map[string]int{"delivered": 100, "fromTable": 300})
		f.requireDelivered("ordered by the payload", f.committedEvents(), 0)
	})
}

func TestRecoverRespectsParkedAndRejectedEvents(t *testing.T) {
	eachExclusive(t, bothSources(1), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v)
		if v.isPostgres() { // at least once, a rejection by the broker would cause duplicates
			f.env["OUTBOXD_KAFKA_MAX_MESSAGE_BYTES"] = "20000"
		} else {
			f.exactlyOnce()
		}
		f.withLimitedTopics().withDeadLetter()
		entry := func(key string) string { return f.topics[0] + "/" + key }
		p := f.startActive()
		f.commitEvent("dropped", 30000)
		f.commitEvent("parked", 30000)
		harness.Eventually(t, "two entries are parked", func() bool { return len(f.parkedList()) == 2 })
		f.run(0, "parked", "drop", entry("dropped"), "--reason", "test", "--yes")
		p.Stop(t)

		f.commitEvent("parked", 1)
		f.commit(30)
		f.commitEvent("skipped", 30000)
		f.commit(30)
		f.losePosition()
		f.env["OUTBOXD_ON_REJECT"] = "stop"
		requireExit(t, f.runProcess(4, "recover", "--yes"), 4, "event_refused")
		f.run(0, "skip", "--id", f.queryString("SELECT id FROM outbox WHERE aggregate_id = 'skipped'"), "--yes")
		f.recoverJSON(0, map[string]int{"parked": 2, "skipped": 2, "fromTable": 30})

		f.setSizeLimit("1000000")
		delete(f.env, "OUTBOXD_KAFKA_MAX_MESSAGE_BYTES")
		p = f.startActive()
		if parked := f.parkedList(); len(parked) != 1 || parked[entry("parked")] != 2 {
			t.Errorf("parked entries = %v, want two events of one aggregate", parked)
		}
		f.run(0, "parked", "release", entry("parked"), "--yes")
		p.Stop(t)
		var want []checker.Event
		for _, e := range f.committedEvents() {
			if key := string(e.Key); key != "dropped" && key != "skipped" {
				want = append(want, e)
			}
		}
		f.requireDelivered("released after the recovery", want, 0)
	})
}

// An open transaction delays the new slot, and a row of the gap is deleted meanwhile.
func TestRecoverFailsIfRowsVanish(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	f.deliverAndStop(5)
	f.commitEvent("kept", 1)
	f.commitEvent("deleted", 1)
	f.losePosition()
	blocker := f.insertUncommitted()
	p := harness.Start(t, f.commandWithArgs("recover", "--yes"))
	p.WaitLog(t, `"action":"recover"`, 0)
	f.exec("DELETE FROM outbox WHERE aggregate_id = 'deleted'")
	if err := blocker.Rollback(); err != nil {
		t.Fatal(err)
	}
	requireExit(t, p, 1, "verify_differs", "1 of the missing rows")
	f.finish(f.startActive(), "a row vanished", 0)
}
