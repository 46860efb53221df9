package chaos

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/load"
)

// createDatabase creates the outbox table and the standby.
func (r *run) createDatabase() {
	r.primary = harness.NewDatabase(r.t, r.service)
	r.primary.CreateOutbox(r.t, harness.Plain)
	r.outbox = newTable("outbox", "order", "invoice")
	if pg := r.postgres(); pg != nil {
		// Without them, a standby of Postgres 18.6 that is rebuilt from a copy panics if vacuum has just truncated a table.
		r.setPostgres("full_page_writes", "on")
		r.standby = pg.Standby(r.t)
		r.setPostgres("synchronized_standby_slots", "standby")
	} else {
		r.standby = r.mysql().Standby(r.t)
	}
	for _, db := range []harness.Database{r.primary, r.standby} {
		db.SQL().SetConnMaxLifetime(5 * time.Second) // new sessions pick up changed settings
	}
	r.account = r.newAccount()
	r.createAccount(r.account)
	if my := r.mysql(); my != nil { // the harness's account purges the guests' tables
		r.exec(fmt.Sprintf("GRANT DELETE ON %[1]s.* TO %[1]s", my.Name))
	}
	r.waitForStandby()
}

// postgres returns the primary, or nil if it is not Postgres.
func (r *run) postgres() *harness.Postgres { pg, _ := r.primary.(*harness.Postgres); return pg }

// mysql returns the primary, or nil if it is not MySQL or MariaDB.
func (r *run) mysql() *harness.MySQL { my, _ := r.primary.(*harness.MySQL); return my }

// exec runs statements in one session on the primary.
func (r *run) exec(statements ...string) {
	r.t.Helper()
	r.execIn(r.connect(), statements)
}

// execOnStandby is exec for a MySQL standby, whose read_only does not apply to the administrator.
func (r *run) execOnStandby(statements ...string) {
	r.t.Helper()
	r.execIn(r.connectTo(r.standby), statements)
}

// execIn runs statements, and closes the session.
func (r *run) execIn(conn *sql.Conn, statements []string) {
	r.t.Helper()
	defer discard(conn)
	ctx, cancel := context.WithTimeout(r.t.Context(), harness.Patience)
	defer cancel()
	for _, statement := range statements {
		r.history.record("sql", fmt.Sprintf("%.120s", statement))
		_, err := conn.ExecContext(ctx, statement)
		for len(statements) == 1 && err != nil && strings.Contains(strings.ToLower(err.Error()), "deadlock") { // with a writer
			_, err = conn.ExecContext(ctx, statement)
		}
		if err != nil {
			r.fail("%.120s: %v", statement, err)
		}
	}
}

func (r *run) connect() *sql.Conn { return r.connectTo(r.primary) }

// connectTo returns a working session. The pool may hold sessions of a server that has since been killed.
func (r *run) connectTo(db harness.Database) (conn *sql.Conn) {
	r.eventually(db.Service()+" accepts a session", func() bool {
		var err error
		if conn, err = db.SQL().Conn(r.t.Context()); err != nil {
			return false
		}
		if err = conn.PingContext(r.t.Context()); err != nil {
			discard(conn)
		}
		return err == nil
	})
	return conn
}

// discard closes a session instead of returning it to the pool.
func discard(conn *sql.Conn) { _ = conn.Raw(func(any) error { return driver.ErrBadConn }) }

// setPostgres changes a setting of the server. An empty value restores the default.
func (r *run) setPostgres(name, value string) {
	statement := fmt.Sprintf("ALTER SYSTEM SET %s = '%s'", name, value)
	if value == "" {
		statement = "ALTER SYSTEM RESET " + name
	}
	r.exec(statement, "SELECT pg_reload_conf()")
}

// queryInts returns the first column of a query's rows.
func (r *run) queryInts(query string) (values []int64) {
	r.t.Helper()
	r.query(query, func(rows *sql.Rows) error {
		var n int64
		err := rows.Scan(&n)
		values = append(values, n)
		return err
	})
	return values
}

// query calls scan for each row of a query on the primary.
func (r *run) query(query string, scan func(*sql.Rows) error) {
	r.t.Helper()
	conn := r.connect()
	defer discard(conn)
	rows, err := conn.QueryContext(r.t.Context(), query)
	if err != nil {
		r.fail("%.120s: %v", query, err)
	}
	defer rows.Close()
	for err == nil && rows.Next() {
		err = scan(rows)
	}
	if err := errors.Join(err, rows.Err()); err != nil {
		r.fail("%.120s: %v", query, err)
	}
}

// writers are the loads that are running.
type writers []*load.Load

func (r *run) startWriters() {
	for _, tb := range r.tables() {
		r.startTableWriters(tb)
	}
}

func (r *run) startTableWriters(tb *table) {
	if tb == r.outbox {
		r.startLoad(tb, load.Config{PerSecond: 60, LongTransactions: 4 * time.Second})
	} else {
		r.startLoad(tb, load.Config{PerSecond: 20, Writers: 2, LongTransactions: 2 * time.Second})
	}
}

func (r *run) startLoad(tb *table, cfg load.Config) (l *load.Load) {
	cfg.Types, cfg.Aggregates, cfg.Dialect, cfg.RetryOnError = tb.types, tb.aggregates, r.primary.Dialect(), true
	cfg.Table = load.Table{Name: tb.name, Columns: load.Outbox.Columns}
	r.totals.loads++
	cfg.Seeds = func() uint64 { return r.seed<<20 + r.totals.loads }
	r.eventually("the writers start", func() bool {
		var err error
		l, err = load.Start(r.t.Context(), r.primary.SQL(), cfg)
		return err == nil
	})
	r.writers = append(r.writers, l)
	return l
}

// commit waits until cfg.Events events are committed.
func (r *run) commit(tb *table, cfg load.Config) {
	l := r.startLoad(tb, cfg)
	r.await(fmt.Sprintf("%d events are committed to %s", cfg.Events, tb.name), func() bool { return l.Committed() >= cfg.Events })
}

// stopWriters waits for the open transactions.
func (r *run) stopWriters() {
	for _, l := range r.writers {
		var result load.Result
		done := make(chan error, 1)
		go func() {
			var err error
			result, err = l.Stop()
			done <- err
		}()
		var err error
		select {
		case err = <-done:
		case <-time.After(harness.Patience):
			err = errors.New("blocked")
		}
		if err != nil {
			r.fail("writers: %v", err)
		}
		r.totals.commits += result.Commits
		r.totals.rollbacks += result.Rollbacks
	}
	r.writers = nil
}
