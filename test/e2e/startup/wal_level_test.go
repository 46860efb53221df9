package startup

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// With wal_level=replica, Postgres 19 logs for decoding only while it has a valid logical slot. No row is missed when
// a first start or a recovery turns that on, even if its transaction was open at the time.
//
//test:tier databases
func TestSlotTurnsDecodingOn(t *testing.T) {
	t.Parallel()
	const service = "postgres-replica"
	harness.RequireVersion(t, service, "19")
	harness.Disposable(t, service)
	f := e2e.NewFixture(t, e2e.Variant{Service: service, Store: e2e.InTopic, Shape: harness.Plain}).WithTopics()
	f.CommitOld("old", 5)
	f.Env["OUTBOXD_START"] = "snapshot"
	f.Run(0, "check")
	f.Run(0, "setup", "--yes")

	p := startAcrossOpenTransaction(f, "run")
	f.WaitDelivered()
	f.Commit(10)
	f.Finish(p, "a first start", 0)
	f.Verify(0)

	for _, loss := range []struct {
		what  string
		cause func()
	}{
		{"a dropped slot", f.LosePosition},
		{"an invalidated slot", func() { invalidateSlot(f) }},
	} {
		loss.cause()
		waitWALLevel(f, "replica")
		f.Commit(10)
		e2e.RequireExit(t, f.Start(), 3, "position_lost")
		if recovery := startAcrossOpenTransaction(f, "recover", "--yes"); recovery.Wait(t) != 0 {
			t.Fatalf("the recovery from %s failed:\n%s", loss.what, recovery.Log())
		}
		f.Commit(10)
		f.Finish(f.StartActive(), loss.what, 0)
		f.Verify(0)
	}
	f.RequirePurge(5, nil)
}

// startAcrossOpenTransaction starts a command that creates the server's only slot. One transaction writes events before
// and after that has turned decoding on.
func startAcrossOpenTransaction(f *e2e.Fixture, args ...string) *harness.Process {
	f.T.Helper()
	waitWALLevel(f, "replica")
	tx, err := f.DB.SQL().BeginTx(f.T.Context(), nil)
	require.NoError(f.T, "begin", err)
	write := func() {
		_, err := tx.ExecContext(f.T.Context(), f.PurgeInsert("outbox", "open", 2, time.Now().UTC().Format(time.RFC3339Nano), 0))
		require.NoError(f.T, "insert", err)
	}
	write()
	p := harness.Start(f.T, f.CommandWithArgs(args...))
	waitWALLevel(f, "logical")
	write()
	require.NoError(f.T, "commit", tx.Commit())
	return p
}

func waitWALLevel(f *e2e.Fixture, level string) {
	f.T.Helper()
	harness.Eventually(f.T, "effective_wal_level is "+level, func() bool { return f.QueryString("SHOW effective_wal_level") == level })
}

// invalidateSlot has the server invalidate the slot of a stopped connector.
func invalidateSlot(f *e2e.Fixture) {
	f.T.Helper()
	f.Exec("ALTER SYSTEM SET idle_replication_slot_timeout = '1s'")
	f.Exec("SELECT pg_reload_conf()")
	harness.Eventually(f.T, "the slot is invalidated", func() bool {
		f.Exec("CHECKPOINT")
		return f.QueryString("SELECT bool_and(wal_status = 'lost')::text FROM pg_replication_slots") == "true"
	})
	f.Exec("ALTER SYSTEM RESET idle_replication_slot_timeout")
	f.Exec("SELECT pg_reload_conf()")
}
