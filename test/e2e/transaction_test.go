package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A large transaction is delivered once, in order and in bounded memory. A large rolled-back transaction, which reaches
// the binlog because it wrote to a non-transactional table, is not published.
func TestLargeMySQLTransactionUsesBoundedMemory(t *testing.T) {
	eachExclusive(t, []variant{on("mysql"), {"mariadb", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		f.exec("CREATE TABLE notes (id INT) ENGINE = MyISAM")
		p := f.startActive("OUTBOXD_BUFFER_BYTES=8MiB")
		rows := harness.Repetitions(150_000, 1_000_000)
		if v.service != "mysql" {
			if harness.AtLeast(t, v.service, "11.7") { // a larger transaction gets its own binlog file
				f.exec("SET GLOBAL binlog_large_commit_threshold = 10485760")
				t.Cleanup(func() { _, _ = f.db.SQL().Exec("SET GLOBAL binlog_large_commit_threshold = DEFAULT") })
			}
			// MySQL with GTIDs rejects such a transaction.
			f.execMySQLBulk(rows/3, "BEGIN", "INSERT INTO notes VALUES (1)", bulkInsert, "ROLLBACK")
		}
		f.execMySQLBulk(rows, bulkInsert)
		f.tail.WaitRecords(t, rows)
		const ceiling = 96 << 20 // less than the total size of the rows
		if peak := p.PeakMemory(t); peak > ceiling {
			t.Errorf("%d rows in one transaction took %d MiB, want at most %d", rows, peak>>20, ceiling>>20)
		} else {
			t.Logf("%d rows in one transaction took %d MiB", rows, peak>>20)
		}
		f.finish(p, "one large transaction", 0)
	})
}

// The connector is killed repeatedly among the rows of one statement. The transaction is replayed in full and no row is
// skipped, including with GTIDs, inside a compressed transaction and inside a rows event.
//
//test:tier race
func TestMySQLTransactionIsReplayedWhenKilled(t *testing.T) {
	eachExclusive(t, []variant{on("mysql"), on("mysql-nogtid"), {"mariadb", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v)
		harness.CreateTopics(t, partitions, f.topics[0])
		f.tail = harness.NewTail(t, f.topics[0])
		p := f.startActive()
		const rows = 8000
		compressed := "SET SESSION binlog_transaction_compression = ON"
		if v.service == "mariadb" {
			compressed = "DO 0"
		}
		// The last row's topic does not exist yet, so every kill lands inside the transaction.
		f.execMySQLBulk(rows, compressed, "BEGIN", bulkInsert, "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('"+f.types[1]+`', 'last', 'created', '{"seq": 1}')`, "COMMIT")
		kills, before := []int{1, 2500}, 0
		for _, n := range kills {
			f.tail.WaitRecords(t, before+n)
			p.Kill()
			before, _ = f.tail.Counts()
			p = f.startActive()
		}
		harness.CreateTopics(t, partitions, f.topics[1])
		f.tail = harness.NewTail(t, f.topics...)
		f.waitDelivered()
		p.Stop(t)
		r := f.report("killed in a transaction")
		checker.Require(t, r, len(kills)*rows)
		if r.Duplicates.Count == 0 {
			t.Error("no duplicates: the kills missed the transaction")
		}
	})
}

// bulkInsert is a placeholder statement for execMySQLBulk.
const bulkInsert = "fill"

// execMySQLBulk runs statements in one session, replacing bulkInsert with an insert of n rows of about 500 bytes.
func (f *fixture) execMySQLBulk(n int, statements ...string) {
	f.t.Helper()
	numbers := fmt.Sprintf("WITH RECURSIVE numbers (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM numbers WHERE i < %d)", n)
	insert := fmt.Sprintf("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) %s SELECT '%s', CONCAT('agg-', i %% 500), 'created', JSON_OBJECT('seq', i DIV 500, 'fill', REPEAT(SHA2(i, 224), 8)) FROM numbers", numbers, f.types[0])
	limit := "SET SESSION cte_max_recursion_depth = 10000000"
	if !strings.HasPrefix(f.service, "mysql") {
		limit = "SET SESSION max_recursive_iterations = 10000000"
	}
	conn, err := f.db.SQL().Conn(f.t.Context())
	if err != nil {
		f.t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	for _, statement := range append([]string{limit}, statements...) {
		if statement == bulkInsert {
			statement = insert
		}
		if _, err := conn.ExecContext(f.t.Context(), statement); err != nil {
			f.t.Fatalf("%.80s: %v", statement, err)
		}
	}
}

// A large transaction, a million rows and 500 MB in a long run, is delivered once, in order and in bounded memory.
func TestLargePostgresTransactionUsesBoundedMemory(t *testing.T) {
	eachExclusive(t, postgresOnly, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive("OUTBOXD_BUFFER_BYTES=8MiB")
		rows := harness.Repetitions(150_000, 1_000_000)
		f.commitPostgresBulk(rows)
		f.tail.WaitRecords(t, rows)
		const ceiling = 96 << 20 // less than the total size of the rows
		if peak := p.PeakMemory(t); peak > ceiling {
			t.Errorf("%d rows in one transaction took %d MiB, want at most %d", rows, peak>>20, ceiling>>20)
		} else {
			t.Logf("%d rows in one transaction took %d MiB", rows, peak>>20)
		}
		f.finish(p, "one large transaction", 0)
	})
}

// commitPostgresBulk commits n rows of about 500 bytes in one transaction.
func (f *fixture) commitPostgresBulk(n int) {
	f.t.Helper()
	f.exec(fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
		SELECT '%s', 'agg-' || i %% 500, 'created', jsonb_build_object('seq', i / 500, 'fill', repeat(md5(i::text), 14))
		FROM generate_series(1, %d) i`, f.types[0], n))
}

// A transaction stays open while others commit. /status identifies it, its open time does not count as lag, and it is
// delivered when it commits.
func TestOpenTransactionDoesNotCountAsLag(t *testing.T) {
	eachExclusive(t, postgresOnly, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		conn, err := f.db.SQL().Conn(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		run := func(statement string) {
			if _, err := conn.ExecContext(t.Context(), statement); err != nil {
				t.Fatalf("%s: %v", statement, err)
			}
		}
		insert := func(seq int) string {
			return fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'long', 'created', '{"seq": %d}')`, f.types[0], seq)
		}
		var pid int
		run("SET application_name = 'a slow job'")
		if err := conn.QueryRowContext(t.Context(), "SELECT pg_backend_pid()").Scan(&pid); err != nil {
			t.Fatal(err)
		}
		run("BEGIN")
		run(insert(1))
		began := time.Now()
		f.commit(200)
		f.tail.WaitEvents(t, 200)

		want := fmt.Sprintf("pid %d (application 'a slow job'", pid)
		harness.Eventually(t, "/status names the open transaction", func() bool {
			return strings.Contains(oldestTransaction(p), want)
		})
		if harness.Long() {
			deadline := time.After(10 * time.Minute)
			for open := true; open; {
				f.commit(20)
				select {
				case <-deadline:
					open = false
				case <-time.After(time.Second):
				}
			}
		}
		f.waitDelivered()
		harness.Eventually(t, "the lag is 0 despite the open transaction", func() bool {
			lag, ok := p.Metric("outboxd_lag_seconds")
			return ok && lag == 0
		})
		run(insert(2))
		held := time.Since(began)
		run("COMMIT")
		var worst float64
		harness.Eventually(t, "the transaction is delivered", func() bool {
			lag, _ := p.Metric("outboxd_lag_seconds")
			worst = max(worst, lag)
			_, events := f.tail.Counts()
			return events >= len(f.committedEvents())
		})
		if worst >= held.Seconds() {
			t.Errorf("the reported lag of %.1f s includes the %.1f s that the transaction was open", worst, held.Seconds())
		}
		harness.Eventually(t, "/status no longer names the transaction", func() bool { return !strings.Contains(oldestTransaction(p), want) })
		f.finish(p, "long transaction", 0)
	})
}

// oldestTransaction returns the description of the oldest open transaction from /status.
func oldestTransaction(p *harness.Process) string {
	source, _ := p.Status()["source"].(map[string]any)
	open, _ := source["oldest_transaction"].(map[string]any)
	name, _ := open["name"].(string)
	return name
}
