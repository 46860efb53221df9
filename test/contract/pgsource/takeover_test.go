package pgsource

import (
	"context"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A standby keeps a session for its takeover, unless that could take another's place, and does not depend on it.
func TestStandbyKeepsASession(t *testing.T) {
	t.Parallel()
	const (
		sessions = ` FROM pg_stat_activity WHERE usename = 'cdc' AND datname = current_database()`
		kept     = sessions + ` AND query LIKE '%rolconnlimit%'`
		polling  = sessions + ` AND query LIKE '%pg_try_advisory_lock%' AND pid NOT IN (SELECT pid FROM pg_locks WHERE locktype = 'advisory')`
	)
	for name, c := range map[string]struct {
		limited bool
		ends    bool // the kept session ends before the takeover
	}{
		"kept":             {},
		"ended":            {ends: true},
		"connection limit": {limited: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDatabase(t)
			if c.limited {
				d.Exec(t, `ALTER DATABASE `+d.Name+` CONNECTION LIMIT 20`)
			}
			active := newSource(t, d.config())
			held := sourcesuite.Acquire(t, active)
			at, err := active.Begin(t.Context(), database.First{Mode: source.StartAuto})
			require.NoError(t, "begin", err)
			require.NoError(t, "close", sourcesuite.Open(t, active, at).Close(t.Context()))
			harness.Eventually(t, "only the lease's session is left", func() bool { return d.Int(t, `SELECT count(*)`+sessions) == 1 })

			standby := newSource(t, d.config())
			waiting, acquired := make(chan struct{}, 1), make(chan error, 1)
			go func() {
				lease, err := standby.Acquire(t.Context(), func(string) {
					select {
					case waiting <- struct{}{}:
					default:
					}
				})
				if err == nil {
					t.Cleanup(func() { _ = lease.Release(context.Background()) })
				}
				acquired <- err
			}()
			select {
			case <-waiting:
			case err := <-acquired:
				t.Fatalf("the standby did not wait: %v", err)
			}
			want := int64(3) // the two leases' sessions, and the kept one
			if c.limited {
				want = 2
			}
			harness.Eventually(t, "the standby polls, and holds no snapshot", func() bool {
				return d.Int(t, `SELECT count(*)`+polling) == 1 && d.Int(t, `SELECT count(*)`+sessions) == want &&
					d.Int(t, `SELECT count(backend_xmin)`+sessions) == 0
			})
			expect.Equal(t, "walsenders", d.Int(t, `SELECT count(*)`+sessions+` AND backend_type = 'walsender'`), 0)
			if c.ends {
				expect.Equal(t, "ended sessions", d.Int(t, `SELECT count(pg_terminate_backend(pid, 10000))`+kept), 1)
			}

			d.Exec(t, insert(1))
			require.NoError(t, "release", held.Release(t.Context()))
			require.NoError(t, "take over", <-acquired)
			r := &reader{Stream: sourcesuite.Open(t, standby, at)}
			r.expect(t, "1")
		})
	}
}
