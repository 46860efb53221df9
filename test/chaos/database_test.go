package chaos

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/outboxd/outboxd/test/checker"
	"github.com/outboxd/outboxd/test/harness"
	"github.com/outboxd/outboxd/test/load"
)

// createDatabase creates the outbox table and the standby.
func (r *run) createDatabase(service string) {
	r.primary = harness.NewDatabase(r.t, service)
	r.primary.CreateOutbox(r.t, harness.Plain)
	if pg := r.postgres(); pg != nil {
		r.standby = pg.Standby(r.t)
		r.setPostgres("synchronized_standby_slots", "standby")
	} else {
		r.standby = r.mysql().Standby(r.t)
	}
	for _, db := range []harness.Database{r.primary, r.standby} {
		db.SQL().SetConnMaxLifetime(5 * time.Second) // new sessions pick up changed settings
	}
}

// postgres returns the primary, or nil if it is not Postgres.
func (r *run) postgres() *harness.Postgres { pg, _ := r.primary.(*harness.Postgres); return pg }

// mysql returns the primary, or nil if it is not MySQL.
func (r *run) mysql() *harness.MySQL { my, _ := r.primary.(*harness.MySQL); return my }

// exec runs statements in one session on the primary.
func (r *run) exec(statements ...string) {
	r.t.Helper()
	conn := r.connect()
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

// connect returns a working session. The pool may hold sessions of a server that has since been killed.
func (r *run) connect() (conn *sql.Conn) {
	harness.Eventually(r.t, "the primary accepts a session", func() bool {
		var err error
		if conn, err = r.primary.SQL().Conn(r.t.Context()); err != nil {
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

// newRows returns the primary's rows that no round has checked yet. Their topics lack the connector's prefix.
func (r *run) newRows() []checker.Event { return r.rowsAfter(r.checked) }

func (r *run) rowsAfter(id int64) []checker.Event {
	table := checker.Outbox
	table.Name, table.Topic = fmt.Sprintf("(SELECT * FROM outbox WHERE id > %d) AS outbox", id), ""
	return r.primary.CommittedEvents(r.t, table)
}

// insertSQL returns a statement that inserts the only event of a new aggregate, with about size bytes that do not compress.
func (r *run) insertSQL(size int) (statement, key string) {
	key = harness.Unique("single-")
	fill := make([]byte, size)
	for i := range fill {
		fill[i] = byte('a' + rand.IntN(26))
	}
	return fmt.Sprintf(`INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('%s', '%s', 'made', '{"seq": 1, "fill": "%s"}')`,
		aggregateTypes[0], key, fill), key
}

// insert commits an event as in insertSQL.
func (r *run) insert(size int) (key string) {
	statement, key := r.insertSQL(size)
	r.exec(statement)
	return key
}

// writers are the loads that are running.
type writers []*load.Load

func (r *run) startWriters() {
	r.startLoad(load.Config{PerSecond: 60, LongTransactions: 4 * time.Second})
}

func (r *run) startLoad(cfg load.Config) {
	cfg.Types, cfg.Table, cfg.Dialect, cfg.RetryOnError = aggregateTypes, load.Outbox, r.primary.Dialect(), true
	r.totals.loads++
	cfg.Seed = r.seed<<20 + r.totals.loads
	harness.Eventually(r.t, "the writers start", func() bool {
		l, err := load.Start(r.t.Context(), r.primary.SQL(), cfg)
		if err == nil {
			r.writers = append(r.writers, l)
		}
		return err == nil
	})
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
