package mysqlsource

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	gomysql "github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/mysqlproxy"
)

func (d testDB) visibilityConfig() mysql.Config {
	c := d.config()
	c.WaitForVisibility = true
	return c
}

// insertUpTo returns a statement that inserts the ids from 1 to n.
func insertUpTo(n int) string {
	return "INSERT INTO outbox (id) VALUES (" + strings.Join(sourcesuite.Numbers(1, n), "), (") + ")"
}

// holdCommit runs statements until their commit is in the binlog and waits for a replica.
func (d testDB) holdCommit(t *testing.T, statements ...string) (release func()) {
	t.Helper()
	waiting, releaseAll := harness.HoldCommits(t, d.server, administer(t, d.server).db)
	wait := sourcesuite.InBackground(t, d.db, statements...)
	harness.Eventually(t, "the commit waits", waiting)
	return func() {
		releaseAll()
		wait()
	}
}

// requireDeliveredAfter checks that the ids from 1 to n arrive after release, and not before.
func requireDeliveredAfter(t *testing.T, r *sourcesuite.Reader, n int, release func()) {
	t.Helper()
	r.Rows = nil
	r.UntilWaiting()
	release()
	sourcesuite.Same(t, "rows", sourcesuite.IDs(r.Until(n).Rows), sourcesuite.Numbers(1, n))
}

// rotateOften makes the server start a new binlog file after 4 KiB.
func (d testDB) rotateOften(t *testing.T) {
	t.Helper()
	d.exec(t, "SET GLOBAL max_binlog_size = 4096")
	t.Cleanup(func() { _, _ = d.db.Exec("SET GLOBAL max_binlog_size = DEFAULT") })
}

//test:tier core=mysql
func TestVisibilityOfHeldCommits(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		c := d.visibilityConfig()
		c.Hold = 1 << 20
		s := newSource(t, c)
		r := sourcesuite.Read(t, s, begin(t, s))
		for _, n := range []int{1, 2500} { // in one batch, and in pieces
			requireDeliveredAfter(t, r, n, d.holdCommit(t, insertUpTo(n)))
		}
		readTwice := "INSERT INTO outbox SELECT DISTINCT id, 'a', JSON_ARRAY(REPEAT('x', 500)) FROM outbox ORDER BY id"
		requireDeliveredAfter(t, r, 2500, d.holdCommit(t, readTwice))

		xa := d // with one session, which stays attached to its prepared transaction
		xa.connect(t)
		xa.db.SetMaxOpenConns(1)
		sourcesuite.InBackground(t, xa.db, "XA START 'x'", insertUpTo(1), "XA END 'x'", "XA PREPARE 'x'")()
		requireDeliveredAfter(t, r, 1, xa.holdCommit(t, "XA COMMIT 'x'"))
	})
}

// A rotation moves MariaDB's commit position past a commit that is still waiting.
func TestVisibilityAcrossRotation(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newDatabase(t, "mariadb", smallTable)
	s := newSource(t, d.visibilityConfig())
	r := sourcesuite.Read(t, s, begin(t, s))
	d.rotateOften(t)
	requireDeliveredAfter(t, r, 900, d.holdCommit(t, insertUpTo(900)))
}

// A commit cannot be held between MariaDB's commit position and the storage engine. Preparing its ID again looks the same.
func TestVisibilityWaitsWhileXAIsListed(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newDatabase(t, "mariadb", smallTable)
	s := newSource(t, d.visibilityConfig())
	at := begin(t, s)
	const xid = " x'00FF41', 'Branch', 7"
	prepare := []string{"XA START" + xid, insertUpTo(1), "XA END" + xid, "XA PREPARE" + xid}
	d.session(t, prepare...).exec(t, "XA COMMIT"+xid)
	again := d.session(t, prepare...)
	requireDeliveredAfter(t, sourcesuite.Read(t, s, at), 1, func() { again.exec(t, "XA ROLLBACK"+xid) })
}

func TestVisibilityUnderLoad(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		d.rotateOften(t)
		sourcesuite.ReadBack(t, d.db, newSource(t, d.visibilityConfig()))
	})
}

func TestVisibilityQueryCount(t *testing.T) {
	t.Parallel()
	eachExclusive(t, flavors, func(t *testing.T, server string) {
		d := newDatabase(t, server, smallTable)
		var queries atomic.Int64
		c := d.visibilityConfig()
		c.IdleInterval = time.Nanosecond
		c.URL = strings.Replace(c.URL, d.addr, mysqlproxy.Start(t, d.addr, mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *gomysql.MyError {
			if strings.Contains(c.SQL, "WAIT_FOR_EXECUTED") || strings.Contains(c.SQL, "Binlog_snapshot") || c.SQL == "XA RECOVER" {
				queries.Add(1)
				// MariaDB is asked again if the commit is still running. This read waits for its row lock.
				_, _ = d.db.Exec("SELECT COUNT(*) FROM outbox LOCK IN SHARE MODE")
			}
			return nil
		}}), 1)
		sourcesuite.VisibilityQueries(t, d.db, newSource(t, c), &queries)
	})
}

// The decoder asks for further pieces of a compressed transaction after one has failed.
func TestVisibilityErrorSkipsNothing(t *testing.T) {
	t.Parallel()
	d := newDatabase(t, "mysql", smallTable)
	var failed atomic.Bool
	c := d.visibilityConfig()
	c.Hold = 1 << 10
	c.URL = strings.Replace(c.URL, d.addr, mysqlproxy.Start(t, d.addr, mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *gomysql.MyError {
		if strings.Contains(c.SQL, "= 0, @@global.gtid_executed") && !failed.Swap(true) {
			return gomysql.NewDefaultError(gomysql.ER_QUERY_INTERRUPTED)
		}
		return nil
	}}), 1)
	s := newSource(t, c)
	r := sourcesuite.Read(t, s, begin(t, s))
	d.session(t, "SET binlog_transaction_compression = ON", insertUpTo(5000))
	if err := r.UntilError(); fault.As(err) != nil || len(r.Rows) > 0 {
		t.Fatalf("%d rows, then %v", len(r.Rows), err)
	}
	sourcesuite.Same(t, "rows", sourcesuite.IDs(sourcesuite.Read(t, s, r.Close()).Until(5000).Rows), sourcesuite.Numbers(1, 5000))
}

func TestVisibilityNeedsGTIDs(t *testing.T) {
	t.Parallel()
	exclusive(t, "mysql-nogtid")
	d := newDatabase(t, "mysql-nogtid", smallTable)
	down := d.gtidOffSteps(t)
	earlier := d.config()
	earlier.Name = harness.Unique("earlier-")
	at := begin(t, newSource(t, earlier))

	s := newSource(t, d.visibilityConfig())
	_, err := s.Acquire(t.Context(), nil)
	requireNamesSetting(t, err, "gtid_mode")
	for _, line := range resultOf(t, s, "mysql.visibility").FixLines() {
		if step := statement.FindString(line); step != "" {
			d.exec(t, step)
		}
	}
	if r := resultOf(t, s, "mysql.visibility"); r.Status != preflight.StatusOK {
		t.Fatalf("after the printed fix: %+v", r)
	}
	sourcesuite.Acquire(t, s)
	r := sourcesuite.Read(t, s, at)
	requireDeliveredAfter(t, r, 1, d.holdCommit(t, insertUpTo(1))) // the position is still a file and offset

	d.session(t, down...)
	d.write(t, true, "2")
	requireNamesSetting(t, r.UntilError(), "gtid_mode")
	if len(r.Rows) != 1 {
		t.Errorf("delivered %v without proof", sourcesuite.IDs(r.Rows[1:]))
	}
}

// The variable is read-only, so a proxy reports it as OFF.
func TestVisibilityNeedsCommitsByGroupLeader(t *testing.T) {
	t.Parallel()
	const variable = "binlog_optimize_thread_scheduling"
	d := newDatabase(t, "mariadb", smallTable)
	c := d.visibilityConfig()
	c.URL = strings.Replace(c.URL, d.addr, mysqlproxy.Start(t, d.addr, mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *gomysql.MyError {
		c.Replace("SHOW GLOBAL VARIABLES LIKE '"+variable, "SELECT VARIABLE_NAME, 'OFF' FROM information_schema.GLOBAL_VARIABLES WHERE VARIABLE_NAME = '"+variable)
		return nil
	}}), 1)
	s := newSource(t, c)
	_, err := s.Acquire(t.Context(), nil)
	requireNamesSetting(t, err, variable)
	if r := resultOf(t, s, "mysql.visibility"); r.Status != preflight.StatusFail {
		t.Errorf("check: %+v", r)
	}
}

func requireNamesSetting(t *testing.T, err error, setting string) {
	t.Helper()
	if f := fault.As(err); f == nil || f.Code != fault.CodeServerSetting || !strings.Contains(f.Fix.String(), setting) {
		t.Fatalf("got %v, want a refusal that names %s", err, setting)
	}
}
