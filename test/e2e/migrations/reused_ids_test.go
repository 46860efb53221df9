package migrations

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

const idsWerePublished = "were already published"

var mysqlAndMariaDB = []e2e.Variant{e2e.On("mysql"), e2e.On("mariadb-defaults")}

// write commits n events of one aggregate, each in a transaction of its own.
func write(f *e2e.Fixture, n int) {
	f.T.Helper()
	for range n {
		f.CommitEvent("a", 1)
	}
}

// writeWithGaps is write with a rolled-back id after every fourth event. After a few hundred, the tally no longer knows
// which of the older ids it has read.
func writeWithGaps(f *e2e.Fixture, n int) {
	f.T.Helper()
	for range n / 4 {
		write(f, 4)
		require.NoError(f.T, "roll back", f.InsertUncommitted().Rollback())
	}
}

// writeAs commits the next event with an id of the application's choice. created is an SQL expression.
func writeAs(f *e2e.Fixture, id int, created string) {
	f.T.Helper()
	f.NextSeq++
	f.Exec(fmt.Sprintf(`INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload, created_at) VALUES (%d, '%s', 'a', 'made', '{"seq": %d}', %s)`,
		id, f.Types[0], f.NextSeq, created))
}

// A rewind takes a table's counter back, once the connector has published some events.
type rewind struct {
	name, service string
	prepare       []string // before the first start
	gaps          bool
	statements    []string
	lags          bool // the connector is away until the counter has passed the published ids again
}

var (
	purgeAndSetval = []string{"DELETE FROM outbox", "SELECT setval('outbox_id_seq', coalesce(max(id), 1)) FROM outbox"}
	partitionByID  = []string{"ALTER TABLE outbox PARTITION BY RANGE (id) (PARTITION early VALUES LESS THAN (9), PARTITION late VALUES LESS THAN (100), PARTITION rest VALUES LESS THAN MAXVALUE)"}
	dropCreatedAt  = []string{"ALTER TABLE outbox DROP created_at"}
)

var rewinds = []rewind{
	{name: "restart-identity", service: "postgres", gaps: true, lags: true, statements: []string{"TRUNCATE outbox RESTART IDENTITY"}, prepare: []string{
		"ALTER TABLE outbox ALTER id DROP DEFAULT; DROP SEQUENCE outbox_id_seq; ALTER TABLE outbox ALTER id ADD GENERATED ALWAYS AS IDENTITY",
		"ALTER TABLE outbox ADD token uuid UNIQUE DEFAULT gen_random_uuid()",
	}},
	{name: "setval", service: "postgres", gaps: true, statements: purgeAndSetval},
	{name: "truncate", service: "mysql", lags: true, prepare: dropCreatedAt, statements: []string{"TRUNCATE outbox"}},
	{name: "zero", service: "mysql", gaps: true, statements: []string{"DELETE FROM outbox", "ALTER TABLE outbox AUTO_INCREMENT = 0"}},
	{name: "drop-partition", service: "mariadb-defaults", prepare: slices.Concat(dropCreatedAt, partitionByID), statements: []string{"ALTER TABLE outbox DROP PARTITION late"}},

	// These are extra cases.
	{name: "setval-below-rows", service: "postgres", statements: []string{"DELETE FROM outbox WHERE id < 9", "SELECT setval('outbox_id_seq', 1)"}},
	{name: "partitioned", service: "postgres", statements: []string{"ALTER SEQUENCE outbox_id_seq RESTART"}, prepare: []string{`
		ALTER TABLE outbox RENAME TO model;
		CREATE TABLE outbox (LIKE model INCLUDING DEFAULTS, PRIMARY KEY (id, created_at)) PARTITION BY RANGE (created_at);
		CREATE TABLE outbox_rest PARTITION OF outbox DEFAULT;
		ALTER TABLE outbox OWNER TO cdc; ALTER TABLE outbox_rest OWNER TO cdc`,
	}},
	{name: "reloaded-data", service: "postgres", gaps: true, lags: true, statements: []string{
		"CREATE TABLE dump AS SELECT * FROM outbox WHERE id < 100", "TRUNCATE outbox", "INSERT INTO outbox SELECT * FROM dump ORDER BY id", "SELECT setval('outbox_id_seq', 100)",
	}},
	{name: "zero-undated", service: "mariadb-defaults", prepare: dropCreatedAt, statements: []string{"DELETE FROM outbox", "ALTER TABLE outbox AUTO_INCREMENT = 0"}},
	{name: "swap", service: "mysql", gaps: true, statements: []string{"CREATE TABLE blank LIKE outbox", "RENAME TABLE outbox TO archive, blank TO outbox"}},
	{name: "sequence", service: "mariadb", statements: []string{"DELETE FROM outbox WHERE id > 3", "ALTER SEQUENCE `event ids` RESTART WITH 4"}, prepare: []string{
		"CREATE SEQUENCE `event ids` NOCACHE", "ALTER TABLE outbox MODIFY id BIGINT NOT NULL DEFAULT NEXTVAL(`event ids`)",
	}},
}

func TestNewEventsGetNoPublishedID(t *testing.T) {
	t.Parallel()
	for i, r := range rewinds {
		if !harness.SelectsCase(i < 5) {
			continue
		}
		t.Run(r.service+"/"+r.name, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.On(r.service)).AllowPurge().WithTopics()
			for _, statement := range r.prepare {
				f.Exec(statement)
			}
			p := f.StartActive()
			published := 12
			if r.gaps {
				published = 200
				writeWithGaps(f, published)
			} else {
				write(f, published)
			}
			f.Tail.WaitRecords(t, published)
			if r.lags {
				p.Stop(t)
			}
			for _, statement := range r.statements {
				f.Exec(statement)
			}
			write(f, 3)
			if r.lags {
				write(f, published*5/4)
				p = f.Start("OUTBOXD_ON_REJECT=skip") // that is for rejected events only
			}
			e2e.RequireExit(t, p, 4, "event_refused", idsWerePublished)
			expect.Equal(t, "events that the consumer applies", len(f.ConsumeWithInbox()["a"]), published)
			e2e.RequireText(t, f.Problem("checkpoint.place").Found, "ids of published ones", true)

			// No flag publishes them under those ids.
			refused := f.RunProcess(2, "recover", "--yes", "--accept-gap", "restored", "--all-missing", "--allow-reorder")
			steps := f.CommandsOf(refused)
			statements := steps[:slices.IndexFunc(steps, func(step string) bool { return strings.HasPrefix(step, "outboxd") })]
			write(f, 1)
			f.Paste(statements...)
			e2e.RequireExit(t, f.Start(), 4, "event_refused", idsWerePublished) // the log still has the old ids
			write(f, 1)
			expect.Equal(t, "further statements", len(f.FollowRecovery(f.CommandsOf(p)[0])), 0)

			f.Paste(statements...) // a second run changes nothing
			p = f.StartActive()
			write(f, 1)
			f.RequireConsumed()
			f.RequireReady(p)
			f.Verify(0, "--wait", "--allow-repeats")
			p.Stop(t)
		})
	}
}

// Each step is the nearest healthy neighbor of a stop.
//
//test:tier nightly=mariadb-defaults
func TestIDsOutOfOrderStopNothing(t *testing.T) {
	e2e.EachParallel(t, append([]e2e.Variant{e2e.On("postgres")}, mysqlAndMariaDB...), func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive()
		late, err := f.DB.SQL().BeginTx(t.Context(), nil)
		require.NoError(t, "begin", err)
		_, err = late.ExecContext(t.Context(), fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'late', 'made', '{"seq": 0}')`, f.Types[0]))
		require.NoError(t, "insert", err)
		writeWithGaps(f, 200)
		require.NoError(t, "commit", late.Commit())

		// The gaps are every fifth id from 6 on. An idle host's pool has them.
		writeAs(f, 6, "DEFAULT")
		writeAs(f, 11, "'"+e2e.PurgeOld+"'")
		f.Exec("ALTER TABLE outbox ADD note varchar(10)")
		writeAs(f, 16, "DEFAULT")

		// Delivered rows are copied back, and keep their ids.
		f.Exec("CREATE TABLE copies AS SELECT * FROM outbox WHERE id IN (2, 3, 250)")
		f.Exec("TRUNCATE outbox")
		f.Exec("INSERT INTO outbox SELECT * FROM copies ORDER BY id")
		write(f, 2)

		f.RequireConsumed()
		expect.Equal(t, "events that the consumer applies", len(f.ConsumeWithInbox()["a"]), f.NextSeq)
		p.Stop(t)
		f.RequireRecords(1 + f.NextSeq + 3)
	})
}

// Nothing shows the stream that the rows are old ones, but Kafka does.
func TestUndatedRowsThatAreCopiedBackKeepTheirIDs(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	f.Exec(dropCreatedAt[0])
	p := f.StartActive()
	write(f, 4)
	f.Exec("CREATE TABLE copies AS SELECT * FROM outbox WHERE id < 3")
	f.Exec("TRUNCATE outbox")
	f.Exec("INSERT INTO outbox SELECT * FROM copies")
	e2e.RequireExit(t, p, 4, "event_refused", idsWerePublished)
	write(f, 1)
	e2e.RequireText(t, f.RunProcess(2, "skip", "--id", "1", "--yes").Log(), "cannot be skipped", true)

	f.FollowRecovery(f.CommandsOf(p)[0])
	f.RequireConsumed()
	expect.Equal(t, "ids", f.QueryString("SELECT GROUP_CONCAT(id ORDER BY id) FROM outbox"), "1,2,5")
}

//test:tier nightly=mariadb-defaults
func TestRaisedCounterNeedsNoStop(t *testing.T) {
	e2e.EachParallel(t, mysqlAndMariaDB, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive()
		before := f.PurgeLogEnd()
		write(f, 2)
		f.Exec("TRUNCATE outbox")
		var problem e2e.CheckLine
		harness.Eventually(t, "check notices the counter", func() bool {
			problem = f.Problem("table.ids")
			return len(problem.Commands) > 0
		})
		f.Paste(problem.Commands...)
		f.Run(0, "check")
		write(f, 1)
		f.RequireConsumed()
		p.Stop(t)

		// A position that is set back reads the same rows again, which is no reuse.
		f.Run(0, "checkpoint", "set", "--to", before, "--yes")
		p = f.StartActive()
		f.Tail.WaitRecords(t, 6)
		p.Stop(t)
	})
}

func TestSystemThatTruncatesPublishesWithTheSetting(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	p := f.StartActive()
	write(f, 2)
	f.Exec("TRUNCATE outbox RESTART IDENTITY")
	write(f, 1)
	e2e.RequireExit(t, p, 4, "event_refused", idsWerePublished)

	f.Set(e2e.PrintedFix(t, p, "OUTBOXD_ON_REUSED_IDS=[a-z]+"))
	p = f.StartActive()
	f.Exec("TRUNCATE outbox RESTART IDENTITY")
	write(f, 1)
	f.Tail.WaitRecords(t, 4)
	p.Stop(t)
	expect.Equal(t, "the stop that check still reports", f.Problem("checkpoint.place").Found, "")

	// A recovery takes the setting too.
	f.LosePosition()
	f.Exec("TRUNCATE outbox RESTART IDENTITY")
	write(f, 1)
	f.Run(0, "recover", "--yes", "--accept-gap", "a test system", "--allow-reorder")
	f.RequireRecords(5)
}

// The other table's rows are deleted at once, so only the log has its events.
func TestRecoveryCountsTheEventsThatItLosesWithTheLog(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	f.CreateLikeOutbox("other")
	f.Set("OUTBOXD_TABLES=outbox,other")
	p := f.StartActive()
	write(f, 2)
	f.Exec("TRUNCATE outbox")
	write(f, 3)
	f.Exec("INSERT INTO other SELECT * FROM outbox")
	f.Exec("DELETE FROM other")
	e2e.RequireExit(t, p, 4, "event_refused", idsWerePublished)
	e2e.RequireText(t, f.RunProcess(2, "recover", "--yes").Log(), "at least 3 events of "+e2e.DatabaseName(f.DB)+".other are only in the log", true)
}

// 0.9.0 has published such ids without a stop, and its manual has granted nothing on the sequence.
func TestCheckForeseesTheStopAfterIDsWerePublishedAgain(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	p := f.StartActive("OUTBOXD_ON_REUSED_IDS=publish")
	write(f, 5)
	f.Exec("TRUNCATE outbox RESTART IDENTITY")
	write(f, 1)
	f.Tail.WaitRecords(t, 6)
	p.Stop(t)
	f.Exec("ALTER TABLE outbox OWNER TO postgres; GRANT SELECT, DELETE ON outbox TO cdc")
	for _, want := range []string{"may not read the sequence", "have gone back to 1"} {
		problem := f.Problem("table.ids")
		e2e.RequireText(t, problem.Found, want, true)
		f.Paste(problem.Commands...)
	}
	expect.Equal(t, "the problem afterwards", f.Problem("table.ids").Found, "")
	p = f.StartActive()
	write(f, 1)
	f.Tail.WaitRecords(t, 7)
	p.Stop(t)
}

// The table is no longer in the publication, so only a recovery sees its rows.
func TestRecreatedTableGetsNoPublishedID(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	p := f.StartActive()
	write(f, 5)
	f.Tail.WaitRecords(t, 5)
	p.Stop(t)
	f.Exec("DROP TABLE outbox")
	f.DB.CreateOutbox(t, harness.Plain)
	write(f, 7)
	harness.DeleteRecords(t, f.Topics...) // consumers remember the ids for longer than Kafka does

	f.FollowRecovery("outboxd recover")
	expect.Equal(t, "the lowest id", f.QueryString("SELECT min(id) > 5 FROM outbox"), "true")
	f.RequireConsumed()
}

func TestTruncateIsHarmlessIfTheCounterIsNotPublished(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("mysql")).WithTopics()
	p := f.StartActive("OUTBOXD_COLUMN_ID=payload:$.seq", "OUTBOXD_COLUMN_ROW_ID=id")
	write(f, 2)
	f.Exec("TRUNCATE outbox")
	write(f, 1)
	f.Tail.WaitRecords(t, 3)
	p.Stop(t)
	e2e.RequireText(t, p.Log(), "reused", false)
}
