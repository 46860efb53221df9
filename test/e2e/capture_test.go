package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Ready means captured: every row that commits after an instance reports ready reaches Kafka, even if it is deleted in
// its transaction. Each test covers one way in which a table begins or changes hands.

// captureVariants have Debezium's table and the servers' default settings.
var captureVariants = []variant{
	{"postgres", inTopic, harness.Debezium}, {"mysql-nogtid", inTopic, harness.Debezium}, {"mariadb-defaults", inFile, harness.Debezium},
}

const withAddedTable = "outbox,more"

// Two instances start together, and the writer believes whichever is ready first.
//
//test:tier core=postgres,mysql-nogtid
func TestReadyMeansCapturedAtFirstStart(t *testing.T) {
	eachParallel(t, captureVariants, func(t *testing.T, v variant) { testFirstStartCaptures(newFixture(t, v).withTopics()) })
}

func TestReadyMeansCapturedWithSnapshot(t *testing.T) {
	eachParallel(t, captureVariants, func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).smallWindow().withTopics()
		f.commitBacklog(3000)
		f.env["OUTBOXD_START"] = "snapshot"
		testFirstStartCaptures(f)
	})
}

func testFirstStartCaptures(f *fixture) {
	endDelay := f.delayNewSlots()
	first, second := f.start(), f.start()
	w := f.startTrustingWriter("outbox", anyReady("/readyz", first, second))
	f.waitSlotDelayed()
	harness.Eventually(f.t, "an instance stands by", func() bool {
		return first.Status()["state"] == "standby" || second.Status()["state"] == "standby"
	})
	w.waitCommits()
	endDelay()
	w.crashAndFinish(first, second)
}

//test:tier databases
func TestReadyMeansCapturedForAddedTable(t *testing.T) {
	eachParallel(t, captureVariants, func(t *testing.T, v variant) { testAddedTableIsCaptured(newFixture(t, v)) })
}

func TestReadyMeansCapturedForAddedTableExactlyOnce(t *testing.T) {
	eachParallel(t, captureVariants[:2], func(t *testing.T, v variant) { testAddedTableIsCaptured(newFixture(t, v).exactlyOnce()) })
}

func testAddedTableIsCaptured(f *fixture) {
	f.withTopics().deliverAndStop(5)
	f.addTable()
	f.env["OUTBOXD_TABLES"] = withAddedTable
	f.env["OUTBOXD_CHECKPOINT_INTERVAL"] = "1m" // readiness must not wait for a routine save
	endDelay := f.delayNewSlots()
	p := f.start()
	w := f.startTrustingWriter("more", anyReady("/readyz", p))
	if f.isPostgres() {
		f.waitSlotDelayed()
		p.WaitCode(f.t, "/readyz?for=rollout", http.StatusOK)
		f.commit(5) // the other table continues
		f.waitDelivered()
		w.waitCommits()
		if _, body := p.Get("/readyz"); !strings.Contains(body, "public.more") {
			f.t.Errorf("/readyz does not name the table: %s", body)
		}
	}
	endDelay()
	w.crashAndFinish(p)
}

func TestReadyMeansCapturedForTableAddedWhilePaused(t *testing.T) {
	eachParallel(t, captureVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.enableCommands()
		p := f.startActive()
		f.run(0, "pause", "--yes")
		p.Stop(t)
		f.addTable()
		f.env["OUTBOXD_TABLES"] = withAddedTable
		p = f.start()
		w := f.startTrustingWriter("more", anyReady("/readyz", p))
		f.waitState(p, "paused")
		w.waitCommits()
		f.run(0, "resume", "--yes")
		w.crashAndFinish(p)
	})
}

// A standby with a new table must be ready, or the rolling update would never stop the old instance. The runbook's
// signals wait for the table.
func TestReadyMeansCapturedInRollingUpdate(t *testing.T) {
	eachParallel(t, captureVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		old := f.startActive()
		f.addTable()
		f.env["OUTBOXD_TABLES"] = withAddedTable
		updated := f.start()
		updated.WaitReady(t)
		if _, body := updated.Get("/readyz"); !strings.Contains(body, ".more") {
			t.Errorf("the standby does not name the table: %s", body)
		}
		if out := f.run(1, "verify", "--table", "more", "--wait=0s"); !strings.Contains(out, ".more") {
			t.Errorf("verify does not name the table: %s", out)
		}
		verify := harness.Start(t, f.commandWithArgs("verify", "--table", "more", "--wait=5m"))
		w := f.startTrustingWriter("more", func() bool { return !verify.Running() || anyReady("/readyz?role=active", updated)() })
		endDelay := f.delayNewSlots()
		old.Stop(t)
		f.waitSlotDelayed()
		w.waitCommits()
		endDelay()
		if code := verify.Wait(t); code != 0 {
			t.Errorf("verify exited with %d", code)
		}
		w.finish(updated)
	})
}

// After a rollback of the update, no event is needed to show that the table is no longer captured.
func TestRemovedTableLeavesTheCheckpointAtOnce(t *testing.T) {
	eachParallel(t, captureVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.addTable()
		f.env["OUTBOXD_TABLES"] = withAddedTable
		f.startActive().Stop(t)
		p := f.start("OUTBOXD_TABLES=outbox")
		harness.Eventually(t, "the first stream is followed by one without the table", func() bool {
			counts, _ := p.Status()["counts"].(map[string]any)
			sessions, _ := counts["sessions"].(float64)
			return sessions > 1
		})
		f.run(1, "verify", "--table", "more", "--wait=0s")
	})
}

// The update has missed a standby, which takes over when the updated instance crashes.
func TestReadyMeansCapturedDespiteOutdatedStandby(t *testing.T) {
	eachParallel(t, captureVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		direct := "OUTBOXD_SOURCE_URL=" + f.env["OUTBOXD_SOURCE_URL"]
		first := f.startActive()
		proxy := f.withProxy()
		outdated := f.start()
		outdated.WaitReady(t)
		proxy.Refuse() // so that the updated instance gets the lease
		proxy.Cut()
		first.Stop(t)

		f.addTable()
		f.env["OUTBOXD_TABLES"] = withAddedTable
		updated := f.start(direct)
		w := f.startTrustingWriter("more", anyReady("/readyz?role=active", updated))
		w.waitPromise()
		proxy.Heal()
		f.waitState(outdated, "standby")
		updated.Kill()
		outdated.WaitLog(t, "OUTBOXD_TABLES", 0)
		w.waitCommits()
		outdated.Stop(t)
		w.finish(f.start())
	})
}

func TestReadyMeansCapturedAtTakeover(t *testing.T) {
	eachParallel(t, captureVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		active := f.startActive()
		standby := f.start()
		w := f.startTrustingWriter("outbox", anyReady("/readyz", standby))
		w.waitPromise()
		active.Kill()
		w.finish(standby)
	})
}

func TestReadyMeansCapturedInAutomaticRecovery(t *testing.T) {
	eachExclusive(t, captureVariants, func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newRecoveringFixture(t, v).withTopics()
		f.deliverAndStop(10)
		f.commit(10)
		f.losePosition()
		endDelay := f.delayNewSlots()
		p := f.start()
		p.WaitLog(t, `"action":"recover"`, 0)
		w := f.startTrustingWriter("outbox", anyReady("/readyz", p))
		f.waitSlotDelayed()
		w.waitCommits()
		endDelay()
		w.crashAndFinish(p)
	})
}

// While the command holds the lease, an instance is a standby.
func TestReadyMeansCapturedBesideRecover(t *testing.T) {
	eachExclusive(t, captureVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.deliverAndStop(10)
		f.commit(10)
		f.exec("DELETE FROM outbox")
		f.losePosition()
		endDelay := f.delayNewSlots()
		command := harness.Start(t, f.commandWithArgs("recover", "--yes", "--accept-gap", "log lost"))
		command.WaitLog(t, `"action":"recover"`, 0)
		p := f.start()
		w := f.startTrustingWriter("outbox", anyReady("/readyz", p))
		if f.isPostgres() {
			f.waitState(p, "standby")
		}
		w.waitCommits()
		endDelay()
		if code := command.Wait(t); code != 0 {
			t.Fatalf("recover exited with %d", code)
		}
		w.crashAndFinish(p)
	})
}

// Here the promise begins at Debezium's offset, before outboxd runs. adoption/debezium has cutovers from Debezium itself.
func TestReadyMeansCapturedAfterCutover(t *testing.T) {
	eachParallel(t, captureVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		file, offset := f.imitateStoppedDebezium()
		w := f.startTrustingWriter("outbox", alreadyReady)
		w.waitCommits()
		f.run(0, "import-debezium", file, "--apply", "--yes", "--offset", offset)
		w.crashAndFinish(f.startActive())
	})
}

// imitateStoppedDebezium returns the configuration file and the offset of a connector that has read the whole log.
func (f *fixture) imitateStoppedDebezium() (file, offset string) {
	f.t.Helper()
	name := harness.Unique("dbz")
	f.env["OUTBOXD_NAME"] = name
	options := "name=" + name + `
topic.prefix=shop
database.hostname=db
key.converter=StringConverter
value.converter=StringConverter
transforms=o
transforms.o.type=io.debezium.transforms.outbox.EventRouter
`
	switch db := f.db.(type) {
	case *harness.Postgres:
		f.exec("CREATE PUBLICATION " + name + " FOR TABLE outbox")
		lsn := db.Int(f.t, "SELECT (lsn - '0/0')::bigint FROM pg_create_logical_replication_slot($1, 'pgoutput')", name)
		offset = fmt.Sprintf(`{"lsn":%d}`, lsn)
		options += "connector.class=io.debezium.connector.postgresql.PostgresConnector\nplugin.name=pgoutput\n" +
			"table.include.list=public.outbox\nslot.name=" + name + "\npublication.name=" + name
	case *harness.MySQL:
		var binlog, end, ignored string
		query, columns := "SHOW BINARY LOG STATUS", []any{&binlog, &end, &ignored, &ignored, &ignored}
		class := "mysql.MySqlConnector"
		if strings.HasPrefix(f.service, "mariadb") {
			query, columns = "SHOW BINLOG STATUS", columns[:4]
			class = "mariadb.MariaDbConnector"
		}
		if err := db.SQL().QueryRow(query).Scan(columns...); err != nil {
			f.t.Fatal(err)
		}
		offset = fmt.Sprintf(`{"file":%q,"pos":%s}`, binlog, end)
		options += "connector.class=io.debezium.connector." + class + "\ntable.include.list=" + db.Name + ".outbox"
	}
	file = filepath.Join(f.t.TempDir(), "connector.properties")
	if err := os.WriteFile(file, []byte(options), 0o600); err != nil {
		f.t.Fatal(err)
	}
	return file, offset
}
