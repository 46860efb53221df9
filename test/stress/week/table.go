package week

import (
	"fmt"
	"net/url"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/support/harness"
)

const (
	rowsPerTransaction   = 5000
	eventsPerAggregate   = 5
	writers, idsPerBlock = 4, 50 // of pooled ids

	password = "week-pw"
)

// table is the outbox table and its server. Its rows are numbered from 0 in the order of their creation, and each
// payload has that number in "seq".
type table struct {
	Scenario
	db     harness.Database
	user   string // has only the privileges of the production page
	padded bool
	next   int // the number of the next row
}

// StartServer gives t a database server of its own, with enough memory for tables of the given number of rows.
func StartServer(t testing.TB, s Scenario, rows int) {
	t.Helper()
	harness.Disposable(t, s.service())
	const bytesPerRow, usualCache = 300, 128 << 20
	cache := rows * bytesPerRow
	if cache <= usualCache {
		return
	}
	if s.isPostgres() {
		db := harness.NewPostgres(t, s.service())
		db.Exec(t, fmt.Sprintf("ALTER SYSTEM SET shared_buffers = '%dMB'", min(cache>>20, 4096)))
		db.Exec(t, "ALTER SYSTEM SET maintenance_work_mem = '1GB'")
	} else {
		redoLog := map[string]string{"mysql": "innodb-redo-log-capacity", "mariadb": "innodb-log-file-size"}[s.Database]
		harness.Setenv(t, "OUTBOXD_TEST_MYSQL_OPTIONS", fmt.Sprintf("--innodb-buffer-pool-size=%dM --%s=2G", cache>>20, redoLog))
	}
	harness.Ctl(t, "stop", s.service())
	harness.Ctl(t, "start", s.service())
}

func newTable(t testing.TB, s Scenario, padded bool) *table {
	t.Helper()
	tb := &table{Scenario: s, db: harness.NewDatabase(t, s.service()), user: harness.Unique("outboxd_"), padded: padded}
	if s.isPostgres() {
		tb.createOnPostgres(t)
	} else {
		tb.createOnMySQL(t)
	}
	return tb
}

const textColumns = "aggregate_type VARCHAR(255) NOT NULL, aggregate_id VARCHAR(255) NOT NULL, event_type VARCHAR(255) NOT NULL"

func (tb *table) createOnPostgres(t testing.TB) {
	t.Helper()
	id := map[Shape]string{Serial: "BIGSERIAL", Pooled: "BIGINT", UUID: "UUID"}[tb.Shape]
	tb.exec(t, `CREATE TABLE outbox (id %s NOT NULL, %s, payload JSONB NOT NULL,
		created_at TIMESTAMPTZ NOT NULL DEFAULT now(), published_at TIMESTAMPTZ)`, id, textColumns)
	if tb.Shape == Pooled {
		tb.exec(t, "CREATE SEQUENCE outbox_seq INCREMENT BY %d", idsPerBlock)
	}
	tb.exec(t, "CREATE PUBLICATION outbox FOR TABLE outbox WITH (publish = 'insert, update', publish_via_partition_root = true)")
	tb.exec(t, "CREATE ROLE %s LOGIN REPLICATION PASSWORD '%s'", tb.user, password)
	tb.exec(t, "GRANT SELECT, DELETE ON outbox TO %s", tb.user)
}

func (tb *table) createOnMySQL(t testing.TB) {
	t.Helper()
	id := map[Shape]string{Serial: "BIGINT UNSIGNED AUTO_INCREMENT", Pooled: "BIGINT", UUID: "BINARY(16)"}[tb.Shape]
	tb.exec(t, `CREATE TABLE outbox (id %s PRIMARY KEY, %s, payload JSON NOT NULL,
		created_at TIMESTAMP(6) NOT NULL DEFAULT CURRENT_TIMESTAMP(6), published_at TIMESTAMP(6) NULL)`, id, textColumns)
	tb.exec(t, "CREATE TABLE numbers (i INT PRIMARY KEY)")
	tb.exec(t, `INSERT INTO numbers WITH RECURSIVE s(k) AS (SELECT 0 UNION ALL SELECT k + 1 FROM s WHERE k < 99)
		SELECT a.k * 100 + b.k FROM s a, s b WHERE a.k * 100 < %d`, rowsPerTransaction)
	tb.exec(t, "CREATE USER %s IDENTIFIED BY '%s'", tb.user, password)
	tb.exec(t, "GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO %s", tb.user)
	tb.exec(t, "GRANT SELECT, DELETE ON outbox TO %s", tb.user)
}

// createIndexes is a step of its own, because a large table is loaded faster without them.
func (tb *table) createIndexes(t testing.TB) {
	t.Helper()
	if tb.isPostgres() {
		tb.exec(t, "ALTER TABLE outbox ADD PRIMARY KEY (id)")
	}
	if tb.Shape == UUID {
		tb.exec(t, "CREATE INDEX outbox_created_at ON outbox (created_at)")
	}
}

// analyze does the work that the server would otherwise do during a measurement.
func (tb *table) analyze(t testing.TB) {
	t.Helper()
	if tb.isPostgres() {
		tb.exec(t, "VACUUM (ANALYZE) outbox")
		tb.exec(t, "CHECKPOINT")
	} else {
		tb.exec(t, "ANALYZE TABLE outbox")
	}
}

// url returns the user's source URL, with another address of the server.
func (tb *table) url(t testing.TB, address string) string {
	t.Helper()
	u, err := url.Parse(tb.db.URL("cdc"))
	require.NoError(t, "parse the database's URL", err)
	u.User, u.Host = url.UserPassword(tb.user, password), address
	return u.String()
}

// batch describes the rows of one transaction.
type batch struct {
	rows     int
	first    time.Time     // when its first row was created
	interval time.Duration // between two rows
	marked   bool
}

// insert commits the next rows. The server generates them.
func (tb *table) insert(t testing.TB, b batch) {
	t.Helper()
	created := fmt.Sprintf("TIMESTAMP '%s' + INTERVAL (i * %d) MICROSECOND", sqlTime(b.first), b.interval.Microseconds())
	numbers := fmt.Sprintf("SELECT i, i + %d AS n FROM numbers WHERE i < %d", tb.next, b.rows)
	object, padding := "JSON_OBJECT", "SHA2(n, 512)"
	if tb.isPostgres() {
		created = fmt.Sprintf("TIMESTAMPTZ '%s' + i * INTERVAL '%d microseconds'", sqlTime(b.first), b.interval.Microseconds())
		numbers = fmt.Sprintf("SELECT i, i + %d AS n FROM generate_series(0, %d) i", tb.next, b.rows-1)
		object, padding = "jsonb_build_object", "encode(sha512(int8send(n)), 'hex')"
	}
	payload := object + "('seq', n)"
	if tb.padded {
		payload = object + "('seq', n, 'padding', " + padding + ")"
	}
	published := "NULL"
	if b.marked {
		published = created
	}
	// Aggregates take turns, and there is one more of them than a transaction has rows. So the events of one aggregate
	// come from different transactions and writers.
	aggregates := b.rows + 1
	aggregate := fmt.Sprintf("%s * %d + n %% %[2]d", tb.divide("n", aggregates*eventsPerAggregate), aggregates)

	tb.next += b.rows
	tb.advanceSequence(t)
	tb.exec(t, `INSERT INTO outbox (id, aggregate_type, aggregate_id, event_type, payload, created_at, published_at)
		SELECT %s, 'order', CONCAT('order-', %s), 'changed', %s, %s, %s FROM (%s) numbered ORDER BY i`,
		tb.id("n"), aggregate, payload, created, published, numbers)
}

// id returns an SQL expression for the id of the row whose number is the expression n.
func (tb *table) id(n string) string {
	drawn := fmt.Sprintf("(%s + %s)", n, tb.divide(n, 999)) // how many ids were drawn before, some of them in vain
	switch {
	case tb.Shape == Serial:
		return drawn + " + 1"
	case tb.Shape == Pooled: // the writers take turns
		block := fmt.Sprintf("%s * %d + %s %% %[2]d", tb.divide(drawn, writers*idsPerBlock), writers, drawn)
		return fmt.Sprintf("(%s) * %d + %s %% %[2]d + 1", block, idsPerBlock, tb.divide(drawn, writers))
	case tb.isPostgres():
		return "gen_random_uuid()"
	default:
		return "RANDOM_BYTES(16)"
	}
}

// advanceSequence moves a Postgres sequence past the ids of the rows before tb.next, as drawing them would have.
func (tb *table) advanceSequence(t testing.TB) {
	t.Helper()
	last := tb.id(fmt.Sprint(tb.next - 1))
	switch {
	case !tb.isPostgres():
	case tb.Shape == Serial:
		tb.exec(t, "SELECT setval('outbox_id_seq', %s)", last)
	case tb.Shape == Pooled:
		tb.exec(t, "SELECT setval('outbox_seq', ((%s) / %d + 1) * %[2]d + 1)", last, writers*idsPerBlock)
	}
}

func (tb *table) divide(n string, by int) string {
	if tb.isPostgres() {
		return fmt.Sprintf("(%s / %d)", n, by)
	}
	return fmt.Sprintf("(%s DIV %d)", n, by)
}

// sqlTime formats a time for the test servers, whose zone is UTC.
func sqlTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05.000000") }

// idAt returns the id of the row that was created at a time, as a command takes it.
func (tb *table) idAt(t testing.TB, created time.Time) (id string) {
	t.Helper()
	column := "id"
	if tb.Shape == UUID && !tb.isPostgres() {
		column = "CONCAT('0x', HEX(id))"
	}
	query := fmt.Sprintf("SELECT %s FROM outbox WHERE created_at = '%s' LIMIT 1", column, sqlTime(created))
	require.NoError(t, query, tb.db.SQL().QueryRowContext(t.Context(), query).Scan(&id))
	return id
}

// countBefore returns the number of rows that were created before a time.
func (tb *table) countBefore(t testing.TB, created time.Time) int {
	t.Helper()
	return int(tb.number(t, "SELECT count(*) FROM outbox WHERE created_at < '%s'", sqlTime(created)))
}

// serverWork returns the rows that the server has read so far, and the bytes that Postgres has written to temporary
// files. It waits until outboxd's sessions have ended, and so have reported their work.
func (tb *table) serverWork(t testing.TB) (rows, temporary int64) {
	t.Helper()
	sessions := "SELECT count(*) FROM information_schema.processlist WHERE user = '%s' AND command NOT LIKE 'Binlog Dump%%'"
	if tb.isPostgres() {
		sessions = "SELECT count(*) FROM pg_stat_activity WHERE usename = '%s'"
	}
	harness.Eventually(t, "outboxd's sessions have ended", func() bool { return tb.number(t, sessions, tb.user) == 0 })

	if !tb.isPostgres() {
		name := map[string]string{"mysql": "Innodb_rows_read", "mariadb": "Rows_read"}[tb.Database]
		err := tb.db.SQL().QueryRowContext(t.Context(), "SHOW GLOBAL STATUS LIKE '"+name+"'").Scan(&name, &rows)
		require.NoError(t, "read the server's status", err)
		return rows, 0
	}
	// The test's own session would report its reads up to ten seconds later.
	tb.db.SQL().SetMaxIdleConns(0)
	defer tb.db.SQL().SetMaxIdleConns(1)
	harness.Eventually(t, "the test's other sessions have ended", func() bool {
		return tb.number(t, `SELECT count(*) FROM pg_stat_activity
			WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()`) == 0
	})
	rows = tb.number(t, `SELECT (seq_tup_read + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relid = t.relid))::bigint
		FROM pg_stat_user_tables t WHERE relname = 'outbox'`)
	return rows, tb.number(t, "SELECT temp_bytes FROM pg_stat_database WHERE datname = current_database()")
}

func (tb *table) exec(t testing.TB, format string, args ...any) {
	t.Helper()
	statement := fmt.Sprintf(format, args...)
	_, err := tb.db.SQL().ExecContext(t.Context(), statement)
	require.NoError(t, statement, err)
}

// number runs a query that returns one integer.
func (tb *table) number(t testing.TB, format string, args ...any) (n int64) {
	t.Helper()
	query := fmt.Sprintf(format, args...)
	require.NoError(t, query, tb.db.SQL().QueryRowContext(t.Context(), query).Scan(&n))
	return n
}
