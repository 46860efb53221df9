package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/load"
)

// addedTable is a fixture with a second outbox table, "more", whose events have their own topic.
type newTable struct {
	*fixture
	table checker.Table
	rows  load.Config
}

func (s *fixture) newTable() newTable {
	s.t.Helper()
	n := newTable{fixture: s, table: s.table, rows: s.loadConfig()}
	n.table.Name, n.rows.Table.Name = "more", "more"
	n.rows.Types = []string{harness.Unique("more-")}
	topic := "outbox.event." + n.rows.Types[0]
	harness.CreateTopics(s.t, partitions, topic)
	s.topics = append(s.topics, topic)
	s.tail = harness.NewTailAt(s.t, s.level, s.topics...)
	if s.isPostgres() {
		s.exec("CREATE TABLE more (LIKE outbox INCLUDING ALL)") // shares the ID sequence of outbox
		s.exec("ALTER TABLE more OWNER TO cdc")
	} else {
		s.exec("CREATE TABLE more LIKE outbox")
		s.exec("ALTER TABLE more AUTO_INCREMENT = 1000000001")
	}
	return n
}

// commit commits events to the added table.
func (n newTable) commit(events int) {
	n.t.Helper()
	cfg := n.rows
	cfg.Events = events
	if _, err := load.Run(n.t.Context(), n.db.SQL(), cfg); err != nil {
		n.t.Fatalf("load: %v", err)
	}
}

func (n newTable) committing(perSecond int) *load.Load {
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
func (n newTable) both() []checker.Event {
	n.t.Helper()
	return append(n.committedEvents(), n.db.CommittedEvents(n.t, n.table)...)
}

// waitSaved waits until the saved position satisfies match.
func (n newTable) saved(is func(position string) bool, p *harness.Process) {
	n.t.Helper()
	harness.Eventually(n.t, "the expected position is saved", func() bool {
		positions, _ := p.Status()["positions"].(map[string]any)
		saved, _ := positions["saved"].(string)
		return saved != "" && is(saved)
	})
}

// finish waits until every event is delivered and both tables share one position, then stops the connector and compares
// the tables with the topics.
func (n newTable) finish(p *harness.Process, what string, window int) {
	n.t.Helper()
	truth := n.both()
	n.tail.WaitEvents(n.t, len(truth))
	n.saved(func(position string) bool {
		return strings.Contains(position, "more") && !strings.Contains(position, "known=")
	}, p)
	p.Stop(n.t)
	checker.Require(n.t, n.compare(what, truth), window)
}

// addedTableVariants covers each database and each position format.
var joining = []variant{
	{"postgres", inFile, harness.Plain}, {"mysql", inTopic, harness.Plain}, {"mysql-nogtid", inFile, harness.Plain}, {"mariadb", inTopic, harness.Plain},
}

// OUTBOXD_START applies separately to a table that is added to OUTBOXD_TABLES, or removed and added again.
func TestNewTable(t *testing.T) {
	eachParallel(t, joining, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		s.commit(200)
		s.waitDelivered()
		p.Stop(t)
		n := s.newTable()
		n.commit(300)
		const both = "OUTBOXD_TABLES=outbox,more"
		requireExit(t, s.start(both), 2, "start_choice_needed", "more")
		requireExit(t, s.start(both, "OUTBOXD_START=resume"), 2, "start_choice_needed", "more")
		p = s.start(both, "OUTBOXD_START=snapshot")
		s.commit(100)
		n.commit(100)
		n.finish(p, "a new table", 0)

		p = s.startActive() // without the added table
		p.WaitLog(t, "does not name a table any more", 0)
		s.commit(50)
		n.saved(func(position string) bool { return !strings.Contains(position, "more") }, p)
		p.Stop(t)
		var last int64
		if err := s.db.SQL().QueryRowContext(t.Context(), "SELECT max(id) FROM more").Scan(&last); err != nil {
			t.Fatal(err)
		}
		n.commit(50)
		requireExit(t, s.start(both), 2, "start_choice_needed", "more")
		p = s.start(both, "OUTBOXD_START=snapshot", fmt.Sprintf("OUTBOXD_SNAPSHOT_WHERE=id > %d", last))
		n.finish(p, "a table added again", 0)
	})
}

// OUTBOXD_START=now skips the existing rows of an added table and publishes all later ones.
func TestNewTableFromNowOn(t *testing.T) {
	eachParallel(t, joining[:2], func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		s.commit(50)
		s.waitDelivered()
		p.Stop(t)
		n := s.newTable()
		n.commit(100)
		p = s.start("OUTBOXD_TABLES=outbox,more", "OUTBOXD_START=now")
		p.WaitLog(t, `"rows_to_publish"`, 0) // logged once the added table is streamed
		s.exec("DELETE FROM more")
		n.commit(100)
		n.finish(p, "a new table from now on", 0)
	})
}

// An empty table needs no start choice, and rows written while it is being added are published.
func TestNewTableThatIsEmpty(t *testing.T) {
	eachParallel(t, joining[:2], func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		s.commit(100)
		s.waitDelivered()
		p.Stop(t)
		n := s.newTable()
		known := s.startLoad(200)
		p = s.start("OUTBOXD_TABLES=outbox,more", "OUTBOXD_START=resume")
		p.WaitLog(t, "taking in new tables", 0)
		fresh := n.committing(200)
		p.WaitLog(t, `"rows_to_publish"`, 0) // logged once the added table is streamed
		s.waitRecords(300)
		s.stopLoad(known)
		s.stopLoad(fresh)
		n.finish(p, "an empty table", maxDuplicates)
	})
}

// Both tables receive writes during the snapshot of an added table. Whenever the process is killed, nothing is lost or
// reordered, and duplicates stay within the limit.
func TestNewTableKilled(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inFile, harness.Plain}, {"mariadb", inFile, harness.Plain}}, func(t *testing.T, at variant) {
		const batch = 1000 // rows per snapshot batch; a batch larger than the buffer is admitted alone
		newTableKilled(t, newFixture(t, at), maxDuplicates+2*batch)
	})
}

// With exactly-once delivery there are no duplicates either.
func TestExactlyOnceNewTableKilled(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}, func(t *testing.T, at variant) {
		newTableKilled(t, newFixture(t, at).exactlyOnce(), 0)
	})
}

// testAddedTableKilled kills the connector three times while it adds a table. Each kill may cause dupsPerKill
// duplicates.
func newTableKilled(t *testing.T, s *fixture, repeats int) {
	const kills = 3
	s.smallWindow().withTopics()
	p := s.startActive()
	s.commit(300)
	s.waitDelivered()
	p.Stop(t)
	n := s.newTable()
	rows := harness.Repetitions(3000, 100_000)
	n.commit(rows)
	known, fresh := s.startLoad(75), n.committing(75)
	settings := []string{"OUTBOXD_TABLES=outbox,more", "OUTBOXD_START=snapshot"}
	for range kills {
		p := s.start(settings...)
		s.waitRecords(rows / kills)
		p.Kill()
	}
	p = s.startActive(settings...)
	s.stopLoad(known)
	s.stopLoad(fresh)
	n.finish(p, "a new table under load, killed", kills*repeats)
}
