package pgsource

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/pgproxy"
)

// through returns the database's configuration for a proxy at addr.
func (d testDB) through(addr string) postgres.Config {
	c := d.config()
	c.URL = strings.Replace(c.URL, d.Addr(), addr, 1)
	return c
}

// Settings of outboxd and of the URL apply to snapshots and to the stream, although the proxy drops them.
func TestSettingsPassAProxy(t *testing.T) {
	t.Parallel()
	for name, proxy := range map[string]pgproxy.Proxy{"Neon": pgproxy.Neon(), "real pid": {Forward: []string{"user", "database", "replication"}}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := table(t, `(id text PRIMARY KEY, aggregate_id text, payload jsonb, created_at timestamptz, raw bytea)`)
			for _, setting := range []string{`client_encoding = LATIN1`, `timezone = 'Asia/Tokyo'`, `datestyle = German`, `bytea_output = escape`,
				`default_transaction_read_only = on`} {
				d.Exec(t, `ALTER ROLE cdc IN DATABASE `+d.Name+` SET `+setting)
			}
			d.useNonstandardStrings(t)
			const add = `INSERT INTO outbox VALUES ($1, 'é😀', '{}', '2026-03-04 05:06:07+00', '\x00ff')`
			d.Exec(t, add, "a")
			c := d.through(proxy.Start(t, d.Addr()))
			base := c.URL
			c.URL += "?app.tenant=%C3%A9%27%5C"
			c.Snapshot.Where = `current_setting('app.tenant') = 'é''\'`
			s := newSource(t, c)
			r := &reader{Stream: sourcesuite.Open(t, s, beginSnapshot(t, s))}
			d.Exec(t, add, "b")
			for _, row := range r.expect(t, "a", "b") {
				for column, want := range map[string]string{"aggregate_id": "é😀", "created_at": "2026-03-04 05:06:07+00", "raw": "\x00\xff"} {
					if got := text(row, column); got != want {
						t.Errorf("%s is %q, want %q", column, got, want)
					}
				}
			}
			c.URL = base + "?work_mem=much"
			if results := fmt.Sprint(newSource(t, c).Check(t.Context())); !strings.Contains(results, "parameter in OUTBOXD_SOURCE_URL") {
				t.Errorf("with an invalid setting: %s", results)
			}
		})
	}
}

// The server ends the lease and the walsender of a frozen instance, although it has no timeouts of its own.
func TestTimeoutsPassAProxy(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.Exec(t, "ALTER DATABASE "+d.Name+" SET wal_sender_timeout = 0")
	network := sourcesuite.Proxy(t, pgproxy.Neon().Start(t, d.Addr()))
	open(t, d.through(network.Addr()))
	const held = `SELECT (SELECT count(*) FROM pg_locks WHERE locktype = 'advisory') + (SELECT count(*) FROM pg_replication_slots WHERE active)`
	if n := d.Int(t, held); n != 2 {
		t.Fatalf("%d of the lease and the slot are held, want 2", n)
	}
	network.Stall(faultproxy.Both)
	harness.Eventually(t, "the lease and the slot are free", func() bool { return d.Int(t, held) == 0 })
}

// Temporary slots are named, and blockers are looked up, by the walsender's real pid.
func TestWalsenderPIDBehindAProxy(t *testing.T) {
	t.Parallel()
	d, at, _ := withNewTable(t, 1)
	c := d.through(pgproxy.Neon().Start(t, d.Addr()))
	c.Tables, c.New = append(c.Tables, source.TableName{Name: "more"}), source.StartSnapshot
	older := d.session(t)
	exec(t, older, `BEGIN`, `SELECT pg_current_xact_id()`)
	sourcesuite.Open(t, newProcess(t, c), at)
	const temporary = `SELECT count(*) FROM pg_replication_slots WHERE temporary`
	harness.Eventually(t, "slot creation is waiting", func() bool { return d.Int(t, temporary) > 0 })
	if d.Int(t, temporary+` AND slot_name = 'outboxd_new_' || active_pid`) != 1 {
		t.Error("the temporary slot is not named after its walsender")
	}
	exec(t, older, `ROLLBACK`)
}

// The server shows this parameter in another spelling, and does not allow setting it again.
func TestStartupOnlyParameterInURL(t *testing.T) {
	t.Parallel()
	c := newDatabase(t).config()
	c.URL += "?ignore_system_indexes=0"
	open(t, c)
}

// Pgpool-II passes on the backend's pid. Package platform/pgpool tests the real one.
func TestPoolerWithTheBackendsPIDIsRefused(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	pooler := pgproxy.Proxy{Forward: pgproxy.Neon().Forward, DropsPortalClose: true}.Start(t, d.Addr())
	_, err := newSource(t, d.through(pooler)).Acquire(t.Context(), nil)
	if !fault.Is(err, fault.CodeConfig) || !strings.Contains(err.Error(), "connection pooler") {
		t.Errorf("acquire: %v", err)
	}
}

// Only setup works through a pooler, and nothing is left in the session that the application will use next. The proxy in
// front of PgBouncer drops the parameters that PgBouncer would reject, as on Neon's pooled hosts.
func TestPoolerAllowsOnlySetup(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	for _, mode := range []string{"transaction", "session"} {
		pooler := pgproxy.PgBouncer(t, d.Addr(), mode)
		settings := func() (all string) {
			conn, err := pgx.Connect(t.Context(), d.through(pooler).URL)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = conn.Close(t.Context()) }()
			const query = `SELECT concat_ws(' ', pg_backend_pid(), (SELECT string_agg(name, ' ') FROM pg_prepared_statements), string_agg(name || '=' || setting, ' '))
				FROM pg_settings WHERE source = 'session' AND name NOT IN ('application_name', 'client_encoding')`
			if err := conn.QueryRow(t.Context(), query, pgx.QueryExecModeSimpleProtocol).Scan(&all); err != nil {
				t.Fatal(err)
			}
			return all
		}
		before := settings()
		for _, addr := range []string{pooler, pgproxy.Neon().Start(t, pooler)} {
			s := newSource(t, d.through(addr))
			_, acquireErr := s.Acquire(t.Context(), nil)
			_, listErr := sourcesuite.List(t, s, database.Listing{})
			for _, err := range []error{acquireErr, listErr} {
				if !fault.Is(err, fault.CodeConfig) || !strings.Contains(err.Error(), "connection pooler") {
					t.Errorf("%s pooling: %v", mode, err)
				}
			}
			if created, err := s.Setup(t.Context()); !created || err != nil {
				t.Fatalf("%s pooling: setup returned %t, %v", mode, created, err)
			}
			d.Exec(t, "DROP PUBLICATION "+d.slot) // fails unless setup has committed
		}
		if after := settings(); after != before {
			t.Errorf("%s pooling: the pooled session had %s, and now has %s", mode, before, after)
		}
		missing := d.through(pooler)
		missing.Tables = []source.TableName{{Name: "absent"}}
		if _, err := newSource(t, missing).Setup(t.Context()); !fault.Is(err, fault.CodeTableMissing) {
			t.Errorf("%s pooling: setup without the table: %v", mode, err)
		}
	}
}
