package pgsource

import (
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/source/postgres"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The fix names the mistyped setting, and neither Check nor a start advises destroying anything.
func TestMistypedSettings(t *testing.T) {
	t.Parallel()
	d, other := newDatabase(t), newDatabase(t)
	otherServer := harness.NewPostgres(t, "postgres-timestamps")
	otherServer.Exec(t, `CREATE TABLE outbox (id bigint, aggregate_id text, payload jsonb)`)
	at := begin(t, newSource(t, d.config()))
	d.Exec(t, `CREATE PUBLICATION theirs FOR ALL TABLES`)
	for name, c := range map[string]struct {
		mistype func(*postgres.Config)
		want    string
	}{
		"publication":         {func(c *postgres.Config) { c.Publication = "typo" }, "OUTBOXD_POSTGRES_PUBLICATION=" + d.slot},
		"another publication": {func(c *postgres.Config) { c.Publication = "theirs" }, "OUTBOXD_POSTGRES_PUBLICATION=" + d.slot},
		"slot":                {func(c *postgres.Config) { c.Slot = "typo" }, "OUTBOXD_POSTGRES_SLOT=" + d.slot},
		"database":            {func(c *postgres.Config) { c.URL = other.URL("cdc") }, d.Name},
		"host":                {func(c *postgres.Config) { c.URL = otherServer.URL("cdc") }, "OUTBOXD_SOURCE_URL"},
		"table":               {func(c *postgres.Config) { c.Tables[0].Name = "typo" }, "OUTBOXD_TABLES"},
	} {
		cfg := d.config()
		c.mistype(&cfg)
		s := newSource(t, cfg)
		all := fmt.Sprint(s.Check(t.Context()))
		fix := asFault(t, s.ValidatePosition(t.Context(), at)).Fix.String()
		if all += fix; !strings.Contains(fix, c.want) || strings.Contains(all, "pg_drop") || strings.Contains(all, "checkpoint delete") {
			t.Errorf("%s: %s", name, all)
		}
	}
	// A mistyped checkpoint store looks like a first start.
	_, err := newProcess(t, d.config()).Begin(t.Context(), database.First{Mode: source.StartSnapshot})
	if before, _, _ := strings.Cut(asFault(t, err).Fix.String(), "drop"); !strings.Contains(before, "OUTBOXD_CHECKPOINT") {
		t.Errorf("checkpoint: %s", before)
	}
}

func TestConnectionErrorsNameTheCause(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	expect := func(params, cause string) {
		t.Helper()
		c := d.config()
		c.URL += params
		_, err := start(t, newSource(t, c))
		f := fault.As(err)
		if f == nil || f.Exit != fault.ExitConfig || !strings.Contains(f.Fix.String(), cause) {
			t.Errorf("%q: %v", params, err)
		} else if results := fmt.Sprint(newSource(t, c).Check(t.Context())); !strings.Contains(results, f.Fix.String()) {
			t.Errorf("%q: check: %s", params, results)
		}
	}
	for _, params := range []string{"?schema=public", "?work_mem=much", "?log_statement=all"} {
		expect(params, "parameter in OUTBOXD_SOURCE_URL")
	}
	for range d.Int(t, `SELECT current_setting('max_wal_senders')::int`) {
		if conn, err := pgconn.Connect(t.Context(), d.URL("cdc")+"?replication=database"); err == nil {
			defer func() { _ = conn.Close(t.Context()) }()
		}
	}
	expect("", "max_wal_senders")
}

func TestPatroniIsDetected(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	s := newSource(t, d.config())
	at := begin(t, s)
	entry := fmt.Sprintf("ignore_slots: [{name: %q", d.slot)
	if results := fmt.Sprint(s.Check(t.Context())); strings.Contains(results, entry) {
		t.Errorf("without Patroni: %s", results)
	}
	exec(t, d.session(t), `SET application_name = 'Patroni heartbeat'`)
	if results := fmt.Sprint(s.Check(t.Context())); !strings.Contains(results, entry) {
		t.Errorf("with Patroni: %s", results)
	}
	d.Exec(t, `SELECT pg_drop_replication_slot($1)`, d.slot)
	if fix := asFault(t, s.ValidatePosition(t.Context(), at)).Fix.String(); !strings.Contains(fix, entry) {
		t.Errorf("slot dropped: %s", fix)
	}
}

// outboxd cannot detect every ATTACH PARTITION that loses rows on PostgreSQL 14, so it warns of the risk there.
func TestPartitionedTableOnPostgres14IsFlagged(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	warnings := func() (checked bool, logged int) {
		core, logs := observer.New(zap.WarnLevel)
		s, err := postgres.New(d.config(), zap.New(core))
		if err != nil {
			t.Fatal(err)
		}
		checked = strings.Contains(fmt.Sprint(s.Check(t.Context())), "pg.partitions")
		for range 2 { // the second lease must not repeat the warning
			lease, err := s.Acquire(t.Context(), nil)
			if err != nil {
				t.Fatal(err)
			}
			if err := lease.Release(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		return checked, logs.FilterMessageSnippet("partition").Len()
	}
	if checked, logged := warnings(); checked || logged != 0 {
		t.Errorf("plain table: check warns: %t; %d log lines", checked, logged)
	}
	d.Exec(t, `DROP TABLE outbox`)
	d.Exec(t, `CREATE TABLE outbox (id bigint, aggregate_id text, payload jsonb) PARTITION BY RANGE (id)`)
	d.Exec(t, `ALTER TABLE outbox OWNER TO cdc`)
	want := !atLeast(t, "15")
	if checked, logged := warnings(); checked != want || (logged == 1) != want {
		t.Errorf("partitioned table: check warns: %t; %d log lines; want a warning: %t", checked, logged, want)
	}
}
