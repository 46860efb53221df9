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
var workers = []variant{
	{"mysql", inTopic, harness.Laravel}, {"mariadb-defaults", inFile, harness.Laravel},
}

// In a table without aggregate columns, the key is the event ID, with one warning, or a member of the payload.
func TestTableWithoutAggregates(t *testing.T) {
	eachExclusive(t, workers, func(t *testing.T, at variant) { // other tests' statements cause warnings
		t.Run("key from the id", func(t *testing.T) {
			s := newFixture(t, at)
			s.topics = s.topics[:1]
			s.table.Topic = s.topics[0]
			s.env["OUTBOXD_TOPIC"] = s.topics[0]
			s.withTopics()
			p := s.startActive()
			s.commit(500)
			s.finish(p, "no aggregates", 0)
			if n := warnings(p, "OUTBOXD_COLUMN_AGGREGATE_ID"); n != 1 {
				t.Errorf("%d warnings about the missing aggregate id, want 1", n)
			}
		})
		t.Run("key from the payload", func(t *testing.T) {
			s := newFixture(t, at)
			s.topics = s.topics[:1]
			s.table.Topic, s.table.AggregateID = s.topics[0], "JSON_VALUE(payload, '$.order_id')"
			s.env["OUTBOXD_TOPIC"] = s.topics[0]
			s.env["OUTBOXD_COLUMN_AGGREGATE_ID"] = "payload:$.order_id"
			s.withTopics()
			p := s.startActive()
			s.commit(500)
			s.finish(p, "aggregate in the payload", 0)
			if n := warnings(p, ""); n != 0 {
				t.Errorf("%d warnings, want none", n)
			}
		})
	})
}

// countWarnings returns the number of warnings that contain text.
func warnings(p *harness.Process, text string) (n int) {
	for _, l := range p.Lines() {
		if l.Level == "warn" && strings.Contains(l.Text, text) {
			n++
		}
	}
	return n
}

// Without an aggregate type column or a configured topic, the topic is named after the table.
func TestTopicOfTheTable(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "mysql") // other tests' statements cause warnings
	s := newFixture(t, variant{"mysql", inFile, harness.Laravel})
	s.topics = []string{s.table.Topic}
	s.withTopics()
	p := s.startActive("OUTBOXD_COLUMN_AGGREGATE_ID=none")
	s.commit(100)
	s.finish(p, "topic of the table", 0)
	if n := warnings(p, ""); n != 0 {
		t.Errorf("%d warnings, want none", n)
	}
}

// A worker that marks rows as processed causes no events and no log lines above debug level.
func TestStatusUpdatesAreNoEvents(t *testing.T) {
	eachExclusive(t, workers, func(t *testing.T, at variant) { // other tests' statements cause warnings
		s := newFixture(t, at)
		s.topics = s.topics[:1]
		s.table.Topic = s.topics[0]
		s.env["OUTBOXD_TOPIC"] = s.topics[0]
		s.withTopics()
		p := s.startActive()
		s.commit(300)
		s.waitDelivered()
		before := len(p.Lines())
		s.mark()
		s.commit(100)
		s.waitDelivered()
		for _, l := range p.Lines()[before:] {
			if l.Level != "debug" {
				t.Errorf("logged: %s", l.Text)
			}
		}
		s.finish(p, "rows marked by a worker", 0)
	})
}

// markProcessed updates each row twice, one row at a time, as a worker does.
func (s *fixture) mark() {
	s.t.Helper()
	rows, err := s.db.SQL().QueryContext(s.t.Context(), "SELECT id FROM outbox")
	if err != nil {
		s.t.Fatal(err)
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			s.t.Fatal(err)
		}
		s.exec("UPDATE outbox SET status = 'processing', attempts = attempts + 1 WHERE id = ?", id)
		s.exec("UPDATE outbox SET status = 'processed', processed_at = NOW(3) WHERE id = ?", id)
	}
}

// If the table has no status columns, updates cause a warning, but not one per update.
func TestUpdatesAreWarnedOf(t *testing.T) {
	eachParallel(t, []variant{{"mysql", inTopic, harness.Debezium}, {"mariadb-defaults", inFile, harness.Binary}}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		s.commit(300)
		s.waitDelivered()
		for range 10 {
			s.exec("UPDATE outbox SET aggregatetype = CONCAT('x', aggregatetype)")
			s.exec("UPDATE outbox SET aggregatetype = SUBSTR(aggregatetype, 2)")
		}
		s.commit(100)
		s.finish(p, "rows updated", 0)
		if n := warnings(p, "update"); n == 0 || n > 3 {
			t.Errorf("%d warnings about 6000 updates, want a few", n)
		}
	})
}

// OUTBOXD_ON_UPDATE=stop exits at the first update, after delivering everything before it.
func TestUpdateStops(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql"), on("mariadb")}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		if at.isPostgres() { // the publication that outboxd creates has only inserts
			s.exec("CREATE PUBLICATION given FOR TABLE outbox")
			s.env["OUTBOXD_POSTGRES_PUBLICATION"] = "given"
		}
		p := s.startActive("OUTBOXD_ON_UPDATE=stop")
		s.commit(100)
		s.exec("UPDATE outbox SET retry_count = 1")
		requireExit(t, p, 4, "event_refused", "outbox")
		requireExit(t, s.start("OUTBOXD_ON_UPDATE=stop"), 4, "event_refused", "outbox")
		p = s.startActive("OUTBOXD_ON_UPDATE=ignore")
		s.commit(100)
		s.finish(p, "stopped at an update", 100)
	})
}

// TRUNCATE is not an event, but causes a warning because IDs may be reused. On Postgres it is visible only through a
// publication that outboxd did not create.
func TestTruncateIsWarnedOf(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inFile, harness.Debezium}, {"mysql", inTopic, harness.Debezium}, {"mariadb", inFile, harness.Debezium}}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		if at.isPostgres() {
			s.exec("CREATE PUBLICATION given FOR TABLE outbox")
			s.env["OUTBOXD_POSTGRES_PUBLICATION"] = "given"
		}
		p := s.startActive()
		s.commit(50)
		s.waitDelivered()
		truth := s.committedEvents()
		s.exec("TRUNCATE TABLE outbox")
		if line, _ := p.WaitLog(t, "truncated", 0); line.Level != "warn" || !strings.Contains(line.Text, "outbox") || !strings.Contains(line.Text, "fix") {
			t.Errorf("logged: %s", line.Text)
		}
		s.commit(50)
		truth = append(truth, s.committedEvents()...)
		s.tail.WaitEvents(t, len(truth))
		p.Stop(t)
		checker.Require(t, s.compare("truncated", truth), 0)
	})
}

// The record's timestamp is the commit time, not the time of the insert or the delivery.
func TestCommitTime(t *testing.T) {
	eachParallel(t, allDatabases(0), func(t *testing.T, at variant) {
		at.shape = harness.Plain
		s := newFixture(t, at).withTopics()
		s.startActive().Stop(t)
		tx := s.insertOne()
		s.pass()
		before := s.now()
		if err := tx.Commit(); err != nil {
			t.Fatal(err)
		}
		after := s.now()
		s.pass()
		p := s.startActive()
		s.finish(p, "committed late and delivered late", 0)
		got := harness.Records(t, s.topics...)[0].Timestamp
		if strings.HasPrefix(at.service, "mariadb") { // MariaDB logs whole seconds
			before = before.Truncate(time.Second)
		}
		if got.Before(before.Truncate(time.Millisecond)) || got.After(after) {
			t.Errorf("the timestamp is %v, the commit was between %v and %v", got, before, after)
		}
	})
}

// insertUncommitted inserts one event into a plain table and leaves its transaction open.
func (s *fixture) insertOne() *sql.Tx {
	s.t.Helper()
	tx, err := s.db.SQL().BeginTx(s.t.Context(), nil)
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { _ = tx.Rollback() })
	insert := "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('" + s.types[0] + `', 'one', 'created', '{"seq": 1}')`
	if _, err := tx.ExecContext(s.t.Context(), insert); err != nil {
		s.t.Fatal(err)
	}
	return tx
}

// sleepOnServer returns when the server's clock has advanced by two seconds.
func (s *fixture) pass() {
	s.t.Helper()
	if s.isPostgres() {
		s.exec("SELECT pg_sleep(2)")
	} else {
		s.exec("DO SLEEP(2)")
	}
}

// serverTime returns the server's current time.
func (s *fixture) now() time.Time {
	s.t.Helper()
	query := "SELECT CAST(1000000 * UNIX_TIMESTAMP(NOW(6)) AS SIGNED)"
	if s.isPostgres() {
		query = "SELECT (1000000 * extract(epoch FROM clock_timestamp()))::bigint"
	}
	var micros int64
	if err := s.db.SQL().QueryRowContext(s.t.Context(), query).Scan(&micros); err != nil {
		s.t.Fatal(err)
	}
	return time.UnixMicro(micros)
}

// The position of an idle outbox advances on a busy server, so that old binlogs can be purged.
func TestIdleOutboxMovesAlong(t *testing.T) {
	eachExclusive(t, []variant{{"mysql", inTopic, harness.Plain}, {"mysql-nogtid", inFile, harness.Plain}, {"mariadb", inTopic, harness.Plain}}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		s.commit(10)
		s.waitDelivered()
		s.exec("CREATE TABLE busy (id BIGINT AUTO_INCREMENT PRIMARY KEY, filler TEXT)")
		s.exec("INSERT INTO busy (filler) VALUES (REPEAT('x', 1024))")
		for range 14 { // 16 MiB of rows
			s.exec("INSERT INTO busy (filler) SELECT filler FROM busy")
		}
		s.exec("FLUSH BINARY LOGS")
		s.exec("INSERT INTO busy (filler) SELECT filler FROM busy")
		_, file := s.db.(*harness.MySQL).LogFiles(t)
		harness.Eventually(t, "the saved position is in the newest binlog", func() bool {
			return strings.Contains(s.run(0, "checkpoint", "show"), file)
		})
		p.Kill() // a clean stop would save again
		s.db.(*harness.MySQL).PurgeLogsTo(t, file)
		p = s.startActive()
		s.commit(10)
		s.finish(p, "idle on a busy server", 0)
	})
}
