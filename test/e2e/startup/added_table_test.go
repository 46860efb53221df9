package startup

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// addedTableVariants covers each source. TestReadyMeansCapturedForAddedTable has the other position formats.
var addedTableVariants = []e2e.Variant{e2e.On("postgres"), {Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}}

// OUTBOXD_START applies separately to a table that is added to OUTBOXD_TABLES, or removed and added again.
//
//test:tier databases nightly=mysql
func TestAddedTableNeedsStartChoice(t *testing.T) {
	e2e.EachParallel(t, addedTableVariants, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive()
		f.Commit(20)
		f.WaitDelivered()
		p.Stop(t)
		n := f.AddTable()
		n.Commit(100)
		const both = "OUTBOXD_TABLES=outbox,more"
		e2e.RequireExit(t, f.Start(both), 2, "start_choice_needed", "more")
		refused := f.Start(both, "OUTBOXD_START="+harness.ExpiredSnapshot, "OUTBOXD_SNAPSHOT_WHERE=id < 0")
		e2e.RequireExit(t, refused, 2, "start_choice_needed", "more", "OUTBOXD_SNAPSHOT_WHERE is still set")
		p = f.Start(both, e2e.PrintedFix(t, refused, harness.PrintedStart("snapshot")))
		f.Commit(100)
		n.Commit(100)
		n.Finish(p, "a new table", 0)

		p = f.StartActive() // without the added table
		p.WaitLog(t, "a table was removed from OUTBOXD_TABLES", 0)
		f.Commit(50)
		n.WaitSaved(func(position string) bool { return !strings.Contains(position, "more") }, p)
		p.Stop(t)
		var last int64
		if err := f.DB.SQL().QueryRowContext(t.Context(), "SELECT max(id) FROM more").Scan(&last); err != nil {
			t.Fatal(err)
		}
		n.Commit(50)
		e2e.RequireExit(t, f.Start(both), 2, "start_choice_needed", "more")
		p = f.Start(both, "OUTBOXD_START=snapshot", fmt.Sprintf("OUTBOXD_SNAPSHOT_WHERE=id > %d", last))
		n.Finish(p, "a table added again", 0)
	})
}

// Only the dated now skips the existing rows of an added table. A plain one may be left over from the first start, so
// check, a standby and a start refuse it.
//
//test:tier nightly=postgres
func TestAddedTableStartsAtNow(t *testing.T) {
	e2e.EachParallel(t, addedTableVariants, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		f.Set("OUTBOXD_START=now")
		p := f.StartActive()
		f.Commit(50)
		f.WaitDelivered()
		n := f.AddTable()
		n.Commit(100)
		f.Set("OUTBOXD_TABLES=outbox,more")
		const question = "is new in OUTBOXD_TABLES and already has rows"
		e2e.RequireText(t, f.Run(2, "check"), question, true)
		standby := f.Start()
		standby.WaitLog(t, question, 0)
		standby.Stop(t)
		p.Stop(t)
		refused := f.Start()
		e2e.RequireExit(t, refused, 2, "start_choice_needed", question)

		p = f.Start(e2e.PrintedFix(t, refused, harness.PrintedStart("now")))
		p.WaitLog(t, `"rows_to_publish"`, 0) // logged once the added table is streamed
		f.Exec("DELETE FROM more")
		n.Commit(100)
		n.Finish(p, "a new table from now on", 0)
	})
}

// An empty table needs no start choice, and rows written while it is being added are published, even if
// OUTBOXD_START=now was left set.
func TestAddedEmptyTableNeedsNoStartChoice(t *testing.T) {
	e2e.EachParallel(t, addedTableVariants[1:], func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive()
		f.Commit(100)
		f.WaitDelivered()
		p.Stop(t)
		n := f.AddTable()
		oldLoad := f.StartLoad(200)
		p = f.Start("OUTBOXD_TABLES=outbox,more", "OUTBOXD_START=now")
		p.WaitLog(t, "adding new tables", 0)
		newLoad := n.StartAddedLoad(200)
		p.WaitLog(t, `"rows_to_publish"`, 0) // logged once the added table is streamed
		f.WaitRecords(300)
		f.StopLoad(oldLoad)
		f.StopLoad(newLoad)
		n.Finish(p, "an empty table", e2e.MaxDuplicates)
	})
}

// Both tables receive writes during the snapshot of an added table. Whenever the process is killed, nothing is lost or
// reordered, and duplicates stay within the limit.
//
//test:tier race
func TestAddedTableResumesWhenKilled(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		const batch = 1000 // rows per snapshot batch; a batch larger than the buffer is admitted alone
		testAddedTableKilled(t, e2e.NewFixture(t, v), e2e.MaxDuplicates+2*batch)
	})
}

// With exactly-once delivery there are no duplicates either.
//
//test:tier race
func TestExactlyOnceAddedTableResumesWhenKilled(t *testing.T) {
	e2e.EachParallel(t, e2e.PostgresOnly, func(t *testing.T, v e2e.Variant) {
		testAddedTableKilled(t, e2e.NewFixture(t, v).ExactlyOnce(), 0)
	})
}

// testAddedTableKilled kills the connector three times while it adds a table. Each kill may cause dupsPerKill
// duplicates.
func testAddedTableKilled(t *testing.T, f *e2e.Fixture, dupsPerKill int) {
	const kills = 3
	f.SmallWindow().WithTopics()
	p := f.StartActive()
	f.Commit(300)
	f.WaitDelivered()
	p.Stop(t)
	n := f.AddTable()
	rows := harness.Repetitions(3000, 100_000)
	n.Commit(rows)
	oldLoad, newLoad := f.StartLoad(75), n.StartAddedLoad(75)
	settings := []string{"OUTBOXD_TABLES=outbox,more", "OUTBOXD_START=snapshot"}
	for range kills {
		p := f.Start(settings...)
		f.WaitRecords(rows / kills)
		p.Kill()
	}
	p = f.StartActive(settings...)
	f.StopLoad(oldLoad)
	f.StopLoad(newLoad)
	n.Finish(p, "a new table under load, killed", kills*dupsPerKill)
}
