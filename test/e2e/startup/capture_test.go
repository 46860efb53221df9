package startup

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Ready means captured: every row that commits after an instance reports ready reaches Kafka, even if it is deleted in
// its transaction. Each test covers one way in which a table begins or changes hands.

// These variants have Debezium's table and the servers' default settings. The engine decides when an instance is ready,
// so most scenarios need only one or two of them. Only Postgres can delay a start position; see delayNewSlots.
var (
	capturePostgres = e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Debezium}
	captureMySQL    = e2e.Variant{Service: "mysql-nogtid", Store: e2e.InTopic, Shape: harness.Debezium}
	captureMariaDB  = e2e.Variant{Service: "mariadb-defaults", Store: e2e.InFile, Shape: harness.Debezium}
	captureVariants = []e2e.Variant{capturePostgres, captureMySQL, captureMariaDB}
)

// Two instances start together, and the writer believes whichever is ready first.
//
//test:tier core=postgres,mysql-nogtid
func TestReadyMeansCapturedAtFirstStart(t *testing.T) {
	e2e.EachParallel(t, captureVariants, func(t *testing.T, v e2e.Variant) { testFirstStartCaptures(e2e.NewFixture(t, v).WithOwnPrefix()) })
}

//test:tier nightly=mariadb-defaults
func TestReadyMeansCapturedWithSnapshot(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{capturePostgres, captureMariaDB}, func(t *testing.T, v e2e.Variant) {
		v.Shape = harness.Plain
		f := e2e.NewFixture(t, v).SmallWindow().WithTopics()
		f.CommitBacklog(3000)
		f.Env["OUTBOXD_START"] = "snapshot"
		testFirstStartCaptures(f)
	})
}

func testFirstStartCaptures(f *e2e.Fixture) {
	endDelay := delayNewSlots(f)
	first, second := f.Start(), f.Start()
	w := startTrustingWriter(f, "outbox", anyReady("/readyz", first, second))
	waitSlotDelayed(f)
	harness.Eventually(f.T, "an instance stands by", func() bool {
		return first.Status()["state"] == "standby" || second.Status()["state"] == "standby"
	})
	w.waitCommits()
	endDelay()
	w.crashAndFinish(first, second)
}

//test:tier databases nightly=mysql-nogtid,mariadb-defaults
func TestReadyMeansCapturedForAddedTable(t *testing.T) {
	e2e.EachParallel(t, captureVariants, func(t *testing.T, v e2e.Variant) { testAddedTableIsCaptured(e2e.NewFixture(t, v)) })
}

func TestReadyMeansCapturedForAddedTableExactlyOnce(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{capturePostgres}, func(t *testing.T, v e2e.Variant) { testAddedTableIsCaptured(e2e.NewFixture(t, v).ExactlyOnce()) })
}

func testAddedTableIsCaptured(f *e2e.Fixture) {
	f.WithTopics().DeliverAndStop(5)
	f.AddTable()
	f.Env["OUTBOXD_TABLES"] = e2e.WithAddedTable
	f.Env["OUTBOXD_CHECKPOINT_INTERVAL"] = "1m" // readiness must not wait for a routine save
	endDelay := delayNewSlots(f)
	p := f.Start()
	w := startTrustingWriter(f, "more", anyReady("/readyz", p))
	if f.IsPostgres() {
		waitSlotDelayed(f)
		p.WaitCode(f.T, "/readyz?for=rollout", http.StatusOK)
		f.Commit(5) // the other table continues
		f.WaitDelivered()
		w.waitCommits()
		if _, body := p.Get("/readyz"); !strings.Contains(body, "public.more") {
			f.T.Errorf("/readyz does not name the table: %s", body)
		}
	}
	endDelay()
	w.crashAndFinish(p)
}

func TestReadyMeansCapturedForTableAddedWhilePaused(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{captureMySQL}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.EnableCommands()
		p := f.StartActive()
		f.Run(0, "pause", "--yes")
		p.Stop(t)
		f.AddTable()
		f.Env["OUTBOXD_TABLES"] = e2e.WithAddedTable
		p = f.Start()
		w := startTrustingWriter(f, "more", anyReady("/readyz", p))
		f.WaitState(p, "paused")
		w.waitCommits()
		f.Run(0, "resume", "--yes")
		w.crashAndFinish(p)
	})
}

// A standby with a new table must be ready, or the rolling update would never stop the old instance. The runbook's
// signals wait for the table.
func TestReadyMeansCapturedInRollingUpdate(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{capturePostgres}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		old := f.StartActive()
		f.AddTable()
		f.Env["OUTBOXD_TABLES"] = e2e.WithAddedTable
		updated := f.Start()
		updated.WaitReady(t)
		if _, body := updated.Get("/readyz"); !strings.Contains(body, ".more") {
			t.Errorf("the standby does not name the table: %s", body)
		}
		if out := f.Run(1, "verify", "--table", "more", "--wait=0s"); !strings.Contains(out, ".more") {
			t.Errorf("verify does not name the table: %s", out)
		}
		verify := harness.Start(t, f.CommandWithArgs("verify", "--table", "more", "--wait=5m"))
		w := startTrustingWriter(f, "more", func() bool { return !verify.Running() || anyReady("/readyz?role=active", updated)() })
		endDelay := delayNewSlots(f)
		old.Stop(t)
		waitSlotDelayed(f)
		w.waitCommits()
		endDelay()
		if code := verify.Wait(t); code != 0 {
			t.Errorf("verify exited with %d", code)
		}
		w.finish(updated)
	})
}

// After a rollback of the update, no event is needed to show that the table is no longer captured.
//
//test:tier nightly=postgres
func TestRemovedTableLeavesTheCheckpointAtOnce(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{capturePostgres, captureMySQL}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.AddTable()
		f.Env["OUTBOXD_TABLES"] = e2e.WithAddedTable
		f.StartActive("OUTBOXD_START=" + harness.DatedNow).Stop(t) // with its raised counter, the table looks used
		p := f.Start("OUTBOXD_TABLES=outbox")
		harness.Eventually(t, "the first stream is followed by one without the table", func() bool {
			counts, _ := p.Status()["counts"].(map[string]any)
			sessions, _ := counts["sessions"].(float64)
			return sessions > 1
		})
		f.Run(1, "verify", "--table", "more", "--wait=0s")
	})
}

// The update has missed a standby, which takes over when the updated instance crashes.
func TestReadyMeansCapturedDespiteOutdatedStandby(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{captureMySQL}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		direct := "OUTBOXD_SOURCE_URL=" + f.Env["OUTBOXD_SOURCE_URL"]
		first := f.StartActive()
		proxy := f.WithProxy()
		outdated := f.Start()
		outdated.WaitReady(t)
		proxy.Refuse() // so that the updated instance gets the lease
		proxy.Cut()
		first.Stop(t)

		f.AddTable()
		f.Env["OUTBOXD_TABLES"] = e2e.WithAddedTable
		updated := f.Start(direct)
		w := startTrustingWriter(f, "more", anyReady("/readyz?role=active", updated))
		w.waitPromise()
		proxy.Heal()
		f.WaitState(outdated, "standby")
		updated.Kill()
		outdated.WaitLog(t, "OUTBOXD_TABLES", 0)
		w.waitCommits()
		outdated.Stop(t)
		w.finish(f.Start())
	})
}

func TestReadyMeansCapturedAtTakeover(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{captureMariaDB}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		active := f.StartActive()
		standby := f.Start()
		w := startTrustingWriter(f, "outbox", anyReady("/readyz", standby))
		w.waitPromise()
		active.Kill()
		w.finish(standby)
	})
}

//test:tier nightly=postgres
func TestReadyMeansCapturedInAutomaticRecovery(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{capturePostgres, captureMySQL}, func(t *testing.T, v e2e.Variant) {
		v.Shape = harness.Plain
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		f.DeliverAndStop(10)
		f.Commit(10)
		f.LosePosition()
		endDelay := delayNewSlots(f)
		p := f.Start()
		p.WaitLog(t, `"action":"recover"`, 0)
		w := startTrustingWriter(f, "outbox", anyReady("/readyz", p))
		waitSlotDelayed(f)
		w.waitCommits()
		endDelay()
		w.crashAndFinish(p)
	})
}

// While the command holds the lease, an instance is a standby.
func TestReadyMeansCapturedBesideRecover(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{capturePostgres}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.DeliverAndStop(10)
		f.Commit(10)
		f.Exec("DELETE FROM outbox")
		f.LosePosition()
		endDelay := delayNewSlots(f)
		command := harness.Start(t, f.CommandWithArgs("recover", "--yes", "--accept-gap", "log lost"))
		command.WaitLog(t, `"action":"recover"`, 0)
		p := f.Start()
		w := startTrustingWriter(f, "outbox", anyReady("/readyz", p))
		f.WaitState(p, "standby")
		w.waitCommits()
		endDelay()
		if code := command.Wait(t); code != 0 {
			t.Fatalf("recover exited with %d", code)
		}
		w.crashAndFinish(p)
	})
}

// Here the promise begins at Debezium's offset, before outboxd runs. adoption/debezium has cutovers from Debezium itself.
//
//test:tier nightly=postgres,mysql-nogtid
func TestReadyMeansCapturedAfterCutover(t *testing.T) {
	e2e.EachParallel(t, captureVariants, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		file, offset := imitateStoppedDebezium(f)
		w := startTrustingWriter(f, "outbox", alreadyReady)
		w.waitCommits()
		f.Run(0, "import-debezium", file, "--apply", "--yes", "--offset", offset)
		w.crashAndFinish(f.StartActive())
	})
}

// imitateStoppedDebezium returns the configuration file and the offset of a connector that has read the whole log.
func imitateStoppedDebezium(f *e2e.Fixture) (file, offset string) {
	f.T.Helper()
	name := harness.Unique("dbz")
	f.Env["OUTBOXD_NAME"] = name
	options := "name=" + name + `
topic.prefix=shop
database.hostname=db
key.converter=StringConverter
value.converter=StringConverter
transforms=o
transforms.o.type=io.debezium.transforms.outbox.EventRouter
`
	switch db := f.DB.(type) {
	case *harness.Postgres:
		f.Exec("CREATE PUBLICATION " + name + " FOR TABLE outbox")
		lsn := db.Int(f.T, "SELECT (lsn - '0/0')::bigint FROM pg_create_logical_replication_slot($1, 'pgoutput')", name)
		offset = fmt.Sprintf(`{"lsn":%d}`, lsn)
		options += "connector.class=io.debezium.connector.postgresql.PostgresConnector\nplugin.name=pgoutput\n" +
			"table.include.list=public.outbox\nslot.name=" + name + "\npublication.name=" + name
	case *harness.MySQL:
		var binlog, end, ignored string
		query, columns := "SHOW BINARY LOG STATUS", []any{&binlog, &end, &ignored, &ignored, &ignored}
		class := "mysql.MySqlConnector"
		if strings.HasPrefix(f.Service, "mariadb") {
			query, columns = "SHOW BINLOG STATUS", columns[:4]
			class = "mariadb.MariaDbConnector"
		}
		if err := db.SQL().QueryRow(query).Scan(columns...); err != nil {
			f.T.Fatal(err)
		}
		offset = fmt.Sprintf(`{"file":%q,"pos":%s}`, binlog, end)
		options += "connector.class=io.debezium.connector." + class + "\ntable.include.list=" + db.Name + ".outbox"
	}
	file = filepath.Join(f.T.TempDir(), "connector.properties")
	if err := os.WriteFile(file, []byte(options), 0o600); err != nil {
		f.T.Fatal(err)
	}
	return file, offset
}
