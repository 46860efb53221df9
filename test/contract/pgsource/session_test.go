package pgsource

import (
	"math"
	"testing"
	"time"

	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The role's default settings do not affect what is read, and a streaming source holds no transaction or table lock.
func TestRoleDefaultsAreOverridden(t *testing.T) {
	t.Parallel()
	d := table(t, `(id text PRIMARY KEY, aggregate_id text, payload jsonb, created_at timestamptz, raw bytea, f float, i interval)`)
	d.Exec(t, `CREATE VIEW public.pg_publication AS SELECT 1`)
	for _, setting := range []string{
		`client_encoding = LATIN1`, `search_path = public, pg_catalog`, `timezone = 'Asia/Tokyo'`, `datestyle = German`, `intervalstyle = iso_8601`,
		`extra_float_digits = -10`, `bytea_output = escape`, `quote_all_identifiers = on`, `row_security = on`, `exit_on_error = on`,
		`statement_timeout = 1`, `lock_timeout = 1`, `idle_session_timeout = 1`, `idle_in_transaction_session_timeout = 1`,
		`default_transaction_isolation = serializable`, `default_transaction_read_only = on`, `default_transaction_deferrable = on`,
	} {
		d.Exec(t, `ALTER ROLE cdc IN DATABASE `+d.Name+` SET `+setting)
	}
	d.useNonstandardStrings(t)
	if atLeast(t, "17") {
		d.Exec(t, `ALTER ROLE cdc IN DATABASE `+d.Name+` SET transaction_timeout = '5s'`)
	}
	const add = `INSERT INTO outbox VALUES ($1, 'é😀', '{}', '2026-03-04 05:06:07+00', '\x00ff', 0.123456789012, '1 day')`
	d.Exec(t, add, `a\`)
	c := d.config()
	c.URL += "?TimeZone=America/Lima"
	s := newSource(t, c)
	r := &reader{Stream: sourcesuite.Open(t, s, beginSnapshot(t, s))}
	d.Exec(t, add, `b\`)
	newest, err := s.NewestRows(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, row := range append(r.expect(t, `a\`, `b\`), newest...) {
		for column, want := range map[string]string{"aggregate_id": "é😀", "created_at": "2026-03-04 05:06:07+00", "raw": "\x00\xff", "f": "0.123456789012", "i": "1 day"} {
			if got := text(row, column); got != want {
				t.Errorf("%s is %q, want %q", column, got, want)
			}
		}
		if got := row.Table.Columns[2].Type; got != "jsonb" {
			t.Errorf("the payload's type is %s", got)
		}
	}
	harness.Eventually(t, "the monitor has run", func() bool { return !r.Stream.Retention().AskedAt.IsZero() })
	harness.Eventually(t, "no open transaction or table lock", func() bool {
		return d.Int(t, `SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND usename = 'cdc'
			AND (state LIKE 'idle in%' OR pid IN (SELECT pid FROM pg_locks WHERE relation = 'outbox'::regclass))`) == 0
	})
}

// A session with a replication origin that sets no commit time logs none at first, and then always the same one.
func TestCommitWithoutTime(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	r, origin := open(t, d.config()), `('`+d.slot+`')`
	exec(t, d.session(t), `SELECT pg_replication_origin_create`+origin)
	writer := d.session(t)
	exec(t, writer, `SELECT pg_replication_origin_session_setup`+origin)
	for range 2 {
		before := time.Now()
		exec(t, writer, insert(1))
		if at := r.expect(t, "1")[0].Tx.CommitAt; at.Before(before) {
			t.Errorf("committed at %s, before %s", at, before)
		}
	}
	exec(t, writer, `BEGIN`, `SELECT pg_replication_origin_xact_setup('0/1', '2020-06-01')`, insert(2), `COMMIT`)
	if at := r.expect(t, "2")[0].Tx.CommitAt; at.Year() != 2020 {
		t.Errorf("the origin's commit time became %s", at)
	}
	exec(t, writer, `SELECT pg_replication_origin_session_reset()`, `SELECT pg_replication_origin_drop`+origin)
}

// One large row does not cause a forecast of WAL loss, but a growing backlog does.
func TestLogLossForecast(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	d.setting(t, "max_slot_wal_keep_size", "1GB")
	d.Exec(t, `ALTER TABLE outbox ALTER aggregate_id SET STORAGE EXTERNAL`)
	r := open(t, d.config())
	forecast := func(since time.Time) float64 {
		var retention database.Retention
		harness.Eventually(t, "a new measurement", func() bool {
			retention = r.Stream.Retention()
			return retention.Limit != nil && retention.AskedAt.After(since)
		})
		return retention.Limit.Seconds()
	}
	forecast(time.Time{})
	d.Exec(t, `INSERT INTO outbox VALUES (1, repeat('x', 2000000))`)
	r.expect(t, "1")
	r.Confirm(r.last)
	if left := forecast(time.Now()); !math.IsInf(left, 1) {
		t.Errorf("caught up, but WAL loss is forecast in %.0f s", left)
	}
	d.Exec(t, `INSERT INTO outbox VALUES (2, repeat('x', 20000000))`)
	harness.Eventually(t, "a forecast for the backlog", func() bool { return !math.IsInf(forecast(time.Time{}), 1) })
}

// useNonstandardStrings makes a backslash an escape in the role's strings, which Postgres 19 no longer allows.
func (d testDB) useNonstandardStrings(t *testing.T) {
	t.Helper()
	if !atLeast(t, "19") {
		d.Exec(t, `ALTER ROLE cdc IN DATABASE `+d.Name+` SET standard_conforming_strings = off`)
	}
}
