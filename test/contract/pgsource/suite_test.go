// Package pgsource tests the Postgres source against real servers: the source contract, and behaviour
// that depends on the server.
package pgsource

import (
	"cmp"
	"database/sql"
	"strings"
	"testing"

	"go.uber.org/zap/zaptest"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/source/sourcetest"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// server is the service that the tests run on. Its version is a parameter of the run.
const server = "postgres"

func TestMain(m *testing.M) { harness.Main(m) }

func atLeast(t *testing.T, version string) bool { return harness.AtLeast(t, server, version) }

// testDB is a private database with a small outbox table, owned by the source's role.
type testDB struct {
	*harness.Postgres
	slot string
}

// emptyDatabase creates a database on an exclusive server, because creating a slot waits for every open transaction there.
func emptyDatabase(t *testing.T, options ...string) testDB {
	t.Helper()
	harness.Exclusive(t, server)
	return testDB{harness.NewPostgres(t, server, options...), harness.Unique("slot")}
}

func newDatabase(t *testing.T, options ...string) testDB {
	t.Helper()
	d := emptyDatabase(t, options...)
	d.createOutbox(t, smallTable)
	return d
}

const smallTable = `(id bigint, aggregate_id text, payload jsonb)`

func (d testDB) createOutbox(t *testing.T, definition string) {
	t.Helper()
	d.Exec(t, `CREATE TABLE outbox `+definition+`; ALTER TABLE outbox OWNER TO cdc`)
}

// reset removes the sessions, slots, publication and tables of an earlier case. The cases of a test can then share a
// database, one at a time, which costs less than creating one for each.
func (d testDB) reset(t *testing.T) {
	t.Helper()
	d.Exec(t, `SELECT pg_terminate_backend(pid, $1) FROM pg_stat_activity WHERE datname = current_database() AND usename = 'cdc'`, patience.Milliseconds())
	d.LosePosition(t)
	d.Exec(t, `DROP PUBLICATION IF EXISTS `+d.slot+`; DROP SCHEMA IF EXISTS app, public CASCADE; CREATE SCHEMA public AUTHORIZATION cdc`)
}

func (d testDB) config() postgres.Config {
	return postgres.Config{
		URL: d.URL("cdc"), Name: d.slot, Tables: []source.TableName{{Name: "outbox"}},
		Slot: d.slot, Publication: d.slot, AutoSetup: true,
	}
}

func newSource(t *testing.T, c postgres.Config) *postgres.Source {
	t.Helper()
	s, err := postgres.New(c, zaptest.NewLogger(t))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (d testDB) write(t *testing.T, commit bool, ids ...string) {
	t.Helper()
	tx, err := d.SQL().BeginTx(t.Context(), &sql.TxOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := tx.Exec(`INSERT INTO outbox SELECT unnest($1::text[])::bigint, 'a', '{"n": 1}'`, ids); err != nil {
		t.Fatal(err)
	}
	end := tx.Rollback
	if commit {
		end = tx.Commit
	}
	if err := end(); err != nil {
		t.Fatal(err)
	}
}

//test:tier core
func TestContract(t *testing.T) {
	t.Parallel()
	sourcetest.Run(t, func(t *testing.T) sourcetest.Subject {
		t.Parallel()
		d := newDatabase(t)
		return sourcetest.Subject{
			KeepsPlace: true,
			New:        func(t *testing.T) database.Source { return newSource(t, d.config()) },
			Commit:     func(t *testing.T, ids ...string) { d.write(t, true, ids...) },
			Rollback:   func(t *testing.T, ids ...string) { d.write(t, false, ids...) },
		}
	})
}

// backend runs the shared scenarios on Postgres.
func backend(t *testing.T, columns string) sourcesuite.Subject {
	return table(t, "("+columns+")").subject()
}

// reusingBackend is backend for a scenario that has finished with one table when it asks for the next.
func reusingBackend(t *testing.T) sourcesuite.Backend {
	d := emptyDatabase(t)
	return func(t *testing.T, columns string) sourcesuite.Subject {
		d.reset(t)
		d.createOutbox(t, "("+columns+")")
		return d.subject()
	}
}

func (d testDB) subject() sourcesuite.Subject {
	return sourcesuite.Subject{SQL: d.SQL(), Addr: d.Addr(), BeginWaitsForWriters: true, New: func(t *testing.T, o sourcesuite.Options) database.Database {
		c := d.config()
		c.Name, c.Validate = cmp.Or(o.Name, c.Name), o.Validate
		c.Snapshot.Where, c.Snapshot.OrderBy, c.Columns = o.Where, o.OrderBy, o.Columns
		c.TimeZone, c.Snapshot.Aggregate = o.TimeZone, o.Aggregate
		c.URL = strings.Replace(c.URL, d.Addr(), cmp.Or(o.Addr, d.Addr()), 1)
		return newSource(t, c)
	}}
}
