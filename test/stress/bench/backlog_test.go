package main

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

const (
	partitions = 6
	aggregates = 10_000
)

// backlog is a set of committed events that each contender publishes in turn.
type backlog struct {
	workload   string
	n          int
	events     []checker.Event // expected events; nil skips the comparison
	partitions int32           // of the topic
	prefix     string          // of topics that all runs share; if empty, each run gets new ones
}

// BenchmarkPostgresBacklog publishes 500,000 events that were committed ten per transaction.
func BenchmarkPostgresBacklog(b *testing.B) {
	all := newContenders(b, newPostgres(b))
	postgresBacklog(b, "postgres-backlog", slices.Insert(all, 1, all[0].exactlyOnce(nil)), backlogShape{n: *events, perTx: 10})
}

// BenchmarkPostgresSingleBacklog publishes a backlog with one event per transaction.
func BenchmarkPostgresSingleBacklog(b *testing.B) {
	postgresBacklog(b, "postgres-backlog-single", withoutRerun(newContenders(b, newPostgres(b))), backlogShape{n: *events, perTx: 1})
}

func newPostgres(b *testing.B) *harness.Postgres {
	b.Helper()
	db := harness.NewPostgres(b, "postgres")
	db.CreateOutbox(b, harness.Debezium)
	return db
}

func postgresBacklog(b *testing.B, workloadName string, all []*contender, shape backlogShape) {
	b.Helper()
	db := all[0].db.(*harness.Postgres)
	fillPostgres(b, db, shape)
	waitModes := []int{waitLowWater, waitSleep}
	newBacklog(b, workloadName, db).runRounds(b, all, func() time.Duration {
		fastest := time.Duration(math.MaxInt64)
		for _, waitMode := range waitModes {
			if took := readRaw(b, all[0], shape.n, waitMode); took < fastest {
				fastest, waitModes = took, []int{waitMode} // later rounds use only the faster mode
			}
		}
		return fastest
	})
}

// BenchmarkMySQLBacklog publishes 500,000 events, ten single-row inserts per transaction.
func BenchmarkMySQLBacklog(b *testing.B) {
	db := harness.NewMySQL(b, "mysql")
	db.CreateOutbox(b, harness.Debezium)
	all := withoutRerun(newContenders(b, db))
	db.Exec(b, "FLUSH BINARY LOGS")
	fillMySQL(b, db, *events)
	newBacklog(b, "mysql-backlog", db).runRounds(b, all, func() time.Duration { return copyBinlog(b, db) })
}

func newBacklog(b *testing.B, workloadName string, db harness.Database) *backlog {
	b.Helper()
	l := &backlog{workload: workloadName, events: backlogEvents(b, db), partitions: partitions}
	l.n = len(l.events)
	return l
}

// runRounds measures the raw reader and every contender once per round.
func (l *backlog) runRounds(b *testing.B, contenders []*contender, raw func() time.Duration) {
	b.Helper()
	for round := range *rounds {
		record(b, round, Sample{Workload: l.workload, Program: byRawReader, Events: l.n, Elapsed: raw().Seconds()})
		if l.workload == "postgres-backlog" {
			record(b, round, Sample{Workload: l.workload, Program: byPacedReader, Events: l.n, Elapsed: readRaw(b, contenders[0], l.n, waitAge).Seconds()})
			if !*skipDebezium {
				s := produce(b, l.n)
				s.Workload = l.workload
				record(b, round, s)
			}
		}
		for _, c := range contenders {
			record(b, round, l.drain(b, c))
		}
	}
}

// backlogEvents returns the committed events, without the markers.
func backlogEvents(b *testing.B, db harness.Database) []checker.Event {
	b.Helper()
	events := db.CommittedEvents(b, checker.Debezium)
	return slices.DeleteFunc(events, func(e checker.Event) bool { return strings.HasSuffix(e.Topic, markerType) })
}

// Aggregate types of the backlog's events and of the marker event that precedes them.
const (
	backlogType = "order"
	markerType  = "first"
)

// uuid returns an SQL expression that generates a UUID.
func uuid(db harness.Database) string {
	if db.Dialect() == load.MySQL {
		return "uuid()"
	}
	return "gen_random_uuid()"
}

func insertMarker(b *testing.B, db harness.Database) {
	b.Helper()
	statement := fmt.Sprintf(`INSERT INTO outbox VALUES (%s, '%s', 'one', 'created', '{"seq": 1}')`, uuid(db), markerType)
	if _, err := db.SQL().ExecContext(b.Context(), statement); err != nil {
		b.Fatal(err)
	}
}

// backlogShape describes the events that fillPostgres commits.
type backlogShape struct {
	n, perTx   int
	aggregates int    // 0 selects the default
	payload    string // an SQL expression of the event's number n; the default is smallPayload
}

// smallPayload is 300 bytes of JSON.
const smallPayload = "jsonb_build_object('seq', n, 'amount', n / 4.0, 'fill', repeat('x', 250))"

func fillPostgres(b *testing.B, db *harness.Postgres, s backlogShape) {
	b.Helper()
	s.aggregates = cmp.Or(s.aggregates, aggregates)
	db.Exec(b, fmt.Sprintf(`DO $$ BEGIN
		SET synchronous_commit = off;
		FOR i IN 0..%[1]d BY %[2]d LOOP
			INSERT INTO outbox SELECT gen_random_uuid(), '%[3]s', 'agg-' || n %% %[4]d, 'created', %[5]s
				FROM generate_series(i, least(i + %[2]d, %[1]d + 1) - 1) n;
			COMMIT;
		END LOOP;
		RESET synchronous_commit; -- a latency benchmark may reuse this session
		END $$`, s.n-1, s.perTx, backlogType, s.aggregates, cmp.Or(s.payload, smallPayload)))
}

// fillMySQL commits n events, ten per transaction.
func fillMySQL(b *testing.B, db *harness.MySQL, n int) {
	b.Helper()
	db.Exec(b, fmt.Sprintf(`CREATE PROCEDURE fill(n INT) BEGIN
		DECLARE i INT DEFAULT 0;
		START TRANSACTION;
		WHILE i < n DO
			INSERT INTO outbox VALUES (uuid(), '%s', CONCAT('agg-', i %% %d), 'created', JSON_OBJECT('seq', i, 'amount', i / 4, 'fill', REPEAT('x', 250)));
			SET i = i + 1;
			IF i %% 10 = 0 THEN COMMIT; START TRANSACTION; END IF;
		END WHILE; COMMIT; END`, backlogType, aggregates))
	db.Exec(b, "CALL fill(?)", n)
}
