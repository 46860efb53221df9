package histories

import (
	"encoding/json"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// The connectors search for unlogged rows all the time. Only a row that has bypassed the log may raise the alarm.

// binaryPath searches 25 to 50 ms after a stream opens, and then every 250 ms. Many instances run for less than a second.
var binaryPath = harness.SearchingBinary(1200)

const (
	searchEndedLine   = "the search for rows that the log lacks has ended"
	searchedTableLine = "searched a table's new rows" // which was therefore not left out
	foundLine         = "the table has rows that the log lacks"
	alarmLine         = "not ready: rows reached a table without passing through the log"
)

// unloggedReport matches the alarm in the status, and the failure of purge.
var unloggedReport = regexp.MustCompile(`rows reached ([^"]+?) without passing through the log, and are not published`)

// searches counts what a history's connectors have done.
type searches struct {
	tables   int // searches of one table
	required int // alarms that had to come
}

// hasSearched reports whether an instance has done the first search that the history can wait for.
func (p *process) hasSearched() bool {
	return !harness.SearchesOften() || p.stderr.count(searchEndedLine) > 0
}

// checkAlarms requires a cause for each alarm that a process has printed so far.
func (c *connector) checkAlarms(p *process) {
	for line := range strings.Lines(p.stderr.String()) {
		var entry struct {
			Table    string
			Tables   []string
			From, To int64
		}
		switch {
		case strings.Contains(line, foundLine) && json.Unmarshal([]byte(line), &entry) == nil:
			isAmong := func(e *event) bool { return e.integerID() >= entry.From && e.integerID() <= entry.To }
			if !slices.ContainsFunc(c.causes(p, entry.Table), isAmong) {
				c.violate(falseUnlogged, "a search suspects the ids %d to %d of %s, but no unpublished row among them has bypassed the log", entry.From, entry.To, entry.Table)
			}
		case strings.Contains(line, alarmLine) && json.Unmarshal([]byte(line), &entry) == nil:
			c.requireCauses(p, entry.Tables)
		default:
			c.checkReportedTables(p, line)
		}
	}
}

// checkReportedTables requires a cause if a text reports unlogged rows.
func (c *connector) checkReportedTables(p *process, text string) {
	if match := unloggedReport.FindStringSubmatch(text); match != nil {
		c.requireCauses(p, strings.Split(match[1], ", "))
	}
}

func (c *connector) requireCauses(p *process, tables []string) {
	for _, table := range tables {
		if len(c.causes(p, table)) == 0 {
			c.violate(falseUnlogged, "outboxd %s reports unlogged rows in %s, but no unpublished row of it has bypassed the log", p.cmd.Args[1], table)
		}
	}
}

// causes returns the rows of a qualified table that have bypassed the log, unless a recovery had published them before
// the process began.
func (c *connector) causes(p *process, table string) []*event {
	return filter(c.history.events, func(e *event) bool {
		published := e.publishedBy > 0 && e.publishedBy <= p.recoveries
		return e.bypassed && !published && e.owner == c && strings.HasSuffix(table, "."+e.table)
	})
}

// integerID returns 0 for a UUID.
func (e *event) integerID() int64 {
	id, _ := strconv.ParseInt(e.id, 10, 64)
	return id
}

// searchable reports whether the connector is running with a complete tally of integer ids, of rows that are kept.
func (c *connector) searchable() bool {
	complete := c.world.start != startRelay && !c.tampered && !c.doubts() && !c.restored && !c.idsReused
	kept := !slices.ContainsFunc(c.events, func(e *event) bool { return e.deletedByApp })
	return harness.SearchesOften() && c.world.ids != uuidIDs && complete && kept && c.caughtUp()
}

// requireAlarm requires that a searchable connector reports new unlogged rows, if they lie above the excluded ones.
func (c *connector) requireAlarm(unlogged []*event) {
	excludedUpTo := int64(math.MinInt64)
	for _, e := range filter(c.events, func(e *event) bool { return e.excluded != "" || e.fromTable() }) {
		if !slices.Contains(unlogged, e) {
			excludedUpTo = max(excludedUpTo, e.integerID())
		}
	}
	if !slices.ContainsFunc(unlogged, func(e *event) bool { return e.integerID() > excludedUpTo }) {
		return
	}
	c.searches.required++
	if !poll(patience/2, func() bool { return !c.running() || unloggedReport.MatchString(c.get("/status")) }) {
		c.violate(unloggedUnreported, "the status does not report %s", describe(unlogged))
	}
}

// severalSearches is how many searches of a table nearly every history with integer ids must have. The others' tables
// are left out.
const severalSearches = 3

// searchTotals adds up the histories with integer ids.
type searchTotals struct {
	searches
	histories int
	few       []uint64 // the seeds without severalSearches
}

func (s *searchTotals) add(seed uint64, h *history) {
	if h.world.ids == uuidIDs {
		return
	}
	s.histories++
	s.tables += h.searches.tables
	s.required += h.searches.required
	if h.searches.tables < severalSearches {
		s.few = append(s.few, seed)
	}
}

func (s *searchTotals) report(t *testing.T) {
	fmt.Printf("Searches for unlogged rows: %d in %d histories with integer ids; %d alarms were required\n", s.tables, s.histories, s.required)
	if len(s.few) > 0 {
		fmt.Printf("  fewer than %d in %d histories: %s\n", severalSearches, len(s.few), firstSeeds(s.few))
	}
	if harness.SearchesOften() && s.histories >= 10 && len(s.few)*5 > s.histories {
		t.Error("more than a fifth of the histories with integer ids have had too few searches to show a false alarm")
	}
}
