package purge

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/internal/accounting/maintenance"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
)

const week = 7 * 24 * time.Hour

// addRows adds n delivered rows, of which the first becomes a week old now, and each other one a step later.
func (db *fakeDB) addRows(n int, step time.Duration) {
	for i := range n {
		db.maxID++
		db.rows[db.maxID] = &fakeRow{created: time.Now().Add(-week + time.Duration(i)*step)}
	}
}

func TestWorkerPassesOnceAMinuteOnOneLogin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newFakeDB(t)
		db.addRows(40_000, time.Second/50)
		w := startWorker(t, db, week)
		proofs, deletes := db.proofs, db.deletes
		w.runFor(10 * time.Minute)
		expect.AtLeast(t, "purged rows", w.purged, 10*60*50)
		expect.Equal(t, "proofs", db.proofs-proofs, 10)
		if n := db.deletes - deletes; n > 70 {
			t.Errorf("%d deletions in 10 minutes, want at most 70", n)
		}
		expect.Equal(t, "logins", db.logins, 1)
	})
}

func TestSweepReadsNoMoreOfALargerTable(t *testing.T) {
	t.Parallel()
	var examined []int
	for _, rows := range []int{25_000, 250_000} {
		synctest.Test(t, func(t *testing.T) {
			db := newFakeDB(t)
			db.addRows(rows, time.Second/10)
			startWorker(t, db, week)
			examined = append(examined, db.examined)
		})
	}
	expect.Equal(t, "rows examined in the larger table", examined[1], examined[0])
}

func TestWorkerReplacesAClosedSessionWithoutAFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newFakeDB(t)
		db.addRows(2, time.Minute)
		w := startWorker(t, db, week)
		db.disconnected = true
		w.runFor(2 * time.Minute)
		expectRows(t, db)
		expect.Equal(t, "logins", db.logins, 2)
		expect.Equal(t, "failures", w.failures, 0)
		expect.Equal(t, "log entries", w.logs.Len(), 0)
	})
}

// The tail stops at the first young row, so only the sweep meets the unreadable one.
func TestFailingSweepIsReportedAndRests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newFakeDB(t)
		db.addRows(10, time.Hour)
		db.unreadable = db.ids()[9]
		w := startWorker(t, db, week)
		w.runFor(time.Minute)
		expect.AtLeast(t, "reported failures", w.failures, 1)
		expect.AtMost(t, "failed statements", db.refusals, 15)
	})
}

const backlogRows = 3 * maintenance.WindowRows

func newBacklog(t *testing.T) *fakeDB {
	db := newFakeDB(t)
	db.addRows(backlogRows, 0)
	return db
}

func TestWorkerRestsInProportionToItsStatements(t *testing.T) {
	t.Parallel()
	for _, deleteTime := range []time.Duration{4 * time.Microsecond, 400 * time.Microsecond} {
		synctest.Test(t, func(t *testing.T) {
			db := newBacklog(t)
			db.deleteTime = deleteTime
			began, statements := time.Now(), backlogRows*deleteTime
			w := startWorker(t, db, week)
			w.runFor(time.Until(began.Add(statements * 19 / 10)))
			expect.AtMost(t, "rows purged with too little rest", w.purged, backlogRows-1)
			w.runFor(statements * 2 / 10)
			expect.Equal(t, "rows purged after as much rest as work", w.purged, backlogRows)
			expect.Equal(t, "proofs", db.proofs, 3)
		})
	}
}

// Only the first window waits for a checkpoint, and only the first part of a window for its comparison.
func TestCommandDeletesWhileItWaitsAndCompares(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := newBacklog(t)
		db.deleteTime, db.compareTime, db.checkpointDelay = 10*time.Microsecond, 10*time.Microsecond, time.Second
		began := time.Now()
		result, err := db.run(Options{OlderThan: week})
		require.NoError(t, "purge", err)
		expect.Equal(t, "deleted rows", result.Deleted, backlogRows)
		expect.Equal(t, "time", time.Since(began), db.checkpointDelay+backlogRows*db.deleteTime+3*maintenance.PartRows*db.compareTime)
	})
}

func TestPartsFollowTheRowsAge(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		undated bool
		want    int
	}{{false, 3}, {true, 1}} {
		db := newFakeDB(t)
		db.addRows(3*maintenance.PartRows, -time.Microsecond)
		db.unordered = true
		if c.undated {
			db.change(db.ids()[0], db.maxID, func(row *fakeRow) { row.created = time.Time{} })
		}
		connector := db.connector()
		var firsts []time.Time
		connector.Compare = func(ctx context.Context, table database.MaintainedTable, rows []database.Candidate, optional func(int, string) bool) ([]evidence.Sighting, error) {
			firsts = append(firsts, rows[0].Created)
			return db.compare(ctx, table, rows, optional)
		}
		_, err := db.runWith(connector, Options{})
		require.NoError(t, "purge", err)
		expect.Equal(t, "comparisons", len(firsts), c.want)
		expect.Equal(t, "the oldest rows come first", slices.IsSortedFunc(firsts, time.Time.Compare), true)
		expectRows(t, db)
	}
}

func TestFailedComparisonOfALaterPartDeletesOnlyTheEarlier(t *testing.T) {
	t.Parallel()
	db := newFakeDB(t)
	db.addRows(3*maintenance.PartRows, 0)
	c := db.connector()
	c.Compare = func(ctx context.Context, table database.MaintainedTable, rows []database.Candidate, optional func(int, string) bool) ([]evidence.Sighting, error) {
		if db.compared > 0 {
			return nil, errReset
		}
		return db.compare(ctx, table, rows, optional)
	}
	result, err := db.runWith(c, Options{})
	expect.Equal(t, "the comparison's error is returned", errors.Is(err, errReset), true)
	expect.Equal(t, "deleted rows", result.Deleted, maintenance.PartRows)
	expect.Equal(t, "remaining rows", len(db.rows), 2*maintenance.PartRows)
}

func TestNoCallFollowsAnErrorThatBreaksTheSession(t *testing.T) {
	t.Parallel()
	inTurn, calls := inTurns(newFakeDB(t)), 0
	var err error
	for _, result := range []error{errRefused, database.ErrLockTimeout, errReset, nil} {
		err = inTurn(t.Context(), func() error { calls++; return result })
	}
	expect.Equal(t, "calls", calls, 3)
	expect.Equal(t, "the error is repeated", errors.Is(err, errReset), true)
}

// tenants is a session with many tables, each of which has the same number of old rows.
type tenants struct {
	*fakeDB
	tables []database.MaintainedTable
}

func (s *tenants) Tables() []database.MaintainedTable                   { return s.tables }
func (s *tenants) Reopen(context.Context) (database.Maintenance, error) { return s, nil }

type tenantTable struct {
	*fakeDB
	name string
}

func (t tenantTable) Table() *source.Table { return &source.Table{Name: t.name} }

func TestPassesOverManyTablesShareOneWindowAndTakeTurns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		session := &tenants{fakeDB: newFakeDB(t)}
		for i := range 2 * maintenance.WindowRows / pacedPage {
			db := newFakeDB(t)
			db.addRows(pacedPage+1, 0)
			for _, row := range db.rows {
				row.proven, db.announced = true, true
			}
			db.deleteTime = time.Microsecond
			session.tables = append(session.tables, tenantTable{db, strconv.Itoa(i)})
		}
		c, largestPass := session.connector(), 0
		c.Compare = nil
		c.BeginProof = func(context.Context) (ProveFunc, error) {
			return func(_ context.Context, listed ...evidence.Candidates) (Proof, error) {
				rows := 0
				for _, candidates := range listed {
					rows += len(candidates.Rows)
				}
				largestPass = max(largestPass, rows)
				return allDelivered{session}, nil
			}, nil
		}
		purged := map[string]int{}
		hooks := Hooks{Purged: func(table string, n int) { purged[table] += n }, Kept: func(string, Counts) {}, Failed: func() {}, Succeeded: func() {}}
		open := func(context.Context) (database.Maintenance, error) { return session, nil }
		go NewWorker(c, maintenance.NewSession(open), week, hooks, zap.NewNop()).Run(t.Context())
		time.Sleep(10 * time.Second)
		synctest.Wait()

		expect.AtMost(t, "rows of a pass", largestPass, maintenance.WindowRows+pacedPage)
		expect.Equal(t, "tables with purged rows", len(purged), len(session.tables))
		expect.Equal(t, "the fewest rows purged of a table", slices.Min(slices.Collect(maps.Values(purged))), pacedPage+1)
	})
}

type allDelivered struct{ Proof }

func (allDelivered) VerdictFor(*source.Table, *database.Candidate) evidence.Verdict {
	return evidence.Verdict{Status: evidence.Delivered}
}

func (allDelivered) ObjectionToPurging(*evidence.Losses, *source.Table, *database.Candidate, evidence.Sighting) evidence.Objection {
	return evidence.Objection{}
}

// readRows is a table that has every other row, and notes the size of each read.
type readRows struct {
	*fakeDB
	sizes []int
}

func (r *readRows) ReadRows(_ context.Context, rows []database.Candidate, _ []string, visit func(int, *source.Row) error) (err error) {
	r.sizes = append(r.sizes, len(rows))
	for i := range rows {
		if rows[i].Fingerprint%2 == 0 {
			err = errors.Join(err, visit(i, &source.Row{}))
		}
	}
	return err
}

func TestPayloadsAreReadInSmallStatements(t *testing.T) {
	t.Parallel()
	db := &readRows{fakeDB: newFakeDB(t)}
	table := newTable(db, new(pacer).turn)
	table.rowsPerRead = 3
	rows := make([]database.Candidate, 8)
	for i := range rows {
		rows[i].Fingerprint = uint64(i)
	}
	var visited []int
	err := table.ReadRows(t.Context(), rows, nil, func(i int, _ *source.Row) error { visited = append(visited, i); return nil })
	require.NoError(t, "read", err)
	expect.Equal(t, "sizes and visited rows", fmt.Sprint(db.sizes, visited), "[3 3 2] [0 2 4 6]")
}
