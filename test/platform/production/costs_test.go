package production

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// window is the length of a measurement. A budget applies to each minute that has begun, and a slow machine only delays
// periodic jobs, so it cannot exceed one. The window ends shortly before a whole minute, to keep that bound tight.
func window() time.Duration { return time.Duration(harness.Repetitions(55, 595)) * time.Second }

// budget is the most that a connector may cost its database in a minute.
type budget struct {
	instances    int
	statements   int
	rows         int // of the outbox
	rowsPerEvent int // further ones, for each event or each row to purge, whichever are more
	blocks       int // that Postgres reads, also from its cache; 0 means any number
}

// docs/development/platforms.md lists these.
const (
	loginsPerInstance   = 2
	sessionsPerInstance = 4 // and a WAL sender for the active one

	// A search for unlogged rows lists the ids of two intervals, and the first one also prepares its statement.
	searchInterval      = 5 * time.Minute
	statementsPerSearch = 12
	rowsPerSearch       = 2 * 330 * eventsPerSecond
	rowsBeforeStart     = 75_000 // the first two also list the spans of the 15 minutes before the start
)

var (
	idleInstance   = budget{instances: 1, statements: 80}
	idlePair       = budget{instances: 2, statements: 250}
	busyInstance   = budget{instances: 1, statements: 100, rows: 200} // on Postgres; MySQL's reads no row
	productionPair = budget{instances: 2, statements: 600, rowsPerEvent: 8}

	idleWithPartitions  = budget{instances: 1, statements: 80, blocks: 13_800}
	idleAmongManyTables = budget{instances: 1, statements: 80, blocks: 13_800}
)

// meter counts what one connector does to its database. No count comes from outboxd.
type meter struct {
	t     *testing.T
	db    harness.Database
	user  string            // whom the connector logs in as
	proxy *faultproxy.Proxy // through which it does so
}

// counters are totals at one time, or their growth in a window.
type counters struct {
	statements, logins, rowsRead int
	blocks                       int
	events, purged               int
	searches                     int      // statements of the search for unlogged rows
	reportedSearches             int      // those whose reads the server has certainly counted
	log                          []string // of the database, without the statements
}

// costs is what a connector has caused in a window.
type costs struct {
	counters
	took     time.Duration
	sessions int // the most that were open at once
}

// countStatements makes Postgres log the connector's statements, which it counts in no other way.
func (m meter) countStatements() {
	m.t.Helper()
	if isPostgres(m.db) {
		set := fmt.Sprintf("ALTER ROLE %s IN DATABASE %s SET ", m.user, nameOf(m.db))
		execute(m.t, m.db, set+"log_statement = 'all'")
		execute(m.t, m.db, set+"log_parameter_max_length = 0")
	}
}

// start begins a window, and end waits for its end. Meanwhile nothing but outboxd may read the table.
func (m meter) start() (end func() costs) {
	m.t.Helper()
	lowest, highest := m.ids()
	m.proxy.MostOpen()
	began := time.Now()
	before, blocksBefore := m.read(), m.blocks()
	return func() costs {
		m.t.Helper()
		time.Sleep(time.Until(began.Add(window())))
		blocksAfter, after := m.blocks(), m.read() // in this order, so that the blocks which read needs do not count
		c := costs{took: time.Since(began), sessions: m.proxy.MostOpen()}
		c.statements = after.statements - before.statements
		c.searches = after.searches - before.reportedSearches
		c.logins = after.logins - before.logins
		c.rowsRead = after.rowsRead - before.rowsRead
		c.blocks = blocksAfter - blocksBefore
		c.log = after.log[len(before.log):]
		lowestNow, highestNow := m.ids()
		c.purged, c.events = lowestNow-lowest, highestNow-highest
		return c
	}
}

// ids returns the range of the table's ids. The application rolls some inserts back, and those count as events.
func (m meter) ids() (lowest, highest int) {
	m.t.Helper()
	query := "SELECT lowest, highest FROM (SELECT coalesce(min(id), 0) AS lowest, coalesce(max(id), 0) AS highest FROM outbox) ids"
	if isPostgres(m.db) {
		query += ", " + reportAtOnce
	}
	require.NoError(m.t, "read the ids", m.db.SQL().QueryRowContext(m.t.Context(), query).Scan(&lowest, &highest))
	return lowest, highest
}

// reportAtOnce is a FROM item that makes Postgres count what the query has read before it answers. Otherwise it may do so
// ten seconds later, within the window. One query of 300 partitions reads more blocks than outboxd does in a minute.
const reportAtOnce = "pg_stat_force_next_flush()"

// reportDelay exceeds the time for which a Postgres session keeps its counts to itself.
const reportDelay = 15 * time.Second

// postgresLogPrefix is a log_line_prefix that names the session, as the test servers' does.
const postgresLogPrefix = "%m [%p] %q%u@%d "

func (m meter) read() counters {
	m.t.Helper()
	c := counters{logins: m.proxy.Connects()}
	count := func(query string, args ...any) int { return int(number(m.t, m.db, fmt.Sprintf(query, args...))) }
	log := harness.ServerLog(m.t, m.db.Service())
	if !isPostgres(m.db) {
		c.log = log[:len(log)-1] // it ends with a newline
		c.statements = count("SELECT sum(count_star) FROM performance_schema.events_statements_summary_by_user_by_event_name WHERE user = '%s'", m.user)
		c.rowsRead = count("SELECT count_fetch FROM performance_schema.table_io_waits_summary_by_table WHERE object_schema = DATABASE() AND object_name = 'outbox'")
		c.searches = count("SELECT coalesce(sum(count_star), 0) FROM performance_schema.events_statements_summary_by_digest " +
			"WHERE digest_text LIKE CONCAT('%%', DATABASE(), '%%FORCE INDEX%%WHERE _id_ >= %%') AND digest_text NOT LIKE '%%CRC32%%'") // that is purging
		c.reportedSearches = c.searches
		return c
	}
	session := "] " + m.user + "@" + nameOf(m.db) + " "
	for _, line := range log {
		_, entry, _ := strings.Cut(line, session)
		switch level, text, _ := strings.Cut(entry, ":  "); {
		case !slices.Contains([]string{"LOG", "WARNING", "ERROR", "FATAL"}, level): // another session's, or a detail
		case strings.HasPrefix(text, "statement: "), strings.HasPrefix(text, "execute "):
			c.statements++
			if strings.Contains(text, "outboxd_range") {
				c.searches++
				stamp, _, _ := strings.Cut(line, " [")
				if at, _ := time.Parse("2006-01-02 15:04:05.000 MST", stamp); time.Since(at) > reportDelay {
					c.reportedSearches++
				}
			}
		default:
			c.log = append(c.log, line)
		}
	}
	// A session reports these counts some seconds late, at both ends of a window.
	c.rowsRead = count(`SELECT (seq_tup_read + (SELECT coalesce(sum(idx_tup_read), 0) FROM pg_stat_user_indexes WHERE relid = t.relid))::bigint
		FROM pg_stat_user_tables t, %s WHERE relname = 'outbox'`, reportAtOnce)
	return c
}

// blocks returns how many blocks Postgres has read in the database, for any session.
func (m meter) blocks() int {
	m.t.Helper()
	if !isPostgres(m.db) {
		return 0
	}
	return int(number(m.t, m.db, "SELECT blks_hit + blks_read FROM pg_stat_database WHERE datname = current_database()"))
}

// minutes returns how many minutes have begun in the window.
func (c costs) minutes() int { return int(math.Ceil(c.took.Minutes())) }

// expectWithin fails the test for each count that exceeds b.
func (m meter) expectWithin(name string, c costs, b budget) {
	m.t.Helper()
	sessions := b.instances * sessionsPerInstance
	if isPostgres(m.db) {
		sessions++
	} else {
		b.rows = 0
	}
	// Rows come of age by the clock, even if a slow machine holds the application back. A pass may read them within the
	// window, and delete them after it.
	due := int(c.took.Seconds()) * eventsPerSecond
	rows := b.rows*c.minutes() + b.rowsPerEvent*max(c.events, c.purged, due)
	statements := b.statements * c.minutes()
	if c.searches > 0 { // few windows have one, so it has a budget of its own
		searches := 1 + int(c.took/searchInterval)
		statements += searches * statementsPerSearch
		if c.events > 0 {
			rows += searches * rowsPerSearch
		}
		if b.rowsPerEvent > 0 { // only these tables have rows from before the start
			rows += min(searches, 2) * rowsBeforeStart
		}
	}
	expect.AtMost(m.t, name+": statements", c.statements, statements)
	expect.AtMost(m.t, name+": logins", c.logins, b.instances*loginsPerInstance*c.minutes())
	expect.AtMost(m.t, name+": sessions at once", c.sessions, sessions)
	expect.AtMost(m.t, name+": outbox rows read", c.rowsRead, rows)
	if b.blocks > 0 {
		expect.AtMost(m.t, name+": blocks read", c.blocks, b.blocks*c.minutes())
	}
	expect.Equal(m.t, name+": the database's log", strings.Join(c.log, "\n"), "")

	// A counter that never grows is broken, and would meet every budget.
	expect.AtLeast(m.t, name+": statements", c.statements, 1)
	expect.AtLeast(m.t, name+": sessions at once", c.sessions, 2)
	expect.AtLeast(m.t, name+": outbox rows read", c.rowsRead, min(b.rowsPerEvent, 1))
}

// report is a table of costs, with a row for each connector.
type report struct {
	rows  []string
	notes []string
}

func (r *report) add(name string, c costs) {
	row := name
	for _, count := range []int{c.events, c.purged, c.statements, c.logins, c.rowsRead, c.blocks, len(c.log)} {
		row += fmt.Sprintf("\t%.0f", float64(count)/c.took.Minutes())
	}
	r.rows = append(r.rows, fmt.Sprintf("%s\t%d", row, c.sessions))
}

// print logs the table. test/run prints the copy in its directory of results, also if the test passes.
func (r *report) print(t *testing.T, service string) {
	t.Helper()
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
	fmt.Fprintf(table, "In a minute, on %s\tids\tpurged\tstatements\tlogins\trows read\tblocks\tlog lines\tmost sessions\n", service)
	for _, row := range r.rows {
		fmt.Fprintf(table, "  %s\n", row)
	}
	expect.NoError(t, "format the costs", table.Flush())
	for _, note := range r.notes {
		fmt.Fprintln(&text, note)
	}

	t.Log("\n" + text.String())
	if dir := os.Getenv("OUTBOXD_TEST_RESULTS"); dir != "" {
		file := filepath.Join(dir, "costs-"+strings.ReplaceAll(t.Name(), "/", "-")+".txt")
		expect.NoError(t, "save the costs", os.WriteFile(file, []byte(text.String()), 0o644))
	}
}
