package accounting

import (
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests are about what status, check, verify and recover say when events are missing from Kafka.

const (
	lossGauge       = "outboxd_known_losses"
	missingHeadline = "some earlier events are missing from Kafka"
)

// rollBack publishes 5 events, and then 7 more to a wrong topic. The next start is the rollback.
func (f purging) rollBack() {
	f.T.Helper()
	f.deliver("a", 5)
	f.withOtherTopic().deliver("a", 7)
	f.EnableCommands()
}

// startAlarmed starts an instance that must report missing events, and returns the commands of its status.
func (f purging) startAlarmed(settings ...string) (p *harness.Process, verify, giveUp string) {
	f.T.Helper()
	p = f.StartActive(settings...)
	f.WaitMetric(p, lossGauge, 1)
	f.RequireReady(p)
	expect.Contains(f.T, "status", f.StatusOnOneLine(), missingHeadline)
	expect.Lacks(f.T, "status", f.StatusOnOneLine(), "Caught up")
	_, page := p.Get("/")
	expect.Contains(f.T, "page", page, missingHeadline)
	commands := f.StatusCommands()
	if len(commands) != 2 || commands[0] != "outboxd verify" {
		f.T.Fatalf("the status advises %q", commands)
	}
	return p, commands[0], giveUpIn(f.T, commands[1], 1)[0]
}

// requireQuiet publishes an event, which gives an alarm time to begin, and requires that there is none.
func (f purging) requireQuiet(p *harness.Process) {
	f.T.Helper()
	before := len(harness.Records(f.T, f.Topics...))
	f.CommitOld("later", 1)
	harness.Eventually(f.T, "the status is quiet", func() bool {
		return len(harness.Records(f.T, f.Topics...)) > before && p.Status()["headline"] == "Caught up with the database."
	})
	harness.Never(f.T, "an alarm", func() bool {
		losses, _ := p.Metric(lossGauge)
		return losses > 0
	})
}

//test:tier nightly=mysql,mariadb
func TestRolledBackDeployAlarmsUntilItIsRecovered(t *testing.T) {
	e2e.EachParallel(t, threeDatabases, func(t *testing.T, v e2e.Variant) {
		f := withOneTopic(e2e.NewFixture(t, v)) // it neither purges nor may delete
		f.rollBack()
		p, _, _ := f.startAlarmed()
		p.Stop(t)
		p, _, giveUp := f.startAlarmed()
		standby := f.Start("OUTBOXD_HTTP_ADDR=" + harness.FreeAddr(t))
		standby.WaitCode(t, "/readyz", http.StatusOK)
		expect.Equal(t, "the standby's advice", standby.Status()["todo"], nil)

		findings := f.RunProcess(1, "verify")
		if fixes := f.CommandsOf(findings); !slices.Equal(fixes, []string{"outboxd recover", giveUp}) {
			t.Fatalf("verify advises %q", fixes)
		}
		f.Paste("outboxd recover")
		f.RequireRecords(12)
		f.Verify(0)
		runningPair{f, [2]*harness.Process{p, standby}}.finish()
	})
}

func TestEveryAlarmCanBeCleared(t *testing.T) {
	for name, remedy := range map[string]func(purging){
		"the events are not needed": nil,
		"they are replayed":         func(f purging) { f.Paste("outboxd replay --where true") },
		"their rows are gone":       func(f purging) { f.Exec("DELETE FROM outbox") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")))
			f.rollBack()
			p, _, giveUp := f.startAlarmed()
			if remedy == nil { // it outlasts a restart in a pause
				f.Run(0, "pause", "--yes")
				p.Stop(t)
				p = f.Start()
				f.WaitMetric(p, lossGauge, 1)
				f.Run(0, "resume", "--yes")
			} else {
				remedy(f)
				expect.Equal(t, "what verify prints", giveUpIn(t, f.Run(0, "verify"), 1)[0], giveUp)
				expect.Contains(t, "status", f.StatusOnOneLine(), missingHeadline, giveUp)
			}
			f.Paste(giveUp)
			f.WaitMetric(p, lossGauge, 0)
			giveUpIn(t, f.Run(0, "verify"), 0)
			p.Stop(t)
			f.requireQuiet(f.StartActive())
		})
	}
}

func TestRollbackWhoseRowsAreGoneRaisesNoAlarm(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("mysql")))
	f.rollBack()
	f.deliver("b", 2)
	f.Exec("DELETE FROM outbox WHERE aggregate_id = 'a'")
	before := f.ConnectorState()
	expect.Prefix(t, "recover", f.Run(0, "recover", "--yes"), "Nothing to recover")
	expect.Equal(t, "the state after it", f.ConnectorState(), before)
	f.requireQuiet(f.StartActive())
	expect.Prefix(t, "recover beside an instance", f.Run(0, "recover", "--yes"), "Nothing to recover")
}

func TestEventsParkedForAWrongTopicAreNotGivenUp(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("mysql")))
	f.WithDeadLetter()
	f.deliver("a", 2)
	typo := harness.Unique("typo-")
	harness.DeleteTopicsLater(t, typo)
	p := f.StartActive("OUTBOXD_TOPIC="+typo, "OUTBOXD_REJECT_AFTER=1s")
	f.CommitOld("a", 7)
	f.WaitMetric(p, "outboxd_parked_events", 7)
	p.Stop(t)

	p = f.StartActive()
	f.WaitMetric(p, lossGauge, 1)
	expect.Equal(t, "the commands of verify", strings.Join(e2e.PastedLines(f.Run(0, "verify")), ";"), "outboxd status;outboxd verify")
	f.Paste(f.StatusCommands()[1:3]...) // they create the topic, and release the events
	p.Stop(t)
	f.Paste(f.CommandsOf(f.RunProcess(1, "verify"))[0])
	f.RequireRecords(9)
	f.Verify(0)
}

func TestVerifyBeforeTheRollbackOfAWrongKeyKeepsTheOrder(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")))
	f.deliver("a", 5)
	purging{Fixture: f.CopyWith("OUTBOXD_COLUMN_AGGREGATE_ID=event_type")}.deliver("a", 7)
	expect.Equal(t, "the commands of verify", strings.Join(f.CommandsOf(f.RunProcess(1, "verify")), ";"), "outboxd recover")
	advised := f.CommandsOf(f.RunProcess(2, "recover", "--yes"))[0] // consumers may ignore ids that they have seen
	expect.Lacks(t, "the advised recovery", advised, "--allow-reorder")
	f.Paste(advised)
	f.RequireRecords(19)
	f.requireQuiet(f.StartActive())
}

func TestRecoveryGetsPastAnEventWithASenselessTopic(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")))
	f.Set("OUTBOXD_REJECT_AFTER=1s")
	f.deliver("a", 1)
	f.CommitOld("a", 2)
	f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + harness.Unique("junk-") + "', 'b', 'made', '{}')")
	f.LosePosition()
	expect.Contains(t, "a dry run", f.RecoverOnOneLine("--dry-run"), "does not exist")
	fixes := f.CommandsOf(f.RunProcess(2, "recover", "--yes"))
	f.PasteShell(fixes[len(fixes)-1])
	expect.Contains(t, "verify", f.Run(0, "verify", "--allow-repeats"), "3 events delivered", "1 excluded")
}

func TestPurgingWithoutIDsInTheRecordsDoesNotWarn(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")).AllowPurge())
	p := f.StartActive("OUTBOXD_HEADERS=none", "OUTBOXD_PURGE_AFTER=1s")
	f.CommitOld("a", 2)
	f.WaitRows(e2e.RowCounts{})
	p.Stop(t)
	expect.Equal(t, "warnings", e2e.CountWarnings(p, uncompared), 0)
}

func TestLossThatPurgingFindsAlarmsUntilItIsGivenUp(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")).AllowPurge())
	f.Set("OUTBOXD_CHECKPOINT=kafka:" + harness.NewCheckpointTopic(t))
	f.deliver("lost", 3)
	f.recreateTopic()
	f.EnableCommands()
	p, _, _ := f.startAlarmed("OUTBOXD_PURGE_AFTER=1s")
	p.Stop(t)
	p, _, giveUp := f.startAlarmed("OUTBOXD_PURGE_AFTER=1s")
	f.Paste(giveUp)
	f.WaitMetric(p, lossGauge, 0)
	f.WaitRows(e2e.RowCounts{})
}

// Rows from before the ledger, such as another relay's, need a decision even if no other row lacks its record.
func TestRecoveryAfterAPartialReplayAsksAboutTheRowsBeforeTheLedger(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")).AllowPurge())
	f.deliver("a", 2)
	f.RemoveLedger()
	f.Set("OUTBOXD_PURGE_AFTER=9000d") // begins a ledger
	f.deliver("b", 3)
	f.recreateTopic()
	f.RequirePurge(0, e2e.RowCounts{"unverified": 2, "missing": 3})
	f.Run(0, "replay", "--where", "aggregate_id = 'b'", "--yes")

	expect.Equal(t, "the command of verify", f.CommandsOf(f.RunProcess(1, "verify"))[0], "outboxd recover")
	f.Paste(f.CommandsOf(f.RunProcess(2, "recover", "--yes"))[0])
	f.RequireRecords(5)
	f.Verify(0)
}

func TestCheckWarnsBeforeAMove(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewRecoveringFixture(t, e2e.On("postgres")))
	f.deliver("a", 3)
	expect.Equal(t, "the fix without a change", f.CheckFix("table.mapping"), "")
	expect.Equal(t, "the fix for a new format", f.CopyWith("OUTBOXD_PAYLOAD_FORMAT=envelope").CheckFix("table.mapping"), "")

	topic := f.withOtherTopic()
	for today, changed := range map[string]*e2e.Fixture{
		`topic, key or id (now topic "` + topic.Topics[0] + `"`: topic.Fixture,
		`key column "event_type"`:                               f.CopyWith("OUTBOXD_COLUMN_AGGREGATE_ID=event_type"),
		"another sink (now stdout)":                             f.CopyWith("OUTBOXD_SINK=stdout", "OUTBOXD_ON_LOST_POSITION=stop"),
	} {
		output := changed.Run(0, "check")
		expect.Contains(t, "the warning", changed.Reported("table.mapping"), "WARN a start would change", today)
		expect.Lacks(t, "check", output, "the application deletes its rows")
		expect.Lacks(t, "check", output, "another cluster")
	}

	log := topic.deliver("a", 1)
	expect.Contains(t, "the log of the move", log, "another topic, key or id (now topic", topic.Topics[0])
	expect.Lacks(t, "the log of the move", log, "another cluster")
	expect.Equal(t, "the fix after the move", topic.CheckFix("table.mapping"), "")
}

func TestDeliberateMoveStaysQuietAndOutOfLaterIncidents(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("mysql")))
	f.deliver("earlier", 4)
	f = f.withOtherTopic()
	p := f.StartActive()
	f.requireQuiet(p)
	p.Stop(t)

	commands := e2e.PastedLines(f.Run(0, "verify", "--env-file", "/dev/null"))
	if len(commands) != 2 || commands[0] != "outboxd replay --where true --env-file /dev/null" {
		t.Fatalf("verify advises %q", commands)
	}
	for _, step := range []string{"before the give-up", "after it"} {
		f.recreateTopic()
		findings := f.RunProcess(1, "verify")
		expect.Lacks(t, "verify in an incident "+step, findings.Stdout()+findings.Log(), "outboxd replay")
		f.Paste(f.CommandsOf(findings)[0])
		f.RequireRecords(1) // and none from before the move
		f.Paste(commands[1])
		expect.Lacks(t, "verify after the give-up", f.Run(0, "verify"), "outboxd ")
	}
}

func TestRecoverySaysThatItHasNotLookedInTheTopics(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")))
	f.deliver("lost", 3)
	f.recreateTopic()
	f.RemoveOffsets() // they would show the loss
	output := f.Run(0, "recover", "--yes")
	expect.Contains(t, "recover", output, "Nothing to recover", "The topics were not compared")
	expect.Equal(t, "its commands", strings.Join(e2e.PastedLines(output), ";"), "outboxd verify")
	f.Paste(f.CommandsOf(f.RunProcess(1, "verify"))...)
	f.RequireRecords(3)
}

func TestRecoveryRestoresADeletedTopic(t *testing.T) {
	for _, policy := range []string{"stop", "skip"} {
		t.Run(policy, func(t *testing.T) {
			t.Parallel()
			f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")).AllowPurge())
			f.Set("OUTBOXD_ON_REJECT="+policy, "OUTBOXD_REJECT_AFTER=1s")
			f.deliver("retired", 3)
			harness.DeleteTopic(t, f.Topics[0])
			f.purge(e2e.RowCounts{"retired": 3}, e2e.RowCounts{"missing": 3})

			expect.Contains(t, "a dry run", f.Run(0, "recover", "--dry-run"), "create the deleted topic")
			expect.Equal(t, "the topic exists after it", harness.TopicExists(t, f.Topics[0]), false)
			expect.Contains(t, "recover", f.Run(0, "recover", "--yes"), "kafka-configs.sh")
			f.RequireRecords(3)
			f.Verify(0)
		})
	}
}

func TestRestoredTopicHasItsEarlierPartitions(t *testing.T) {
	t.Parallel()
	const partitions = 11
	f := purging{Fixture: e2e.NewFixture(t, e2e.On("mysql"))}
	f.Topics = f.Topics[:1]
	f.CreateTopic(f.Topics[0], partitions, nil)
	p := f.StartActive()
	for i := range 100 {
		f.CommitOld(strconv.Itoa(i), 1)
	}
	harness.Eventually(t, "the events are published", func() bool { return harness.Retained(t, f.Topics[0]) == 100 })
	p.Stop(t)
	placement := func() map[string]int32 {
		byKey := map[string]int32{}
		for _, r := range harness.Records(t, f.Topics[0]) {
			byKey[string(r.Key)] = r.Partition
		}
		return byKey
	}
	before := placement()
	harness.DeleteTopic(t, f.Topics[0])

	expect.Contains(t, "recover", f.RecoverOnOneLine("--yes"), "with 11 partitions")
	expect.Equal(t, "each key has its earlier partition", maps.Equal(placement(), before), true)
}

// The setting lets a recovery get past a topic that cannot be had. It is no reason to leave out one that can.
func TestRecoveryThatSkipsRejectedEventsRestoresADeletedTopic(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")))
	f.Set("OUTBOXD_ON_REJECT=skip", "OUTBOXD_REJECT_AFTER=1s")
	f.deliver("a", 3)
	harness.DeleteTopic(t, f.Topics[0])
	f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('senseless', 'b', 'made', '{}')")
	f.LosePosition()

	plan := f.RecoverOnOneLine("--dry-run")
	expect.Contains(t, "the plan", plan, "create the deleted topic")
	expect.Contains(t, "the plan", plan, `senseless" does not exist, so OUTBOXD_ON_REJECT=skip skips its missing events`)

	refused := f.CopyWith("OUTBOXD_KAFKA_TOPIC_REPLICATION=3").RunProcess(2, "recover", "--yes")
	e2e.RequireExit(t, refused, 2, "setup_needed", "OUTBOXD_KAFKA_TOPIC_REPLICATION")
	expect.Lacks(t, "the fix for a refused topic", refused.Log(), "OUTBOXD_ON_REJECT=skip")
	f.PasteFix(refused)
	expect.Equal(t, "delivered events", f.Verify(0, "--allow-repeats").Report.Matched, 3)
}

func TestEventsOfADeletedTopicGoAheadOfTheParkedOnes(t *testing.T) {
	for name, newer := range map[string]string{"same aggregate": "a", "another aggregate": "b"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")))
			f.WithDeadLetter()
			f.Set("OUTBOXD_REJECT_AFTER=1s", "OUTBOXD_ON_LOST_POSITION=recover")
			f.deliver("a", 20)
			harness.DeleteTopic(t, f.Topics[0])
			p := f.StartActive()
			f.CommitOld(newer, 2)
			f.WaitMetric(p, "outboxd_parked_events", 2)

			expect.Equal(t, "the first command of the status", f.StatusCommands()[0], "outboxd recover")
			expect.Lacks(t, "status", f.StatusOnOneLine(), "Caught up")
			expect.Equal(t, "the first command of check", f.Problem("kafka.topic").Commands[0], "outboxd recover")
			expect.Contains(t, "check", f.Reported("table.recovery"), "20 rows from before the checkpoint are not in Kafka")
			p.Stop(t)
			p = f.StartActive() // it knows only the entry's reason
			expect.Equal(t, "the first command after a restart", f.StatusCommands()[0], "outboxd recover")
			p.Stop(t)

			fixes := f.CommandsOf(f.RunProcess(1, "verify"))
			if len(fixes) != 2 {
				t.Fatalf("verify advises %q", fixes)
			}
			giveUpIn(t, fixes[1], 1)
			expect.Lacks(t, "a dry run without the topic", f.Run(0, "recover", "--dry-run"), "--allow-reorder")
			if newer == "b" { // as in a checkpoint that has no room for the topic's ends
				f.RemoveOffsets()
			}
			f.Paste(fixes[0])
			f.RequireRecords(20)
			f.StartActive()
			f.Paste(f.Problem("checkpoint.place").Commands...)
			f.RequireDelivered("after the release", f.CommittedEvents(), 0)
			f.Verify(0)
		})
	}
}
