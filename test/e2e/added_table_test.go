package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// addedTable is a fixture with a second outbox table, "more", whose events have their own topic.
type addedTable struct {
	*fixture
	table checker.Table
	rows  load.Config
}

func (f *fixture) addTable() addedTable {
	f.t.Helper()
	n := addedTable{fixture: f, table: f.table, rows: f.loadConfig()}
	n.table.Name, n.rows.Table.Name = "more", "more"
	n.rows.Types = []string{harness.Unique("more-")}
	topic := "outbox.event." + n.rows.Types[0]
	harness.CreateTopics(f.t, partitions, topic)
	f.topics = append(f.topics, topic)
	f.tail = harness.NewTailAt(f.t, f.level, f.topics...)
	if f.isPostgres() {
		f.exec("CREATE TABLE more (LIKE outbox INCLUDING ALL)") // shares the ID sequence of outbox
		f.exec("ALTER TABLE more OWNER TO cdc")
	} else {
		f.exec("CREATE TABLE more LIKE outbox")
		f.exec("ALTER TABLE more AUTO_INCREMENT = 1000000001")
	}
	return n
}

// commit commits events to the added table.
func (n addedTable) commit(events int) {
	n.t.Helper()
	cfg := n.rows
	cfg.Events = events
	if _, err := load.Run(n.t.Context(), n.db.SQL(), cfg); err != nil {
		n.t.Fatalf("load: %v", err)
	}
}

func (n addedTable) startAddedLoad(perSecond int) *load.Load {
	n.t.Helper()
	cfg := n.rows
	cfg.PerSecond = perSecond
	l, err := load.Start(n.t.Context(), n.db.SQL(), cfg)
	if err != nil {
		n.t.Fatalf("load: %v", err)
	}
	return l
}

// allEvents returns the events of both tables.
func (n addedTable) allEvents() []checker.Event {
	n.t.Helper()
	return append(n.committedEvents(), n.db.CommittedEvents(n.t, n.table)...)
}

// waitSaved waits until the saved position satisfies match.
func (n addedTable) waitSaved(match func(position string) bool, p *harness.Process) {
	n.t.Helper()
	harness.Eventually(n.t, "the expected position is saved", func() bool {
		positions, _ := p.Status()["positions"].(map[string]any)
		saved, _ := positions["saved"].(string)
		return saved != "" && match(saved)
	})
}

// finish waits until every event is delivered and both tables share one position, then stops the connector and compares
// the tables with the topics.
func (n addedTable) finish(p *harness.Process, what string, maxDups int) {
	n.t.Helper()
	expected := n.allEvents()
	n.tail.WaitEvents(n.t, len(expected))
	n.waitSaved(func(position string) bool {
		return strings.Contains(position, "more") && !strings.Contains(position, "known=")
	}, p)
	p.Stop(n.t)
	checker.Require(n.t, n.compare(what, expected), maxDups)
}

// addedTableVariants covers each database and each position format.
var addedTableVariants = []variant{
	{"postgres", inFile, harness.Plain}, {"mysql", inTopic, harness.Plain}, {"mysql-nogtid", inFile, harness.Plain}, {"mariadb", inTopic, harness.Plain},
}

// OUTBOXD_START applies separately to a table that is added to OUTBOXD_TABLES, or removed and added again.
//
//test:tier databases
func TestAddedTableNeedsStartChoice(t *testing.T) {
	eachParallel(t, addedTableVariants, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(200)
		f.waitDelivered()
		p.Stop(t)
		n := f.addTable()
		n.commit(300)
		const both = "OUTBOXD_TABLES=outbox,more"
		requireExit(t, f.start(both), 2, "start_choice_needed", "more")
		requireExit(t, f.start(both, "OUTBOXD_START=resume"), 2, "start_choice_needed", "more")
		p = f.start(both, "OUTBOXD_START=snapshot")
		f.commit(100)
		n.commit(100)
		n.finish(p, "a new table", 0)

		p = f.startActive() // without the added table
		p.WaitLog(t, "a table was removed from OUTBOXD_TABLES", 0)
		f.commit(50)
		n.waitSaved(func(position string) bool { return !strings.Contains(position, "more") }, p)
		p.Stop(t)
		var last int64
		if err := f.db.SQL().QueryRowContext(t.Context(), "SELECT max(id) FROM more").Scan(&last); err != nil {
			t.Fatal(err)
		}
		n.commit(50)
		requireExit(t, f.start(both), 2, "start_choice_needed", "more")
		p = f.start(both, "OUTBOXD_START=snapshot", fmt.Sprintf("OUTBOXD_SNAPSHOT_WHERE=id > %d", last))
		n.finish(p, "a table added again", 0)
	})
}

// OUTBOXD_START=now skips the existing rows of an added table and publishes all later ones.
func TestAddedTableStartsAtNow(t *testing.T) {
	eachParallel(t, addedTableVariants[:2], func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(50)
		f.waitDelivered()
		p.Stop(t)
		n := f.addTable()
		n.commit(100)
		p = f.start("OUTBOXD_TABLES=outbox,more", "OUTBOXD_START=now")
		p.WaitLog(t, `"rows_to_publish"`, 0) // logged once the added table is streamed
		f.exec("DELETE FROM more")
		n.commit(100)
		n.finish(p, "a new table from now on", 0)
	})
}

// An empty table needs no start choice, and rows written while it is being added are published.
func TestAddedEmptyTableNeedsNoStartChoice(t *testing.T) {
	eachParallel(t, addedTableVariants[:2], func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(100)
		f.waitDelivered()
		p.Stop(t)
		n := f.addTable()
		oldLoad := f.startLoad(200)
		p = f.start("OUTBOXD_TABLES=outbox,more", "OUTBOXD_START=resume")
		p.WaitLog(t, "adding new tables", 0)
		newLoad := n.startAddedLoad(200)
		p.WaitLog(t, `"rows_to_publish"`, 0) // logged once the added table is streamed
		f.waitRecords(300)
		f.stopLoad(oldLoad)
		f.stopLoad(newLoad)
		n.finish(p, "an empty table", maxDuplicates)
	})
}

// Both tables receive writes during the snapshot of an added table. Whenever the process is killed, nothing is lost or
// reordered, and duplicates stay within the limit.
//
//test:tier race
func TestAddedTableResumesWhenKilled(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inFile, harness.Plain}, {"mariadb", inFile, harness.Plain}}, func(t *testing.T, v variant) {
		const batch = 1000 // rows per snapshot batch; a batch larger than the buffer is admitted alone
		testAddedTableKilled(t, newFixture(t, v), maxDuplicates+2*batch)
	})
}

// With exactly-once delivery there are no duplicates either.
//
//test:tier race
func TestExactlyOnceAddedTableResumesWhenKilled(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		testAddedTableKilled(t, newFixture(t, v).exactlyOnce(), 0)
	})
}

// testAddedTableKilled kills the connector three times while it adds a table. Each kill may cause dupsPerKill
// duplicates.
func testAddedTableKilled(t *testing.T, f *fixture, dupsPerKill int) {
	const kills = 3
	f.smallWindow().withTopics()
	p := f.startActive()
	f.commit(300)
	f.waitDelivered()
	p.Stop(t)
	n := f.addTable()
	rows := harness.Repetitions(3000, 100_000)
	n.commit(rows)
	oldLoad, newLoad := f.startLoad(75), n.startAddedLoad(75)
	settings := []string{"OUTBOXD_TABLES=outbox,more", "OUTBOXD_START=snapshot"}
	for range kills {
		p := f.start(settings...)
		f.waitRecords(rows / kills)
		p.Kill()
	}
	p = f.startActive(settings...)
	f.stopLoad(oldLoad)
	f.stopLoad(newLoad)
	n.finish(p, "a new table under load, killed", kills*dupsPerKill)
}
