package migrations

import (
	"context"
	"database/sql"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/mysqlproxy"
	"github.com/outboxd/outboxd/test/support/pgproxy"
)

// ddl is a statement that needs an exclusive lock. It is a format for the table's name.
type ddl string

const (
	alterTable    ddl = "ALTER TABLE %s ADD COLUMN added INT"
	rebuildTable  ddl = "ALTER TABLE %s FORCE" // only on MySQL and MariaDB
	truncateTable ddl = "TRUNCATE TABLE %s"
	dropTable     ddl = "DROP TABLE %s"
)

func (d ddl) String() string { return strings.Fields(string(d))[0] }

// migration is one DDL statement in a session of its own, without a lock timeout.
type migration struct {
	f         *e2e.Fixture
	statement string
	conn      *sql.Conn
	session   int // its pid or connection id
	done      chan struct{}
	err       error // valid once done is closed
}

func newMigration(f *e2e.Fixture, statement ddl, table string) *migration {
	f.T.Helper()
	conn, err := f.DB.SQL().Conn(f.T.Context())
	if err != nil {
		f.T.Fatal(err)
	}
	f.T.Cleanup(func() { _ = conn.Close() })
	m := &migration{f: f, statement: fmt.Sprintf(string(statement), table), conn: conn, done: make(chan struct{})}
	query := "SELECT CONNECTION_ID()"
	if f.IsPostgres() {
		query = "SELECT pg_backend_pid()"
	}
	if err := conn.QueryRowContext(f.T.Context(), query).Scan(&m.session); err != nil {
		f.T.Fatal(err)
	}
	return m
}

// send returns when the statement has finished or waits for a lock. Any goroutine may call it.
func (m *migration) send() {
	ctx := m.f.T.Context()
	go func() {
		defer close(m.done)
		_, m.err = m.conn.ExecContext(ctx, m.statement)
	}()
	query := "SELECT count(*) FROM information_schema.processlist WHERE id = %d AND state LIKE 'Waiting for%%lock'"
	if m.f.IsPostgres() {
		query = "SELECT count(*) FROM pg_locks WHERE pid = %d AND NOT granted"
	}
	for waiting := 0; waiting == 0 && !m.finished(); time.Sleep(2 * time.Millisecond) {
		if err := m.f.DB.SQL().QueryRowContext(ctx, fmt.Sprintf(query, m.session)).Scan(&waiting); err != nil {
			m.f.T.Errorf("look for the waiting DDL: %v", err)
			return
		}
	}
}

func (m *migration) finished() bool { return isClosed(m.done) }

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// requireFinishes waits for the statement to succeed.
func (m *migration) requireFinishes() {
	m.f.T.Helper()
	harness.Eventually(m.f.T, m.statement+" finishes", m.finished)
	if m.err != nil {
		m.f.T.Fatalf("%s: %v", m.statement, m.err)
	}
}

// beforeStatements puts a proxy between outboxd and its database, which calls visit before it forwards a statement.
// The calls do not overlap. stop waits for a call in progress, and lets later statements pass without one.
func beforeStatements(f *e2e.Fixture, visit func(statement string)) (stop func()) {
	f.T.Helper()
	var mu sync.Mutex
	var stopped bool
	serially := func(statement string) {
		mu.Lock()
		defer mu.Unlock()
		if !stopped {
			visit(statement)
		}
	}
	var addr string
	if f.IsPostgres() {
		proxy := pgproxy.Proxy{Forward: pgproxy.Neon().Forward, OnExecute: serially, OnQuery: serially}
		addr = proxy.Start(f.T, f.DB.Addr())
	} else {
		addr = mysqlproxy.Start(f.T, f.DB.Addr(), mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *mysql.MyError {
			if c.SQL != "" || c.Code == mysql.COM_BINLOG_DUMP || c.Code == mysql.COM_BINLOG_DUMP_GTID {
				serially(c.SQL)
			}
			return nil
		}})
	}
	f.Env["OUTBOXD_SOURCE_URL"] = strings.Replace(f.Env["OUTBOXD_SOURCE_URL"], f.DB.Addr(), addr, 1)
	return func() {
		mu.Lock()
		defer mu.Unlock()
		stopped = true
	}
}

// startWriter inserts events into a table until stop is called, which returns the error that ended it earlier, if any.
func startWriter(f *e2e.Fixture, table string) (stop func() error) {
	ctx, cancel := context.WithCancel(f.T.Context())
	var running sync.WaitGroup
	var err error
	running.Go(func() {
		const insert = `INSERT INTO %s (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', 'writer', 'made', '{"seq": %d}')`
		for seq := 1; err == nil && ctx.Err() == nil; seq++ {
			_, err = f.DB.SQL().ExecContext(f.T.Context(), fmt.Sprintf(insert, table, f.Types[0], seq))
			time.Sleep(25 * time.Millisecond)
		}
	})
	stop = func() error {
		cancel()
		running.Wait()
		return err
	}
	f.T.Cleanup(func() { _ = stop() })
	return stop
}
