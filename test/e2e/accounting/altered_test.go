package accounting

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const alteredWarning = "a published column was updated"

// MySQL and MariaDB take turns in the scenarios where they share the code.
var (
	postgresAndMySQL   = []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}
	postgresAndMariaDB = []e2e.Variant{e2e.On("postgres"), e2e.On("mariadb")}
)

// commitAndErase inserts an old event and empties its payload before the commit, which leaves the row altered.
func commitAndErase(f *e2e.Fixture, aggregate string) {
	f.T.Helper()
	tx := purgeBegin(f, f.PurgeInsert("outbox", aggregate, 1, e2e.PurgeOld, 0))
	if _, err := tx.ExecContext(f.T.Context(), `UPDATE outbox SET payload = '{}' WHERE aggregate_id = '`+aggregate+`'`); err != nil {
		f.T.Fatal(err)
	}
	f.PurgeCommit(tx)
}

// upsertOnto writes a new payload under the id of an aggregate's only row, and returns that id.
func upsertOnto(f *e2e.Fixture, aggregate string) (id string) {
	f.T.Helper()
	id = f.QueryString("SELECT id FROM outbox WHERE aggregate_id = '" + aggregate + "'")
	insert := fmt.Sprintf(`INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES (%s, '%s', '%s', 'made', '{"second": true}')`, id, f.Types[0], aggregate)
	if f.IsPostgres() {
		f.Exec(insert + " ON CONFLICT (id) DO UPDATE SET payload = EXCLUDED.payload")
	} else {
		f.Exec(insert + " ON DUPLICATE KEY UPDATE payload = VALUES(payload)")
	}
	return id
}

// The instance records the altered rows, so they are kept even after Kafka has deleted the records that differ.
//
//test:tier nightly=postgres
func TestWarnsOfAlteredRowsAndKeepsThem(t *testing.T) {
	e2e.EachParallel(t, postgresAndMySQL, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
		f.Exec("ALTER TABLE outbox ADD status varchar(9)")
		p := f.StartActive()
		f.CommitOld("upserted", 1)
		f.CommitOld("processed", 3)
		f.Tail.WaitEvents(t, 4)
		f.Exec("UPDATE outbox SET status = 'done', payload = payload")
		id := upsertOnto(f, "upserted")
		commitAndErase(f, "emptied")
		f.Tail.WaitEvents(t, 5)
		p.WaitLog(t, alteredWarning, 1)
		harness.DeleteRecords(t, f.Topics...)
		harness.Eventually(t, "both rows are recorded", func() bool { return f.Purge("--dry-run").Kept["altered"] == 2 })
		p.Kill()

		p = f.StartActive()
		f.CommitOld("later", 1)
		f.Tail.WaitEvents(t, 6)
		p.Stop(t)
		f.RequirePurge(4, e2e.RowCounts{"altered": 2})
		f.RequireRows("outbox", e2e.RowCounts{"upserted": 1, "emptied": 1})

		if out := f.Run(0, "purge", "--older-than", "1d", "--dry-run"); !strings.Contains(out, "outboxd replay --id ID") {
			t.Errorf("purge printed no advice: %s", out)
		}
		f.Run(0, "replay", "--id", id, "--yes", "--reason", "altered")
		f.RequirePurge(1, e2e.RowCounts{"altered": 1})
	})
}

// No instance sees these updates, so only the records show them.
func TestPurgeComparesRowsWithTheirRecords(t *testing.T) {
	e2e.EachParallel(t, postgresAndMariaDB, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
		f.PartitionOutbox()
		p := f.StartActive()
		f.CommitOld("updated", 1)
		f.CommitOld("moved", 1)
		f.CommitOld("delivered", 2)
		f.Exec(f.PurgeInsert("outbox", "february", 2, "2020-02-15 12:00:00", 0))
		f.Tail.WaitEvents(t, 6)
		p.Stop(t)
		f.Exec(`UPDATE outbox SET payload = '{}' WHERE aggregate_id = 'updated'`)
		f.Exec(`UPDATE outbox SET aggregate_id = 'other' WHERE aggregate_id = 'moved'`)

		got := f.RequirePurge(4, e2e.RowCounts{"altered": 1, "missing": 1}, "--drop-partitions")
		for _, partition := range got.Partitions {
			if holdsAltered := strings.HasSuffix(partition.Name, "m1"); holdsAltered && partition.Dropped {
				t.Errorf("partition %s was dropped", partition.Name)
			}
		}
		f.RequireRows("outbox", e2e.RowCounts{"updated": 1, "other": 1})
	})
}

//test:tier nightly=mariadb
func TestWorkersLeaveAlteredRows(t *testing.T) {
	e2e.EachParallel(t, postgresAndMariaDB, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithMarking().WithTopics()
		p := f.StartActive()
		commitAndErase(f, "emptied")
		f.CommitOld("delivered", 3)
		f.WaitUnmarked(p, "the other rows are marked", "aggregate_id = 'emptied'")
		p.WaitLog(t, alteredWarning, 1)
		p.Stop(t)

		p = f.StartActive("OUTBOXD_PURGE_AFTER=1s") // a start searches for unmarked rows
		f.CommitOld("delivered", 3)
		f.Tail.WaitEvents(t, 7)
		f.WaitRows(e2e.RowCounts{"emptied": 1})
		f.WaitUnmarked(p, "the altered row stays unmarked", "aggregate_id = 'emptied'")
		p.Stop(t)
		if n := e2e.CountWarnings(p, alteredWarning); n > 0 {
			t.Errorf("marking and purging caused %d warnings of altered rows", n)
		}
	})
}

// No instance sees the update. Continuous purging finds it by the record, and must remember it once that is gone.
func TestRowThatPurgingFoundAlteredOutlastsItsRecord(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).AllowPurge().WithTopics()
	p := f.StartActive()
	f.CommitOld("updated", 1)
	f.CommitOld("delivered", 2)
	f.Tail.WaitEvents(t, 3)
	p.Stop(t)
	f.Exec(`UPDATE outbox SET payload = '{}' WHERE aggregate_id = 'updated'`)

	p = f.StartActive("OUTBOXD_PURGE_AFTER=1s")
	f.WaitRows(e2e.RowCounts{"updated": 1})
	p.Stop(t)
	harness.DeleteRecords(t, f.Topics...)
	f.RequirePurge(0, e2e.RowCounts{"altered": 1})
}

// The copy has the last delivered row, which is the only one whose contents the checkpoint remembers.
func TestPurgeKeepsSwappedInRowsWithDeliveredIDs(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).AllowPurge().WithTopics()
	p := f.StartActive()
	f.CommitOld("first", 3)
	f.CommitOld("last", 1)
	f.Tail.WaitEvents(t, 4)
	f.Exec("CREATE TABLE shadow LIKE outbox")
	f.Exec("INSERT INTO shadow SELECT * FROM outbox")
	f.Exec(`UPDATE shadow SET aggregate_id = 'unpublished', payload = '{}' WHERE aggregate_id = 'first'`)
	f.Exec("RENAME TABLE outbox TO former, shadow TO outbox")
	f.CommitOld("later", 1)
	f.Tail.WaitEvents(t, 5)
	harness.Eventually(t, "the swap has been examined", func() bool { return f.Purge("--dry-run").Deleted >= 2 })
	p.Stop(t)
	f.RequirePurge(2, e2e.RowCounts{"missing": 3})
}

// By the time that two delivered rows are to be marked, parked rows have their ids.
//
//test:tier nightly=mysql
func TestDoesNotMarkANewRowWithADeliveredID(t *testing.T) {
	e2e.EachParallel(t, postgresAndMySQL, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithMarking()
		f.WithDeadLetter()
		f.WithLimitedTopics()
		f.StartActive().Stop(t)
		f.CommitOld("delivered", 2)
		if f.IsPostgres() {
			f.Exec("TRUNCATE outbox RESTART IDENTITY")
		} else {
			f.Exec("TRUNCATE outbox")
			f.Set("OUTBOXD_ON_REUSED_IDS=publish")
		}
		commitOldRejected(f, "parked", 2)
		f.CommitOld("later", 1)

		p := f.StartActive()
		harness.Eventually(t, "the last row is marked", func() bool { return f.MarkingCount("aggregate_id = 'later' AND published_at IS NOT NULL") == 1 })
		p.Stop(t)
		if n := f.MarkingCount("aggregate_id = 'parked' AND published_at IS NOT NULL"); n > 0 {
			t.Errorf("%d parked rows are marked as delivered", n)
		}
	})
}

// The ids are UUIDs, so only the creation times can bound the rows that are in doubt.
//
//test:tier nightly=mysql,mariadb
func TestManyUpdatesKeepNoLaterRow(t *testing.T) {
	e2e.EachParallel(t, threeDatabases, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
		dropKeys(f)
		f.Exec("ALTER TABLE outbox DROP created_at")
		f.Exec("ALTER TABLE outbox ADD created_at timestamp NULL")
		p := f.StartActive("OUTBOXD_START=" + harness.DatedNow) // on MariaDB, an altered table without a counter looks used
		f.CommitOld("erased", 1100)
		f.CommitOld("untouched", 400)
		f.Tail.WaitEvents(t, 1500)
		f.Exec(`UPDATE outbox SET payload = '{}' WHERE aggregate_id = 'erased'`)
		p.Stop(t)
		p = f.StartActive("OUTBOXD_PURGE_AFTER=1s") // on Postgres, it is purging that finds the updates
		f.WaitRows(e2e.RowCounts{"erased": 1100})
		p.WaitLog(t, "OUTBOXD_ON_UPDATE=ignore", 1)
		p.Stop(t)

		p = f.StartActive()
		f.Exec(f.PurgeInsert("outbox", "later", 2, "2020-01-15 12:00:01", 0))
		f.Tail.WaitEvents(t, 1502)
		p.Stop(t)
		harness.DeleteRecords(t, f.Topics...)
		f.RequirePurge(2, e2e.RowCounts{"unverified": 1100})
		e2e.RequireText(t, f.Run(0, "purge", "--older-than", "1d", "--dry-run"), "OUTBOXD_ON_UPDATE=ignore", true)

		p = f.StartActive("OUTBOXD_PURGE_AFTER=1s", "OUTBOXD_ON_UPDATE=ignore")
		f.WaitRows(e2e.RowCounts{})
		p.Stop(t)
	})
}

//test:tier nightly=postgres
func TestIntendedUpdatesKeepNoRow(t *testing.T) {
	e2e.EachParallel(t, postgresAndMySQL, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).AllowPurge().WithTopics()
		p := f.StartActive("OUTBOXD_PURGE_AFTER=1s", "OUTBOXD_ON_UPDATE=ignore")
		commitAndErase(f, "emptied")
		f.Tail.WaitEvents(t, 1)
		f.WaitRows(e2e.RowCounts{})
		p.Stop(t)
		if n := e2e.CountWarnings(p, "updated") + e2e.CountWarnings(p, "not purged"); n > 0 {
			t.Errorf("%d warnings of intended updates", n)
		}
	})
}

// The log names such a column's type jsonb, and the catalog has the name of the domain.
func TestUpdateOfADomainOverJSONBIsNoticed(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).AllowPurge().WithTopics()
	f.Exec("CREATE DOMAIN document AS jsonb; ALTER TABLE outbox ALTER payload TYPE document")
	for i, aggregate := range []string{"updated", "delivered"} {
		p := f.StartActive()
		f.CommitOld(aggregate, 1)
		f.Tail.WaitEvents(t, i+1)
		p.Stop(t)
	}
	f.Exec(`UPDATE outbox SET payload = '{}' WHERE aggregate_id = 'updated'`)
	f.Verify(1).RequireCounts(t, "an updated row", map[string]int{"altered": 1})
	f.RequirePurge(1, e2e.RowCounts{"altered": 1})
}
