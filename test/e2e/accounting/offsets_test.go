package accounting

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests are about losses that look like expiry, and that only a topic's offsets show.

var longAgo = time.Date(2020, 1, 15, 12, 0, 0, 0, time.UTC)

// loseNewest takes the records of the lost keys from the ends of their partitions, as an unclean leader election would.
func (f *eventTopic) loseNewest(settings map[string]string) {
	f.T.Helper()
	f.recreate(slices.DeleteFunc(f.records(), isLost), settings)
}

// newTruncatedTopic returns a topic that has had 20 events and has lost the last 5. Retention has removed the others.
func newTruncatedTopic(t *testing.T, v e2e.Variant) *eventTopic {
	f := newEventTopic(t, v, 1)
	f.commitKeys("key-", 15, longAgo)
	f.commitKeys("lost-", 5, longAgo)
	f.publish(20)
	f.loseNewest(nil)
	harness.DeleteRecords(t, f.name)
	return f
}

// namesIn returns the names that text offers to give up.
func namesIn(text string) (names []string) {
	for _, command := range giveUpCommand.FindAllString(text, -1) {
		names = append(names, strings.Split(command, " --give-up ")[1:]...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// outputOf returns all that a command prints.
func (f *eventTopic) outputOf(exit int, args ...string) string {
	f.T.Helper()
	p := f.RunProcess(exit, args...)
	return p.Stdout() + p.Log()
}

// The connector neither purges nor stops, and the loss outlasts its restart.
//
//test:tier core=postgres nightly=mariadb
func TestLossRaisesTheAlarmAtTheNextWrite(t *testing.T) {
	e2e.EachParallel(t, e2e.PlainDatabases, func(t *testing.T, v e2e.Variant) {
		f := newTruncatedTopic(t, v)
		f.EnableCommands()
		p := f.StartActive()
		f.commitKeys("later-", 10, longAgo.Add(time.Hour)) // the topic regains its length
		f.WaitMetric(p, lossGauge, 1)
		p.Stop(t)
		p, _, giveUp := purging{Fixture: f.Fixture}.startAlarmed()
		p.Stop(t)

		harness.DeleteRecords(t, f.name)
		f.Verify(1).RequireCounts(t, "once every record has expired", map[string]int{"undecided": 30})
		f.RequirePurge(0, e2e.RowCounts{"missing": 30})
		expect.Equal(t, "the commands of verify", strings.Join(f.CommandsOf(f.RunProcess(1, "verify")), ";"), "outboxd recover;"+giveUp)

		f.RecoverAsAdvised(f.RunProcess(1, "verify"))
		f.RequireRecords(30)
		f.Verify(0)
		purging{Fixture: f.Fixture}.requireQuietUntilStopped()
		harness.DeleteRecords(t, f.name)
		f.RequirePurge(31, e2e.RowCounts{})
	})
}

// requireQuietUntilStopped starts an instance, which must raise no alarm when it publishes an event.
func (f purging) requireQuietUntilStopped() {
	f.T.Helper()
	p := f.StartActive()
	f.requireQuiet(p)
	p.Stop(f.T)
}

// Nothing is written after the loss, so only the high watermark shows it.
func TestRowsOfAShortTopicStayUntilOneCommandGivesThemUp(t *testing.T) {
	for _, tc := range []struct {
		name, service string
		continuous    bool
	}{{"the command", "mysql", false}, {"continuous purging", "postgres", true}} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			f := newTruncatedTopic(t, e2e.On(tc.service))
			job := purging{f.Fixture, tc.continuous}
			names := namesIn(f.outputOf(1, "verify"))
			require.Equal(t, "names that verify prints", len(names), 1)
			expect.Equal(t, "the name that purging prints", fmt.Sprint(namesIn(job.purge(f.RowsByAggregate("outbox"), e2e.RowCounts{"missing": 20}))), fmt.Sprint(names))

			for range 5 { // another producer hides the loss, but purging has seen it
				harness.Produce(t, f.name, "other", []byte("{}"))
			}
			harness.DeleteRecords(t, f.name)
			f.RequirePurge(0, e2e.RowCounts{"missing": 20})
			f.Paste("outboxd purge --give-up " + names[0])
			f.Verify(0).RequireCounts(t, "once they are given up", map[string]int{"skipped": 20})
			job.purge(e2e.RowCounts{}, e2e.RowCounts{})
		})
	}
}

// The operator acts on what verify has found, before the connector has noticed anything.
func TestLossThatWasGivenUpRaisesNoSecondAlarm(t *testing.T) {
	t.Parallel()
	f := newTruncatedTopic(t, e2e.On("mysql"))
	first := f.CommandsOf(f.RunProcess(1, "verify"))[1]
	f.Paste(first)
	p := f.StartActive()
	f.commitKeys("lost-", 1, time.Now())
	p.WaitLog(t, "offsets have gone back", 0)
	harness.Eventually(t, "the status is quiet", func() bool { return p.Status()["headline"] == "Caught up with the database." })
	p.Stop(t)
	f.Verify(0)

	f.recreate(nil, nil)
	expect.Lacks(t, "the advice for the next loss", f.outputOf(1, "verify"), first)
	f.RequirePurge(0, e2e.RowCounts{"missing": 21}, "--older-than", "0s", "--give-up", namesIn(first)[0])
}

// The connector has written to one partition of a recreated topic. The others are part of the same loss.
func TestOneConsentCoversEveryPartitionThatIsShort(t *testing.T) {
	t.Parallel()
	f := newEventTopic(t, e2e.On("postgres"), 3)
	f.commitKeys("key-", 30, longAgo)
	f.publish(30)
	f.recreate(nil, nil)
	f.commitKeys("key-", 1, longAgo.Add(time.Hour))
	f.publish(1)
	f.Paste(f.CommandsOf(f.RunProcess(1, "verify"))[1])

	f.commitKeys("key-", 30, longAgo.Add(2*time.Hour))
	f.publish(31)
	f.Verify(0)
	f.RequirePurge(61, e2e.RowCounts{})
}

// The records of the second loss expire at once, so that only the offsets show it.
func TestConsentCoversNoLaterLoss(t *testing.T) {
	for name, writes := range map[string]bool{"the same partition loses more": false, "other partitions lose records": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newEventTopic(t, e2e.On("mysql"), 3)
			f.commitKeys("key-", 30, longAgo)
			f.commitKeys("lost-", 1, longAgo)
			f.publish(31)
			lost := f.records()[slices.IndexFunc(f.records(), isLost)].Partition
			f.loseNewest(nil)
			rows := 31
			if writes {
				f.commitKeys("lost-", 1, longAgo.Add(time.Hour))
				f.publish(31)
				rows++
			}
			first := f.CommandsOf(f.RunProcess(1, "verify"))[1]
			f.Paste(first)
			f.Verify(0)

			f.recreate(slices.DeleteFunc(f.records(), func(r checker.Record) bool { return (r.Partition == lost) != writes }), nil)
			for partition := range int32(3) {
				copyRecords(t, f.name, []checker.Record{{Partition: partition, Key: []byte("other"), Value: []byte("{}"), Timestamp: time.Now()}})
			}
			harness.DeleteRecords(t, f.name)
			expect.Lacks(t, "the advice for the next loss", f.outputOf(1, "verify"), first)
			f.RequirePurge(1, e2e.RowCounts{"missing": rows - 1}, "--give-up", namesIn(first)[0])
		})
	}
}

func TestRecoveryMayLeaveOutTheRowsThatCanHaveExpired(t *testing.T) {
	t.Parallel()
	f := newTruncatedTopic(t, e2e.On("postgres"))
	choices := f.CommandsOf(f.RunProcess(2, "recover", "--yes"))
	require.Equal(t, "commands", len(choices), 2)
	f.Paste(choices[1])
	f.RequireRecords(0)
	f.Verify(0).RequireCounts(t, "after the decision", map[string]int{"skipped": 20})
	purging{Fixture: f.Fixture}.requireQuietUntilStopped()
	f.RequirePurge(1, e2e.RowCounts{"unverified": 20})
	f.RequirePurge(20, e2e.RowCounts{}, "--since", "2019-01-01")
}

// The application deletes each row at once, so no comparison can show what is lost.
func TestLossWithoutRowsIsReportedUntilARecoveryHasSaidSo(t *testing.T) {
	t.Parallel()
	f := newTruncatedTopic(t, e2e.On("mysql"))
	f.Exec("DELETE FROM outbox")
	expect.Contains(t, "purge", f.outputOf(1, "purge", "--older-than", "1d", "--yes"), "Kafka lacks the events")
	expect.Contains(t, "check", f.Reported("table.purge"), "events are missing")
	failed := f.RunProcess(1, "verify")
	e2e.RequireExit(t, failed, 1, "verify_undecided", "lost records")
	require.Equal(t, "the first command", f.CommandsOf(failed)[0], "outboxd recover")

	expect.Contains(t, "recover", f.RecoverOnOneLine("--yes"), "may be lost for good")
	f.Verify(0)
	f.RequirePurge(0, e2e.RowCounts{})
	purging{Fixture: f.Fixture}.requireQuietUntilStopped()
}

func TestRowsThatCannotBeComparedStayAfterALoss(t *testing.T) {
	for name, accident := range map[string]func(*eventTopic){
		"the topic loses records": func(f *eventTopic) { f.loseNewest(nil) },
		"the topic is deleted":    func(f *eventTopic) { harness.DeleteTopic(f.T, f.name) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newEventTopic(t, e2e.On("mysql"), 3)
			f.Set("OUTBOXD_HEADERS=none")
			f.commitKeys("key-", 10, longAgo)
			f.publish(10)
			f.RequirePurge(10, e2e.RowCounts{})

			f.commitKeys("lost-", 5, longAgo)
			f.publish(15)
			accident(f)
			f.RequirePurge(0, e2e.RowCounts{"missing": 5})
			f.Paste(giveUpIn(t, f.Run(1, "purge", "--older-than", "1d", "--yes"), 1)...)
			f.RequireRows("outbox", e2e.RowCounts{})
		})
	}
}

func TestLossWithoutEventIDsIsRepairedByAReplay(t *testing.T) {
	t.Parallel()
	f := newEventTopic(t, e2e.On("mysql"), 1)
	f.Set("OUTBOXD_HEADERS=none")
	f.commitKeys("lost-", 5, longAgo)
	f.publish(5)
	f.recreate(nil, nil)
	giveUp := giveUpIn(t, f.Run(1, "purge", "--older-than", "1d", "--yes"), 1)
	expect.Contains(t, "verify", f.outputOf(2, "verify"), "outboxd replay")

	f.Run(0, "replay", "--where", "true", "--yes")
	f.RequireRecords(5)
	f.Paste(giveUp...)
	f.RequireRows("outbox", e2e.RowCounts{})
}

// The key's earlier record is still there, so compaction seems to explain the absence of the later one.
func TestNewestEventOfACompactedKeyIsNotTakenForReplaced(t *testing.T) {
	t.Parallel()
	f := newEventTopic(t, e2e.On("postgres"), 1)
	for range 4 {
		f.commitKeys("key-", 1, longAgo)
	}
	f.publish(4)
	all := f.records()
	f.recreate(nil, map[string]string{"cleanup.policy": "compact", "segment.ms": "1", "min.cleanable.dirty.ratio": "0"})
	roll := checker.Record{Key: []byte("roll"), Value: []byte("{}"), Timestamp: time.Now().Add(time.Second)}
	copyRecords(t, f.name, all[:2])
	copyRecords(t, f.name, []checker.Record{roll}) // only a closed segment is compacted
	harness.Eventually(t, "the first record is replaced", func() bool { return len(f.records()) == 2 })

	f.Verify(1)
	f.RequirePurge(1, e2e.RowCounts{"missing": 3})
}

// Nothing bounds the rows of the break, so they include those that are written later.
func TestLossInDebeziumsTableEndsWithOneCommand(t *testing.T) {
	t.Parallel()
	f := newEventTopic(t, e2e.On("postgres"), 1, "ALTER TABLE outbox ALTER id DROP DEFAULT, ALTER id TYPE uuid USING gen_random_uuid(), "+
		"ALTER id SET DEFAULT gen_random_uuid(), DROP created_at")
	commit := func(aggregate string, n int) {
		f.Exec(fmt.Sprintf("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) SELECT '%s', '%s', 'made', '{}' FROM generate_series(1, %d)", f.Types[0], aggregate, n))
	}
	commit("kept", 15)
	commit("lost-", 5)
	f.publish(20)
	f.loseNewest(nil)
	f.expire(1)
	f.Verify(1)
	f.RequirePurge(14, e2e.RowCounts{"missing": 6}, "--older-than", "0s")

	f.recreate(nil, nil) // now the rows are missing for certain, which the consent must outlast
	commit("later", 1)
	f.EnableCommands()
	p, _, giveUp := purging{Fixture: f.Fixture}.startAlarmed()
	harness.Eventually(t, "the event is published", func() bool { return len(f.records()) == 1 })
	f.Paste(giveUp)
	f.WaitMetric(p, lossGauge, 0)
	p.Stop(t)
	f.RequirePurge(7, e2e.RowCounts{}, "--older-than", "0s")

	commit("expired", 3)
	f.publish(4)
	harness.DeleteRecords(t, f.name)
	f.RequirePurge(3, e2e.RowCounts{}, "--older-than", "0s")
}

// The first partition keeps only its newest record, so it could have had the record of any key that has moved.
func TestLossAfterPartitionsWereAddedIsNotTakenForExpiry(t *testing.T) {
	t.Parallel()
	f := newEventTopic(t, e2e.On("mysql"), 3)
	f.commitKeys("key-", 30, longAgo)
	f.publish(30)
	f.grow(4)
	f.commitKeys("lost-", 100, longAgo.Add(time.Hour))
	f.publish(130)
	f.loseNewest(nil)
	copyRecords(t, f.name, []checker.Record{{Partition: 0, Key: []byte("other"), Value: []byte("{}"), Timestamp: time.Now()}})
	first := slices.DeleteFunc(f.records(), func(r checker.Record) bool { return r.Partition != 0 })
	f.expire(int64(len(first) - 1))

	expired := len(first) - 1
	f.RequirePurge(30-expired, e2e.RowCounts{"missing": 100 + expired})
}

func TestOneCommandEndsTheAlarmOfManyTopics(t *testing.T) {
	t.Parallel()
	const topics = 20
	f := e2e.NewFixture(t, e2e.On("postgres")).AllowPurge()
	f.Types, f.Topics = nil, nil
	for range topics {
		f.Types = append(f.Types, harness.Unique("type-"))
		f.Topics = append(f.Topics, "outbox.event."+f.Types[len(f.Types)-1])
	}
	harness.CreateTopics(t, 1, f.Topics...)
	p := f.StartActive()
	for _, name := range f.Types {
		f.Exec(fmt.Sprintf("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'lost', 'made', '{}')", name))
	}
	harness.Eventually(t, "the events are published", func() bool { return len(harness.Records(t, f.Topics...)) == topics })
	p.Stop(t)
	for _, topic := range f.Topics {
		harness.DeleteTopic(t, topic)
	}
	harness.CreateTopics(t, 1, f.Topics...)

	f.EnableCommands()
	p = f.StartActive("OUTBOXD_PURGE_AFTER=1s")
	f.WaitMetric(p, lossGauge, topics)
	harness.Eventually(t, "a scan has kept the rows", func() bool {
		kept, _ := p.Metric("outboxd_purge_kept_rows", `reason="missing"`)
		return kept == topics
	})
	commands := f.StatusCommands()
	f.Paste(commands[1:]...)
	f.WaitRows(e2e.RowCounts{})
	f.WaitMetric(p, lossGauge, 0)
	expect.Equal(t, "commands that give up", len(commands[1:]), 1)
}

// The connector's own transactions keep the stable offset below the end nearly all the time.
func TestBusyExactlyOnceDeliveryDoesNotHideALoss(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("mysql")).AllowPurge().ExactlyOnce())
	f.Set("OUTBOXD_TRANSACTION_INTERVAL=1s")
	f.deliver("lost", 30)
	f.recreateTopic()
	p := f.StartActive()
	busy := make(chan struct{})
	go func() {
		defer close(busy)
		insert := fmt.Sprintf("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'lost', 'made', '{}')", f.Types[0])
		for t.Context().Err() == nil {
			_, _ = f.DB.SQL().ExecContext(t.Context(), insert) // it ends with the test
			time.Sleep(20 * time.Millisecond)
		}
	}()
	t.Cleanup(func() { <-busy })
	harness.Eventually(t, "the topic has regained its length", func() bool { return harness.Retained(t, f.Topics[0]) > 40 })

	f.RequirePurge(0, e2e.RowCounts{"missing": 30})
	expect.Equal(t, "missing events", f.Verify(1, "--to-id", "30").Report.Counts["missing"], 30)
	f.WaitMetric(p, lossGauge, 1)
}

// Another producer has filled the topic again, so its offsets show nothing.
func TestRowsStayWhileAnotherTransactionMayHideTheirRecords(t *testing.T) {
	t.Parallel()
	f := newEventTopic(t, e2e.On("mysql"), 1)
	f.commitKeys("key-", 10, longAgo)
	f.commitKeys("lost-", 1, longAgo)
	f.publish(11)
	f.loseNewest(nil)
	tx := e2e.Republish(t, checker.Record{Topic: f.name, Key: []byte("other"), Value: []byte("{}")}, nil, kgo.TransactionalID(harness.Unique("tx-")))
	p := f.StartActive()
	f.commitKeys("later-", 1, longAgo)
	harness.Eventually(t, "publishing goes on", func() bool { return harness.Retained(t, f.name) == 12 })
	p.Stop(t)

	f.RequirePurge(10, e2e.RowCounts{"pending": 2})
	require.NoError(t, "end the transaction", tx.EndTransaction(t.Context(), kgo.TryCommit))
	harness.Eventually(t, "the transaction has ended", func() bool { return len(f.records()) == 12 })
	f.RequirePurge(1, e2e.RowCounts{"missing": 1})
}
