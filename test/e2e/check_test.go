package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Running check repeatedly next to an instance under load changes nothing on the servers and causes no restart, loss or
// duplicate.
func TestCheckUnderLoadChangesNothing(t *testing.T) {
	variants := []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}
	eachParallel(t, variants, func(t *testing.T, v variant) {
		for _, exactlyOnce := range []bool{false, true} {
			f := newFixture(t, v)
			if exactlyOnce {
				f.exactlyOnce()
			}
			f.withTopics()
			p := f.startActive()
			l := f.startLoad(300)
			f.waitRecords(50)
			before := f.serverObjects()
			for range harness.Repetitions(3, 100) {
				f.run(0, "check")
			}
			if after := f.serverObjects(); after != before {
				t.Errorf("check changed %s to %s", before, after)
			}
			f.waitRecords(50)
			if n, _ := p.Metric("outboxd_restarts_total"); n != 0 {
				t.Errorf("%v restarts while check was running, want 0", n)
			}
			f.stopLoad(l)
			f.finish(p, "check under load", 0)
		}
	})
}

// serverObjects describes the fixture's slots, publications, tables and topics.
func (f *fixture) serverObjects() string {
	f.t.Helper()
	found := ""
	if f.isPostgres() {
		for _, query := range []string{
			"SELECT coalesce(string_agg(slot_name || ' ' || plugin || ' ' || active, ',' ORDER BY slot_name), '') FROM pg_replication_slots WHERE database = current_database()",
			"SELECT coalesce(string_agg(pubname || ' ' || pubinsert || pubupdate, ',' ORDER BY pubname), '') FROM pg_publication",
			"SELECT coalesce(string_agg(tablename, ',' ORDER BY tablename), '') FROM pg_tables WHERE schemaname = 'public'",
		} {
			var got string
			if err := f.db.SQL().QueryRowContext(f.t.Context(), query).Scan(&got); err != nil {
				f.t.Fatal(err)
			}
			found += got + "; "
		}
	}
	for _, topic := range append([]string{f.checkpointTopic(), "outbox.dead-letter"}, f.topics...) {
		found += fmt.Sprintf("%s %t; ", topic, harness.TopicExists(f.t, topic))
	}
	return found
}

// OUTBOXD_START=auto queries the table for rows. check reports the missing privileges before run needs them, and the
// printed fix is sufficient.
func TestCheckReportsMissingSelectPrivilege(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres"))
	f.exec("CREATE SCHEMA hidden")
	f.exec("ALTER TABLE outbox OWNER TO postgres")
	f.exec("ALTER TABLE outbox SET SCHEMA hidden")
	f.exec("CREATE PUBLICATION given FOR TABLE hidden.outbox")
	f.env["OUTBOXD_POSTGRES_PUBLICATION"] = "given"
	fix := f.requireFix(f.run(2, "check"), "pg.select")
	if !strings.Contains(fix, "GRANT USAGE ON SCHEMA") || !strings.Contains(fix, "GRANT SELECT ON") {
		t.Errorf("fix: %s", fix)
	}
	requireExit(t, f.start(), 2, "grant_missing", fix[:20])
	f.env["OUTBOXD_START"] = "now" // does not query the table
	f.run(0, "check")
	f.env["OUTBOXD_START"] = "auto"
	f.exec(fix)
	f.run(0, "check")
	f.startActive().Stop(t)
}

// When an address points at the wrong kind of server, check names the variable to correct.
//
//test:tier nightly
func TestCheckReportsSwappedAddresses(t *testing.T) {
	t.Parallel()
	f := newFixture(t, variant{"postgres", inTopic, harness.Plain})
	broker := f.env["OUTBOXD_KAFKA_BROKERS"]
	f.env["OUTBOXD_KAFKA_BROKERS"] = f.db.Addr()
	out := f.run(2, "check")
	for _, id := range []string{"kafka.reachable", "kafka.checkpoint_topic"} {
		if fix := f.requireFix(out, id); !strings.Contains(fix, "OUTBOXD_KAFKA_BROKERS") {
			t.Errorf("%s, fix: %s", id, fix)
		}
	}
	for scheme, id := range map[string]string{"postgres": "pg.reachable", "mysql": "mysql.reachable"} {
		f.env["OUTBOXD_SOURCE_URL"] = scheme + "://cdc:cdc-pw@" + broker + "/shop"
		if fix := f.requireFix(f.run(2, "check"), id); !strings.Contains(fix, "OUTBOXD_SOURCE_URL") {
			t.Errorf("%s, fix: %s", id, fix)
		}
	}
}

// For a server without the required settings, the error and check say what to set.
func TestMissingServerSettingsAreReported(t *testing.T) {
	t.Parallel()
	t.Run("wal_level", func(t *testing.T) {
		const service = "postgres-replica"
		t.Parallel()
		f := newFixture(t, on(service))
		requireExit(t, f.start(), 2, "server_setting", "wal_level", "logical")
		f.db.SQL().SetMaxIdleConns(0) // a restart would break idle connections
		f.exec("ALTER SYSTEM SET max_replication_slots = 0")
		for _, id := range []string{"pg.wal_level", "pg.slot"} {
			f.paste(problemIn(f.run(2, "check"), id).commands...)
			harness.Ctl(t, "stop", service)
			harness.Ctl(t, "start", service)
		}
		f.run(0, "check")
		t.Cleanup(func() { // runs before DROP DATABASE, which would wait for a synchronous standby
			_, _ = f.db.SQL().Exec("ALTER SYSTEM RESET ALL")
			_, _ = f.db.SQL().Exec("SELECT pg_reload_conf()")
		})
		f.exec("ALTER SYSTEM SET synchronous_standby_names = '*'")
		f.exec("SELECT pg_reload_conf()")
		var printed []string
		harness.Eventually(t, "check warns about synchronous standbys", func() bool {
			printed = f.problem("pg.synchronous_standbys").commands
			return len(printed) > 0
		})
		f.paste(printed...)
		harness.Eventually(t, "the warning is gone", func() bool { return !strings.Contains(f.run(0, "check"), "WARN pg.synchronous_standbys") })
	})
	t.Run("log_bin", func(t *testing.T) {
		t.Parallel()
		harness.Exclusive(t, "mysql-nobinlog")
		f := newFixture(t, on("mysql-nobinlog"))
		requireExit(t, f.start(), 2, "server_setting", "log_bin")
	})
}
