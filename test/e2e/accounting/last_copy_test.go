package accounting

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests are about accidents after which a row is the only copy of its event.

var giveUpCommand = regexp.MustCompile("outboxd purge [^`\\n\"]*--give-up [a-z]+-[0-9a-f]+")

// giveUpIn returns the commands in text that give up some rows.
func giveUpIn(t *testing.T, text string, want int) []string {
	t.Helper()
	commands := slices.Compact(giveUpCommand.FindAllString(text, -1))
	if len(commands) != want {
		t.Fatalf("%d commands give up rows, want %d:\n%s", len(commands), want, text)
	}
	return commands
}

// purging is a connector whose rows are purged either continuously or by a scheduled job.
type purging struct {
	*e2e.Fixture
	continuous bool
}

// eachPurging runs a test on each database, and purges continuously on those in continuousOn. All but usual are extra cases.
func eachPurging(t *testing.T, usual, continuousOn string, test func(*testing.T, purging)) {
	e2e.EachParallel(t, usuallyOn(usual), func(t *testing.T, v e2e.Variant) {
		f := withOneTopic(e2e.NewFixture(t, v).AllowPurge())
		f.continuous = slices.Contains(strings.Fields(continuousOn), f.Service)
		test(t, f)
	})
}

func withOneTopic(f *e2e.Fixture) purging {
	f.Topics = f.Topics[:1]
	return purging{Fixture: f.WithTopics()}
}

// purge lets purging see every old row, requires the rows that stay and why old ones are kept, and returns the output.
func (f purging) purge(rows, kept e2e.RowCounts) string {
	f.T.Helper()
	if !f.continuous {
		// A job of those who came from Debezium has a boundary.
		p := f.RunProcess(e2e.PurgeExit(kept), "purge", "--older-than", "1d", "--since", "2019-01-01", "--yes")
		if kept["missing"] > 0 {
			e2e.RequireExit(f.T, p, 1, "verify_differs", "missing from Kafka", "only copy", "outboxd verify")
		}
		f.RequireRows("outbox", rows)
		f.RequirePurge(0, kept, "--dry-run")
		return p.Stdout()
	}

	p := f.StartActive("OUTBOXD_PURGE_AFTER=1s")
	harness.Eventually(f.T, fmt.Sprint("a whole scan has kept ", kept), func() bool {
		left := f.RowsByAggregate("outbox")
		for aggregate, n := range rows {
			if left[aggregate] < n {
				f.T.Fatalf("the outbox holds %v, want %v", left, rows)
			}
		}
		for reason, n := range kept {
			if got, _ := p.Metric("outboxd_purge_kept_rows", `reason="`+reason+`"`); int(got) != n {
				return false
			}
		}
		return maps.Equal(left, rows)
	})
	p.Stop(f.T)
	return p.Log()
}

// pasteBesideALoss runs a printed purge that must fail, because it does not give up all missing rows.
func (f purging) pasteBesideALoss(command string) {
	f.T.Helper()
	e2e.RequireExit(f.T, f.RunProcess(1, append(strings.Fields(command)[1:], "--yes")...), 1, "verify_differs")
}

// deliver publishes n old events of an aggregate, and returns the log of that start.
func (f purging) deliver(aggregate string, n int) string {
	f.T.Helper()
	before := len(harness.Records(f.T, f.Topics...))
	p := f.StartActive()
	f.CommitOld(aggregate, n)
	harness.Eventually(f.T, "the events are published", func() bool { return len(harness.Records(f.T, f.Topics...)) == before+n })
	p.Stop(f.T)
	return p.Log()
}

// withOtherTopic returns the same connector with a new topic.
func (f purging) withOtherTopic() purging {
	other := purging{f.CopyWith(), f.continuous}
	renameTopic(other.Fixture)
	return other
}

func (f purging) recreateTopic() {
	harness.DeleteTopic(f.T, f.Topics[0])
	f.WithTopics()
}

// retain lets retention remove every record, also from the partitions that have none yet.
func (f purging) retain() {
	for _, key := range harness.NumberedKeys(20) {
		harness.Produce(f.T, f.Topics[0], string(key), []byte("{}"))
	}
	harness.DeleteRecords(f.T, f.Topics[0])
}

func TestRowsOfAWrongDeployAreMissingAfterItsRollback(t *testing.T) {
	eachPurging(t, "postgres mysql", "postgres mariadb", func(t *testing.T, f purging) {
		f.deliver("before", 5)
		log := f.withOtherTopic().deliver("misplaced", 20)
		e2e.RequireText(t, log, "If the change is a mistake", true)
		giveUpIn(t, log, 1)
		log = f.deliver("after", 3)
		e2e.RequireText(t, log, "are missing here", true)
		giveUp := giveUpIn(t, log, 1)

		f.retain()
		giveUpIn(t, f.purge(e2e.RowCounts{"misplaced": 20}, e2e.RowCounts{"missing": 20}), 1)
		f.Verify(1).RequireCounts(t, "after the rollback", map[string]int{"missing": 20})
		e2e.RequireText(t, f.CheckFix("table.purge"), giveUp[0], true)
		fixes := f.CommandsOf(f.RunProcess(1, "verify"))
		if !slices.Equal(fixes, []string{"outboxd recover", giveUp[0]}) {
			t.Fatalf("verify advises %q", fixes)
		}

		if f.Service == "mariadb" {
			f.Paste(fixes[1])
			f.Verify(0).RequireCounts(t, "once they are given up", map[string]int{"skipped": 20})
		} else {
			f.RecoverAsAdvised(f.RunProcess(1, "verify")) // the later events are gone, so it asks
			f.RequireRecords(20)
			f.retain()
			f.Verify(0).RequireCounts(t, "once the recovered events have expired", map[string]int{"expired": 20})
		}
		f.purge(e2e.RowCounts{}, e2e.RowCounts{})
		e2e.RequireText(t, f.Reported("table.purge"), "--give-up", false)
	})
}

// Neither a wrong first topic nor a step on the way can be told from a move.
func TestRowsOfEachEarlierTopicStayUntilItIsGivenUp(t *testing.T) {
	eachPurging(t, "mysql", "mysql", func(t *testing.T, f purging) {
		f.deliver("first", 4)
		f.withOtherTopic().deliver("misplaced", 2)
		f = f.withOtherTopic()
		f.deliver("current", 3)
		e2e.RequireText(t, f.deliver("current", 1), "has changed", false)
		f.retain()

		giveUp := giveUpIn(t, f.purge(e2e.RowCounts{"first": 4, "misplaced": 2}, e2e.RowCounts{"earlier_settings": 6}), 2)
		e2e.RequireText(t, f.Run(0, "verify"), "6 events "+earlierLine, true)
		e2e.RequireText(t, f.Run(0, "recover", "--yes"), "Nothing to recover", true)
		f.Paste(giveUp[0])
		f.RequireRows("outbox", e2e.RowCounts{"misplaced": 2})
		f.Paste(giveUp[0]) // as in a scheduled job
		f.purge(e2e.RowCounts{"misplaced": 2}, e2e.RowCounts{"earlier_settings": 2})
		f.RequireRecords(0)

		f.Paste(printedCommand(t, f.Run(0, "verify"), "replay"))
		f.purge(e2e.RowCounts{}, e2e.RowCounts{})
		f.RequireRecords(2)
	})
}

// The table is too large to list, as a real one is, and its ids have gaps.
func TestCopyThatLacksItsEndIsRecovered(t *testing.T) {
	eachPurging(t, "mariadb", "mariadb", func(t *testing.T, f purging) {
		f.deliver("copied", 1100)
		_ = f.InsertUncommitted().Rollback()
		time.Sleep(1100 * time.Millisecond) // MariaDB's commit times are whole seconds
		p := f.StartActive()
		f.CommitOld("copied", 20)
		f.Tail.WaitEvents(t, 1120)
		p.Stop(t)

		records := harness.Records(t, f.Topics[0])
		f = f.withOtherTopic()
		copyRecords(t, f.Topics[0], records[100:1100]) // it has begun late too
		f.StartActive().Stop(t)
		f.Verify(1).RequireCounts(t, "after the failover", map[string]int{"missing": 20, "expired": 100})

		f.purge(e2e.RowCounts{"copied": 120}, e2e.RowCounts{"earlier_settings": 120})
		f.Verify(1).RequireCounts(t, "without the rows of the copy", map[string]int{"missing": 20, "expired": 100, "extra": 1000})
		e2e.RequireText(t, f.CommandsOf(f.RunProcess(1, "verify"))[0]+".", "outboxd recover.", true)
		f.RecoverJSON(0, map[string]int{"fromTable": 20})
		f.RequireRecords(1020)
		f.Paste(giveUpIn(t, f.Run(0, "verify"), 1)...)
		f.purge(e2e.RowCounts{}, e2e.RowCounts{})
	})
}

func TestRowsOfARecreatedTopicOutlastRetention(t *testing.T) {
	eachPurging(t, "postgres", "postgres", func(t *testing.T, f purging) {
		p := f.StartActive()
		f.CommitOld("old", 3)
		f.Exec(f.PurgeInsert("outbox", "young", 2, time.Now().Add(12*time.Hour).Format(time.DateTime), 0))
		f.Tail.WaitEvents(t, 5)
		p.Stop(t)
		f.recreateTopic()
		// Neither another address of the cluster, nor a default that is spelled out, nor a start without events is a move.
		f.Set("OUTBOXD_KAFKA_BROKERS="+strings.ReplaceAll(f.Env["OUTBOXD_KAFKA_BROKERS"], "127.0.0.1", "localhost"), "OUTBOXD_COLUMN_PAYLOAD=payload")
		f.StartActive("OUTBOXD_TOPIC=" + f.Topics[0] + ".mistake").Stop(t)
		f.deliver("later", 1)
		giveUpIn(t, f.purge(e2e.RowCounts{"old": 3, "young": 2}, e2e.RowCounts{"missing": 3}), 1)

		f.deliver("later", 1)
		f.retain()
		f.Exec("UPDATE outbox SET created_at = '" + e2e.PurgeOld + "' WHERE aggregate_id = 'young'")
		f.Run(0, "checkpoint", "copy", "--to", "file:moved.checkpoint", "--yes")
		f.Set("OUTBOXD_CHECKPOINT=file:moved.checkpoint")
		f.purge(e2e.RowCounts{"old": 3, "young": 2}, e2e.RowCounts{"missing": 5})
		f.Verify(1).RequireCounts(t, "after retention", map[string]int{"missing": 5})

		f.RecoverAsAdvised(f.RunProcess(1, "verify")) // the later events are gone, so it asks
		f.RequireRecords(5)
		f.retain()
		f.Verify(0)
		f.purge(e2e.RowCounts{}, e2e.RowCounts{})
	})
}

func TestRowsOfADeletedTopicGoOnlyOnceItIsGivenUp(t *testing.T) {
	eachPurging(t, "mariadb", "mysql", func(t *testing.T, f purging) {
		f.Set("OUTBOXD_CHECKPOINT=kafka:" + harness.NewCheckpointTopic(t))
		f.deliver("retired", 3)
		harness.DeleteTopic(t, f.Topics[0])
		giveUp := giveUpIn(t, f.Run(1, "purge", "--older-than", "1d", "--dry-run"), 1)
		f.purge(e2e.RowCounts{"retired": 3}, e2e.RowCounts{"missing": 3})
		e2e.RequireExit(t, f.RunProcess(2, "purge", "--give-up", "loss-0", "--yes"), 2, "config_invalid", "names none of the rows")

		if f.continuous { // it learns of the consent from the store
			p := f.StartActive("OUTBOXD_PURGE_AFTER=1s")
			p.WaitLog(t, "some rows are not purged", 1)
			f.Paste(giveUpIn(t, f.CheckFix("table.purge"), 1)...)
			f.WaitRows(e2e.RowCounts{})
			p.Stop(t)
		} else {
			f.Paste(giveUp...)
			f.RequireRows("outbox", e2e.RowCounts{})
		}
		f.Verify(0)

		// The flag stays in the job, and the topic is deleted once more.
		f.WithTopics()
		f.deliver("lost", 2)
		harness.DeleteTopic(t, f.Topics[0])
		f.pasteBesideALoss(giveUp[0])
		f.RequireRows("outbox", e2e.RowCounts{"lost": 2})

		e2e.RequireText(t, e2e.PastedLines(f.Run(1, "purge", "--older-than", "1d", "--yes"))[0], "outboxd verify", true)
		f.Paste(f.CommandsOf(f.RunProcess(1, "verify"))[0])
		f.RequireRecords(2)
	})
}

func TestEventsThatWereOnlyPrintedAreMissing(t *testing.T) {
	eachPurging(t, "postgres", "mariadb", func(t *testing.T, f purging) {
		trial := f.CopyWith("OUTBOXD_SINK=stdout")
		if f.Service != "mysql" {
			trial.Set("OUTBOXD_TOPIC=trial")
		}
		p := trial.StartActive()
		f.CommitOld("printed", 3)
		harness.Eventually(t, "the events are printed", func() bool { return trial.Purge("--dry-run").Deleted == 3 })
		p.Stop(t)

		f.deliver("published", 1)
		f.retain()
		f.purge(e2e.RowCounts{"printed": 3}, e2e.RowCounts{"missing": 3})
		f.RecoverAsAdvised(f.RunProcess(1, "verify")) // the later events are gone, so it asks
		f.RequireRecords(3)
		f.Verify(0)
	})
}

func TestPurgeRefusesAnOutdatedTopic(t *testing.T) {
	eachPurging(t, "postgres", "", func(t *testing.T, outdated purging) {
		outdated.deliver("earlier", 1)
		f := outdated.withOtherTopic()
		f.deliver("lost", 3)
		f.recreateTopic()
		outdated.retain()
		e2e.RequireExit(t, outdated.RunProcess(2, "purge", "--older-than", "1d", "--yes"), 2, "config_invalid", "with the connector's environment")
		f.RequireRows("outbox", e2e.RowCounts{"earlier": 1, "lost": 3})
	})
}

func TestGivingUpNeedsNoPrivilegeToDelete(t *testing.T) {
	t.Parallel()
	f := withOneTopic(e2e.NewFixture(t, e2e.On("mysql")))
	f.deliver("before", 1)
	f.withOtherTopic().deliver("read", 2)
	f.StartActive().Stop(t)
	e2e.RequireExit(t, f.RunProcess(2, "purge", "--older-than", "1d", "--yes"), 2, "grant_missing", "DELETE")
	f.Paste(giveUpIn(t, f.RunProcess(1, "verify").Log(), 1)...)
	f.Verify(0)
}
