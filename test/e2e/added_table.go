package e2e

import (
	"strings"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// AddedTable is a fixture with a second outbox table, "more", whose events have their own topic.
type AddedTable struct {
	*Fixture
	table checker.Table
	rows  load.Config
}

func (f *Fixture) AddTable() AddedTable {
	f.T.Helper()
	n := AddedTable{Fixture: f, table: f.Table, rows: f.loadConfig()}
	n.table.Name, n.rows.Table.Name = "more", "more"
	n.rows.Types = []string{harness.Unique("more-")}
	topic := "outbox.event." + n.rows.Types[0]
	harness.CreateTopics(f.T, Partitions, topic)
	f.Topics = append(f.Topics, topic)
	f.Tail = harness.NewTailAt(f.T, f.Level, f.Topics...)
	if f.IsPostgres() {
		f.Exec("CREATE TABLE more (LIKE outbox INCLUDING ALL)") // shares the ID sequence of outbox
		f.Exec("ALTER TABLE more OWNER TO cdc")
	} else {
		f.Exec("CREATE TABLE more LIKE outbox")
		f.Exec("ALTER TABLE more AUTO_INCREMENT = 1000000001")
	}
	return n
}

// Commit commits events to the added table.
func (n AddedTable) Commit(events int) {
	n.T.Helper()
	cfg := n.rows
	cfg.Events = events
	if _, err := load.Run(n.T.Context(), n.DB.SQL(), cfg); err != nil {
		n.T.Fatalf("load: %v", err)
	}
}

func (n AddedTable) StartAddedLoad(perSecond int) *load.Load {
	n.T.Helper()
	cfg := n.rows
	cfg.PerSecond = perSecond
	l, err := load.Start(n.T.Context(), n.DB.SQL(), cfg)
	if err != nil {
		n.T.Fatalf("load: %v", err)
	}
	return l
}

// allEvents returns the events of both tables.
func (n AddedTable) allEvents() []checker.Event {
	n.T.Helper()
	return append(n.CommittedEvents(), n.DB.CommittedEvents(n.T, n.table)...)
}

// WaitSaved waits until the saved position satisfies match.
func (n AddedTable) WaitSaved(match func(position string) bool, p *harness.Process) {
	n.T.Helper()
	harness.Eventually(n.T, "the expected position is saved", func() bool {
		positions, _ := p.Status()["positions"].(map[string]any)
		saved, _ := positions["saved"].(string)
		return saved != "" && match(saved)
	})
}

// Finish waits until every event is delivered and both tables share one position, then stops the connector and compares
// the tables with the topics.
func (n AddedTable) Finish(p *harness.Process, what string, maxDups int) {
	n.T.Helper()
	expected := n.allEvents()
	n.Tail.WaitEvents(n.T, len(expected))
	n.WaitSaved(func(position string) bool {
		return strings.Contains(position, "more") && !strings.Contains(position, "known=")
	}, p)
	p.Stop(n.T)
	checker.Require(n.T, n.Compare(what, expected), maxDups)
}

const WithAddedTable = "outbox,more"
