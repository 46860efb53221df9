package migrations

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A worker that marks rows as processed causes no events and no log lines above debug level.
//
//test:tier nightly=mariadb-defaults
func TestStatusUpdatesAreIgnoredSilently(t *testing.T) {
	e2e.EachExclusive(t, e2e.WorkerVariants, func(t *testing.T, v e2e.Variant) { // other tests' statements cause warnings
		f := e2e.NewFixture(t, v)
		f.Topics = f.Topics[:1]
		f.Table.Topic = f.Topics[0]
		f.Env["OUTBOXD_TOPIC"] = f.Topics[0]
		f.WithTopics()
		if v.Shape == harness.Laravel {
			f.Set("OUTBOXD_COLUMN_AGGREGATE_ID=none")
		}
		p := f.StartActive()
		f.Commit(30)
		f.WaitDelivered()
		before := len(p.Lines())
		markProcessed(f)
		f.Commit(10)
		f.WaitDelivered()
		for _, l := range p.Lines()[before:] {
			if l.Level != "debug" {
				t.Errorf("logged: %s", l.Text)
			}
		}
		f.Finish(p, "rows marked by a worker", 0)
	})
}

// markProcessed updates each row twice, one row at a time, as a worker does.
func markProcessed(f *e2e.Fixture) {
	f.T.Helper()
	rows, err := f.DB.SQL().QueryContext(f.T.Context(), "SELECT id FROM outbox")
	if err != nil {
		f.T.Fatal(err)
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			f.T.Fatal(err)
		}
		f.Exec("UPDATE outbox SET status = 'processing', attempts = attempts + 1 WHERE id = ?", id)
		f.Exec("UPDATE outbox SET status = 'processed', processed_at = NOW(3) WHERE id = ?", id)
	}
}

// If the table has no status columns, updates cause a warning, but not one per update.
func TestUpdatesCauseFewWarnings(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "mariadb-defaults", Store: e2e.InFile, Shape: harness.Binary}).WithTopics()
	p := f.StartActive()
	f.Commit(30)
	f.WaitDelivered()
	for range 10 {
		f.Exec("UPDATE outbox SET aggregatetype = CONCAT('x', aggregatetype)")
		f.Exec("UPDATE outbox SET aggregatetype = SUBSTR(aggregatetype, 2)")
	}
	f.Commit(10)
	f.Finish(p, "rows updated", 0)
	if n := e2e.CountWarnings(p, "update"); n == 0 || n > 3 {
		t.Errorf("%d warnings about 600 updates, want a few", n)
	}
}

// OUTBOXD_ON_UPDATE=stop exits at the first update, after delivering everything before it.
//
//test:tier nightly=postgres
func TestOnUpdateStopExitsAtFirstUpdate(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive("OUTBOXD_ON_UPDATE=stop")
		f.Commit(100)
		f.Exec("UPDATE outbox SET retry_count = 1")
		e2e.RequireExit(t, p, 4, "event_refused", "outbox")
		e2e.RequireExit(t, f.Start("OUTBOXD_ON_UPDATE=stop"), 4, "event_refused", "outbox")
		p = f.StartActive("OUTBOXD_ON_UPDATE=ignore")
		f.Commit(100)
		f.Finish(p, "stopped at an update", 100)
	})
}

// TRUNCATE is not an event, and UUIDs do not repeat. Postgres warns, but only through a publication that outboxd did
// not create.
//
//test:tier nightly=postgres
func TestTruncateDoesNotStopATableWithUUIDs(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{{Service: "postgres", Store: e2e.InFile, Shape: harness.Debezium}, {Service: "mariadb", Store: e2e.InFile, Shape: harness.Debezium}}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		if v.IsPostgres() {
			f.Exec("CREATE PUBLICATION given FOR TABLE outbox")
			f.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "given"
		}
		p := f.StartActive()
		f.Commit(50)
		f.WaitDelivered()
		expected := f.CommittedEvents()
		f.Exec("TRUNCATE TABLE outbox")
		if v.IsPostgres() {
			if line, _ := p.WaitLog(t, "truncated", 0); line.Level != "warn" || !strings.Contains(line.Text, "outbox") || !strings.Contains(line.Text, "fix") {
				t.Errorf("logged: %s", line.Text)
			}
		}
		f.Commit(50)
		expected = append(expected, f.CommittedEvents()...)
		f.Tail.WaitEvents(t, len(expected))
		p.Stop(t)
		checker.Require(t, f.Compare("truncated", expected), 0)
	})
}

// Updating or deleting rows, as a polling relay does, publishes nothing.
//
//test:tier nightly=mysql
func TestUpdatesAndDeletesAreNotPublished(t *testing.T) {
	e2e.EachParallel(t, e2e.BothSources(0), func(t *testing.T, v e2e.Variant) {
		v.Shape = harness.Plain
		f := e2e.NewFixture(t, v).WithTopics()
		p := f.StartActive()
		f.Commit(20)
		f.WaitDelivered()
		f.Exec("UPDATE outbox SET published_at = now(), retry_count = retry_count + 1")
		f.Commit(20)
		f.WaitDelivered()
		expected := f.CommittedEvents()
		f.Exec("UPDATE outbox SET published_at = now()")
		f.Exec("DELETE FROM outbox")
		f.Exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.Types[0] + `', 'last', 'created', '{"seq": 1}')`)
		expected = append(expected, f.CommittedEvents()...)
		f.Tail.WaitEvents(t, len(expected))
		p.Stop(t)
		checker.Require(t, f.Compare("updates and deletes", expected), 0)
	})
}
