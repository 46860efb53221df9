package e2e

import (
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/outboxd/outboxd/test/support/harness"
)

// WithSharedCheckpoint returns variants in which two instances can run.
func WithSharedCheckpoint(services ...string) (all []Variant) {
	for _, service := range services {
		all = append(all, Variant{service, InTopic, harness.Plain})
	}
	return all
}

// WithWorkers makes the connector mark every row, and purge those of CommitOld.
func (f *Fixture) WithWorkers() *Fixture {
	f.Env["OUTBOXD_PURGE_AFTER"] = "10m" // with a longer age, passes are rarer
	return f.AllowPurge().WithMarking()
}

// StartPair starts an active instance and a standby.
func (f *Fixture) StartPair() [2]*harness.Process {
	f.T.Helper()
	active, standby := f.StartActive(), f.Start()
	standby.WaitCode(f.T, "/readyz", http.StatusOK)
	return [2]*harness.Process{active, standby}
}

// WaitStandbyNames waits until a standby says where the active instance is. It learns that from the checkpoint, a moment
// after it has become a standby.
func (f *Fixture) WaitStandbyNames(standby, active *harness.Process) {
	f.T.Helper()
	host, err := os.Hostname()
	if err != nil {
		f.T.Fatal(err)
	}
	want := fmt.Sprintf("This instance is a standby, and the active one is on %s at %s.", host, strings.TrimPrefix(active.HTTP, "http://"))
	f.WaitState(standby, "standby")
	harness.Eventually(f.T, "the standby says: "+want, func() bool { return standby.Status()["headline"] == want })
}

// FinishPair requires that all events are delivered, that both workers work, and that both instances become ready.
func (f *Fixture) FinishPair(pair [2]*harness.Process, what string, maxDups int) {
	f.T.Helper()
	f.WaitDelivered()
	f.RequireDelivered(what, f.CommittedEvents(), maxDups)
	f.WaitAllMarked()
	f.Exec("DELETE FROM outbox") // the worker looks behind a young row only once in a while
	f.CommitOld("old", 5)
	f.WaitRows(RowCounts{})
	for _, p := range pair {
		p.WaitCode(f.T, "/readyz", http.StatusOK)
	}
	for _, p := range pair {
		p.Stop(f.T)
	}
}

func (f *Fixture) WaitAllMarked() {
	f.T.Helper()
	harness.Eventually(f.T, "all rows are marked", func() bool { return f.MarkingCount("published_at IS NULL") == 0 })
}

// SessionsOf returns the ids of a user's sessions.
func (f *Fixture) SessionsOf(user string) (ids []int64) {
	f.T.Helper()
	query := "SELECT id FROM information_schema.processlist WHERE user = ?"
	if f.IsPostgres() {
		query = "SELECT pid FROM pg_stat_activity WHERE usename = $1 AND datname = current_database()"
	}
	rows, err := f.DB.SQL().QueryContext(f.T.Context(), query, user)
	if err != nil {
		f.T.Fatal(err)
	}
	defer rows.Close()
	for rows.Next() {
		var id int64
		if err := rows.Scan(&id); err != nil {
			f.T.Fatal(err)
		}
		ids = append(ids, id)
	}
	if err := rows.Err(); err != nil {
		f.T.Fatal(err)
	}
	return ids
}

// EndSessionsOf ends all of a user's sessions. There must be one.
func (f *Fixture) EndSessionsOf(user string) {
	f.T.Helper()
	ids := f.SessionsOf(user)
	if len(ids) == 0 {
		f.T.Fatalf("user %s has no session", user)
	}
	for _, id := range ids {
		f.EndSession(id)
	}
}

func (f *Fixture) EndSession(id int64) {
	f.SignalSession(id, "SELECT pg_terminate_backend(%d)", "KILL %d")
}

func (f *Fixture) SignalSession(id int64, onPostgres, onMySQL string) {
	statement := onMySQL
	if f.IsPostgres() {
		statement = onPostgres
	}
	_, _ = f.DB.SQL().ExecContext(f.T.Context(), fmt.Sprintf(statement, id)) // the session may have ended
}

// SetStandbyNames sets synchronous_standby_names on a Postgres server that the test has to itself, until it ends.
func (f *Fixture) SetStandbyNames(names string) {
	f.T.Helper()
	f.T.Cleanup(f.ResetStandbyNames)
	f.Exec("ALTER SYSTEM SET synchronous_standby_names = '" + names + "'")
	f.Exec("SELECT pg_reload_conf()")
	harness.Eventually(f.T, "the setting is in effect", func() bool { return f.QueryString("SHOW synchronous_standby_names") == names })
	f.Exec("CHECKPOINT") // the checkpointer tells the other processes whether commits must wait
}

// ResetStandbyNames lets the commits that wait for a standby go on.
func (f *Fixture) ResetStandbyNames() {
	_, _ = f.DB.SQL().Exec("ALTER SYSTEM RESET synchronous_standby_names")
	_, _ = f.DB.SQL().Exec("SELECT pg_reload_conf()")
}
