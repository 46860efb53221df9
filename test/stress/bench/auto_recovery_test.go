package main

import (
	"database/sql"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// BenchmarkAutoRecoveryPostgres lets run fill a gap of 10,000 events in a table of 10,000,000 rows.
func BenchmarkAutoRecoveryPostgres(b *testing.B) { autoRecoveryRounds(b, "postgres") }

// BenchmarkAutoRecoveryMySQL does the same on MySQL.
func BenchmarkAutoRecoveryMySQL(b *testing.B) { autoRecoveryRounds(b, "mysql") }

// BenchmarkAutoRecoveryMariaDB does the same on MariaDB.
func BenchmarkAutoRecoveryMariaDB(b *testing.B) { autoRecoveryRounds(b, "mariadb") }

// autoRecoveryRounds publishes the table once. Each round adds a gap, and times run from its start until it has recovered.
func autoRecoveryRounds(b *testing.B, service string) {
	b.Helper()
	const gap = 10_000
	db := harness.NewDatabase(b, service)
	db.CreateOutbox(b, harness.Plain)
	topic, rows := harness.Unique("auto-recovery-"), 20**events-gap
	harness.CreateTopics(b, partitions, topic)
	connector := harness.Command{Dir: b.TempDir(), Env: map[string]string{
		"OUTBOXD_SOURCE_URL": db.URL("cdc"), "OUTBOXD_KAFKA_BROKERS": strings.Join(harness.Brokers(b), ","),
		"OUTBOXD_CHECKPOINT": "file:checkpoint", "OUTBOXD_START": "snapshot", "OUTBOXD_TOPIC": topic, "OUTBOXD_ON_LOST_POSITION": "recover",
	}}
	insertRows(b, db, rows)
	timeSnapshot(b, connector, rows)
	for round := range *rounds {
		insertRows(b, db, gap)
		rows += gap
		loseLog(b, db)
		scan := Sample{Program: byScan, Elapsed: timeScan(b, db, rows)}

		began, p := time.Now(), harness.Start(b, connector)
		recovered := watchUntil(began, p, func() bool { return !p.Running() || strings.Contains(p.Log(), "recovered from a lost position") })
		p.WaitLog(b, `"published":10000,`, 0)
		p.Stop(b)
		recovered.Program = byAutoRecovery
		for _, s := range []Sample{recovered, scan} {
			s.Workload, s.Events = "auto-recovery-"+service, rows
			record(b, round, s)
		}
	}
}

// timeScan returns the seconds that it takes to read and discard the table.
func timeScan(b *testing.B, db harness.Database, rows int) float64 {
	b.Helper()
	if pg, ok := db.(*harness.Postgres); ok {
		return timeCopy(b, pg, "outbox", rows)
	}
	began := time.Now()
	if n, err := countRows(db.SQL().QueryContext(b.Context(), "SELECT * FROM outbox")); err != nil || n != rows {
		b.Fatalf("the scan returned %d of %d rows: %v", n, rows, err)
	}
	return time.Since(began).Seconds()
}

func countRows(rows *sql.Rows, err error) (n int, _ error) {
	if err != nil {
		return 0, err
	}
	defer rows.Close()
	for rows.Next() {
		n++
	}
	return n, rows.Err()
}
