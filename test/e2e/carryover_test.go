package e2e

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// withDefaultStore selects the default checkpoint topics, and OUTBOXD_START=now as left over from a first start.
func (f *fixture) withDefaultStore() *fixture {
	f.env["OUTBOXD_CHECKPOINT"], f.env["OUTBOXD_START"] = "", "now"
	if name := f.env["OUTBOXD_NAME"]; name != "" {
		harness.DeleteTopicsLater(f.t, "outboxd.checkpoints."+name)
	}
	return f
}

// createLikeOutbox creates another table that a connector can publish.
func (f *fixture) createLikeOutbox(name string) {
	f.t.Helper()
	f.exec("CREATE TABLE " + name + " (LIKE outbox)")
	if f.isPostgres() {
		f.exec("ALTER TABLE " + name + " OWNER TO cdc")
	}
}

// requireCarryover requires run, check and setup to refuse, and returns the part of the fix that pattern captures.
func (f *fixture) requireCarryover(pattern string) string {
	f.t.Helper()
	p := f.start()
	requireExit(f.t, p, 2, "start_choice_needed", "Nothing is lost")
	f.requireFix(f.run(2, "check"), "checkpoint.place")
	return regexp.MustCompile(pattern).FindStringSubmatch(printedFix(f.t, p, pattern))[1]
}

// carryOver commits events during the restart, requires a refusal, follows its advice and requires that nothing is missing.
func (f *fixture) carryOver() {
	f.t.Helper()
	f.commit(3)
	command := f.requireCarryover("`outboxd (checkpoint copy [^`]+)`")
	f.run(0, append(strings.Fields(command), "--yes")...)
	p := f.startActive()
	f.commit(3)
	f.finish(p, "a moved checkpoint", 0)
}

func TestChangedDeliveryDoesNotLookNew(t *testing.T) {
	eachParallel(t, variantsOn(0, "postgres", "mysql-nogtid"), func(t *testing.T, v variant) {
		f := newFixture(t, v).withName().withDefaultStore().withTopics()
		f.deliverAndStop(3)
		f.env["OUTBOXD_DELIVERY"] = "exactly-once"
		f.run(2, "setup", "--start", "now", "--yes")
		f.carryOver()
		f.env["OUTBOXD_DELIVERY"] = "" // back to a store whose checkpoint is out of date
		f.carryOver()
		f.run(0, "checkpoint", "delete", "--yes")
	})
}

func TestChangedStoreDoesNotLookNew(t *testing.T) {
	t.Parallel()
	topic := func() string { return "kafka:" + harness.Unique("checkpoints-") }
	for name, stores := range map[string][2]string{
		"file to topic":  {"file:" + checkpointFile, topic()},
		"topic to file":  {topic(), "file:" + checkpointFile},
		"topic to topic": {topic(), topic()},
		"file to file":   {"file:" + checkpointFile, "file:another"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, on("mariadb-defaults")).withName().withTopics()
			for _, store := range stores {
				if topic, ok := strings.CutPrefix(store, "kafka:"); ok {
					harness.DeleteTopicsLater(t, topic)
				}
			}
			f.env["OUTBOXD_CHECKPOINT"], f.env["OUTBOXD_START"] = stores[0], "now"
			f.deliverAndStop(3)
			f.env["OUTBOXD_CHECKPOINT"] = stores[1]
			f.carryOver()
		})
	}
}

func TestReturnToFormerStoreNeedsNewerCheckpoint(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mysql-nogtid")).withName().withTopics()
	f.deliverAndStop(3)
	for _, store := range []string{"", "file:" + checkpointFile, ""} {
		f.env["OUTBOXD_CHECKPOINT"] = store
		f.carryOver()
	}
	f.run(0, "checkpoint", "delete", "--yes")
}

// Only the checkpoint knows which rows are parked or left out.
func TestRecoverAndTeardownNoticeFormerStore(t *testing.T) {
	eachExclusive(t, []variant{on("postgres"), on("mariadb-defaults")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withName().withTopics()
		f.deliverAndStop(3)
		f.env["OUTBOXD_CHECKPOINT"] = "file:another"
		if v.isPostgres() {
			requireExit(t, f.runProcess(2, "teardown", "--yes"), 2, "decision_needed", checkpointFile)
		}
		f.commit(3)
		f.losePosition()
		f.requireRecoverRefuses(2, "start_choice_needed", "outboxd checkpoint copy --from file:"+checkpointFile)
		f.run(0, "checkpoint", "copy", "--from", "file:"+checkpointFile)
		f.recoverJSON(0, map[string]int{"fromTable": 3})
	})
}

// Unrelated MariaDB servers with the default server_id use the same GTIDs. A reset server stands in for the second one.
func TestConnectorOfAnotherMariaDBDoesNotPreventFirstStart(t *testing.T) {
	eachExclusive(t, []variant{{"mariadb-defaults", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withName().withTopics()
		harness.SetTopicConfig(t, f.topics[0], "message.timestamp.type", "LogAppendTime") // accepts a commit time in the future
		p := f.startActive()
		later := time.Now().Add(2 * time.Hour).Unix() // so that the second server's binlog is the older one
		f.exec(fmt.Sprintf("SET STATEMENT timestamp = %d FOR %s", later, f.purgeInsert("outbox", "a", 1, purgeOld, 0)))
		f.tail.WaitEvents(t, 1)
		p.Stop(t)

		ahead := f.queryString("SELECT CAST(SUBSTRING_INDEX(@@gtid_binlog_pos, '-', -1) AS INT) + 100")
		f.db.KillLogReaders(t)
		f.exec("RESET MASTER")
		f.exec("BEGIN NOT ATOMIC SET gtid_seq_no = " + ahead + "; DELETE FROM outbox; END")
		f.withName().run(0, "check")
		f.losePosition() // the second server has purged the GTID that the first has reached
		f.startActive().Stop(t)
	})
}

func TestChangedSinkDoesNotLookNew(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mysql-nogtid")).withName().withDefaultStore().withTopics()
	f.deliverAndStop(3)
	f.env["OUTBOXD_SINK"] = "stdout"
	f.requireCarryover("set (another OUTBOXD_NAME)")

	f.env["OUTBOXD_CHECKPOINT"] = f.requireCarryover("`OUTBOXD_CHECKPOINT=(\\S+) outboxd checkpoint delete`")
	f.run(0, "checkpoint", "delete", "--yes")
	f.env["OUTBOXD_CHECKPOINT"] = ""
	p := f.startActive()
	if line, _ := p.WaitLog(t, "leaves out existing rows", 1); line.Fields["rows"] != "3" {
		t.Errorf("the first start reports %v, want 3 rows", line.Fields)
	}
	p.Stop(t)

	f.env["OUTBOXD_SINK"] = ""
	f.requireCarryover("(OUTBOXD_SINK=stdout), because")
}

func TestChangedNameDoesNotLookNew(t *testing.T) {
	eachParallel(t, variantsOn(0, "postgres", "mysql-nogtid"), func(t *testing.T, v variant) {
		v.store, v.shape = inTopic, harness.Plain
		f := newFixture(t, v).withTopics()
		f.env["OUTBOXD_START"] = "now"
		f.deliverAndStop(3)
		f.commit(3)
		const pattern = `set OUTBOXD_NAME=([a-z0-9-]+) and`

		f.withName()
		name := f.requireCarryover(pattern)
		f.env["OUTBOXD_NAME"] = ""

		f.createLikeOutbox("another")
		f.env["OUTBOXD_TABLES"] = "another,outbox" // the default name follows the first table
		if got := f.requireCarryover(pattern); got != name {
			t.Errorf("a table put first: the fix names %s, want %s", got, name)
		}

		f.exec("ALTER TABLE outbox RENAME TO events")
		f.env["OUTBOXD_TABLES"] = "events"
		if got := f.requireCarryover(pattern); got != name {
			t.Errorf("a renamed table: the fix names %s, want %s", got, name)
		}
		f.exec("ALTER TABLE events RENAME TO outbox")
		f.env["OUTBOXD_TABLES"], f.env["OUTBOXD_NAME"] = "", name
		f.finish(f.startActive(), "the former name", 0)
	})
}

func TestOtherConnectorsDoNotPreventFirstStart(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"mysql-nogtid", inTopic, harness.Plain}).withTopics()
	f.env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.Unique("checkpoints-") // a name that first starts search
	harness.DeleteTopicsLater(t, f.checkpointTopic())
	first := f.startActive()
	second := f.startActive("OUTBOXD_NAME=beside-a-running-one")
	second.WaitLog(t, "another connector publishes the same table", 1)
	second.Stop(t)
	first.Stop(t)

	f.createLikeOutbox("another")
	f.startActive("OUTBOXD_TABLES=another").Stop(t)
	f.startActive("OUTBOXD_NAME=with-its-own-store", "OUTBOXD_CHECKPOINT=file:"+checkpointFile).Stop(t)

	elsewhere := newFixture(t, variant{"mariadb-defaults", inTopic, harness.Plain})
	elsewhere.startActive("OUTBOXD_NAME=beside-a-running-one").Stop(t) // the same name on another server
}

func TestChangedDeadLetterTopicStopsWhileEventsAreParked(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("mysql-nogtid")).withName().withLimitedTopics()
	former := f.withDeadLetter()
	p := f.startActive()
	f.commitOversized()
	harness.Eventually(t, "the event is parked", func() bool { return len(f.parkedList()) == 1 })
	p.Stop(t)

	f.withDeadLetter()
	requireExit(t, f.start(), 2, "config_invalid", "OUTBOXD_DEAD_LETTER_TOPIC="+former)
	f.env["OUTBOXD_DEAD_LETTER_TOPIC"] = former
	f.startActive().Stop(t)
}
