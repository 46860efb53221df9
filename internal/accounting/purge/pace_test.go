package purge

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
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
