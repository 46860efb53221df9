// Package poller prepares the switch from a poller: a program that sends the outbox table's rows to Kafka, and then
// marks them as sent. Before a first start, it answers two questions:
//
//   - Which rows has the poller sent? A snapshot would otherwise publish its whole history again.
//   - Would consumers get the same records from outboxd?
//
// Both answers rest on pairs of a recent row and the record that the poller made of it. A column's name only makes it a
// candidate for the mark, because a wrong guess would leave events out. A setting is printed only if outboxd's own router
// has then produced the poller's records. The package only reads, and shows no payload unless it is asked to.
package poller

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/cmdline"
	"github.com/outboxd/outboxd/internal/base/display"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/routing"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

const (
	markCheck   = "table.mark"
	recordCheck = "record.preview"
	page        = "migrate/polling-relay.md"
)

// whyMissing is the advice for marked rows whose records were not found.
var whyMissing = fault.Do("Make sure that OUTBOXD_TOPIC names the poller's topic for every row. " +
	"If it does, the poller changes some payloads, or also marks rows that it has not sent.")

// Topic describes a topic that exists.
type Topic struct {
	Partitions int32
	Used       bool // it has ever had a record
}

// Servers is what Examine asks of Kafka and of the database.
type Servers struct {
	// ReadTails visits the last records of those of the topics that exist, and describes them by name. A
	// record is valid only until visit returns.
	ReadTails func(ctx context.Context, topics []string, visit func(*kafkaconn.Record) error) (map[string]Topic, error)
	// TryMark returns the error that check would report for an assignment in OUTBOXD_MARK_DELIVERED. It changes no row.
	TryMark func(ctx context.Context, t *source.Table, assignment string) error
}

// Report is what Examine has found. It is empty if no table has a poller.
type Report struct {
	// Start is about the settings of the first start. It is nil if they need no change.
	Start *preflight.Result
	// Records compares the poller's records with outboxd's.
	Records []preflight.Result
	// Settled has a configuration for each table whose records were compared, by its name. In it, the comparison's
	// settings are applied and the guesses that it has overruled are declined, so its hints contradict no result.
	Settled map[string]*config.Config
	// Keys has the value of OUTBOXD_COLUMN_AGGREGATE_ID that keeps the poller's key, by table, if one was found.
	Keys map[string]string
	// Partitioner is the poller's, if that is known and is not the configured one.
	Partitioner string
}

// Results returns all of the report.
func (r Report) Results() []preflight.Result {
	if r.Start == nil {
		return r.Records
	}
	return append([]preflight.Result{*r.Start}, r.Records...)
}

// Advise puts the settings in front of the fix of a first start that refuses a table's existing rows, and reports
// whether err is such a refusal.
func (r Report) Advise(err error) bool {
	if r.Start == nil || r.Start.Status == preflight.StatusOK || !fault.Is(err, fault.CodeStartChoice) {
		return false
	}
	refusal := fault.As(err)
	refusal.SetFix(fault.Do("%s", display.Sentence(r.Start.Found)), r.Start.Fix.Advice(),
		fault.Do("The choice of OUTBOXD_START below is only for a table without a poller."), refusal.Fix.Advice())
	return true
}

// MayHave reports whether a column of t is named like a poller's mark, or the operator has a condition for unsent rows.
func MayHave(c *config.Config, t *source.Table) bool {
	return len(markColumns(c, t)) > 0 || (c.Snapshot.Where != "" && c.PublishesToKafka())
}

// SortBy returns the argument of database.SampleRows. Only a poller's table needs its newest rows, since only their
// records are near the end of the topics.
func SortBy(c *config.Config) func(*source.Table) string {
	return func(t *source.Table) string {
		if !MayHave(c, t) {
			return ""
		}
		return creationColumn(c, t)
	}
}

func creationColumn(c *config.Config, t *source.Table) string {
	event, _ := c.EventOf(t.Schema, t.Name)
	name, _ := creation.Column(t, event.Columns.Timestamp)
	return name
}

// Examine looks for a poller in the samples of a connector that has yet to make its first start.
func Examine(ctx context.Context, c *config.Config, samples []database.RowSample, servers Servers, showPayload bool) (report Report) {
	report.Settled, report.Keys = map[string]*config.Config{}, map[string]string{}
	var tables []polled
	for _, s := range samples {
		marks := candidates(c, s)
		if len(marks) == 0 && (c.Snapshot.Where == "" || !MayHave(c, s.Table())) {
			continue
		}
		events := eventsOf(c, s)
		err := findRecords(ctx, events, servers)
		t := polled{table: s.Table(), rows: slices.Concat(s.Recent, s.Oldest), events: events, verdict: weigh(marks, events), readErr: err}
		if t.hasMark() || c.Snapshot.Where != "" {
			report.compareRecords(c, t, marks, showPayload)
		}
		if !t.hasMark() {
			continue
		}
		if len(t.confirmed) > 0 && c.Snapshot.Where == "" && c.Maintenance.MarkDelivered == "" {
			_, assignment := t.settings(c.Source.MySQL(), t.rows)
			if err := servers.TryMark(ctx, t.table, assignment); fault.Is(err, fault.CodeConfig) { // any other has a fix
				t.refusal = fault.As(err)
			}
		}
		tables = append(tables, t)
	}
	if len(tables) > 0 && (c.Snapshot.Where == "" || c.StartMode() == source.StartNow) {
		report.Start = new(startResult(c, tables, len(samples)))
	}
	return report
}

// polled is a table that has a poller, or may have one.
type polled struct {
	table  *source.Table
	rows   []source.Row // the recent and the oldest
	events []*event
	verdict
	readErr error        // why the topics could not be read
	refusal *fault.Error // why outboxd cannot set the confirmed marks
}

// hasUnusedTopics reports whether it is known that nothing has ever written to the topics of the recent rows.
func (t polled) hasUnusedTopics() bool {
	return t.readErr == nil && !slices.ContainsFunc(t.events, func(e *event) bool { return e.Used })
}

func (t polled) hasMark() bool { return len(t.confirmed)+len(t.possible) > 0 }

// compareRecords adds the comparison of the poller's records with outboxd's. If there can be none, it says so, unless
// startResult will, or nothing shows that the table has a poller.
func (r *Report) compareRecords(c *config.Config, t polled, marks []mark, showPayload bool) {
	pairs := distinctPairs(t.events)
	switch {
	case c.UsesRegistry(), !c.PublishesToKafka():
	case len(pairs) > 0:
		comp := compare(c, pairs, marks, showPayload)
		if t.hasMark() {
			comp.noteMissing(slices.Concat(t.confirmed, t.possible)[0].missing(t.events))
		}
		r.Records = append(r.Records, comp.result())
		r.Settled[t.table.String()] = comp.settled()
		r.Keys[t.table.String()] = comp.key
		r.Partitioner = cmp.Or(r.Partitioner, comp.partitioner)
	case c.Snapshot.Where != "" && t.hasMark():
		r.Records = append(r.Records, t.notCompared())
	}
}

func (t polled) notCompared() preflight.Result {
	found := fmt.Sprintf("the records of %s were not compared with a poller's, because ", t.table)
	if t.readErr != nil {
		return preflight.Warn(recordCheck, found+"the topics could not be read", t.adviseReading("compares them"))
	}
	found += "none of its recent rows was found in the topics"
	if t.hasUnusedTopics() {
		return preflight.Caveat(recordCheck, found)
	}
	return preflight.Warn(recordCheck, found, whyMissing, seePage("migrate/polling-relay.md#the-value"))
}

// adviseReading says how to get past readErr, and what check then does.
func (t polled) adviseReading(does string) fault.Advice {
	if f := fault.As(t.readErr); f != nil {
		return fault.Join(fault.Do("check %s once it may read the topics.", does), f.Fix.Advice())
	}
	return fault.Do("check %s once it can read the topics, so run it again.", does)
}

// startResult warns of what the first start would do with the rows of tables, which are some of all that were sampled.
func startResult(c *config.Config, tables []polled, sampled int) preflight.Result {
	t := tables[0]
	if i := slices.IndexFunc(tables, func(t polled) bool { return len(t.confirmed) == 0 }); i >= 0 {
		return unconfirmedResult(c, tables[i])
	}
	found := fmt.Sprintf("a poller marks the sent rows of %s: those with %s are in the topics%s",
		t.table, t.confirmed[0], startRisk(c))
	where, assignment := t.settings(c.Source.MySQL(), t.rows)
	differs := func(other polled) bool {
		otherWhere, otherAssignment := other.settings(c.Source.MySQL(), other.rows)
		return otherWhere != where || otherAssignment != assignment || (other.refusal == nil) != (t.refusal == nil)
	}
	if len(tables) < sampled || slices.ContainsFunc(tables, differs) {
		return preflight.Warn(markCheck, found,
			fault.Do("The tables are not marked alike, so give each a connector of its own."), seePage(page))
	}

	var settings []setting
	if c.StartMode() != source.StartSnapshot {
		settings = append(settings, setting{"START", string(source.StartSnapshot.Dated())})
	}
	if c.Snapshot.Where == "" {
		settings = append(settings, setting{"SNAPSHOT_WHERE", where})
	}
	r := preflight.Warn(markCheck, found)
	switch {
	case t.refusal != nil:
		r.Add(fault.Run("To publish only the other rows, set:", lines(config.Prefix, settings)...),
			fault.Do("outboxd cannot go on marking, so a poller would send its rows again. %s", display.Sentence(t.refusal.Summary())))
	case c.Maintenance.MarkDelivered != "":
		r.Add(fault.Run("To publish only the other rows, set:", lines(config.Prefix, settings)...))
	default:
		settings = append(settings, setting{"MARK_DELIVERED", assignment})
		r.Add(fault.Run("To publish only the other rows and go on marking, set:", lines(config.Prefix, settings)...))
		if cleared := t.clearedColumns(c); len(cleared) > 0 {
			r.Add(fault.Do("Only unsent rows have a value in %s. If the poller clears that and also selects by it, add the assignment of NULL to the mark.",
				strings.Join(cleared, ", ")))
		}
	}
	if others := t.otherStatuses(t.rows); len(others) > 0 {
		r.Add(fault.Do("The condition selects the rows with any other status, even failed ones. The sampled rows have %s.", strings.Join(others, ", ")))
	}
	r.Add(fault.Do("Stop the poller before you start outboxd; see %s", cmdline.Manual(page)))
	return r
}

// clearedColumns returns the unpublished times that only rows without the mark have, such as the end of a claim.
func (t polled) clearedColumns(c *config.Config) []string {
	return slices.DeleteFunc(routing.UnusedColumns(c, t.table), func(name string) bool {
		column := t.table.Column(name)
		filled := slices.DeleteFunc(slices.Clone(t.events), func(e *event) bool { return e.row.Values[column].State != source.Present })
		return t.table.Columns[column].Kind != source.Time || len(filled) == 0 || slices.ContainsFunc(filled, t.confirmed[0].isOn)
	})
}

// unconfirmedResult names a column that may be the mark, and says why no settings are printed.
func unconfirmedResult(c *config.Config, t polled) preflight.Result {
	m := t.possible[0]
	r := preflight.Warn(markCheck, fmt.Sprintf("column %q of %s may mark the rows that a poller has sent%s", m.column.Name, t.table, startRisk(c)))
	if t.hasUnusedTopics() { // no consumer has had the rows from there
		found := fmt.Sprintf("column %q of %s is named like a poller's mark, but the topics have never had a record", m.column.Name, t.table)
		return preflight.Caveat(markCheck, found, fault.Do("If the table has a poller, set OUTBOXD_TOPIC to its topics."), seePage(page))
	}
	switch {
	case t.readErr != nil:
		r.Add(t.adviseReading("prints the settings"))
	case !slices.ContainsFunc(t.events, m.isOn):
		r.Add(fault.Do("No recent row is marked. check prints the settings once the poller has caught up."))
	case m.assignable() && !m.allFound(t.events):
		r.Add(fault.Do("check has not found the record of every marked row."), whyMissing)
	case m.assignable():
		r.Add(fault.Do("check cannot tell which values mean that a row is sent."))
	}
	r.Add(fault.Do("If the column is the application's own data, change nothing."),
		fault.Do("To write the settings yourself, see %s", cmdline.Manual(page)))
	return r
}

// startRisk completes a sentence with what OUTBOXD_START would do.
func startRisk(c *config.Config) string {
	switch c.StartMode() {
	case source.StartSnapshot:
		return ", and the first start would publish them again"
	case source.StartNow:
		return ", and the first start would leave out the unsent ones too"
	}
	return ""
}

func seePage(path string) fault.Advice { return fault.Do("See %s", cmdline.Manual(path)) }

// setting is a variable, without its prefix, and its value.
type setting struct{ name, value string }

func lines(prefix string, settings []setting) (all []string) {
	for _, s := range settings {
		all = append(all, cmdline.Setting(prefix+s.name, s.value))
	}
	return all
}
