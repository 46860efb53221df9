package recovery

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/kafkaproxy"
)

// deleteOldest deletes the n rows with the lowest ids. Those are not 1 to n, because the load rolls some rows back.
func deleteOldest(f *e2e.Fixture, n int) {
	f.T.Helper()
	last := f.QueryString(fmt.Sprintf("SELECT id FROM outbox ORDER BY id LIMIT 1 OFFSET %d", n-1))
	f.Exec("DELETE FROM outbox WHERE id <= " + last)
}

// The runbooks are followed while writers are running. The gap includes a row with a lower id and an earlier time than
// delivered ones, and the table has rows that the first start left out.
//
//test:tier core=postgres,mysql databases brokers
func TestRecoverFollowsRunbook(t *testing.T) {
	e2e.EachExclusive(t, e2e.AllDatabases(0), func(t *testing.T, v e2e.Variant) {
		v.Shape = harness.Plain
		f := e2e.NewFixture(t, v)
		if v.Service == "mariadb" || v.IsPostgres() {
			f.ExactlyOnce()
		}
		f.WithTopics()
		f.Commit(30)
		leftOut := f.CommittedEvents()
		p := f.StartActive("OUTBOXD_START=" + harness.DatedNow)
		late := f.InsertUncommitted()
		f.Commit(100)
		f.Tail.WaitEvents(t, 100)
		if r := f.RecoverJSON(0, nil); r.Needed {
			t.Errorf("a healthy connector needs a recovery: %+v", r)
		}
		p.Stop(t)
		if err := late.Commit(); err != nil {
			t.Fatal(err)
		}
		f.Commit(200)
		f.LosePosition()
		e2e.RequireExit(t, f.Start(), 3, "position_lost", "outboxd recover")

		before := f.ConnectorState()
		f.RecoverJSON(0, map[string]int{"delivered": 100, "fromTable": 201, "leftOut": 30}, "--dry-run")
		e2e.RequireExit(t, f.RunProcess(2, "recover"), 2, "config_invalid", "--yes")
		if after := f.ConnectorState(); after != before {
			t.Errorf("the state changed from\n%s\nto\n%s", before, after)
		}

		writers := f.StartLoad(200)
		runbook := "Purged binlog"
		if v.IsPostgres() {
			runbook = "Lost slot"
		}
		p = f.PasteShell(strings.NewReplacer("slot lost", "slot", "binlog purged", "binlog").Replace(e2e.CodeBlocks(t, "operate/recovery.md", runbook, "sh")[0]))
		p.WaitActive(t)
		f.WaitRecords(50)
		f.StopLoad(writers)
		if counts := f.Verify(0, "--wait").Report.Counts; counts["skipped"] != 30 {
			t.Errorf("verify counts %v, want the 30 left-out rows as skipped", counts)
		}
		p.Stop(t)
		f.RequireDelivered("recovered", e2e.Without(f.CommittedEvents(), leftOut), 0)
	})
}

// recover is killed while it publishes, beside a held instance. Neither delivery mode causes a duplicate.
//
//test:tier race nightly=postgres
func TestRecoverResumesWhenKilled(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, {Service: "mariadb", Store: e2e.InTopic, Shape: harness.Plain}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v)
		if !v.IsPostgres() {
			f.ExactlyOnce()
		}
		f.WithTopics().DeliverAndStop(50)
		killPoints := []string{"first-kill", "second-kill"} // further apart than recover reads ahead
		for _, point := range killPoints {
			f.CommitBacklog(2500)
			f.CommitEvent(point+point, 1) // twice, because the proxy can read a request in two parts
		}
		f.CommitBacklog(500)
		f.LosePosition()
		f.EnableCommands()
		held := f.Start("OUTBOXD_ON_STOP=hold")
		f.WaitState(held, "held")

		writers := f.StartLoad(50)
		for _, point := range killPoints {
			killRecoverAt(f, point)
			e2e.RequireExit(t, f.Start("OUTBOXD_HTTP_ADDR=off"), 3, "operation_unfinished", "outboxd recover")
		}
		finished := f.RunProcess(0, "recover", "--yes", "--reason", "third attempt")
		finished.WaitLog(t, `"action":"recover"`, 0)
		harness.Eventually(t, "the held instance continues", func() bool {
			harness.Start(t, f.CommandWithArgs("resume")).Wait(t)
			return held.Status()["state"] == "active"
		})
		f.StopLoad(writers)
		f.Finish(held, "killed twice", 0)
	})
}

// killRecoverAt starts recover and kills it when it sends a record that contains text.
func killRecoverAt(f *e2e.Fixture, text string) {
	f.T.Helper()
	proxy, err := kafkaproxy.New(harness.Brokers(f.T)[0])
	if err != nil {
		f.T.Fatal(err)
	}
	defer proxy.Close()
	request := proxy.Hold(func(sent []byte) bool { return strings.Contains(string(sent), text) })
	command := f.Command("OUTBOXD_KAFKA_BROKERS="+proxy.Addr(), "OUTBOXD_KAFKA_COMPRESSION=none", "OUTBOXD_BUFFER_EVENTS=1000")
	command.Args = []string{"recover", "--yes"}
	attempt := harness.Start(f.T, command)
	harness.Eventually(f.T, "recover sends "+text, request.Caught)
	attempt.Kill()
}

// A row that was deleted from the table is recovered from the part of the log that remains.
//
//test:tier nightly=mysql,mariadb
func TestRecoverUsesRemainingLog(t *testing.T) {
	e2e.EachExclusive(t, e2e.AllDatabases(0), func(t *testing.T, v e2e.Variant) {
		v.Shape = harness.Plain
		f := e2e.NewFixture(t, v).WithTopics()
		f.DeliverAndStop(20)
		f.Commit(30)
		if v.IsPostgres() {
			f.CallOnSlots("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
		} else {
			f.LosePosition()
		}
		f.Commit(40)
		f.CommitEvent("transient", 1)
		all := f.CommittedEvents()
		f.Exec("DELETE FROM outbox WHERE aggregate_id = 'transient'")
		if r := f.RecoverJSON(0, map[string]int{"delivered": 20, "fromTable": 30, "fromLog": 41}); r.Published != 71 {
			t.Errorf("published %d events, want 71", r.Published)
		}
		f.RequireDelivered("before run", all, 0)
		p := f.StartActive()
		f.CommitEvent("next", 1)
		f.Tail.WaitEvents(t, 92)
		p.Stop(t)
		f.RequireDelivered("after run", append(all, e2e.Without(f.CommittedEvents(), all)...), 0)
	})
}

// Rows that the publication missed lie between rows that the slot still has.
func TestRecoverRepairsPublication(t *testing.T) {
	e2e.EachParallel(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "events"
		f.DeliverAndStop(20)
		f.Commit(50)
		f.Exec("ALTER PUBLICATION events DROP TABLE outbox")
		f.Commit(50)
		f.Exec("ALTER PUBLICATION events ADD TABLE outbox")
		f.Commit(50)
		e2e.RequireExit(t, f.Start(), 3, "publication_lost", "outboxd recover")
		f.RecoverJSON(0, map[string]int{"fromTable": 150})

		f.Exec("DROP PUBLICATION events")
		f.Exec("ALTER TABLE outbox OWNER TO postgres; GRANT SELECT ON outbox TO cdc")
		f.Commit(50)
		f.RequireRecoverRefuses(2, "grant_missing", "CREATE PUBLICATION")
		f.Env["OUTBOXD_MAINTENANCE_URL"] = strings.Replace(f.DB.URL("cdc"), "cdc:cdc-pw", "postgres", 1)
		f.RecoverJSON(0, map[string]int{"fromTable": 50})
		p := f.StartActive()
		f.Commit(10)
		f.Finish(p, "publication repaired", 0)
	})
}

func TestRecoverAsksWhereCompletenessIsUnknown(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.DeliverAndStop(40)

	// The application deletes rows.
	deleteOldest(f, 10)
	f.Commit(20)
	f.LosePosition()
	f.RequireRecoverRefuses(2, "decision_needed", "have no row", "--accept-gap")
	f.RecoverJSON(0, map[string]int{"fromTable": 20}, "--accept-gap", "old rows only")

	// Retention has removed the records of delivered rows.
	f.Exec("UPDATE outbox SET created_at = '2020-01-01 00:00:00'")
	expired := len(f.CommittedEvents())
	harness.DeleteRecords(t, f.Topics...)
	f.Commit(25)
	f.LosePosition()
	f.RecoverJSON(0, map[string]int{"fromTable": 25, "delivered": expired})
	if n := len(harness.Records(t, f.Topics...)); n != 25 {
		t.Errorf("%d records, want the 25 of the gap", n)
	}
	f.Run(0, "verify")

	// The checkpoint is gone too.
	f.Run(0, "checkpoint", "delete", "--yes")
	f.Commit(5)
	f.LosePosition()
	e2e.RequireExit(t, f.RunProcess(2, "recover", "--yes"), 2, "decision_needed", "OUTBOXD_NAME", "retention", "--all-missing")
	f.RecoverJSON(0, map[string]int{"fromTable": 5, "beforeSince": expired}, "--since", "1d")
	f.StartActive("OUTBOXD_START=resume").Stop(t)
}

// The new cluster is filled as by a dump and restore, and its writers resume before outboxd does.
//
//test:tier nightly
func TestMovingToAnotherPostgres(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}).ExactlyOnce().WithTopics()
	f.Commit(10)
	f.Exec("UPDATE outbox SET created_at = '2020-01-01'")
	leftOut := f.CommittedEvents()
	p := f.StartActive("OUTBOXD_START=" + harness.DatedNow)
	f.Commit(100)
	f.Verify(0, "--wait", "--allow-repeats")
	p.Stop(t)

	dump, sequences := f.QueryString("SELECT json_agg(o)::text FROM outbox o"), f.QueryString("SELECT json_agg(a)::text FROM aggregates a")
	harness.Exclusive(t, "postgres-timestamps")
	f.DB = harness.NewDatabase(t, "postgres-timestamps")
	f.DB.CreateOutbox(t, f.Shape)
	f.Exec("INSERT INTO outbox SELECT * FROM json_populate_recordset(NULL::outbox, $1)", dump)
	f.Exec("CREATE TABLE aggregates (id INT PRIMARY KEY, seq BIGINT NOT NULL)")
	f.Exec("INSERT INTO aggregates SELECT * FROM json_populate_recordset(NULL::aggregates, $1)", sequences)
	f.Exec("SELECT setval('outbox_id_seq', 1000)")
	f.Commit(50)
	f.Env["OUTBOXD_SOURCE_URL"] = f.DB.URL("cdc")
	e2e.RequireExit(t, f.Start(), 3, "foreign", "--new-server")
	f.RequireRecoverRefuses(3, "foreign", "OUTBOXD_SOURCE_URL", "--new-server")

	f.Run(0, "recover", "--new-server", "--yes")
	p = f.Start()
	f.Commit(50)
	f.Tail.WaitEvents(t, 200)
	p.Stop(t)
	f.RequireDelivered("moved", e2e.Without(f.CommittedEvents(), leftOut), 0)
	f.Run(0, "purge", "--older-than", "0s", "--yes")
	if left := len(f.CommittedEvents()); left != len(leftOut) {
		t.Errorf("purge left %d rows, want the %d that were never published", left, len(leftOut))
	}

	// The purge explains the records without a row.
	f.Commit(5)
	f.LosePosition()
	f.RecoverJSON(0, map[string]int{"fromTable": 5, "leftOut": 10})
}

// The rows of a second table are deleted by the application, so nothing shows what its part of the gap held.
func TestRecoverAsksAboutEmptyTable(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.Exec("CREATE TABLE more (LIKE outbox INCLUDING ALL); ALTER TABLE more OWNER TO cdc")
	f.Env["OUTBOXD_TABLES"] = "outbox,more"
	f.DeliverAndStop(10)
	f.LosePosition()
	f.RequireRecoverRefuses(2, "decision_needed", "is empty")
}

// The slot still has the log, but the parked entries were lost with the checkpoint.
func TestRecoverAsksAboutForgottenParkedEvents(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithLimitedTopics()
	f.WithDeadLetter()
	p := f.StartActive()
	f.CommitEvent("a", 30000)
	harness.Eventually(t, "the event is parked", func() bool { return len(f.ParkedList()) == 1 })
	p.Stop(t)
	f.Run(0, "checkpoint", "delete", "--parked", "--yes")
	f.CommitEvent("a", 1)
	f.RequireRecoverRefuses(2, "decision_needed", "parked")
	f.SetSizeLimit("1000000")
	f.RecoverJSON(0, map[string]int{"fromTable": 1, "fromLog": 1}, "--all-missing")
	f.RequireDelivered("without a checkpoint", f.CommittedEvents(), 0)
}

// With GTIDs, another MySQL server's error has the code diverged.
func TestRecoverRefusesUnrelatedMySQL(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	f.Env["OUTBOXD_NAME"] = harness.Unique("moved-")
	f.DeliverAndStop(5)
	harness.Exclusive(t, "mysql")
	other := harness.NewDatabase(t, "mysql")
	other.CreateOutbox(t, f.Shape)
	f.Env["OUTBOXD_SOURCE_URL"] = other.URL("cdc")
	e2e.RequireExit(t, f.RunProcess(3, "recover", "--since", "1d", "--yes"), 3, "diverged", "--new-server")
}

// forgetLedger changes the checkpoint file as a save by the first release would.
func forgetLedger(f *e2e.Fixture) {
	f.T.Helper()
	path, fields := filepath.Join(f.Dir, e2e.CheckpointFile), map[string]json.RawMessage{}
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
		f.T.Fatal(err)
	}
}

// The first release does not record which rows its first start left out.
func TestRecoverWithoutLedger(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.Commit(10)
	leftOut := f.CommittedEvents()
	p := f.StartActive("OUTBOXD_START=" + harness.DatedNow)
	f.Commit(20)
	f.Tail.WaitEvents(t, 20)
	p.Stop(t)
	forgetLedger(f)
	f.Commit(30)
	f.LosePosition()
	f.RequireRecoverRefuses(2, "decision_needed", "10 rows", "left out on purpose")
	f.RecoverJSON(0, map[string]int{"fromTable": 30, "maybeLeftOut": 10}, "--accept-gap", "they predate the connector")
	f.RequireDelivered("accepted", e2e.Without(f.CommittedEvents(), leftOut), 0)

	f.LosePosition()
	f.RecoverJSON(0, map[string]int{"fromTable": 0, "leftOut": 10})
	f.RecoverJSON(0, map[string]int{"fromTable": 10}, "--all-missing", "--allow-reorder")
	f.Tail.WaitEvents(t, 60)
}

// checkpoint set leaves a gap that later events overtake.
func TestRecoverNeedsPermissionToReorder(t *testing.T) {
	e2e.EachParallel(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.DeliverAndStop(10)
		f.CommitEvent("a", 1)
		f.CommitEvent("b", 1)
		f.CallOnSlots("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())")
		f.Run(0, "checkpoint", "set", "--to", "slot", "--yes")
		p := f.StartActive()
		f.CommitEvent("a", 1)
		f.Tail.WaitEvents(t, 11)
		p.Stop(t)

		e2e.RequireExit(t, f.RunProcess(2, "teardown", "--yes"), 2, "decision_needed", "may not have read every row")
		f.RequireRecoverRefuses(2, "decision_needed", "--allow-reorder", "1 missing")
		f.RecoverJSON(0, map[string]int{"fromTable": 2}, "--allow-reorder")
		f.Tail.WaitEvents(t, 13)
		if r := f.RecoverJSON(0, nil); r.Needed {
			t.Errorf("the gap is still recorded: %+v", r)
		}
	})
}

// Debezium's table has random ids and no time, so the order of an aggregate's rows is unknown.
func TestRecoverRefusesAmbiguousOrder(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql")
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql", Store: e2e.InFile, Shape: harness.Binary}).WithTopics()
	f.DeliverAndStop(100)
	f.Commit(300)
	f.LosePosition()
	f.RequireRecoverRefuses(2, "snapshot_order_needed", "OUTBOXD_SNAPSHOT_ORDER_BY")
	f.Env["OUTBOXD_SNAPSHOT_ORDER_BY"] = "CAST(JSON_EXTRACT(CONVERT(payload USING utf8mb4), '$.seq') AS SIGNED)"
	f.RecoverJSON(0, map[string]int{"delivered": 100, "fromTable": 300})
	f.RequireDelivered("ordered by the payload", f.CommittedEvents(), 0)
}

func TestRecoverRespectsParkedAndRejectedEvents(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql")
	f := e2e.NewFixture(t, e2e.On("mysql")).ExactlyOnce()
	f.WithLimitedTopics().WithDeadLetter()
	entry := func(key string) string { return f.Topics[0] + "/" + key }
	p := f.StartActive()
	f.CommitEvent("dropped", 30000)
	f.CommitEvent("parked", 30000)
	harness.Eventually(t, "two entries are parked", func() bool { return len(f.ParkedList()) == 2 })
	f.Run(0, "parked", "drop", entry("dropped"), "--reason", "test", "--yes")
	p.Stop(t)

	f.CommitEvent("parked", 1)
	f.Commit(30)
	f.CommitEvent("skipped", 30000)
	f.Commit(30)
	f.LosePosition()
	f.Env["OUTBOXD_ON_REJECT"] = "stop"
	e2e.RequireExit(t, f.RunProcess(4, "recover", "--yes"), 4, "event_refused")
	f.Run(0, "skip", "--id", f.QueryString("SELECT id FROM outbox WHERE aggregate_id = 'skipped'"), "--yes")
	f.RecoverJSON(0, map[string]int{"parked": 2, "skipped": 2, "fromTable": 30})

	f.SetSizeLimit("1000000")
	p = f.StartActive()
	if parked := f.ParkedList(); len(parked) != 1 || parked[entry("parked")] != 2 {
		t.Errorf("parked entries = %v, want two events of one aggregate", parked)
	}
	f.Run(0, "parked", "release", entry("parked"), "--yes")
	p.Stop(t)
	var want []checker.Event
	for _, e := range f.CommittedEvents() {
		if key := string(e.Key); key != "dropped" && key != "skipped" {
			want = append(want, e)
		}
	}
	f.RequireDelivered("released after the recovery", want, 0)
}

// An open transaction delays the new slot, and a row of the gap is deleted meanwhile.
func TestRecoverFailsIfRowsVanish(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	f.DeliverAndStop(5)
	f.CommitEvent("kept", 1)
	f.CommitEvent("deleted", 1)
	f.LosePosition()
	blocker := f.InsertUncommitted()
	p := harness.Start(t, f.CommandWithArgs("recover", "--yes"))
	p.WaitLog(t, `"action":"recover"`, 0)
	f.Exec("DELETE FROM outbox WHERE aggregate_id = 'deleted'")
	if err := blocker.Rollback(); err != nil {
		t.Fatal(err)
	}
	e2e.RequireExit(t, p, 1, "verify_differs", "1 of the missing rows")
	f.Finish(f.StartActive(), "a row vanished", 0)
}

// The broker rejects an event after later ones have reached other partitions. The first recovery then resends the earlier
// events and stops, so their keys end in an old event until the second one continues that resend.
func TestRecoverFinishesResend(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithLimitedTopics()
	f.DeliverAndStop(5)
	f.Commit(200)
	f.CommitOversized()
	f.Commit(200)
	f.LosePosition()
	e2e.RequireExit(t, f.RunProcess(4, "recover", "--yes"), 4, "event_refused")
	harness.SetTopicConfig(t, f.Topics[0], "max.message.bytes", "1000000")
	f.Run(0, "recover", "--yes")
	f.RequireDelivered("recovered in two attempts", f.CommittedEvents(), 400)
}

// One instance parks three events and dies before it saves. Its successor dies after it has parked the first of them again.
func TestAutoRecoveryFinishesResendOfLetters(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql")
	f := e2e.NewRecoveringFixture(t, e2e.On("mysql")).WithLimitedTopics()
	letters, file := f.WithDeadLetter(), filepath.Join(f.Dir, e2e.CheckpointFile)
	parkAndStop := func(total int, sizes ...int) {
		p := f.StartActive()
		for _, size := range sizes {
			f.CommitEvent("parked", size)
		}
		harness.Eventually(t, "the events are parked", func() bool { return f.ParkedList()[f.Topics[0]+"/parked"] == total })
		p.Stop(t)
	}
	parkAndStop(1, 30000)
	saved, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	parkAndStop(4, 1, 1, 1)
	if err := os.WriteFile(file, saved, 0o600); err != nil {
		t.Fatal(err)
	}
	harness.ProduceCopy(t, harness.Records(t, letters)[1])
	f.CommitEvent("parked", 1)
	f.LosePosition()

	f.SetSizeLimit("1000000")
	recoverAndStop(f)
	p := f.StartActive()
	f.Run(0, "parked", "release", "--all", "--yes")
	f.Finish(p, "released", 3)
}
