package checkpoints

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// withDefaultStore selects the default checkpoint topics, and OUTBOXD_START=now as left over from a first start.
func withDefaultStore(f *e2e.Fixture) *e2e.Fixture {
	f.Env["OUTBOXD_CHECKPOINT"], f.Env["OUTBOXD_START"] = "", "now"
	if name := f.Env["OUTBOXD_NAME"]; name != "" {
		harness.DeleteTopicsLater(f.T, "outboxd.checkpoints."+name)
	}
	return f
}

// requireCarryover requires run, check and setup to refuse, and returns the part of the fix that pattern captures.
func requireCarryover(f *e2e.Fixture, pattern string) string {
	f.T.Helper()
	p := f.Start()
	e2e.RequireExit(f.T, p, 2, "start_choice_needed", "Nothing is lost")
	f.RequireFix(f.Run(2, "check"), "checkpoint.place")
	return regexp.MustCompile(pattern).FindStringSubmatch(e2e.PrintedFix(f.T, p, pattern))[1]
}

// carryOver commits events during the restart, requires a refusal, follows its advice and requires that nothing is missing.
func carryOver(f *e2e.Fixture) {
	f.T.Helper()
	f.Commit(3)
	command := requireCarryover(f, "`outboxd (checkpoint copy [^`]+)`")
	f.Run(0, append(strings.Fields(command), "--yes")...)
	p := f.StartActive()
	f.Commit(3)
	f.Finish(p, "a moved checkpoint", 0)
}

//test:tier nightly=mysql-nogtid
func TestChangedDeliveryDoesNotLookNew(t *testing.T) {
	e2e.EachParallel(t, e2e.VariantsOn(0, "postgres", "mysql-nogtid"), func(t *testing.T, v e2e.Variant) {
		f := withDefaultStore(e2e.NewFixture(t, v).WithName()).WithTopics()
		f.DeliverAndStop(3)
		f.Env["OUTBOXD_DELIVERY"] = "exactly-once"
		f.Run(2, "setup", "--start", "now", "--yes")
		carryOver(f)
		f.Env["OUTBOXD_DELIVERY"] = "" // back to a store whose checkpoint is out of date
		carryOver(f)
		f.Run(0, "checkpoint", "delete", "--yes")
	})
}

//test:tier nightly=file_to_file,topic_to_topic
func TestChangedStoreDoesNotLookNew(t *testing.T) {
	t.Parallel()
	topic := func() string { return "kafka:" + harness.Unique("checkpoints-") }
	for name, stores := range map[string][2]string{
		"file to topic":  {"file:" + e2e.CheckpointFile, topic()},
		"topic to file":  {topic(), "file:" + e2e.CheckpointFile},
		"topic to topic": {topic(), topic()},
		"file to file":   {"file:" + e2e.CheckpointFile, "file:another"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.On("mariadb-defaults")).WithName().WithTopics()
			for _, store := range stores {
				if topic, ok := strings.CutPrefix(store, "kafka:"); ok {
					harness.DeleteTopicsLater(t, topic)
				}
			}
			f.Env["OUTBOXD_CHECKPOINT"], f.Env["OUTBOXD_START"] = stores[0], "now"
			f.DeliverAndStop(3)
			f.Env["OUTBOXD_CHECKPOINT"] = stores[1]
			carryOver(f)
		})
	}
}

func TestReturnToFormerStoreNeedsNewerCheckpoint(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql-nogtid")).WithName().WithTopics()
	f.DeliverAndStop(3)
	for _, store := range []string{"", "file:" + e2e.CheckpointFile, ""} {
		f.Env["OUTBOXD_CHECKPOINT"] = store
		carryOver(f)
	}
	f.Run(0, "checkpoint", "delete", "--yes")
}

// Only the checkpoint knows which rows are parked or left out.
//
//test:tier nightly=mariadb-defaults
func TestRecoverAndTeardownNoticeFormerStore(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mariadb-defaults")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithName().WithTopics()
		f.DeliverAndStop(3)
		f.Env["OUTBOXD_CHECKPOINT"] = "file:another"
		if v.IsPostgres() {
			e2e.RequireExit(t, f.RunProcess(2, "teardown", "--yes"), 2, "decision_needed", e2e.CheckpointFile)
		}
		f.Commit(3)
		f.LosePosition()
		f.RequireRecoverRefuses(2, "start_choice_needed", "outboxd checkpoint copy --from file:"+e2e.CheckpointFile)
		f.Run(0, "checkpoint", "copy", "--from", "file:"+e2e.CheckpointFile)
		f.RecoverJSON(0, map[string]int{"fromTable": 3})
	})
}

// Unrelated MariaDB servers with the default server_id use the same GTIDs. A reset server stands in for the second one.
func TestConnectorOfAnotherMariaDBDoesNotPreventFirstStart(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{{Service: "mariadb-defaults", Store: e2e.InTopic, Shape: harness.Plain}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithName().WithTopics()
		harness.SetTopicConfig(t, f.Topics[0], "message.timestamp.type", "LogAppendTime") // accepts a commit time in the future
		p := f.StartActive()
		later := time.Now().Add(2 * time.Hour).Unix() // so that the second server's binlog is the older one
		f.Exec(fmt.Sprintf("SET STATEMENT timestamp = %d FOR %s", later, f.PurgeInsert("outbox", "a", 1, e2e.PurgeOld, 0)))
		f.Tail.WaitEvents(t, 1)
		p.Stop(t)

		ahead := f.QueryString("SELECT CAST(SUBSTRING_INDEX(@@gtid_binlog_pos, '-', -1) AS INT) + 100")
		f.DB.KillLogReaders(t)
		f.Exec("RESET MASTER")
		f.Exec("BEGIN NOT ATOMIC SET gtid_seq_no = " + ahead + "; DELETE FROM outbox; END")
		f.Set("OUTBOXD_START=" + harness.DatedSnapshot) // the table and the topics have been used
		f.WithName().Run(0, "check")
		f.LosePosition() // the second server has purged the GTID that the first has reached
		f.StartActive().Stop(t)
	})
}

func TestChangedSinkDoesNotLookNew(t *testing.T) {
	t.Parallel()
	f := withDefaultStore(e2e.NewFixture(t, e2e.On("mysql-nogtid")).WithName()).WithTopics()
	f.DeliverAndStop(3)
	f.Env["OUTBOXD_SINK"] = "stdout"
	requireCarryover(f, "set (another OUTBOXD_NAME)")

	f.Env["OUTBOXD_CHECKPOINT"] = requireCarryover(f, "`OUTBOXD_CHECKPOINT=(\\S+) outboxd checkpoint delete`")
	f.Run(0, "checkpoint", "delete", "--yes")
	f.Env["OUTBOXD_CHECKPOINT"] = ""
	p := f.StartActive()
	if line, _ := p.WaitLog(t, "leaves out existing rows", 1); line.Fields["rows"] != "3" {
		t.Errorf("the first start reports %v, want 3 rows", line.Fields)
	}
	p.Stop(t)

	f.Env["OUTBOXD_SINK"] = ""
	requireCarryover(f, "(OUTBOXD_SINK=stdout), because")
}

// The trial has only the URL, so it cannot see the connector's checkpoint.
func TestTrialDoesNotTakeTheConnectorsSlot(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
	f.DeliverAndStop(3)
	f.Commit(3)
	trial := f.CopyWith("OUTBOXD_SINK=stdout", "OUTBOXD_KAFKA_BROKERS=", "OUTBOXD_CHECKPOINT=")
	name := requireCarryover(trial, `set (OUTBOXD_NAME=\w+)`)
	for _, start := range []string{"now", "snapshot", "now:2020-01-01"} {
		e2e.RequireExit(t, trial.Start("OUTBOXD_START="+start), 2, "start_choice_needed", "has been read before")
	}

	own := trial.CopyWith(name, "OUTBOXD_START=now", "OUTBOXD_CHECKPOINT=file:trial")
	own.StartActive().Stop(t)
	own.Run(0, "teardown", "--keep-publication", "--yes")
	f.Finish(f.StartActive(), "after the trials", 0)

	// A connector that only prints, and has lost its checkpoint, can say that the slot is its own.
	trial.StartActive("OUTBOXD_START=resume").Stop(t)
	trial.Run(0, "checkpoint", "delete", "--yes")

	// A slot that nobody has read needs no consent.
	slot := e2e.DatabaseName(f.DB) + "_unread"
	f.Exec("SELECT pg_create_logical_replication_slot($1, 'pgoutput')", slot)
	trial.StartActive("OUTBOXD_POSTGRES_SLOT=" + slot).Stop(t)
}

//test:tier nightly=postgres
func TestChangedNameDoesNotLookNew(t *testing.T) {
	e2e.EachParallel(t, e2e.VariantsOn(0, "postgres", "mysql-nogtid"), func(t *testing.T, v e2e.Variant) {
		v.Store, v.Shape = e2e.InTopic, harness.Plain
		f := e2e.NewFixture(t, v).WithTopics()
		f.Env["OUTBOXD_START"] = "now"
		f.DeliverAndStop(3)
		f.Commit(3)
		const pattern = `set OUTBOXD_NAME=([a-z0-9-]+) and`

		f.WithName()
		name := requireCarryover(f, pattern)
		f.Env["OUTBOXD_NAME"] = ""

		f.CreateLikeOutbox("another")
		f.Env["OUTBOXD_TABLES"] = "another,outbox" // the default name follows the first table
		if got := requireCarryover(f, pattern); got != name {
			t.Errorf("a table put first: the fix names %s, want %s", got, name)
		}

		f.Exec("ALTER TABLE outbox RENAME TO events")
		f.Env["OUTBOXD_TABLES"] = "events"
		if got := requireCarryover(f, pattern); got != name {
			t.Errorf("a renamed table: the fix names %s, want %s", got, name)
		}
		f.Exec("ALTER TABLE events RENAME TO outbox")
		f.Env["OUTBOXD_TABLES"], f.Env["OUTBOXD_NAME"] = "", name
		f.Finish(f.StartActive(), "the former name", 0)
	})
}

func TestOtherConnectorsDoNotPreventFirstStart(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mysql-nogtid", Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
	f.Env["OUTBOXD_CHECKPOINT"] = "kafka:" + harness.Unique("checkpoints-") // a name that first starts search
	harness.DeleteTopicsLater(t, f.CheckpointTopic())
	first := f.StartActive()
	second := f.StartActive("OUTBOXD_NAME=beside-a-running-one")
	second.WaitLog(t, "another connector publishes the same table", 1)
	second.Stop(t)
	first.Stop(t)

	f.CreateLikeOutbox("another")
	f.StartActive("OUTBOXD_TABLES=another").Stop(t)
	f.StartActive("OUTBOXD_NAME=with-its-own-store", "OUTBOXD_CHECKPOINT=file:"+e2e.CheckpointFile).Stop(t)

	elsewhere := e2e.NewFixture(t, e2e.Variant{Service: "mariadb-defaults", Store: e2e.InTopic, Shape: harness.Plain})
	elsewhere.StartActive("OUTBOXD_NAME=beside-a-running-one").Stop(t) // the same name on another server
}

func TestChangedDeadLetterTopicStopsWhileEventsAreParked(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql-nogtid")).WithName().WithLimitedTopics()
	former := f.WithDeadLetter()
	p := f.StartActive()
	f.CommitOversized()
	harness.Eventually(t, "the event is parked", func() bool { return len(f.ParkedList()) == 1 })
	p.Stop(t)

	f.WithDeadLetter()
	e2e.RequireExit(t, f.Start(), 2, "config_invalid", "OUTBOXD_DEAD_LETTER_TOPIC="+former)
	f.Env["OUTBOXD_DEAD_LETTER_TOPIC"] = former
	f.StartActive().Stop(t)
}
