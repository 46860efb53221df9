package e2e

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
)

// An administrator or a watchdog ends or cancels any one of the sessions of two instances, or all of them.
func TestSurvivesTerminatedSessions(t *testing.T) {
	eachParallel(t, withSharedCheckpoint("postgres", "mysql", "mariadb"), func(t *testing.T, v variant) {
		f := newFixture(t, v).smallWindow().withTopics().withWorkers()
		pair := f.startPair()
		l := f.startLoad(100)
		user, ended := f.markingUser(), 0
		for range harness.Repetitions(2, 20) {
			for range 40 { // quickly enough to hit the sessions of a reconnect
				ids := f.sessionsOf(user)
				for _, id := range ids {
					f.cancelQuery(id)
				}
				if len(ids) > 0 && rand.IntN(4) == 0 {
					f.endSession(ids[rand.IntN(len(ids))])
					ended++
				}
				time.Sleep(rand.N(30 * time.Millisecond))
			}
			f.waitResumed()
			f.endSessionsOf(user)
			ended++
			f.waitResumed()
		}
		f.stopLoad(l)
		f.finishPair(pair, "sessions terminated", ended*maxDuplicates)
	})
}

// withSharedCheckpoint returns variants in which two instances can run.
func withSharedCheckpoint(services ...string) (all []variant) {
	for _, service := range services {
		all = append(all, variant{service, inTopic, harness.Plain})
	}
	return all
}

// withWorkers makes the connector mark every row, and purge those of commitOld.
func (f *fixture) withWorkers() *fixture {
	f.env["OUTBOXD_PURGE_AFTER"] = "1d"
	return f.allowPurge().withMarking()
}

// startPair starts an active instance and a standby.
func (f *fixture) startPair() [2]*harness.Process {
	f.t.Helper()
	active, standby := f.startActive(), f.start()
	standby.WaitCode(f.t, "/readyz", http.StatusOK)
	return [2]*harness.Process{active, standby}
}

// finishPair requires that all events are delivered, that both workers work, and that both instances become ready.
func (f *fixture) finishPair(pair [2]*harness.Process, what string, maxDups int) {
	f.t.Helper()
	f.waitDelivered()
	f.requireDelivered(what, f.committedEvents(), maxDups)
	f.waitAllMarked()
	f.exec("DELETE FROM outbox") // the worker looks behind a young row only once in a while
	f.commitOld("old", 5)
	f.waitRows(rowCounts{})
	for _, p := range pair {
		p.WaitCode(f.t, "/readyz", http.StatusOK)
	}
	for _, p := range pair {
		p.Stop(f.t)
	}
}

func (f *fixture) waitAllMarked() {
	f.t.Helper()
	harness.Eventually(f.t, "all rows are marked", func() bool { return f.markingCount("published_at IS NULL") == 0 })
}

// sessionsOf returns the ids of a user's sessions.
func (f *fixture) sessionsOf(user string) (ids []int64) {
	f.t.Helper()
	query := "SELECT id FROM information_schema.processlist WHERE user = ?"
	if f.isPostgres() {
		query = "SELECT pid FROM pg_stat_activity WHERE usename = $1 AND datname = current_database()"
	}
	rows, err := f.db.SQL().QueryContext(f.t.Context(), query, user)
	if err != nil {
		f.t.Fatal(err)
	}
	defer rows.Close()
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			f.t.Fatal(err)
		}
		ids = append(ids, id)
	}
	if err := rows.Err(); err != nil {
		f.t.Fatal(err)
	}
	return ids
}

// endSessionsOf ends all of a user's sessions. There must be one.
func (f *fixture) endSessionsOf(user string) {
	f.t.Helper()
	ids := f.sessionsOf(user)
	if len(ids) == 0 {
		f.t.Fatalf("user %s has no session", user)
	}
	for _, id := range ids {
		f.endSession(id)
	}
}

func (f *fixture) endSession(id int64) {
	f.signalSession(id, "SELECT pg_terminate_backend(%d)", "KILL %d")
}

func (f *fixture) cancelQuery(id int64) {
	f.signalSession(id, "SELECT pg_cancel_backend(%d)", "KILL QUERY %d")
}

func (f *fixture) signalSession(id int64, onPostgres, onMySQL string) {
	statement := onMySQL
	if f.isPostgres() {
		statement = onPostgres
	}
	_, _ = f.db.SQL().ExecContext(f.t.Context(), fmt.Sprintf(statement, id)) // the session may have ended
}
