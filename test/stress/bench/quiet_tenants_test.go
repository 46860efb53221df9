package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

const (
	// quietAfter outlasts the minute after a start, during which the Postgres position is saved more often.
	quietAfter = 65 * time.Second
	// quietRound is the interval at which an idle position is saved.
	quietRound = time.Minute
)

// BenchmarkQuietTenants measures what a connector costs while none of its 1, 300 or 1,000 tables gets an event, and
// another table gets a row every second. Both databases are measured at the same time.
func BenchmarkQuietTenants(b *testing.B) {
	for _, size := range []struct {
		label  string
		tables int
	}{{byOneTable, 1}, {bySomeTables, 300}, {byManyTables, 1000}} {
		all := []*quietConnector{startQuiet(b, "postgres", size.tables), startQuiet(b, "mysql", size.tables)}
		writeOtherTables(b, all, quietAfter)
		for round := range *rounds {
			for _, q := range all {
				q.begin(b)
			}
			writes := writeOtherTables(b, all, quietRound)
			for _, q := range all {
				record(b, round, q.end(b, size.label, writes))
			}
		}
		for _, q := range all {
			stop(b, q.process)
			if pg, ok := q.db.(*harness.Postgres); ok { // the slot would retain the WAL of the next size
				pg.LosePosition(b)
			}
		}
	}
}

// quietConnector is a running connector, and its counters at the start of a round.
type quietConnector struct {
	db          harness.Database
	process     *harness.Process
	checkpoints string // the topic
	servers     *serverMeter

	began               time.Time
	cpu                 time.Duration
	queries, savedBytes float64
}

func startQuiet(b *testing.B, service string, tables int) *quietConnector {
	b.Helper()
	db := newDatabase(b, service)
	execf(b, db, "CREATE TABLE other (n int)")
	q := &quietConnector{db: db, checkpoints: harness.NewCheckpointTopic(b), servers: newServerMeter(b, db)}
	settings := createTenants(b, db, tables)
	settings["OUTBOXD_CHECKPOINT"] = "kafka:" + q.checkpoints
	if tables == 1 {
		settings["OUTBOXD_TABLES"] = "outbox"
	}
	q.process = settings.start(b, db, harness.Unique("bench_"), b.TempDir(), "")
	q.process.WaitActive(b)
	return q
}

// writeOtherTables inserts a row into each database every second, and returns how many each has got.
func writeOtherTables(b *testing.B, all []*quietConnector, d time.Duration) (writes int) {
	b.Helper()
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for ; writes < int(d/time.Second); writes++ {
		for _, q := range all {
			execf(b, q.db, "INSERT INTO other VALUES (%d)", writes)
		}
		<-ticker.C
	}
	return writes
}

func (q *quietConnector) begin(b *testing.B) {
	b.Helper()
	q.savedBytes = q.checkpointBytes(b)
	q.queries = q.countQueries(b)
	q.cpu = harness.CPU(q.process.PID())
	q.began = time.Now()
	q.servers.start()
}

func (q *quietConnector) end(b *testing.B, label string, writes int) Sample {
	b.Helper()
	s := Sample{Workload: fmt.Sprint("quiet-", q.db.Service()), Program: label, Elapsed: time.Since(q.began).Seconds()}
	q.servers.read(&s)
	s.CPU = (harness.CPU(q.process.PID()) - q.cpu).Seconds()
	s.RSS = float64(q.process.Memory(b)) / (1 << 20)
	s.Queries = q.countQueries(b) - q.queries - float64(writes)
	s.KafkaBytes = q.checkpointBytes(b) - q.savedBytes
	s.Server = serverVersion(b, q.db)
	return s
}

// countQueries returns the number of statements so far. On Postgres each is a transaction.
func (q *quietConnector) countQueries(b *testing.B) (n float64) {
	b.Helper()
	query := "SELECT datname, xact_commit + xact_rollback FROM pg_stat_database WHERE datname = current_database()"
	if q.db.Dialect() == load.MySQL {
		query = "SHOW GLOBAL STATUS LIKE 'Questions'"
	}
	if err := q.db.SQL().QueryRowContext(b.Context(), query).Scan(new(string), &n); err != nil {
		b.Fatal(err)
	}
	return n
}

func (q *quietConnector) checkpointBytes(b *testing.B) (size float64) {
	b.Helper()
	for _, r := range harness.Records(b, q.checkpoints) {
		size += float64(len(r.Key) + len(r.Value))
	}
	return size
}
