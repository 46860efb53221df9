package mysqlsource

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	gomysql "github.com/go-mysql-org/go-mysql/mysql"

	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/mysqlproxy"
)

const boundaryTable = "CREATE TABLE outbox (id BIGINT PRIMARY KEY, aggregate_id VARCHAR(255), payload JSON)"

// sourceWithHook returns a source that calls hook before each statement that contains text, with their count.
func (d testDB) sourceWithHook(t *testing.T, text string, hook func(n int64)) *mysql.Source {
	t.Helper()
	var count atomic.Int64
	c := d.config()
	c.URL = strings.Replace(c.URL, d.addr, mysqlproxy.Start(t, d.addr, mysqlproxy.Rules{Handle: func(c *mysqlproxy.Command) *gomysql.MyError {
		if strings.Contains(c.SQL, text) {
			hook(count.Add(1))
		}
		return nil
	}}), 1)
	return newSource(t, c)
}

// sourceThatReleases returns a source that calls release once it has polled the commit position for a while.
func (d testDB) sourceThatReleases(t *testing.T, release func()) *mysql.Source {
	t.Helper()
	return d.sourceWithHook(t, "Binlog_group_commits", func(n int64) {
		if n == 5 {
			release()
		}
	})
}

// requireRowsThrough writes the row with id n, and checks that the ids from 1 to n arrive.
func (d testDB) requireRowsThrough(t *testing.T, r *sourcesuite.Reader, n int) {
	t.Helper()
	want := sourcesuite.Numbers(1, n)
	d.write(t, true, want[n-1])
	for len(r.Rows) == 0 || sourcesuite.IDs(r.Rows)[len(r.Rows)-1] != want[n-1] {
		r.Next()
	}
	sourcesuite.Same(t, "rows", sourcesuite.IDs(r.Rows), want)
}

// A rotation moves MariaDB's snapshot position past a commit that is still waiting.
func TestSnapshotBoundaryAtRotation(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	t.Run("before the start", func(t *testing.T) {
		d := newDatabase(t, "mariadb", boundaryTable)
		d.rotateOften(t)
		release := sync.OnceFunc(d.holdCommit(t, insertUpTo(900)))
		s := d.sourceThatReleases(t, release)
		at := beginSnapshot(t, s)
		release()
		d.requireRowsThrough(t, sourcesuite.Read(t, s, at), 901)
	})
	t.Run("just before the view", func(t *testing.T) {
		d := newDatabase(t, "mariadb", boundaryTable)
		d.rotateOften(t)
		held := make(chan func(), 1)
		s := d.sourceWithHook(t, "CONSISTENT SNAPSHOT", func(n int64) {
			if n == 1 {
				held <- d.holdCommit(t, insertUpTo(900))
			}
		})
		at := beginSnapshot(t, s)
		(<-held)()
		d.requireRowsThrough(t, sourcesuite.Read(t, s, at), 901)
	})
	t.Run("restart", func(t *testing.T) {
		d := newDatabase(t, "mariadb", smallTable)
		d.rotateOften(t)
		release := sync.OnceFunc(d.holdCommit(t, insertUpTo(900)))
		defer release()
		if _, err := d.sourceThatReleases(t, release).Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
		if n := d.session(t).count(t, "SELECT COUNT(*) FROM outbox"); n != 900 {
			t.Errorf("%d of the 900 rows before the position are visible", n)
		}
	})
}

// An XA COMMIT cannot be held while a later transaction commits. Hiding a row from the first view looks the same.
func TestSnapshotRetakesViewWithGap(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newDatabase(t, "mariadb", boundaryTable)
	unlogged := d.session(t, "SET sql_log_bin = OFF")
	defer unlogged.exec(t, "SET sql_log_bin = ON")
	s := d.sourceWithHook(t, "CONSISTENT SNAPSHOT", func(n int64) {
		if n == 1 {
			d.write(t, true, "1")
			d.write(t, true, "2")
			unlogged.exec(t, "DELETE FROM outbox WHERE id = 1")
			unlogged.exec(t, "BEGIN")
			unlogged.exec(t, insertUpTo(1))
		}
	})
	var committer sync.WaitGroup
	defer committer.Wait()
	observer := d.session(t)
	committer.Go(func() {
		defer unlogged.exec(t, "COMMIT")
		harness.Eventually(t, "the source waits for the row", func() bool {
			return observer.count(t, "SELECT COUNT(*) FROM information_schema.PROCESSLIST WHERE INFO LIKE 'SELECT 1 %SHARE MODE'") > 0
		})
	})
	d.requireRowsThrough(t, sourcesuite.Read(t, s, beginSnapshot(t, s)), 3)
}

func TestSnapshotOfIdleServerDoesNotWait(t *testing.T) {
	t.Parallel()
	exclusive(t, "mariadb")
	d := newDatabase(t, "mariadb", boundaryTable)
	d.exec(t, "FLUSH BINARY LOGS")
	admin := d.session(t)
	file := *admin.table(t, "SHOW MASTER STATUS")[0][0]
	harness.Eventually(t, "the file's last checkpoint event", func() bool {
		events := admin.table(t, "SHOW BINLOG EVENTS IN '"+file+"'")
		return *events[len(events)-1][5] == file
	})
	var polls atomic.Int64
	s := d.sourceWithHook(t, "Binlog_group_commits", polls.Store)
	if _, err := s.Restart(t.Context()); err != nil { // the binlog ends with that event
		t.Fatal(err)
	}
	d.write(t, true, "1")
	beginSnapshot(t, s) // and now with a transaction
	if n := polls.Load(); n != 2 {
		t.Errorf("two starts polled the commit position %d times", n)
	}
}
