package production

import (
	"fmt"
	"slices"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

const (
	eventsPerSecond = 50
	writers         = 2
	padding         = 500 // bytes of each payload that do not compress well

	// The oldest rows of the history reach purgeAge one after another, for much longer than the test takes. The
	// others are spread over the rest of that time.
	historyRows       = 20_000
	oldestRows        = 12_000
	oldestRowsSeconds = 20 * 60
	purgeAge          = 5 * 24 * 60 * 60 // the page's OUTBOXD_PURGE_AFTER, in seconds
)

// application writes the events, and consumes them with a client that shares no code with outboxd.
type application struct {
	*site
	history  []checker.Event // outboxd deletes some of these rows
	lastID   int64           // of the history, whose ids have gaps
	writer   *load.Load
	consumer *harness.Tail

	reconnects bool // the writers go on after an error, so their count is no longer exact
	skipped    int  // rows that will never be marked
}

// newApplication is newHistory with a consumer.
func newApplication(s *site) *application {
	s.t.Helper()
	a := newHistory(s)
	a.consumer = harness.NewRecordingTail(s.t, checker.Uncommitted, 6, topics...)
	return a
}

// newHistory fills the table with rows of every age up to purgeAge.
func newHistory(s *site) *application {
	s.t.Helper()
	a := &application{site: s}
	a.commit(historyRows)
	a.lastID = a.number("SELECT max(id) FROM outbox")
	expect.AtLeast(s.t, "unused ids in the history", a.lastID-historyRows, 1)
	age := fmt.Sprintf("CASE WHEN id <= %[1]d THEN %[2]d - id * %[3]d / %[1]d.0 ELSE (%[4]d - id) * %[5]d END",
		oldestRows, purgeAge, oldestRowsSeconds, a.lastID, (purgeAge-oldestRowsSeconds)/(a.lastID-oldestRows))
	setAges(s.t, s.db, age)
	a.history = a.rows()
	return a
}

func (a *application) load() load.Config {
	return load.Config{Types: aggregateTypes, Table: load.Outbox, Dialect: a.db.Dialect(), Padding: padding}
}

// commit commits n events in one transaction.
func (a *application) commit(n int) {
	a.t.Helper()
	cfg := a.load()
	cfg.Events, cfg.SingleTransaction, cfg.Seeds = n, true, harness.Seeds(a.t)
	_, err := load.Run(a.t.Context(), a.db.SQL(), cfg)
	require.NoError(a.t, "commit events", err)
}

func (a *application) startWriting() {
	a.t.Helper()
	cfg := a.load()
	cfg.PerSecond, cfg.Writers, cfg.Seeds = eventsPerSecond, writers, harness.Seeds(a.t)
	cfg.RetryOnError = a.reconnects
	writer, err := load.Start(a.t.Context(), a.db.SQL(), cfg)
	require.NoError(a.t, "start the writers", err)
	a.t.Cleanup(func() { _, _ = writer.Stop() })
	a.writer = writer
}

func (a *application) stopWriting() {
	a.t.Helper()
	_, err := a.writer.Stop()
	require.NoError(a.t, "write events", err)
}

// awaitWritten waits until n more events are committed.
func (a *application) awaitWritten(n int) {
	a.t.Helper()
	n += a.writer.Committed()
	harness.Eventually(a.t, "the application has written more events", func() bool { return a.writer.Committed() >= n })
}

// awaitConsumed waits until n more events are committed, and all events up to those have arrived.
func (a *application) awaitConsumed(n int) {
	a.t.Helper()
	a.consumer.WaitEvents(a.t, historyRows+a.writer.Committed()+n)
}

func (a *application) rows() []checker.Event { return a.db.CommittedEvents(a.t, checker.Outbox) }

// expectConsumedInOrder compares what the consumer has received with every row that the table has ever had.
func (a *application) expectConsumedInOrder(maxDuplicates int) {
	a.t.Helper()
	old := map[string]bool{}
	for _, e := range a.history {
		old[string(e.ID)] = true
	}
	events := slices.Concat(a.history, slices.DeleteFunc(a.rows(), func(e checker.Event) bool { return old[string(e.ID)] }))
	expect.Equal(a.t, "events in the history or the table", len(events), historyRows+a.writer.Committed())
	a.consumer.WaitEvents(a.t, len(events))
	report := checker.Check(events, a.consumer.Take())
	a.t.Log(report.Summary())
	checker.Require(a.t, report, maxDuplicates)
}

// lastOldRow returns the highest id of the history that has reached purgeAge, whether or not its row still exists.
func (a *application) lastOldRow() int64 {
	a.t.Helper()
	cutoff := fmt.Sprintf("now(6) - INTERVAL %d SECOND", purgeAge)
	if a.isPostgres() {
		cutoff = fmt.Sprintf("now() - interval '%d seconds'", purgeAge)
	}
	return a.number("SELECT min(id) - 1 FROM outbox WHERE created_at > " + cutoff)
}

// awaitMarked waits until the rows that exist now are marked.
func (a *application) awaitMarked() {
	a.t.Helper()
	unmarked := fmt.Sprintf("SELECT count(*) FROM outbox WHERE published_at IS NULL AND id <= %d", a.number("SELECT max(id) FROM outbox"))
	harness.Eventually(a.t, "the rows are marked", func() bool { return a.number(unmarked) == int64(a.skipped) })
}

// purged returns how many rows of the history are gone.
func (a *application) purged() int64 {
	a.t.Helper()
	return historyRows - a.number(fmt.Sprintf("SELECT count(*) FROM outbox WHERE id <= %d", a.lastID))
}

// expectOldRowsPurged waits until the rows that are old enough now are gone. No younger row may be gone with them.
func (a *application) expectOldRowsPurged() {
	a.t.Helper()
	old := fmt.Sprintf("SELECT count(*) FROM outbox WHERE id <= %d", a.lastOldRow())
	harness.Eventually(a.t, "the old rows are gone", func() bool { return a.number(old) == 0 })

	gone := a.purged()
	sinceHistory := "TIMESTAMPDIFF(SECOND, created_at, now(6))"
	if a.isPostgres() {
		sinceHistory = "extract(epoch FROM now() - created_at)::bigint"
	}
	elapsed := 1 + a.number(fmt.Sprintf("SELECT %s FROM outbox WHERE id = %d", sinceHistory, a.lastID))
	expect.AtLeast(a.t, "purged rows", gone, 1)
	expect.AtMost(a.t, "purged rows", gone, elapsed*oldestRows/oldestRowsSeconds)
}
