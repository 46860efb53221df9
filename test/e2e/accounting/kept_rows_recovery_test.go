package accounting

import (
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// These tests are about what a recovery does with the rows that purging keeps.

// An automatic recovery publishes only its gap. Neither the kept rows nor giving them up looks like a deletion.
func TestKeptRowsDoNotConcernAnAutomaticRecovery(t *testing.T) {
	e2e.EachExclusive(t, postgresAndMySQL, func(t *testing.T, v e2e.Variant) {
		f := withOneTopic(e2e.NewRecoveringFixture(t, v).AllowPurge())
		f.deliver("lost", 2)
		f.withOtherTopic().deliver("misplaced", 3)
		f.recreateTopic()
		f.deliver("purged", 2)
		giveUp := giveUpIn(t, f.purge(e2e.RowCounts{"lost": 2, "misplaced": 3}, e2e.RowCounts{"missing": 5}), 2)

		for round := range 2 {
			if round == 1 { // the newest row that was read is gone in the first, so that the table looks truncated
				f.deliver("recent", 1)
			}
			f.CommitOld("gap", 1)
			f.LosePosition()
			p := f.StartActive()
			p.WaitLog(t, e2e.RecoveredLine, 1)
			p.Stop(t)
			f.RequireRecords(3 + 2*round)
			if round == 0 {
				f.Verify(1).RequireCounts(t, "after the recovery", map[string]int{"missing": 5, "extra": 2})
				f.pasteBesideALoss(giveUp[0])
				f.Paste(giveUp[1])
				f.RequireRows("outbox", e2e.RowCounts{})
			}
		}
	})
}

// The rows of the later events are purged, and neither the ids nor a local time that is ahead show their order.
func TestRecoveryOfKeptRowsAsksBeforeReordering(t *testing.T) {
	for _, accident := range []string{"wrong deploy", "recreated topic", "recreated topic and retention"} {
		t.Run(accident, func(t *testing.T) {
			t.Parallel()
			f := withOneTopic(e2e.NewFixture(t, e2e.On("mysql")).AllowPurge())
			f.Exec("ALTER TABLE outbox MODIFY id char(36) NOT NULL DEFAULT (uuid()), MODIFY created_at datetime(6) NOT NULL")
			deliver := func(to purging) {
				p := to.StartActive()
				f.Exec(f.PurgeInsert("outbox", "a", 1, time.Now().UTC().Add(9*time.Hour).Format("2006-01-02 15:04:05.000000"), 0))
				harness.Eventually(t, "the event is published", func() bool { return len(harness.Records(t, to.Topics...)) == 1 })
				p.Stop(t)
			}
			if accident == "wrong deploy" {
				f.StartActive().Stop(t)
				deliver(f.withOtherTopic())
			} else {
				deliver(f)
				f.recreateTopic()
			}
			deliver(f)
			f.RequirePurge(1, e2e.RowCounts{"missing": 1}, "--older-than", "0s")
			if strings.HasSuffix(accident, "retention") {
				f.retain()
			}
			f.RequireRecoverRefuses(2, "decision_needed", "--allow-reorder")
		})
	}
}

// Only the id of the gap's row shows that the table was not truncated.
func TestKeptRowsWithoutACreationTimeDoNotStopARecovery(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("postgres")}, func(t *testing.T, v e2e.Variant) {
		f := withOneTopic(e2e.NewRecoveringFixture(t, v).AllowPurge())
		f.Exec("ALTER TABLE outbox DROP COLUMN created_at")
		commit := func() {
			f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.Types[0] + "', 'a', 'made', '{}')")
		}
		deliver := func() {
			p := f.StartActive()
			commit()
			harness.Eventually(t, "the event is published", func() bool { return len(harness.Records(t, f.Topics...)) == 1 })
			p.Stop(t)
		}
		deliver()
		f = f.withOtherTopic()
		deliver()
		f.RequirePurge(1, e2e.RowCounts{"earlier_settings": 1}, "--older-than", "0s")

		commit()
		f.LosePosition()
		p := f.StartActive()
		p.WaitLog(t, e2e.RecoveredLine, 1)
		p.Stop(t)
		f.RequireRecords(2)
	})
}

func TestRecoveryBeforeTheNextStartKeepsTheOrder(t *testing.T) {
	for accident, service := range map[string]string{"wrong deploy": "mysql", "lagging copy": "postgres"} {
		t.Run(accident, func(t *testing.T) {
			t.Parallel()
			f := withOneTopic(e2e.NewFixture(t, e2e.On(service)).AllowPurge())
			if accident == "wrong deploy" {
				f.deliver("a", 8)
				e2e.RequireText(t, f.withOtherTopic().deliver("a", 2), "run `outboxd verify`, and follow its advice before you start", true)
			} else {
				f.deliver("a", 10)
				records := harness.Records(t, f.Topics[0])
				f = f.withOtherTopic()
				e2e.RequireText(t, f.Run(0, "recover", "--yes"), "Nothing to recover", true) // so far it is a plain move
				copyRecords(t, f.Topics[0], records[:8])
			}
			f.CommitOld("a", 1)

			f.Paste(f.CommandsOf(f.RunProcess(1, "verify"))[0])
			f.RequireRecords(11)
			f.Verify(0)
			f.deliver("a", 1)
			f.retain()
			f.Verify(0)
			f.purge(e2e.RowCounts{}, e2e.RowCounts{})
		})
	}
}

func TestRecoveryOfLaterRowsGivesUpNoLoss(t *testing.T) {
	for _, accident := range []string{"wrong deploy", "recreated topic"} {
		t.Run(accident, func(t *testing.T) {
			t.Parallel()
			f := withOneTopic(e2e.NewFixture(t, e2e.On("postgres")).AllowPurge())
			f.StartActive().Stop(t)
			if accident == "wrong deploy" {
				f.withOtherTopic().deliver("lost", 3)
			} else {
				f.deliver("lost", 3)
				f.recreateTopic()
			}
			f.StartActive().Stop(t)
			f.purge(e2e.RowCounts{"lost": 3}, e2e.RowCounts{"missing": 3})

			f.Run(0, "recover", "--since", "1d", "--yes")
			f.retain()
			giveUpIn(t, f.Run(1, "purge", "--older-than", "1d", "--since", "2019-01-01", "--yes"), 1)
			f.RequireRows("outbox", e2e.RowCounts{"lost": 3})
		})
	}
}
