package pgsource

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Each service is recognized without its host name, and the fix for wal_level names its own setting.
func TestManagedWALLevel(t *testing.T) {
	t.Parallel()
	const service = "postgres-replica"
	if harness.AtLeast(t, service, "19") {
		t.Skip("wal_level=replica is enough from Postgres 19 on")
	}
	harness.Exclusive(t, service)
	want := map[string]string{
		"Amazon RDS":                    "rds.logical_replication to 1 in a custom DB parameter group",
		"Amazon Aurora":                 "rds.logical_replication to 1 in a custom DB cluster parameter group",
		"Cloud SQL":                     "flag cloudsql.logical_decoding to on",
		"Azure Database for PostgreSQL": "server parameter wal_level to logical",
		"Supabase":                      "Supabase support",
		"Neon":                          "Logical Replication in the Neon Console",
	}
	for _, m := range harness.ManagedPostgresServices {
		t.Run(m.Name, func(t *testing.T) {
			d := testDB{harness.NewPostgres(t, service), "slot"}
			d.CreateOutbox(t, harness.Plain)
			d.Imitate(t, m)
			s := newSource(t, d.config())
			_, err := s.Setup(t.Context())
			fix, results := asFault(t, err).Fix.String(), fmt.Sprint(s.Check(t.Context()))
			if !strings.Contains(fix, want[m.Name]) || !strings.Contains(results, fix) || !strings.Contains(results, "the server is "+m.Name) {
				t.Errorf("setup: %s\ncheck: %s", fix, results)
			}
		})
	}
}

// The other server parameters are reported in the service's terms too.
func TestManagedLimits(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.Imitate(t, harness.ManagedPostgresServices[0])
	d.Exec(t, `GRANT SELECT ON outbox TO cdc`)
	s := newSource(t, d.config())
	expect := func(got any, setting string) {
		t.Helper()
		if want := "Set " + setting + " in the custom DB parameter group"; !strings.Contains(fmt.Sprint(got), want) {
			t.Errorf("want %q in %s", want, got)
		}
	}
	_, err := sourcesuite.List(t, s, database.Listing{Since: time.Now()})
	expect(asFault(t, err).Fix.String(), "track_commit_timestamp to on")

	d.Exec(t, `SELECT pg_create_physical_replication_slot('filler' || i) FROM generate_series(1, current_setting('max_replication_slots')::int - (SELECT count(*) FROM pg_replication_slots)) i`)
	expect(s.Check(t.Context()), "max_replication_slots to 50")
	d.Exec(t, `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name LIKE 'filler%'`)

	d.Exec(t, `SELECT pg_create_logical_replication_slot($1, 'pgoutput')`, d.slot)
	d.setting(t, "max_slot_wal_keep_size", "1MB")
	harness.Eventually(t, "the slot is invalidated", func() bool {
		d.Exec(t, `SELECT pg_logical_emit_message(false, 'x', 'x'), pg_switch_wal()`)
		d.Exec(t, `CHECKPOINT`)
		return d.Int(t, `SELECT count(*) FROM pg_replication_slots WHERE wal_status = 'lost'`) > 0
	})
	expect(s.Check(t.Context()), "max_slot_wal_keep_size to a larger size")

	for range d.Int(t, `SELECT current_setting('max_wal_senders')::int`) {
		if conn, err := pgconn.Connect(t.Context(), d.URL("cdc")+"?replication=database"); err == nil {
			defer func() { _ = conn.Close(t.Context()) }()
		}
	}
	_, err = s.Acquire(t.Context(), nil)
	expect(asFault(t, err).Fix.String(), "max_wal_senders to 50")
}
