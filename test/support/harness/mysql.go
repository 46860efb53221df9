package harness

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/outboxd/outboxd/test/support/checker"
	"github.com/outboxd/outboxd/test/support/load"
)

// MySQL is a database on a MySQL or MariaDB server. It has a dedicated account with the privileges of cdc. The account
// identifies this database's replication connections, and a test can revoke its privileges without affecting other
// tests.
type MySQL struct {
	Name    string // names both the database and its account
	service string
	addr    string
	admin   string // administrator's user name
	db      *sql.DB
}

var mysqlOutbox = [...]string{
	Plain: `CREATE TABLE outbox (
		id BIGINT AUTO_INCREMENT PRIMARY KEY, aggregate_type VARCHAR(255) NOT NULL, aggregate_id VARCHAR(255) NOT NULL,
		event_type VARCHAR(255) NOT NULL, payload JSON NOT NULL, created_at DATETIME(3) DEFAULT CURRENT_TIMESTAMP(3),
		published_at DATETIME(3) NULL, retry_count INT DEFAULT 0)`,
	Debezium: `CREATE TABLE outbox (
		id CHAR(36) NOT NULL PRIMARY KEY, aggregatetype VARCHAR(255) NOT NULL, aggregateid VARCHAR(255) NOT NULL,
		type VARCHAR(255) NOT NULL, payload JSON)`,
	Binary: `CREATE TABLE outbox (
		id BINARY(16) NOT NULL PRIMARY KEY, aggregatetype VARCHAR(255) NOT NULL, aggregateid BINARY(16) NOT NULL,
		type VARCHAR(255) NOT NULL, payload JSON)`,
	Laravel: `CREATE TABLE outbox (
		id BIGINT UNSIGNED AUTO_INCREMENT PRIMARY KEY, event_type VARCHAR(255) NOT NULL, payload JSON NOT NULL,
		status ENUM('pending','processing','processed','failed') DEFAULT 'pending' NOT NULL,
		attempts TINYINT UNSIGNED DEFAULT 0 NOT NULL, created_at DATETIME(3) NOT NULL DEFAULT CURRENT_TIMESTAMP(3),
		processed_at DATETIME(3) NULL)`,
}

// NewMySQL creates a database and its account.
func NewMySQL(t testing.TB, service string) *MySQL {
	t.Helper()
	Admit(t)
	admin, err := url.Parse(RequireEnv(t, variable(service)))
	if err != nil {
		t.Fatalf("address of %s: %v", service, err)
	}
	m := &MySQL{Name: Unique("test_"), service: service, addr: admin.Host, admin: admin.User.Username()}
	server := m.open(t, "")
	var pingErr error
	reachable := pollUntil(30*time.Second, func() bool {
		pingErr = server.PingContext(t.Context())
		return pingErr == nil
	})
	if !reachable {
		t.Fatalf("connect to %s: %v", service, pingErr)
	}
	t.Cleanup(func() { m.remove(t) })
	m.exec(t, server, "CREATE DATABASE "+m.Name)
	for _, statement := range m.createAccountSQL() {
		m.exec(t, server, statement)
	}
	m.db = m.open(t, m.Name)
	return m
}

// createAccountSQL returns the statements that create the account.
func (m *MySQL) createAccountSQL() []string {
	return []string{
		fmt.Sprintf("CREATE USER %s IDENTIFIED BY 'cdc-pw'", m.Name),
		fmt.Sprintf("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO %s", m.Name),
		fmt.Sprintf("GRANT SELECT ON %s.* TO %s", m.Name, m.Name),
	}
}

// open returns an administrator's connection pool. It does not connect yet.
func (m *MySQL) open(t testing.TB, database string) *sql.DB {
	t.Helper()
	cfg := mysql.NewConfig()
	cfg.User = m.admin
	cfg.Net = "tcp"
	cfg.Addr = m.addr
	cfg.DBName = database
	cfg.InterpolateParams = true // one round trip per statement
	cfg.Logger = &mysql.NopLogger{}
	connector, err := mysql.NewConnector(cfg)
	if err != nil {
		t.Fatalf("open %s: %v", m.service, err)
	}
	db := sql.OpenDB(connector)
	db.SetMaxIdleConns(20)
	t.Cleanup(func() { _ = db.Close() })
	return db
}

func (m *MySQL) exec(t testing.TB, db *sql.DB, statement string, args ...any) {
	t.Helper()
	if _, err := db.ExecContext(t.Context(), statement, args...); err != nil {
		t.Fatalf("%.80s: %v", statement, err)
	}
}

// Service implements Database.
func (m *MySQL) Service() string { return m.service }

// Addr implements Database.
func (m *MySQL) Addr() string { return m.addr }

// URL implements Database.
func (m *MySQL) URL(user string) string {
	if user == "cdc" {
		user = m.Name + ":cdc-pw"
	} else {
		user += ":" + user + "-pw"
	}
	kind, _, _ := strings.Cut(m.service, "-")
	return fmt.Sprintf("%s://%s@%s/%s", strings.TrimRight(kind, "0123456789"), user, m.addr, m.Name)
}

// SQL implements Database.
func (m *MySQL) SQL() *sql.DB { return m.db }

// Dialect implements Database.
func (m *MySQL) Dialect() load.Dialect { return load.MySQL }

// CreateOutbox implements Database.
func (m *MySQL) CreateOutbox(t testing.TB, s Shape) {
	t.Helper()
	m.Exec(t, mysqlOutbox[s])
}

// Exec runs a statement as the administrator.
func (m *MySQL) Exec(t testing.TB, statement string, args ...any) {
	t.Helper()
	m.exec(t, m.db, statement, args...)
}

// CommittedEvents implements Database.
func (m *MySQL) CommittedEvents(t testing.TB, table checker.Table) []checker.Event {
	t.Helper()
	events, err := checker.ReadMySQL(t.Context(), m.db, table)
	if err != nil {
		t.Fatal(err)
	}
	return events
}

// KillLogReaders implements Database.
func (m *MySQL) KillLogReaders(t testing.TB) int {
	t.Helper()
	return m.killConnections(t, m.db, "Binlog Dump%")
}

func (m *MySQL) killConnections(t testing.TB, db *sql.DB, command string) (ended int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	const query = "SELECT id FROM information_schema.processlist WHERE user = ? AND command LIKE ?"
	rows, err := db.QueryContext(ctx, query, m.Name, command)
	if err != nil {
		t.Errorf("list the connections of %s: %v", m.Name, err)
		return 0
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			t.Errorf("list the connections of %s: %v", m.Name, err)
			return ended
		}
		// KILL fails if the connection has already closed.
		if _, err := db.ExecContext(ctx, fmt.Sprintf("KILL %d", id)); err == nil {
			ended++
		}
	}
	return ended
}

// LogFiles returns the names of the oldest and the newest binlog.
func (m *MySQL) LogFiles(t testing.TB) (oldest, newest string) {
	t.Helper()
	rows, err := m.db.QueryContext(t.Context(), "SHOW BINARY LOGS")
	if err != nil {
		t.Fatalf("list the binary logs: %v", err)
	}
	defer func() { _ = rows.Close() }()
	columns, err := rows.Columns()
	if err != nil {
		t.Fatal(err)
	}
	dest := make([]any, len(columns)) // MySQL returns one more column than MariaDB
	for i := range dest {
		dest[i] = new(any)
	}
	dest[0] = &newest
	for rows.Next() {
		if err := rows.Scan(dest...); err != nil {
			t.Fatal(err)
		}
		oldest = cmp.Or(oldest, newest)
	}
	return oldest, newest
}

// PurgeLogs deletes all existing binlogs. The server must be exclusive.
func (m *MySQL) PurgeLogs(t testing.TB) {
	t.Helper()
	m.Exec(t, "FLUSH BINARY LOGS")
	_, newest := m.LogFiles(t)
	m.PurgeLogsTo(t, newest)
}

// LosePosition implements Database.
func (m *MySQL) LosePosition(t testing.TB) { t.Helper(); m.PurgeLogs(t) }

// PurgeLogsTo deletes the binlogs before file. It retries, because the server keeps a binlog that is being read and is
// slow to notice that a reader has disconnected.
func (m *MySQL) PurgeLogsTo(t testing.TB, file string) {
	t.Helper()
	if _, alone := t.(*testing.B); !alone {
		requireUnshared(t, m.service, "purging the binlogs")
	}
	Eventually(t, "the binlogs are purged", func() bool {
		m.KillLogReaders(t)
		m.Exec(t, "PURGE BINARY LOGS TO '"+file+"'")
		oldest, _ := m.LogFiles(t)
		return oldest == file
	})
}

// remove drops the account and the database, and kills the account's connections.
func (m *MySQL) remove(t testing.TB) {
	if isDisposable(t, m.service) {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	defer cancel()
	db := m.open(t, "")
	for _, statement := range []string{"DROP USER IF EXISTS " + m.Name, "DROP DATABASE IF EXISTS " + m.Name} {
		if _, err := db.ExecContext(ctx, statement); err != nil {
			t.Errorf("remove %s: %v", m.Name, err)
		}
	}
	m.killConnections(t, db, "%")
}

// On returns the same database on another node of the cluster, once that node has the outbox table.
func (m *MySQL) On(t testing.TB, service string) *MySQL {
	t.Helper()
	node := &MySQL{Name: m.Name, service: service, addr: address(t, service), admin: m.admin}
	node.db = node.open(t, m.Name)
	Eventually(t, service+" has the outbox table", func() bool {
		_, err := node.db.ExecContext(t.Context(), "SELECT 1 FROM outbox LIMIT 0")
		return err == nil
	})
	return node
}

// TornBinlog is part of the message with which outboxd stops if MariaDB was killed while it wrote an event.
const TornBinlog = "ends in the middle of an event"
