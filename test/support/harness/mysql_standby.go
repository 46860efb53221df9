package harness

import (
	"database/sql"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"testing"
)

// Standby starts a replica of m's server that replicates by GTID from the current position, and returns m's database on
// it, with the account and empty copies of the tables. The replica is read-only until it is promoted, and is discarded
// at the end of the test.
func (m *MySQL) Standby(t testing.TB) *MySQL {
	t.Helper()
	service := m.service + "-standby"
	address, err := url.Parse(RequireEnv(t, variable(service)))
	if err != nil {
		t.Fatalf("address of %s: %v", service, err)
	}
	s := &MySQL{Name: m.Name, service: service, addr: address.Host, admin: address.User.Username()}
	t.Cleanup(func() { Ctl(t, "discard", service) })
	Ctl(t, "start", service)
	server := s.open(t, "")
	session := func(statements ...string) {
		t.Helper()
		c, err := server.Conn(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = c.Close() }()
		for _, statement := range statements {
			if _, err := c.ExecContext(t.Context(), statement); err != nil {
				t.Fatalf("%.200s: %v", statement, err)
			}
		}
	}
	unlogged := []string{"SET SESSION sql_log_bin = 0", "CREATE DATABASE " + m.Name}
	session(slices.Concat(unlogged, m.createAccountSQL(), m.createTablesSQL(t))...)
	session(m.startReplicationSQL(t)...)
	s.db = s.open(t, m.Name)
	return s
}

// createTablesSQL returns the statements that create m's tables.
func (m *MySQL) createTablesSQL(t testing.TB) (statements []string) {
	t.Helper()
	statements = append(statements, "USE "+m.Name)
	const listTables = "SELECT TABLE_NAME FROM information_schema.TABLES WHERE TABLE_SCHEMA = ?"
	rows, err := m.db.QueryContext(t.Context(), listTables, m.Name)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var name, statement string
		if err := rows.Scan(&name); err != nil {
			t.Fatal(err)
		}
		definition := m.db.QueryRowContext(t.Context(), "SHOW CREATE TABLE `"+name+"`")
		if err := definition.Scan(&name, &statement); err != nil {
			t.Fatal(err)
		}
		statements = append(statements, statement)
	}
	return statements
}

// startReplicationSQL returns the statements that make a new server replicate from the end of m's binlog.
func (m *MySQL) startReplicationSQL(t testing.TB) []string {
	t.Helper()
	if m.isMariaDB() {
		setStart := fmt.Sprintf("SET GLOBAL gtid_slave_pos = '%s'", m.queryString(t, "SELECT @@global.gtid_binlog_pos"))
		return append([]string{"RESET MASTER", setStart}, m.followSQL(t)...)
	}
	reset := "RESET MASTER"
	if AtLeast(t, m.service, "8.4") {
		reset = "RESET BINARY LOGS AND GTIDS"
	}
	setStart := fmt.Sprintf("SET GLOBAL gtid_purged = '%s'", m.queryString(t, "SELECT @@global.gtid_executed"))
	return append([]string{reset, setStart}, m.followSQL(t)...)
}

// followSQL returns the statements that make a server a read-only replica of m's, from the GTIDs that it has.
func (m *MySQL) followSQL(t testing.TB) []string {
	t.Helper()
	host, port, err := net.SplitHostPort(m.addr)
	if err != nil {
		t.Fatal(err)
	}
	if m.isMariaDB() {
		return []string{
			fmt.Sprintf("CHANGE MASTER TO MASTER_HOST = '%s', MASTER_PORT = %s, MASTER_USER = '%s', MASTER_USE_GTID = slave_pos, MASTER_CONNECT_RETRY = 1, MASTER_SSL = 0", host, port, m.admin),
			"START SLAVE", "SET GLOBAL read_only = ON",
		}
	}
	return []string{
		fmt.Sprintf("CHANGE REPLICATION SOURCE TO SOURCE_HOST = '%s', SOURCE_PORT = %s, SOURCE_USER = '%s', SOURCE_AUTO_POSITION = 1, SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 86400, GET_SOURCE_PUBLIC_KEY = 1",
			host, port, m.admin),
		"START REPLICA", "SET GLOBAL read_only = ON",
	}
}

// RebuildStandby replaces the data of a stopped server, such as the former primary, with a copy of m's, and starts it
// as m's replica. It is never writable.
func (m *MySQL) RebuildStandby(t testing.TB, standby *MySQL) {
	t.Helper()
	copyData(t, m.service, standby.service, "auto.cnf", "*.pid") // auto.cnf holds the server's UUID
	Setenv(t, "OUTBOXD_TEST_MYSQL_OPTIONS", "--read-only")
	Ctl(t, "start", standby.service)
	Setenv(t, "OUTBOXD_TEST_MYSQL_OPTIONS", "")
	if m.isMariaDB() {
		standby.Exec(t, "SET GLOBAL gtid_slave_pos = @@global.gtid_binlog_pos")
	}
	standby.Follow(t, m)
}

// Follow makes m's server a read-only replica of primary's, from the GTIDs that it has.
func (m *MySQL) Follow(t testing.TB, primary *MySQL) {
	t.Helper()
	for _, statement := range primary.followSQL(t) {
		m.Exec(t, statement)
	}
}

// WaitForStandby waits until the standby has applied everything that m's server has committed so far.
func (m *MySQL) WaitForStandby(t testing.TB, standby *MySQL) {
	t.Helper()
	query := "SELECT @@global.gtid_executed"
	if m.isMariaDB() {
		query = "SELECT @@global.gtid_binlog_pos"
	}
	end := m.queryString(t, query)
	Eventually(t, "the standby has caught up", func() bool {
		var has bool
		if m.isMariaDB() { // the standby may already be past end
			return standby.db.QueryRow("SELECT MASTER_GTID_WAIT(?, 1) = 0", end).Scan(&has) == nil && has
		}
		return standby.db.QueryRow("SELECT GTID_SUBSET(?, @@global.gtid_executed)", end).Scan(&has) == nil && has
	})
}

// Promote turns a standby into a primary.
func (m *MySQL) Promote(t testing.TB) {
	t.Helper()
	if m.isMariaDB() {
		m.Exec(t, "STOP SLAVE")
		m.Exec(t, "RESET SLAVE ALL")
	} else {
		m.Exec(t, "STOP REPLICA")
		m.Exec(t, "RESET REPLICA ALL")
	}
	m.Exec(t, "SET GLOBAL read_only = OFF")
}

// StopReplication stops a standby from receiving its primary's binlog.
func (m *MySQL) StopReplication(t testing.TB) {
	t.Helper()
	if m.isMariaDB() {
		m.Exec(t, "STOP SLAVE")
		return
	}
	m.Exec(t, "STOP REPLICA")
}

func (m *MySQL) isMariaDB() bool { return strings.HasPrefix(m.service, "mariadb") }

// queryString runs a query that returns one value.
func (m *MySQL) queryString(t testing.TB, query string) string {
	t.Helper()
	var v sql.NullString
	if err := m.db.QueryRowContext(t.Context(), query).Scan(&v); err != nil {
		t.Fatalf("%.200s: %v", query, err)
	}
	return v.String
}
