package e2e

import "testing"

func TestPurgeKeepsRowsThatAFilterLeftOut(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics().allowPurge()
		p := f.startActive("OUTBOXD_FILTER_BY=aggregate_id", "OUTBOXD_FILTER_REGEX=event")
		f.commitOld("other", 2)
		f.commitOld("event", 1)
		f.tail.WaitRecords(t, 1)
		p.Stop(t)
		f.requirePurgeError(2, []string{"--yes"}, "config_invalid", "OUTBOXD_FILTER_BY")

		p = f.startActive()
		f.commitOld("later", 3)
		f.tail.WaitRecords(t, 4)
		p.Stop(t)
		f.requirePurge(3, rowCounts{"left_out": 3}, "--from-id", "1")
		f.requireRows("outbox", rowCounts{"other": 2, "event": 1})
	})
}

// A recovery can be all that has run with the filter.
func TestPurgeKeepsRowsThatARecoveryFilteredOut(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics().allowPurge()
	f.startActive().Stop(t)
	f.commitOld("other", 2)
	f.commitOld("event", 1)
	f.losePosition()
	f.env["OUTBOXD_FILTER_BY"], f.env["OUTBOXD_FILTER_REGEX"] = "aggregate_id", "event"
	f.recoverJSON(0, map[string]int{"fromTable": 1})
	delete(f.env, "OUTBOXD_FILTER_BY")
	f.requirePurgeError(2, []string{"--yes"}, "config_invalid", "OUTBOXD_FILTER_BY")
}

func TestPurgeKeepsUnpublishedRowsAfterTheRowIDChanges(t *testing.T) {
	for name, leaveTwo := range map[string]func(*fixture){
		"left out by setup": func(f *fixture) {
			f.commitOld("unpublished", 2)
			f.run(0, "setup", "--start", "now")
		},
		"skipped": func(f *fixture) {
			f.env["OUTBOXD_ON_REJECT"] = "skip"
			f.rejectTwo()
		},
		"parked": func(f *fixture) {
			f.withDeadLetter()
			f.rejectTwo()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, on("postgres")).withLimitedTopics().allowPurge()
			f.exec("ALTER TABLE outbox ADD seq bigint GENERATED ALWAYS AS IDENTITY (START 1000)")
			leaveTwo(f)
			f.env["OUTBOXD_COLUMN_ROW_ID"] = "seq"
			f.requirePurgeError(2, []string{"--yes"}, "config_invalid", "OUTBOXD_COLUMN_ROW_ID")

			p := f.startActive()
			f.commitOld("later", 3)
			f.waitPurgeable()
			p.Stop(t)
			f.purge()
			if rows := f.rowsByAggregate("outbox"); rows["unpublished"] != 2 || rows["later"] != 0 {
				t.Errorf("the table holds %v", rows)
			}
		})
	}
}

// rejectTwo runs the connector until it has passed two rejected events.
func (f *fixture) rejectTwo() {
	p := f.startActive()
	f.commitOldRejected("unpublished", 2)
	f.commitOld("delivered", 1)
	f.tail.WaitRecords(f.t, 1)
	p.Stop(f.t)
}
