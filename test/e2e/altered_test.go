package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

const alteredWarning = "a published column was updated"

var alteredVariants = []variant{on("postgres"), on("mysql"), on("mariadb")}

// commitAndFillIn inserts an old event and replaces its payload before the commit, as JPA does.
func (f *fixture) commitAndFillIn(aggregate string) {
	f.t.Helper()
	tx := f.purgeBegin(f.purgeInsert("outbox", aggregate, 1, purgeOld, 0))
	if _, err := tx.ExecContext(f.t.Context(), `UPDATE outbox SET payload = '{"filled": true}' WHERE aggregate_id = '`+aggregate+`'`); err != nil {
		f.t.Fatal(err)
	}
	f.purgeCommit(tx)
}

// upsertOnto writes a new payload under the id of an aggregate's only row, and returns that id.
func (f *fixture) upsertOnto(aggregate string) (id string) {
	f.t.Helper()
	id = f.queryString("SELECT id FROM outbox WHERE aggregate_id = '" + aggregate + "'")
	insert := fmt.Sprintf(`INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES (%s, '%s', '%s', 'made', '{"second": true}')`, id, f.types[0], aggregate)
	if f.isPostgres() {
		f.exec(insert + " ON CONFLICT (id) DO UPDATE SET payload = EXCLUDED.payload")
	} else {
		f.exec(insert + " ON DUPLICATE KEY UPDATE payload = VALUES(payload)")
	}
	return id
}

// The instance records the altered rows, so they are kept even after Kafka has deleted the records that differ.
func TestWarnsOfAlteredRowsAndKeepsThem(t *testing.T) {
	eachParallel(t, alteredVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).allowPurge().withTopics()
		f.exec("ALTER TABLE outbox ADD status varchar(9)")
		p := f.startActive()
		f.commitOld("upserted", 1)
		f.commitOld("processed", 3)
		f.tail.WaitEvents(t, 4)
		f.exec("UPDATE outbox SET status = 'done', payload = payload")
		id := f.upsertOnto("upserted")
		f.commitAndFillIn("filled")
		f.tail.WaitEvents(t, 5)
		p.WaitLog(t, alteredWarning, 1)
		harness.DeleteRecords(t, f.topics...)
		harness.Eventually(t, "both rows are recorded", func() bool { return f.purge("--dry-run").Kept["altered"] == 2 })
		p.Kill()

		p = f.startActive()
		f.commitOld("later", 1)
		f.tail.WaitEvents(t, 6)
		p.Stop(t)
		f.requirePurge(4, rowCounts{"altered": 2})
		f.requireRows("outbox", rowCounts{"upserted": 1, "filled": 1})

		if out := f.run(0, "purge", "--older-than", "1d", "--dry-run"); !strings.Contains(out, "outboxd replay --id ID") {
			t.Errorf("purge printed no advice: %s", out)
		}
		f.run(0, "replay", "--id", id, "--yes", "--reason", "altered")
		f.requirePurge(1, rowCounts{"altered": 1})
	})
}

// No instance sees these updates, so only the records show them.
func TestPurgeComparesRowsWithTheirRecords(t *testing.T) {
	eachParallel(t, alteredVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).allowPurge().withTopics()
		f.partitionOutbox()
		p := f.startActive()
		f.commitOld("updated", 1)
		f.commitOld("moved", 1)
		f.commitOld("delivered", 2)
		f.exec(f.purgeInsert("outbox", "february", 2, "2020-02-15 12:00:00", 0))
		f.tail.WaitEvents(t, 6)
		p.Stop(t)
		f.exec(`UPDATE outbox SET payload = '{}' WHERE aggregate_id = 'updated'`)
		f.exec(`UPDATE outbox SET aggregate_id = 'other' WHERE aggregate_id = 'moved'`)

		got := f.requirePurge(4, rowCounts{"altered": 1, "missing": 1}, "--drop-partitions")
		for _, partition := range got.Partitions {
			if holdsAltered := strings.HasSuffix(partition.Name, "m1"); holdsAltered && partition.Dropped {
				t.Errorf("partition %s was dropped", partition.Name)
			}
		}
		f.requireRows("outbox", rowCounts{"updated": 1, "other": 1})
	})
}

func TestWorkersLeaveAlteredRows(t *testing.T) {
	eachParallel(t, alteredVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).allowPurge().withMarking().withTopics()
		p := f.startActive()
		f.commitAndFillIn("filled")
		f.commitOld("delivered", 3)
		f.waitUnmarked(p, "the other rows are marked", "aggregate_id = 'filled'")
		p.WaitLog(t, alteredWarning, 1)
		p.Stop(t)

		p = f.startActive("OUTBOXD_PURGE_AFTER=1s") // a start searches for unmarked rows
		f.commitOld("delivered", 3)
		f.tail.WaitEvents(t, 7)
		f.waitRows(rowCounts{"filled": 1})
		f.waitUnmarked(p, "the altered row stays unmarked", "aggregate_id = 'filled'")
		p.Stop(t)
		if n := countWarnings(p, alteredWarning); n > 0 {
			t.Errorf("marking and purging caused %d warnings of altered rows", n)
		}
	})
}

// No instance sees the update. Continuous purging finds it by the record, and must remember it once that is gone.
func TestRowThatPurgingFoundAlteredOutlastsItsRecord(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).allowPurge().withTopics()
	p := f.startActive()
	f.commitOld("updated", 1)
	f.commitOld("delivered", 2)
	f.tail.WaitEvents(t, 3)
	p.Stop(t)
	f.exec(`UPDATE outbox SET payload = '{}' WHERE aggregate_id = 'updated'`)

	p = f.startActive("OUTBOXD_PURGE_AFTER=1s")
	f.waitRows(rowCounts{"updated": 1})
	p.Stop(t)
	harness.DeleteRecords(t, f.topics...)
	f.requirePurge(0, rowCounts{"altered": 1})
}

// The copy has the last delivered row, which is the only one whose contents the checkpoint remembers.
func TestPurgeKeepsSwappedInRowsWithDeliveredIDs(t *testing.T) {
	eachParallel(t, []variant{on("mysql"), on("mariadb")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).allowPurge().withTopics()
		p := f.startActive()
		f.commitOld("first", 3)
		f.commitOld("last", 1)
		f.tail.WaitEvents(t, 4)
		f.exec("CREATE TABLE shadow LIKE outbox")
		f.exec("INSERT INTO shadow SELECT * FROM outbox")
		f.exec(`UPDATE shadow SET aggregate_id = 'unpublished', payload = '{}' WHERE aggregate_id = 'first'`)
		f.exec("RENAME TABLE outbox TO former, shadow TO outbox")
		f.commitOld("later", 1)
		f.tail.WaitEvents(t, 5)
		harness.Eventually(t, "the swap has been examined", func() bool { return f.purge("--dry-run").Deleted >= 2 })
		p.Stop(t)
		f.requirePurge(2, rowCounts{"missing": 3})
	})
}

// By the time that two delivered rows are to be marked, parked rows have their ids.
func TestDoesNotMarkANewRowWithADeliveredID(t *testing.T) {
	eachParallel(t, alteredVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withMarking()
		f.withDeadLetter()
		f.withLimitedTopics()
		f.startActive().Stop(t)
		f.commitOld("delivered", 2)
		if f.isPostgres() {
			f.exec("TRUNCATE outbox RESTART IDENTITY")
		} else {
			f.exec("TRUNCATE outbox")
		}
		f.commitOldRejected("parked", 2)
		f.commitOld("later", 1)

		p := f.startActive()
		harness.Eventually(t, "the last row is marked", func() bool { return f.markingCount("aggregate_id = 'later' AND published_at IS NOT NULL") == 1 })
		p.Stop(t)
		if n := f.markingCount("aggregate_id = 'parked' AND published_at IS NOT NULL"); n > 0 {
			t.Errorf("%d parked rows are marked as delivered", n)
		}
	})
}
