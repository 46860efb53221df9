package main

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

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

func execf(b *testing.B, db harness.Database, format string, args ...any) {
	b.Helper()
	if _, err := db.SQL().ExecContext(b.Context(), fmt.Sprintf(format, args...)); err != nil {
		b.Fatal(err)
	}
}

func insertMarker(b *testing.B, db harness.Database) {
	b.Helper()
	execf(b, db, `INSERT INTO outbox VALUES (%s, '%s', 'one', 'created', '{"seq": 1}')`, uuid(db), markerType)
}

// backlogShape describes the events that fill commits.
type backlogShape struct {
	n, perTx   int
	aggregates int    // 0 selects the default
	payload    string // Postgres only: an SQL expression of the event's number n; the default is smallPayload
	before     string // statements that precede the insert of event i
}

// smallPayload is 300 bytes of JSON.
const smallPayload = "jsonb_build_object('seq', n, 'amount', n / 4.0, 'fill', repeat('x', 250))"

func fill(b *testing.B, db harness.Database, s backlogShape) {
	b.Helper()
	s.aggregates = cmp.Or(s.aggregates, aggregates)
	if db.Dialect() == load.MySQL {
		fillMySQL(b, db, s)
	} else {
		fillPostgres(b, db, s)
	}
}

func fillPostgres(b *testing.B, db harness.Database, s backlogShape) {
	b.Helper()
	execf(b, db, `DO $$ BEGIN
		SET synchronous_commit = off;
		FOR i IN 0..%[1]d BY %[2]d LOOP
			%[6]s
			INSERT INTO outbox SELECT gen_random_uuid(), '%[3]s', 'agg-' || n %% %[4]d, 'created', %[5]s
				FROM generate_series(i, least(i + %[2]d, %[1]d + 1) - 1) n;
			COMMIT;
		END LOOP;
		RESET synchronous_commit; -- a latency benchmark may reuse this session
		END $$`, s.n-1, s.perTx, backlogType, s.aggregates, cmp.Or(s.payload, smallPayload), s.before)
	tidyPostgres(b, db)
}

// tidyPostgres does what the server would otherwise do during a measurement.
func tidyPostgres(b *testing.B, db harness.Database) {
	b.Helper()
	execf(b, db, "VACUUM (ANALYZE)")
	execf(b, db, "CHECKPOINT")
}

func fillMySQL(b *testing.B, db harness.Database, s backlogShape) {
	b.Helper()
	procedure := harness.Unique("fill_")
	execf(b, db, `CREATE PROCEDURE %s() BEGIN
		DECLARE i INT DEFAULT 0;
		START TRANSACTION;
		WHILE i < %d DO
			%s
			INSERT INTO outbox VALUES (uuid(), '%s', CONCAT('agg-', i %% %d), 'created', JSON_OBJECT('seq', i, 'amount', i / 4, 'fill', REPEAT('x', 250)));
			SET i = i + 1;
			IF i %% %d = 0 THEN COMMIT AND CHAIN; END IF;
		END WHILE; COMMIT; END`, procedure, s.n, s.before, backlogType, s.aggregates, s.perTx)
	execf(b, db, "CALL %s()", procedure)
}

// createNeighbor creates two more tables, and returns 20 writes to them for backlogShape.before. They form five
// transactions of three inserts and one update. The last transaction stays open for the event.
func createNeighbor(b *testing.B, db harness.Database) string {
	b.Helper()
	execf(b, db, "CREATE TABLE entries (id bigint PRIMARY KEY, account int, note varchar(200))")
	execf(b, db, "CREATE TABLE accounts (id int PRIMARY KEY, balance bigint, note varchar(200))")
	execf(b, db, "INSERT INTO accounts WITH RECURSIVE s(k) AS (SELECT 0 UNION ALL SELECT k + 1 FROM s WHERE k < 999) SELECT k, 0, repeat('x', 100) FROM s")
	transactions := make([]string, 5)
	for t := range transactions {
		account := fmt.Sprintf("(5 * i + %d) %% 1000", t)
		for e := range 3 {
			transactions[t] += fmt.Sprintf("INSERT INTO entries VALUES (15 * i + %d, %s, repeat('x', 100));\n", 3*t+e, account)
		}
		transactions[t] += fmt.Sprintf("UPDATE accounts SET balance = balance + 1 WHERE id = %s;\n", account)
	}
	return strings.Join(transactions, "COMMIT AND CHAIN;\n")
}

// insertRows leaves an id unused after each statement, as a rollback would. MySQL does so by itself, because it reserves
// more ids than a bulk insert needs.
func insertRows(b *testing.B, db harness.Database, n int) {
	b.Helper()
	statement := `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT 'order', 'agg-' || n %% %[2]d, 'created', jsonb_build_object('seq', n, 'fill', repeat('x', 270)) FROM generate_series(1, %[1]d) n;
		SELECT nextval('outbox_id_seq')`
	if _, ok := db.(*harness.MySQL); ok {
		statement = `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
			WITH RECURSIVE s(k) AS (SELECT 0 UNION ALL SELECT k + 1 FROM s WHERE k < 99)
			SELECT 'order', CONCAT('agg-', n %% %[2]d), 'created', JSON_OBJECT('seq', n, 'fill', REPEAT('x', 270))
			FROM (SELECT a.k * 100 + b.k AS n FROM s a, s b) numbers WHERE n < %[1]d`
	}
	for ; n > 0; n -= aggregates {
		if _, err := db.SQL().ExecContext(b.Context(), fmt.Sprintf(statement, min(n, aggregates), aggregates)); err != nil {
			b.Fatal(err)
		}
	}
}
