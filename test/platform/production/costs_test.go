package production

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/release"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// measuredEvents is the length of a measurement. It covers one round of the jobs that run every 30 s.
const measuredEvents = 30 * eventsPerSecond

// counters are totals from the servers and the proxies. None comes from outboxd.
type counters struct {
	at                           time.Time
	events, purged               int64
	statements, logins, rowsRead int64
	log                          []string // of the database, without the statements
	kafkaLogins, kafkaRenewals   int64
	toKafka, fromKafka           int64
}

// costs is what a pair has caused while it published measuredEvents events.
type costs struct {
	before, after counters
	sessions      int // the most that the database had at once
}

// measure counts while the application writes, and nothing but outboxd reads the table.
func (a *application) measure() (c costs) {
	a.t.Helper()
	gone := func() int64 { return a.number("SELECT min(id) - 1 FROM outbox") }
	purged := gone()
	a.dbProxy.MostOpen()
	c.before = a.readCounters()
	a.awaitConsumed(measuredEvents)
	c.after = a.readCounters()
	c.sessions = a.dbProxy.MostOpen()
	c.before.purged, c.after.purged = purged, gone()
	for _, line := range c.after.log[len(c.before.log):] {
		a.t.Log("the database has logged:", line)
	}

	// A counter that stands still is broken, and would meet every budget.
	expect.AtLeast(a.t, "statements", c.after.statements-c.before.statements, 1)
	expect.AtLeast(a.t, "rows read", c.after.rowsRead-c.before.rowsRead, 1)
	expect.AtLeast(a.t, "sessions", c.sessions, 2)
	expect.AtLeast(a.t, "bytes sent to Kafka", c.after.toKafka-c.before.toKafka, 1)
	expect.AtLeast(a.t, "renewed Kafka sessions", c.after.kafkaRenewals-c.before.kafkaRenewals, 2)
	return c
}

var (
	postgresEntry     = regexp.MustCompile(`^\d{4}-.*? \[\d+\] (LOG|WARNING|ERROR|FATAL|PANIC):`)
	postgresStatement = regexp.MustCompile(`^\d{4}-.*? \[\d+\] LOG:  (statement|execute [^:]*):`)
)

func (a *application) readCounters() counters {
	a.t.Helper()
	c := counters{
		at:            time.Now(),
		events:        int64(a.writer.Committed()),
		logins:        int64(a.dbProxy.Connects()),
		kafkaLogins:   int64(a.kafkaProxy.Connects()),
		kafkaRenewals: int64(a.renewedSessions()),
		toKafka:       a.kafkaProxy.Forwarded(faultproxy.ToServer),
		fromKafka:     a.kafkaProxy.Forwarded(faultproxy.ToClient),
	}
	log := harness.ServerLog(a.t, a.db.Service())
	if !a.isPostgres() {
		c.log = log[:len(log)-1] // it ends with a newline
		c.statements = a.number("SELECT sum(count_star) FROM performance_schema.events_statements_summary_by_user_by_event_name WHERE user = 'outboxd'")
		c.rowsRead = a.number("SELECT count_fetch FROM performance_schema.table_io_waits_summary_by_table WHERE object_name = 'outbox'")
		return c
	}
	for _, line := range log {
		if postgresStatement.MatchString(line) {
			c.statements++
		} else if postgresEntry.MatchString(line) {
			c.log = append(c.log, line)
		}
	}
	// A session reports these counts some seconds late, at both ends of a measurement.
	c.rowsRead = a.number(`SELECT (seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relid = t.relid))::bigint
		FROM pg_stat_user_tables t WHERE relname = 'outbox'`)
	return c
}

// perMinute returns the growth of one counter.
func (c costs) perMinute(counter func(counters) int64) float64 {
	return float64(counter(c.after)-counter(c.before)) / c.after.at.Sub(c.before.at).Minutes()
}

// printCosts logs a table. test/run prints the copy in its directory of results, also if the test passes.
func (s *site) printCosts(released, current costs) {
	s.t.Helper()
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
	fmt.Fprintf(table, "A pair on %s, in a minute\t%s\tthis build\n", s.db.Service(), release.Latest().Version)
	for _, row := range []struct {
		name    string
		counter func(counters) int64
	}{
		{"events", func(c counters) int64 { return c.events }},
		{"rows purged", func(c counters) int64 { return c.purged }},
		{"statements", func(c counters) int64 { return c.statements }},
		{"logins", func(c counters) int64 { return c.logins }},
		{"outbox rows read", func(c counters) int64 { return c.rowsRead }},
		{"lines in the database's log", func(c counters) int64 { return int64(len(c.log)) }},
		{"connections to Kafka", func(c counters) int64 { return c.kafkaLogins }},
		{"Kafka sessions renewed", func(c counters) int64 { return c.kafkaRenewals }},
		{"KiB to Kafka", func(c counters) int64 { return c.toKafka >> 10 }},
		{"KiB from Kafka", func(c counters) int64 { return c.fromKafka >> 10 }},
	} {
		fmt.Fprintf(table, "  %s\t%.0f\t%.0f\n", row.name, released.perMinute(row.counter), current.perMinute(row.counter))
	}
	fmt.Fprintf(table, "  most database sessions at once\t%d\t%d\n", released.sessions, current.sessions)
	expect.NoError(s.t, "format the costs", table.Flush())
	if noNamespace != nil {
		fmt.Fprintf(&text, "The servers were on loopback, which outboxd exempts from some rules, because no network namespace was allowed: %v\n", noNamespace)
	}

	s.t.Log("\n" + text.String())
	if dir := os.Getenv("OUTBOXD_TEST_RESULTS"); dir != "" {
		file := filepath.Join(dir, "costs-"+s.db.Service()+".txt")
		expect.NoError(s.t, "save the costs", os.WriteFile(file, []byte(text.String()), 0o644))
	}
}
