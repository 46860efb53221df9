package accounting

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// newUnloggedFixture returns a connector with default settings, whose table can get rows that the log lacks.
func newUnloggedFixture(t *testing.T, service string) *e2e.Fixture {
	f := e2e.NewFixture(t, e2e.On(service)).WithTopics().WithShortTimers().AllowPurge()
	f.EnableCommands()
	if f.IsPostgres() {
		f.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "everything"
		f.Exec("CREATE PUBLICATION everything FOR ALL TABLES WITH (publish = 'insert', publish_via_partition_root = true)")
	}
	return f
}

// insertNow returns a statement that inserts n new events of an aggregate.
func insertNow(f *e2e.Fixture, table, aggregate string, n int) string {
	return f.PurgeInsert(table, aggregate, n, time.Now().UTC().Format(time.DateTime), 0)
}

// hide commits an insert into the outbox that leaves no trace in the log or the catalog. Postgres logs it under the
// name of another table.
func hide(f *e2e.Fixture, insert string) {
	f.T.Helper()
	if f.IsPostgres() {
		f.Exec("CREATE SCHEMA IF NOT EXISTS elsewhere; CREATE TABLE elsewhere.parent (LIKE outbox) PARTITION BY RANGE (id); " +
			"ALTER TABLE elsewhere.parent ATTACH PARTITION outbox DEFAULT; " + insert + "; ALTER TABLE elsewhere.parent DETACH PARTITION outbox; DROP TABLE elsewhere.parent")
		return
	}
	f.Paste("SET sql_log_bin = 0", insert, "SET sql_log_bin = 1")
}

// commitWithHoles commits n events, and leaves an id unused after every second one.
func commitWithHoles(f *e2e.Fixture, n int) {
	f.T.Helper()
	for range n / 2 {
		f.Exec(insertNow(f, "outbox", "a", 2))
		expect.NoError(f.T, "roll back", f.InsertUncommitted().Rollback())
	}
}

// requireOneCommandEndsTheAlarm pastes the first command of the status beside the running instance. events is the number
// of all rows.
func requireOneCommandEndsTheAlarm(f *e2e.Fixture, p *harness.Process, events int) {
	f.T.Helper()
	f.WaitUnpublished(p, "outbox without passing through the log")
	f.Paste(f.StatusCommands()[0])
	f.WaitMetric(p, "outboxd_unpublished_tables", 0)
	p.WaitCode(f.T, "/readyz", http.StatusOK)
	f.Tail.WaitEvents(f.T, events)
	f.Verify(0, "--wait")
}

//test:tier nightly=mariadb
func TestUnloggedRowRaisesTheAlarm(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql"), e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := newUnloggedFixture(t, v.Service)
		p := f.StartActive()
		commitWithHoles(f, 10)
		hide(f, insertNow(f, "outbox", "a", 1))
		f.WaitUnpublished(p)
		f.Exec(insertNow(f, "outbox", "a", 1)) // publishing goes on, so this overtakes it
		f.Tail.WaitEvents(t, 11)
		e2e.RequireText(t, f.Run(2, "check"), "without passing through the log", true)
		f.RequireVerdict(1, "Not verified: some rows never reached the log, and 1 event is missing from Kafka.", "verify")
		expect.Equal(t, "purge reports the row", f.Purge().Unlogged, true)
		requireOneCommandEndsTheAlarm(f, p, 12)
		expect.Equal(t, "purge reports the row after the recovery", f.Purge().Unlogged, false)
		p.Stop(t)

		// With this many holes after it, only the number of rows in its span shows a row.
		hide(f, insertNow(f, "outbox", "hidden", 1))
		commitWithHoles(f, 200)
		p = f.Start()
		requireOneCommandEndsTheAlarm(f, p, 213)
		p.Stop(t)
		f.RequireRecords(213)
	})
}

// The usual binary searches soon after its start, and then every five minutes.
//
//test:tier nightly
func TestUnloggedRowRaisesTheAlarmInRealTime(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	f.EnableCommands()
	p := f.StartActive()
	f.Exec(insertNow(f, "outbox", "a", 2))
	hide(f, insertNow(f, "outbox", "unlogged", 1))
	requireOneCommandEndsTheAlarm(f, p, 3)
}

//test:tier nightly
func TestEachCauseOfUnloggedRowsRaisesTheAlarm(t *testing.T) {
	t.Parallel()
	const unlogged, logged = "SET sql_log_bin = 0", "SET sql_log_bin = 1"
	onMySQL := map[string]func(f *e2e.Fixture){
		"renamed and renamed back": func(f *e2e.Fixture) {
			f.Paste(unlogged, "RENAME TABLE outbox TO away", logged, insertNow(f, "away", "b", 2), unlogged, "RENAME TABLE away TO outbox", logged)
		},
		"swapped": func(f *e2e.Fixture) {
			f.Paste(unlogged, "CREATE TABLE next LIKE outbox", "INSERT INTO next SELECT * FROM outbox", insertNow(f, "next", "b", 2),
				"RENAME TABLE outbox TO old, next TO outbox", logged)
		},
		"committed late": func(f *e2e.Fixture) {
			session, err := f.DB.SQL().Conn(f.T.Context())
			expect.NoError(f.T, "connect", err)
			defer session.Close()
			exec := func(statements ...string) {
				for _, statement := range statements {
					_, err := session.ExecContext(f.T.Context(), statement)
					expect.NoError(f.T, statement, err)
				}
			}
			exec(unlogged, "BEGIN", insertNow(f, "outbox", "b", 1))
			f.Exec(insertNow(f, "outbox", "a", 1))
			f.Tail.WaitEvents(f.T, 3)
			exec("COMMIT", logged)
		},
	}
	causes := map[string]map[string]func(f *e2e.Fixture){
		"mysql-nogtid": onMySQL,
		"mariadb":      onMySQL,
		"postgres": {
			"partition unlogged for a moment": func(f *e2e.Fixture) {
				f.Exec("CREATE UNLOGGED TABLE y2018 PARTITION OF outbox FOR VALUES FROM ('2018-01-01') TO ('2019-01-01'); " +
					f.PurgeInsert("outbox", "b", 2, "2018-06-01 00:00:00", 0) + "; ALTER TABLE y2018 SET LOGGED")
			},
			"attached, and then updated": func(f *e2e.Fixture) {
				f.Exec("SET ROLE cdc; CREATE TABLE y2018 (LIKE outbox INCLUDING DEFAULTS); RESET ROLE; " + f.PurgeInsert("y2018", "b", 2, "2018-06-01 00:00:00", 0))
				f.Exec("BEGIN; ALTER TABLE outbox ATTACH PARTITION y2018 FOR VALUES FROM ('2018-01-01') TO ('2019-01-01'); COMMIT; UPDATE y2018 SET event_type = event_type")
			},
		},
	}
	for service, byName := range causes {
		for name, cause := range byName {
			t.Run(fmt.Sprint(service, "/", name), func(t *testing.T) {
				t.Parallel()
				f := newUnloggedFixture(t, service)
				if f.IsPostgres() {
					harness.RequireVersion(t, "postgres", "15") // any ATTACH stops the connector on 14
					f.PartitionOutbox()
				}
				p := f.StartActive()
				f.Exec(insertNow(f, "outbox", "a", 2))
				f.Tail.WaitEvents(t, 2)
				cause(f)
				requireOneCommandEndsTheAlarm(f, p, 4)
				p.Stop(t)
				f.RequireRecords(4)
			})
		}
	}
}

// No instance runs meanwhile, and afterwards the binlog looks whole.
//
//test:tier nightly
func TestRowsThatARestartOfTheServerHidesRaiseTheAlarm(t *testing.T) {
	t.Parallel()
	const service = "mariadb"
	for name, cause := range map[string]func(f *e2e.Fixture){
		"a binlog filter": func(f *e2e.Fixture) {
			f.RestartServer("--binlog-ignore-db=" + e2e.DatabaseName(f.DB))
			f.Exec(insertNow(f, "outbox", "b", 2))
			f.RestartServer("")
		},
		"a crash of the host": func(f *e2e.Fixture) {
			_, newest := f.DB.(*harness.MySQL).LogFiles(f.T)
			binlog := filepath.Join(f.QueryString("SELECT @@datadir"), newest)
			flushed, err := os.Stat(binlog)
			require.NoError(f.T, "measure the binlog", err)
			f.Exec(insertNow(f, "outbox", "b", 2))
			f.Exec("FLUSH LOCAL ENGINE LOGS")
			f.DB.SQL().SetMaxIdleConns(0)
			harness.Ctl(f.T, "kill", service)
			require.NoError(f.T, "lose the end of the binlog", os.Truncate(binlog, flushed.Size()))
			harness.Ctl(f.T, "start", service)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			harness.Disposable(t, service)
			f := newUnloggedFixture(t, service)
			f.DeliverOld(2)
			cause(f)
			p := f.Start()
			requireOneCommandEndsTheAlarm(f, p, 4)
			p.Stop(t)
			f.RequireRecords(4)
		})
	}
}

// Purging finds a row that is too old for the searches, and both kinds of purging report it.
//
//test:tier nightly
func TestPurgingReportsAnOldUnloggedRow(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := newUnloggedFixture(t, v.Service)
		insert := func(aggregate string, first, n int) string { // every second id
			rows := make([]string, n)
			for i := range rows {
				rows[i] = fmt.Sprintf(`(%d, '%s', '%s', 'made', '{"seq": %[1]d}')`, first+2*i, f.Types[0], aggregate)
			}
			return "INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload) VALUES " + strings.Join(rows, ", ")
		}
		const rows = 60_000 // so many that purging keeps its count of them
		p := f.StartActive("OUTBOXD_PURGE_AFTER=30m")
		f.Exec(insert("a", 1, rows))
		f.Tail.WaitEvents(t, rows)
		awaitSearches(t, p, 3)
		hide(f, insert("unlogged", 2, 1))
		awaitSearches(t, p, 2)
		f.RequireReady(p)

		dry := f.Purge("--dry-run", "--older-than", "0s")
		expect.Equal(t, "the command reports the row", dry.Unlogged, true)
		expect.AtLeast(t, "rows kept as unlogged", dry.Kept["unlogged"], 1)
		f.Exec("UPDATE outbox SET created_at = '" + e2e.PurgeOld + "'")
		requireOneCommandEndsTheAlarm(f, p, rows+1)
		f.WaitRows(e2e.RowCounts{})
	})
}

// The table has rows that were not read, and should not be, or that another program changes.
//
//test:tier nightly
func TestFiltersAndOtherWritersRaiseNoFalseAlarm(t *testing.T) {
	t.Parallel()
	const update = "UPDATE outbox SET retry_count = 1"
	for name, tc := range map[string]struct {
		service     string
		settings    []string
		publication string // the row filter of the outbox
		work        []string
		searched    bool // the outbox is not left out
	}{
		"a filter on the key":   {"mysql", []string{"OUTBOXD_FILTER_BY=aggregate_id", "OUTBOXD_FILTER_REGEX=a|unlogged"}, "", []string{update}, true},
		"a filter on a status":  {"mysql", []string{"OUTBOXD_FILTER_BY=retry_count", "OUTBOXD_FILTER_REGEX=1"}, "", []string{update}, false},
		"published by the key":  {"postgres", nil, "aggregate_id <> 'other'", []string{update}, true},
		"published by a status": {"postgres", nil, "retry_count = 1", []string{update}, false},
		"a poller that archives": {"mariadb", nil, "", []string{
			update, "CREATE TABLE IF NOT EXISTS archive LIKE outbox", "REPLACE INTO archive SELECT * FROM outbox WHERE id % 3 = 0", "DELETE FROM outbox WHERE id % 3 = 0",
		}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.On(tc.service)).WithTopics().WithShortTimers()
			f.EnableCommands()
			f.Set(append(tc.settings, "OUTBOXD_LOG_LEVEL=debug")...)
			if f.IsPostgres() {
				harness.RequireVersion(t, "postgres", "15")
				f.Exec(`CREATE SCHEMA elsewhere; CREATE PUBLICATION filtered FOR TABLE outbox WHERE (` + tc.publication + `), TABLES IN SCHEMA elsewhere WITH (publish = 'insert', publish_via_partition_root = true)`)
				f.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "filtered"
			}
			p := f.StartActive()
			for range 3 {
				awaitSearches(t, p, 1)
				commitWithHoles(f, 40)
				f.Exec(insertNow(f, "outbox", "other", 3))
				f.Paste(tc.work...)
			}
			awaitSearches(t, p, 2)
			f.RequireReady(p)

			if tc.searched {
				hide(f, insertNow(f, "outbox", "unlogged", 1))
				f.WaitUnpublished(p, "outbox without passing through the log")
			}
		})
	}
}

// awaitSearches waits until n more searches have ended.
func awaitSearches(t *testing.T, p *harness.Process, n int) {
	t.Helper()
	seen := len(p.Lines())
	for range n {
		_, seen = p.WaitLog(t, "the search for rows that the log lacks has ended", seen)
	}
}
