package e2e

import (
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
)

// workerVariants have a table whose rows a worker updates, on servers with and without column names in the binlog.
var workerVariants = []variant{
	{"mysql", inTopic, harness.Laravel}, {"mariadb-defaults", inFile, harness.Laravel},
}

// In a table without aggregate columns, the key is the event ID, with one warning, or a member of the payload.
func TestDerivesKeyWithoutAggregateColumns(t *testing.T) {
	eachExclusive(t, workerVariants, func(t *testing.T, v variant) { // other tests' statements cause warnings
		t.Run("key from the id", func(t *testing.T) {
			f := newFixture(t, v)
			f.topics = f.topics[:1]
			f.table.Topic = f.topics[0]
			f.env["OUTBOXD_TOPIC"] = f.topics[0]
			f.withTopics()
			p := f.startActive()
			f.commit(500)
			f.finish(p, "no aggregates", 0)
			if n := countWarnings(p, "OUTBOXD_COLUMN_AGGREGATE_ID"); n != 1 {
				t.Errorf("%d warnings about the missing aggregate id, want 1", n)
			}
		})
		t.Run("key from the payload", func(t *testing.T) {
			f := newFixture(t, v)
			f.topics = f.topics[:1]
			f.table.Topic, f.table.AggregateID = f.topics[0], "JSON_VALUE(payload, '$.order_id')"
			f.env["OUTBOXD_TOPIC"] = f.topics[0]
			f.env["OUTBOXD_COLUMN_AGGREGATE_ID"] = "payload:$.order_id"
			f.withTopics()
			p := f.startActive()
			f.commit(500)
			f.finish(p, "aggregate in the payload", 0)
			if n := countWarnings(p, ""); n != 0 {
				t.Errorf("%d warnings, want none", n)
			}
		})
	})
}

// countWarnings returns the number of warnings that contain text.
func countWarnings(p *harness.Process, text string) (n int) {
	for _, l := range p.Lines() {
		if l.Level == "warn" && strings.Contains(l.Text, text) {
			n++
		}
	}
	return n
}

// Without an aggregate type column or a configured topic, the topic is named after the table.
func TestTopicDefaultsToTableName(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql") // other tests' statements cause warnings
	f := newFixture(t, variant{"mysql", inFile, harness.Laravel})
	f.topics = []string{f.table.Topic}
	f.withTopics()
	p := f.startActive("OUTBOXD_COLUMN_AGGREGATE_ID=none")
	f.commit(100)
	f.finish(p, "topic of the table", 0)
	if n := countWarnings(p, ""); n != 0 {
		t.Errorf("%d warnings, want none", n)
	}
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

// The record's timestamp is the commit time, not the time of the insert or the delivery.
func TestRecordTimestampIsCommitTime(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, v variant) {
		v.shape = harness.Plain
		f := newFixture(t, v).withTopics()
		f.startActive().Stop(t)
		tx := f.insertUncommitted()
		f.sleepOnServer()
		before := f.serverTime()
		if err := tx.Commit(); err != nil {
			t.Fatal(err)
		}
		after := f.serverTime()
		f.sleepOnServer()
		p := f.startActive()
		f.finish(p, "committed late and delivered late", 0)
		got := harness.Records(t, f.topics...)[0].Timestamp
		if strings.HasPrefix(v.service, "mariadb") { // MariaDB logs whole seconds
			before = before.Truncate(time.Second)
		}
		if got.Before(before.Truncate(time.Millisecond)) || got.After(after) {
			t.Errorf("the timestamp is %v, the commit was between %v and %v", got, before, after)
		}
	})
}

// insertUncommitted inserts one event into a plain table and leaves its transaction open.
func (f *fixture) insertUncommitted() *sql.Tx {
	f.t.Helper()
	tx, err := f.db.SQL().BeginTx(f.t.Context(), nil)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = tx.Rollback() })
	insert := "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + f.types[0] + `', 'one', 'created', '{"seq": 1}')`
	if _, err := tx.ExecContext(f.t.Context(), insert); err != nil {
		f.t.Fatal(err)
	}
	return tx
}

// sleepOnServer returns when the server's clock has advanced by two seconds.
func (f *fixture) sleepOnServer() {
	f.t.Helper()
	if f.isPostgres() {
		f.exec("SELECT pg_sleep(2)")
	} else {
		f.exec("DO SLEEP(2)")
	}
}

// serverTime returns the server's current time.
func (f *fixture) serverTime() time.Time {
	f.t.Helper()
	query := "SELECT CAST(1000000 * UNIX_TIMESTAMP(NOW(6)) AS SIGNED)"
	if f.isPostgres() {
		query = "SELECT (1000000 * extract(epoch FROM clock_timestamp()))::bigint"
	}
	var micros int64
	if err := f.db.SQL().QueryRowContext(f.t.Context(), query).Scan(&micros); err != nil {
		f.t.Fatal(err)
	}
	return time.UnixMicro(micros)
}

// The position of an idle outbox advances on a busy server, so that old binlogs can be purged.
func TestIdleOutboxAdvancesBinlogPosition(t *testing.T) {
	eachExclusive(t, []variant{{"mysql", inTopic, harness.Plain}, {"mysql-nogtid", inFile, harness.Plain}, {"mariadb", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(10)
		f.waitDelivered()
		f.exec("CREATE TABLE busy (id BIGINT AUTO_INCREMENT PRIMARY KEY, filler TEXT)")
		f.exec("INSERT INTO busy (filler) VALUES (REPEAT('x', 1024))")
		for range 14 { // 16 MiB of rows
			f.exec("INSERT INTO busy (filler) SELECT filler FROM busy")
		}
		f.exec("FLUSH BINARY LOGS")
		f.exec("INSERT INTO busy (filler) SELECT filler FROM busy")
		_, file := f.db.(*harness.MySQL).LogFiles(t)
		harness.Eventually(t, "the saved position is in the newest binlog", func() bool {
			return strings.Contains(f.run(0, "checkpoint", "show"), file)
		})
		p.Kill() // a clean stop would save again
		f.db.(*harness.MySQL).PurgeLogsTo(t, file)
		p = f.startActive()
		f.commit(10)
		f.finish(p, "idle on a busy server", 0)
	})
}
