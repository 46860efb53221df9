// Package mysqlsource tests the MySQL source against real servers: the contract of every source, and the behavior that
// only a server can show.
package mysqlsource

import (
	"cmp"
	"database/sql"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	_ "github.com/go-sql-driver/mysql" // the driver "mysql"
	"go.uber.org/zap/zaptest"

	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/source/sourcetest"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m) }

// A test runs on the configurations that can change its outcome. The servers' versions are parameters of the run.
var (
	flavors = []string{"mysql", "mariadb"}
	// positionKinds have MySQL GTIDs, file offsets and MariaDB GTIDs.
	positionKinds = []string{"mysql", "mysql-nogtid", "mariadb"}
	// withoutMetadata have no column names in the binlog.
	withoutMetadata = []string{"mysql-nogtid", "mariadb-defaults"}
	// schemaSources have column names in the binlog, only in MySQL's catalog, and only in MariaDB's.
	schemaSources = []string{"mysql", "mysql-nogtid", "mariadb-defaults"}
	mariaDBs      = []string{"mariadb", "mariadb-defaults"}
	allServers    = []string{"mysql", "mysql-nogtid", "mariadb", "mariadb-defaults"}
)

// narrowed returns some of the servers, and leaves the others to the extra cases. It is for a test of code that is the
// same for all, or whose differences another test covers.
func narrowed(all []string, some ...string) []string {
	return harness.SelectCases(all, some...)
}

// each runs test in parallel on the shared servers.
func each(t *testing.T, servers []string, test func(t *testing.T, server string)) {
	for _, server := range servers {
		t.Run(server, func(t *testing.T) {
			t.Parallel()
			test(t, server)
		})
	}
}

// eachImmediately is each for tests that wait long for one of the source's timers. They start immediately instead of
// queueing after the other parallel subtests, which would prolong the run.
func eachImmediately(t *testing.T, servers []string, test func(t *testing.T, server string)) {
	subtests := map[string]func(*testing.T){}
	for _, server := range servers {
		subtests[server] = func(t *testing.T) { test(t, server) }
	}
	sourcesuite.Concurrently(t, len(subtests), subtests)
}

// eachExclusive is each on exclusive servers.
func eachExclusive(t *testing.T, servers []string, test func(t *testing.T, server string)) {
	each(t, servers, func(t *testing.T, server string) {
		exclusive(t, server)
		test(t, server)
	})
}

// exclusive reserves a server with an empty binlog for the test, so that nothing an earlier test logged can affect it.
// The test's subtests must not call t.Parallel, or they could be queued after tests that are waiting for this server.
func exclusive(t *testing.T, server string) {
	t.Helper()
	harness.Exclusive(t, server)
	admin := administer(t, server)
	defer admin.db.Close()
	admin.reset(t)
}

var patience = harness.Patience

// testDB is a database that belongs to one test.
type testDB struct {
	server string // the service it is on
	name   string
	addr   string
	admin  string // the administrator's user
	db     *sql.DB
}

// administer connects to a server without selecting a database.
func administer(t testing.TB, server string) testDB {
	t.Helper()
	u, err := url.Parse(harness.RequireEnv(t, "OUTBOXD_TEST_"+strings.ToUpper(strings.ReplaceAll(server, "-", "_"))))
	if err != nil {
		t.Fatal(err)
	}
	d := testDB{server: server, addr: u.Host, admin: u.User.Username()}
	d.connect(t)
	return d
}

func newDatabase(t testing.TB, server, table string) testDB {
	t.Helper()
	harness.Admit(t)
	admin := administer(t, server)
	admin.db.SetMaxIdleConns(0) // other packages need the shared server's connections
	d := admin
	d.name = harness.Unique("test_")
	admin.exec(t, "CREATE DATABASE "+d.name)
	t.Cleanup(func() { _, _ = admin.db.Exec("DROP DATABASE " + d.name) })
	d.connect(t)
	d.exec(t, table)
	return d
}

// connect replaces d.db with a new pool.
func (d *testDB) connect(t testing.TB) {
	t.Helper()
	db, err := sql.Open("mysql", d.admin+"@tcp("+d.addr+")/"+d.name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = db.Close() })
	d.db = db
}

func (d testDB) exec(t testing.TB, statement string, args ...any) {
	t.Helper()
	if _, err := d.db.ExecContext(t.Context(), statement, args...); err != nil {
		t.Fatalf("%s: %v", statement, err)
	}
}

func (d testDB) config() mysql.Config {
	c := mysql.Config{
		URL: fmt.Sprintf("mysql://cdc:cdc-pw@%s/%s", d.addr, d.name), Name: strings.ReplaceAll(d.name, "_", "-"),
		Tables:  []source.TableName{{Name: "outbox"}},
		Silence: patience, // outboxd would reopen a stream that times out, but a test does not
	}
	if d.server == "mysql-nogtid" { // "mysql" and "mariadb" cover TLS, whose handshakes are much of a small test's work
		c.URL = withoutTLS(c.URL)
	}
	return c
}

// withoutTLS replaces the parameters of a URL.
func withoutTLS(address string) string {
	address, _, _ = strings.Cut(address, "?")
	return address + "?ssl-mode=DISABLED"
}

func newSource(t testing.TB, c mysql.Config) *mysql.Source {
	t.Helper()
	s, err := mysql.New(c, zaptest.NewLogger(t))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (d testDB) write(t *testing.T, commit bool, ids ...string) {
	t.Helper()
	tx, err := d.db.BeginTx(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	for some := range slices.Chunk(ids, 100) { // one statement per row would take seconds in a large transaction
		if _, err := tx.Exec(`INSERT INTO outbox VALUES (` + strings.Join(some, `, 'a', '{"n": 1}'), (`) + `, 'a', '{"n": 1}')`); err != nil {
			t.Fatal(err)
		}
	}
	end := tx.Rollback
	if commit {
		end = tx.Commit
	}
	if err := end(); err != nil {
		t.Fatal(err)
	}
}

const smallTable = `CREATE TABLE outbox (id BIGINT, aggregate_id VARCHAR(255), payload JSON)`

//test:tier core=mysql
func TestContract(t *testing.T) {
	t.Parallel()
	each(t, positionKinds, func(t *testing.T, server string) {
		sourcetest.Run(t, func(t *testing.T) sourcetest.Subject {
			t.Parallel()
			d := newDatabase(t, server, smallTable)
			return sourcetest.Subject{
				New:      func(t *testing.T) database.Source { return newSource(t, d.config()) },
				Commit:   func(t *testing.T, ids ...string) { d.write(t, true, ids...) },
				Rollback: func(t *testing.T, ids ...string) { d.write(t, false, ids...) },
			}
		})
	})
}

// begin acquires the lease and creates the first position for an empty table.
func begin(t testing.TB, s *mysql.Source) source.Position {
	t.Helper()
	return sourcesuite.Begin(t, s, source.StartAuto)
}

// backend runs the shared scenarios on server. configure, if not nil, changes the settings of each source.
func backend(server string, configure func(*mysql.Config)) sourcesuite.Backend {
	return func(t *testing.T, columns string) sourcesuite.Subject {
		d := newDatabase(t, server, "CREATE TABLE outbox ("+columns+")")
		return sourcesuite.Subject{SQL: d.db, Addr: d.addr, New: func(t *testing.T, o sourcesuite.Options) database.Database {
			c := d.config()
			c.Name, c.Validate, c.Columns = cmp.Or(o.Name, c.Name), o.Validate, o.Columns
			c.Snapshot.Where, c.Snapshot.OrderBy = o.Where, o.OrderBy
			c.TimeZone, c.Snapshot.Aggregate = o.TimeZone, o.Aggregate
			c.URL = strings.Replace(c.URL, d.addr, cmp.Or(o.Addr, d.addr), 1)
			if configure != nil {
				configure(&c)
			}
			s := newSource(t, c)
			if o.Addr == "" { // a proxy may be stalled by then
				closeViewOnCleanup(t, s)
			}
			return s
		}}
	}
}
