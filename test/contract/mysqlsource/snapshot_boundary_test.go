package mysqlsource

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/source/mysql"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// application commits small transactions from several sessions at once, numbering each event within its aggregate under
// a lock. Some roll back, and some rows are deleted in the transaction that inserted them, as Debezium recommends.
type application struct {
	d         testDB
	stop      context.CancelFunc
	done      sync.WaitGroup
	committed atomic.Int64
	failed    atomic.Pointer[error]
}

const (
	sequencedTable = `CREATE TABLE outbox (id BIGINT AUTO_INCREMENT PRIMARY KEY, aggregate_id INT NOT NULL, seq INT NOT NULL, payload JSON)`
	aggregates     = 24
)

func (d testDB) startApplication(t *testing.T, sessions int) *application {
	t.Helper()
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	a := &application{d: d, stop: stop}
	d.db.SetMaxIdleConns(sessions)
	for range sessions {
		a.done.Go(func() {
			for ctx.Err() == nil {
				if err := a.commit(); err != nil {
					a.failed.Store(&err)
					return
				}
			}
		})
	}
	t.Cleanup(func() { a.end(t) })
	return a
}

func (a *application) commit() error {
	ctx := context.Background()
	tx, err := a.d.db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	events := 1 + rand.IntN(3)
	if rand.IntN(50) == 0 {
		events = 60
	}
	aggregate := rand.IntN(aggregates)
	var seq int
	if err := tx.QueryRowContext(ctx, fmt.Sprintf("SELECT seq FROM aggregates WHERE id = %d FOR UPDATE", aggregate)).Scan(&seq); err != nil {
		return err
	}
	var rows []string
	for i := range events {
		rows = append(rows, fmt.Sprintf("(%d, %d, '{}')", aggregate, seq+i+1))
	}
	if err := execs(tx, `INSERT INTO outbox (aggregate_id, seq, payload) VALUES `+strings.Join(rows, ", ")); err != nil {
		return err
	}
	if rand.IntN(10) == 0 { // such a row is not counted
		if err := execs(tx, fmt.Sprintf(`INSERT INTO outbox (aggregate_id, seq) VALUES (%d, -1)`, aggregate), `DELETE FROM outbox WHERE seq = -1 AND id = LAST_INSERT_ID()`); err != nil {
			return err
		}
	}
	if err := execs(tx, fmt.Sprintf("UPDATE aggregates SET seq = %d WHERE id = %d", seq+events, aggregate)); err != nil {
		return err
	}
	if rand.IntN(20) == 0 {
		return tx.Rollback()
	}
	a.committed.Add(1)
	return tx.Commit()
}

func execs(tx *sql.Tx, statements ...string) error {
	for _, s := range statements {
		if _, err := tx.ExecContext(context.Background(), s); err != nil {
			return err
		}
	}
	return nil
}

// waitCommits waits until n transactions are committed.
func (a *application) waitCommits(t *testing.T, n int64) {
	t.Helper()
	harness.Eventually(t, fmt.Sprintf("%d transactions", n), func() bool { return a.committed.Load() >= n || a.failed.Load() != nil })
}

func (a *application) end(t *testing.T) {
	t.Helper()
	a.stop()
	a.done.Wait()
	if err := a.failed.Load(); err != nil {
		t.Fatal(*err)
	}
}

// Under concurrent load, the snapshot and the binlog together deliver each committed event once and in order within its
// aggregate, even if another process resumes in the middle. A delay between logging and visibility widens the gap that
// the snapshot boundary must handle.
func TestSnapshotBoundaryUnderLoad(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		server  string
		mode    mysql.PositionMode
		setting string
		value   int
		usual   int
		extra   bool
	}{
		{"mysql", mysql.PositionAuto, "binlog_group_commit_sync_delay", 0, 0, true},
		{"mysql", mysql.PositionAuto, "binlog_group_commit_sync_delay", 20_000, 0, false},
		{"mysql", mysql.PositionAuto, "binlog_order_commits", 0, 1, false},
		{"mysql", mysql.PositionFile, "binlog_group_commit_sync_delay", 20_000, 0, false},
		{"mysql-nogtid", mysql.PositionAuto, "binlog_group_commit_sync_delay", 20_000, 0, false},
		{"mariadb", mysql.PositionAuto, "binlog_commit_wait_count", 0, 0, false},
		{"mariadb", mysql.PositionFile, "binlog_commit_wait_count", 0, 0, true},
	} {
		if c.extra != harness.ExtraCases() {
			continue
		}
		t.Run(fmt.Sprintf("%s/%s/%s=%d", c.server, c.mode, c.setting, c.value), func(t *testing.T) {
			t.Parallel()
			exclusive(t, c.server)
			d := newDatabase(t, c.server, sequencedTable)
			d.exec(t, `CREATE TABLE aggregates (id INT PRIMARY KEY, seq INT NOT NULL)`)
			sourcesuite.Fill(t, d.db, `INSERT INTO aggregates VALUES `, aggregates, func(i int) string { return fmt.Sprintf("(%d, 0)", i-1) })
			d.exec(t, fmt.Sprintf("SET GLOBAL %s = %d", c.setting, c.value))
			t.Cleanup(func() {
				if _, err := d.db.Exec(fmt.Sprintf("SET GLOBAL %s = %d", c.setting, c.usual)); err != nil {
					t.Error(err)
				}
			})
			seen, left := 0, 0
			round := func(t *testing.T) { // a subtest, so that its cleanups run after each round
				d.exec(t, "DELETE FROM outbox")
				d.exec(t, "UPDATE aggregates SET seq = 0")
				core, logs := observer.New(zap.DebugLevel)
				cfg := d.config()
				cfg.Place = c.mode
				cfg.Name = harness.Unique("boundary-")
				s, err := mysql.New(cfg, zap.New(core))
				if err != nil {
					t.Fatal(err)
				}
				a := d.startApplication(t, 12)
				a.waitCommits(t, 30+rand.Int64N(50))
				at := beginSnapshot(t, s)
				a.waitCommits(t, a.committed.Load()+30)
				one := sourcesuite.Read(t, s, at)
				one.Next()
				at = one.Close() // the process ends here
				rest := sourcesuite.Read(t, newProcessSource(t, cfg), at)
				a.end(t)
				for _, l := range logs.FilterMessage("found the snapshot's position").All() {
					m := l.ContextMap()
					seen, left = seen+int(m["transactions_in_view"].(int64)), left+int(m["transactions_left_to_the_log"].(int64))
				}
				all := len(one.Rows)
				for total := d.session(t).count(t, "SELECT COUNT(*) FROM outbox"); all < total; all = len(one.Rows) + events(rest) {
					rest.Next()
				}
				rest.CaughtUp()
				rest.Rows = append(one.Rows, rest.Rows...)
				requireEachEventOnce(t, d, rest)
				rest.Close()
			}
			for n := range harness.Repetitions(1, 60) {
				t.Run(strconv.Itoa(n), round)
			}
			t.Logf("between gtid_executed and the end of the binlog: %d transactions in the view, %d not", seen, left)
		})
	}
}

func (s session) count(t *testing.T, query string) (n int) {
	t.Helper()
	if err := s.QueryRowContext(t.Context(), query).Scan(&n); err != nil {
		t.Fatal(err)
	}
	return n
}

// events counts the rows that are not deleted again.
func events(r *sourcesuite.Reader) (n int) {
	for _, row := range r.Rows {
		if string(row.Values[2].Data) != "-1" {
			n++
		}
	}
	return n
}

func requireEachEventOnce(t *testing.T, d testDB, r *sourcesuite.Reader) {
	t.Helper()
	got := map[string][]string{}
	for _, row := range r.Rows {
		if seq := string(row.Values[2].Data); seq != "-1" {
			aggregate := string(row.Values[1].Data)
			got[aggregate] = append(got[aggregate], seq)
		}
	}
	for _, row := range d.session(t).table(t, "SELECT id, seq FROM aggregates") {
		var n int
		if _, err := fmt.Sscan(*row[1], &n); err != nil {
			t.Fatal(err)
		}
		if want := sourcesuite.Numbers(1, n); !slices.Equal(got[*row[0]], want) {
			sourcesuite.Same(t, "aggregate "+*row[0], got[*row[0]], want)
		}
	}
}
