package accounting

import (
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestPurgeKeepsRowsThatAFilterLeftOut(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics().AllowPurge()
	p := f.StartActive("OUTBOXD_FILTER_BY=aggregate_id", "OUTBOXD_FILTER_REGEX=event")
	f.CommitOld("other", 2)
	f.CommitOld("event", 1)
	f.Tail.WaitRecords(t, 1)
	p.Stop(t)
	requirePurgeError(f, 2, []string{"--yes"}, "config_invalid", "OUTBOXD_FILTER_BY")

	p = f.StartActive()
	f.CommitOld("later", 3)
	f.Tail.WaitRecords(t, 4)
	p.Stop(t)
	f.RequirePurge(3, e2e.RowCounts{"left_out": 3}, "--from-id", "1")
	f.RequireRows("outbox", e2e.RowCounts{"other": 2, "event": 1})
}

// A recovery can be all that has run with the filter.
func TestPurgeKeepsRowsThatARecoveryFilteredOut(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics().AllowPurge()
	f.StartActive().Stop(t)
	f.CommitOld("other", 2)
	f.CommitOld("event", 1)
	f.LosePosition()
	f.Env["OUTBOXD_FILTER_BY"], f.Env["OUTBOXD_FILTER_REGEX"] = "aggregate_id", "event"
	f.RecoverJSON(0, map[string]int{"fromTable": 1})
	delete(f.Env, "OUTBOXD_FILTER_BY")
	requirePurgeError(f, 2, []string{"--yes"}, "config_invalid", "OUTBOXD_FILTER_BY")
}

func TestPurgeKeepsUnpublishedRowsAfterTheRowIDChanges(t *testing.T) {
	for name, leaveTwo := range map[string]func(*e2e.Fixture){
		"left out by setup": func(f *e2e.Fixture) {
			f.CommitOld("unpublished", 2)
			f.Run(0, "setup", "--start", harness.DatedNow)
		},
		"parked": func(f *e2e.Fixture) {
			f.WithDeadLetter()
			rejectTwo(f)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.On("postgres")).WithLimitedTopics().AllowPurge()
			f.Exec("ALTER TABLE outbox ADD seq bigint GENERATED ALWAYS AS IDENTITY (START 1000)")
			leaveTwo(f)
			f.Env["OUTBOXD_COLUMN_ROW_ID"] = "seq"
			requirePurgeError(f, 2, []string{"--yes"}, "config_invalid", "OUTBOXD_COLUMN_ROW_ID")

			p := f.StartActive()
			f.CommitOld("later", 3)
			f.WaitPurgeable()
			p.Stop(t)
			f.Purge()
			if rows := f.RowsByAggregate("outbox"); rows["unpublished"] != 2 || rows["later"] != 0 {
				t.Errorf("the table holds %v", rows)
			}
		})
	}
}

// rejectTwo runs the connector until it has passed two rejected events.
func rejectTwo(f *e2e.Fixture) {
	p := f.StartActive()
	commitOldRejected(f, "unpublished", 2)
	f.CommitOld("delivered", 1)
	f.Tail.WaitRecords(f.T, 1)
	p.Stop(f.T)
}
