package e2e

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// workerVariants have a table whose rows a worker updates, on servers with and without column names in the binlog.
var workerVariants = []variant{
	{"mysql", inTopic, harness.Laravel}, {"mariadb-defaults", inFile, harness.Laravel},
}

// A worker that marks rows as processed causes no events and no log lines above debug level.
func TestStatusUpdatesAreIgnoredSilently(t *testing.T) {
	eachExclusive(t, workerVariants, func(t *testing.T, v variant) { // other tests' statements cause warnings
		f := newFixture(t, v)
		f.topics = f.topics[:1]
		f.table.Topic = f.topics[0]
		f.env["OUTBOXD_TOPIC"] = f.topics[0]
		f.withTopics()
		p := f.startActive()
		f.commit(300)
		f.waitDelivered()
		before := len(p.Lines())
		f.markProcessed()
		f.commit(100)
		f.waitDelivered()
		for _, l := range p.Lines()[before:] {
			if l.Level != "debug" {
				t.Errorf("logged: %s", l.Text)
			}
		}
		f.finish(p, "rows marked by a worker", 0)
	})
}

// markProcessed updates each row twice, one row at a time, as a worker does.
func (f *fixture) markProcessed() {
	f.t.Helper()
	rows, err := f.db.SQL().QueryContext(f.t.Context(), "SELECT id FROM outbox")
	if err != nil {
		f.t.Fatal(err)
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			f.t.Fatal(err)
		}
		f.exec("UPDATE outbox SET status = 'processing', attempts = attempts + 1 WHERE id = ?", id)
		f.exec("UPDATE outbox SET status = 'processed', processed_at = NOW(3) WHERE id = ?", id)
	}
}

// If the table has no status columns, updates cause a warning, but not one per update.
func TestUpdatesCauseFewWarnings(t *testing.T) {
	eachParallel(t, []variant{{"mysql", inTopic, harness.Debezium}, {"mariadb-defaults", inFile, harness.Binary}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(300)
		f.waitDelivered()
		for range 10 {
			f.exec("UPDATE outbox SET aggregatetype = CONCAT('x', aggregatetype)")
			f.exec("UPDATE outbox SET aggregatetype = SUBSTR(aggregatetype, 2)")
		}
		f.commit(100)
		f.finish(p, "rows updated", 0)
		if n := countWarnings(p, "update"); n == 0 || n > 3 {
			t.Errorf("%d warnings about 6000 updates, want a few", n)
		}
	})
}

// OUTBOXD_ON_UPDATE=stop exits at the first update, after delivering everything before it.
func TestOnUpdateStopExitsAtFirstUpdate(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql"), on("mariadb")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		if v.isPostgres() { // the publication that outboxd creates has only inserts
			f.exec("CREATE PUBLICATION given FOR TABLE outbox")
			f.env["OUTBOXD_POSTGRES_PUBLICATION"] = "given"
		}
		p := f.startActive("OUTBOXD_ON_UPDATE=stop")
		f.commit(100)
		f.exec("UPDATE outbox SET retry_count = 1")
		requireExit(t, p, 4, "event_refused", "outbox")
		requireExit(t, f.start("OUTBOXD_ON_UPDATE=stop"), 4, "event_refused", "outbox")
		p = f.startActive("OUTBOXD_ON_UPDATE=ignore")
		f.commit(100)
		f.finish(p, "stopped at an update", 100)
	})
}

// TRUNCATE is not an event, but causes a warning because IDs may be reused. On Postgres it is visible only through a
// publication that outboxd did not create.
func TestTruncateCausesWarning(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inFile, harness.Debezium}, {"mysql", inTopic, harness.Debezium}, {"mariadb", inFile, harness.Debezium}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		if v.isPostgres() {
			f.exec("CREATE PUBLICATION given FOR TABLE outbox")
			f.env["OUTBOXD_POSTGRES_PUBLICATION"] = "given"
		}
		p := f.startActive()
		f.commit(50)
		f.waitDelivered()
		expected := f.committedEvents()
		f.exec("TRUNCATE TABLE outbox")
		if line, _ := p.WaitLog(t, "truncated", 0); line.Level != "warn" || !strings.Contains(line.Text, "outbox") || !strings.Contains(line.Text, "fix") {
			t.Errorf("logged: %s", line.Text)
		}
		f.commit(50)
		expected = append(expected, f.committedEvents()...)
		f.tail.WaitEvents(t, len(expected))
		p.Stop(t)
		checker.Require(t, f.compare("truncated", expected), 0)
	})
}

// Updating or deleting rows, as a polling relay does, publishes nothing.
func TestUpdatesAndDeletesAreNotPublished(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(200)
		f.waitDelivered()
		f.exec("UPDATE outbox SET published_at = now(), retry_count = retry_count + 1")
		f.commit(200)
		f.waitDelivered()
		expected := f.committedEvents()
		f.exec("UPDATE outbox SET published_at = now()")
		f.exec("DELETE FROM outbox")
		f.exec("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.types[0] + `', 'last', 'created', '{"seq": 1}')`)
		expected = append(expected, f.committedEvents()...)
		f.tail.WaitEvents(t, len(expected))
		p.Stop(t)
		checker.Require(t, f.compare("updates and deletes", expected), 0)
	})
}
