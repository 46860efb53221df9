package pgsource

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/pgproxy"
)

func (d testDB) visibilityConfig() postgres.Config {
	c := d.config()
	c.WaitForVisibility = true
	return c
}

// withAbsentStandby makes the commits of holdCommit wait, and no others.
func (d testDB) withAbsentStandby(t *testing.T) {
	t.Helper()
	d.setting(t, "synchronous_commit", "local")
	d.setStandbyNames(t, "absent")
	d.Exec(t, "CHECKPOINT") // the checkpointer tells the other processes that commits must wait
}

// holdCommit runs statements until their commit is in the WAL and waits for the standby.
func (d testDB) holdCommit(t *testing.T, statements ...string) (release func()) {
	t.Helper()
	const waiting = ` FROM pg_stat_activity WHERE wait_event = 'SyncRep'`
	last := len(statements) - 1
	wait := sourcesuite.InBackground(t, d.SQL(), slices.Concat(statements[:last], []string{"SET synchronous_commit = on", statements[last], "RESET synchronous_commit"})...)
	harness.Eventually(t, "the commit waits", func() bool { return d.Int(t, `SELECT count(*)`+waiting) == 1 })
	return func() {
		d.Exec(t, `SELECT pg_cancel_backend(pid)`+waiting)
		wait()
	}
}

//test:tier core
func TestVisibilityOfHeldCommits(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.withAbsentStandby(t)
	c := d.visibilityConfig()
	c.MessagePrefix = "events"
	s := newSource(t, c)
	at := begin(t, s)
	const insert = `INSERT INTO outbox VALUES (1)`
	for _, held := range []struct {
		rows       int
		statements []string
	}{
		{1, []string{"BEGIN", "SAVEPOINT s", insert, "COMMIT"}},
		{2500, []string{`INSERT INTO outbox SELECT generate_series(1, 2500)`}},
		{1, []string{"BEGIN", insert, "PREPARE TRANSACTION 'p'", "COMMIT PREPARED 'p'"}},
		{1, []string{`SELECT pg_logical_emit_message(true, 'events', '{"id": "1"}')`}},
	} {
		t.Log(held.statements)
		release := d.holdCommit(t, held.statements...)
		d.write(t, true, "9999") // later in the WAL, but visible first
		r := sourcesuite.Read(t, s, at).UntilWaiting()
		release()
		sourcesuite.Same(t, "rows", sourcesuite.IDs(r.Until(held.rows+1).Rows), append(sourcesuite.Numbers(1, held.rows), "9999"))
		if w := r.Stream.Waiting(); w != nil {
			t.Errorf("still waiting: %+v", w)
		}
		at = r.Close()
	}
}

// Creating a slot waits twice for the running transactions. Its snapshot includes one that is logged during the second wait.
func TestVisibilityOfSlotSnapshot(t *testing.T) {
	t.Parallel()
	d := table(t, "(id bigint PRIMARY KEY, aggregate_id text, payload jsonb)")
	d.withAbsentStandby(t)
	s := newSource(t, d.visibilityConfig())
	sourcesuite.Acquire(t, s)
	first, second := d.session(t), d.session(t)
	blocksSlot := func(name string) {
		harness.Eventually(t, "the slot waits for "+name, func() bool {
			return d.Int(t, `SELECT count(*) FROM pg_locks JOIN pg_stat_activity ON transactionid = backend_xid WHERE NOT granted AND application_name = $1`, name) > 0
		})
	}
	exec(t, first, "SET application_name = 'first'", "BEGIN", "SELECT pg_current_xact_id()")
	var at source.Position
	begun := make(chan error, 1)
	go func() {
		var err error
		at, err = s.Begin(t.Context(), database.First{Mode: source.StartSnapshot})
		begun <- err
	}()
	blocksSlot("first")
	exec(t, second, "SET application_name = 'second'", "BEGIN", "SELECT pg_current_xact_id()")
	exec(t, first, "COMMIT")
	blocksSlot("second")
	release := d.holdCommit(t, `INSERT INTO outbox VALUES (1)`)
	exec(t, second, "COMMIT")
	wait := "PgSleep"
	if atLeast(t, "19") { // the server itself waits for the commit before it builds the snapshot
		wait = "transactionid"
	}
	harness.Eventually(t, "the start waits or ends", func() bool {
		return len(begun) > 0 || d.Int(t, `SELECT count(*) FROM pg_stat_activity WHERE usename = 'cdc' AND wait_event = $1`, wait) > 0
	})
	if len(begun) > 0 {
		t.Error("the start did not wait")
	}
	release()
	if err := <-begun; err != nil {
		t.Fatal(err)
	}
	if id := sourcesuite.Read(t, s, at).Until(1).Rows[0].Tx.ID; !strings.HasSuffix(id, "/snapshot") {
		t.Errorf("the row is from transaction %s, not from the snapshot", id)
	}
}

func TestVisibilityRefusals(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.withAbsentStandby(t)
	s := newSource(t, d.visibilityConfig())
	passes := func() bool {
		return slices.ContainsFunc(s.Check(t.Context()), func(r preflight.Result) bool { return r.ID == "pg.visibility" && r.Status == preflight.StatusOK })
	}
	requireRefusal := func(err error, code, cause string) string {
		t.Helper()
		f := asFault(t, err)
		if f.Code != code || !strings.Contains(f.Summary(), cause) || passes() {
			t.Fatalf("want %s about %s and a failed check, got %v", code, cause, err)
		}
		return f.Fix.String()
	}

	d.Exec(t, "REVOKE EXECUTE ON FUNCTION pg_sleep FROM PUBLIC")
	_, err := s.Acquire(t.Context(), nil)
	d.Exec(t, requireRefusal(err, fault.CodeGrantMissing, "functions"))

	// As a synchronous standby, the stream would wait for a commit that waits for the stream.
	r := sourcesuite.Read(t, s, begin(t, s))
	d.setStandbyNames(t, "*")
	release := d.holdCommit(t, `INSERT INTO outbox VALUES (1)`)
	requireRefusal(r.UntilError(), fault.CodeServerSetting, "synchronous_standby_names")
	at := r.Close()
	_, err = newSource(t, d.visibilityConfig()).Acquire(t.Context(), nil)
	requireRefusal(err, fault.CodeServerSetting, "synchronous_standby_names")
	harness.Eventually(t, "a new stream is refused", func() bool {
		_, err = s.Open(t.Context(), at)
		return err == nil || fault.As(err) != nil // the slot may still be active
	})
	requireRefusal(err, fault.CodeServerSetting, "synchronous_standby_names")

	d.setStandbyNames(t, "FIRST 1 (standby_a, standby_b)")
	harness.Eventually(t, "the check passes", passes)
	release()
	sourcesuite.Same(t, "rows", sourcesuite.IDs(sourcesuite.Read(t, s, at).Until(1).Rows), []string{"1"})
}

func TestVisibilityUnderLoad(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	sourcesuite.ReadBack(t, d.SQL(), newSource(t, d.visibilityConfig()))
}

func TestVisibilityQueryCount(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	var queries atomic.Int64
	proxy := pgproxy.Neon()
	proxy.OnExecute = func(statement string) {
		if strings.Contains(statement, "pg_xact_status") {
			queries.Add(1)
		}
	}
	c := d.through(proxy.Start(t, d.Addr()))
	c.WaitForVisibility, c.IdleInterval = true, time.Nanosecond
	sourcesuite.VisibilityQueries(t, d.SQL(), newSource(t, c), &queries)
}
