package operations

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// Running check repeatedly next to an instance under load changes nothing on the servers and causes no restart, loss or
// duplicate.
//
//test:tier nightly=postgres
func TestCheckUnderLoadChangesNothing(t *testing.T) {
	variants := []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, {Service: "mysql", Store: e2e.InTopic, Shape: harness.Plain}}
	e2e.EachAlternatingMode(t, 0, variants, func(t *testing.T, f *e2e.Fixture) {
		f.WithTopics()
		p := f.StartActive()
		l := f.StartLoad(300)
		f.WaitRecords(50)
		before := serverObjects(f)
		for range harness.Repetitions(3, 100) {
			f.Run(0, "check")
		}
		if after := serverObjects(f); after != before {
			t.Errorf("check changed %s to %s", before, after)
		}
		f.WaitRecords(50)
		if n, _ := p.Metric("outboxd_restarts_total"); n != 0 {
			t.Errorf("%v restarts while check was running, want 0", n)
		}
		f.StopLoad(l)
		f.Finish(p, "check under load", 0)
	})
}

// serverObjects describes the fixture's slots, publications, tables and topics.
func serverObjects(f *e2e.Fixture) string {
	f.T.Helper()
	found := ""
	if f.IsPostgres() {
		for _, query := range []string{
			"SELECT coalesce(string_agg(slot_name || ' ' || plugin || ' ' || active, ',' ORDER BY slot_name), '') FROM pg_replication_slots WHERE database = current_database()",
			"SELECT coalesce(string_agg(pubname || ' ' || pubinsert || pubupdate, ',' ORDER BY pubname), '') FROM pg_publication",
			"SELECT coalesce(string_agg(tablename, ',' ORDER BY tablename), '') FROM pg_tables WHERE schemaname = 'public'",
		} {
			var got string
			if err := f.DB.SQL().QueryRowContext(f.T.Context(), query).Scan(&got); err != nil {
				f.T.Fatal(err)
			}
			found += got + "; "
		}
	}
	for _, topic := range append([]string{f.CheckpointTopic(), "outbox.dead-letter"}, f.Topics...) {
		found += fmt.Sprintf("%s %t; ", topic, harness.TopicExists(f.T, topic))
	}
	return found
}

// OUTBOXD_START=auto queries the table for rows. check reports the missing privileges before run needs them, and the
// printed fix is sufficient.
func TestCheckReportsMissingSelectPrivilege(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres"))
	f.Exec("CREATE SCHEMA hidden")
	f.Exec("ALTER TABLE outbox OWNER TO postgres")
	f.Exec("ALTER TABLE outbox SET SCHEMA hidden")
	f.Exec("CREATE PUBLICATION given FOR TABLE hidden.outbox")
	f.Env["OUTBOXD_POSTGRES_PUBLICATION"] = "given"
	fix := f.RequireFix(f.Run(2, "check"), "pg.select")
	if !strings.Contains(fix, "GRANT USAGE ON SCHEMA") || !strings.Contains(fix, "GRANT SELECT ON") {
		t.Errorf("fix: %s", fix)
	}
	e2e.RequireExit(t, f.Start(), 2, "grant_missing", fix[:20])
	f.Env["OUTBOXD_START"] = "now" // does not query the table
	f.Run(0, "check")
	f.Env["OUTBOXD_START"] = "auto"
	f.Exec(fix)
	f.Run(0, "check")
	f.StartActive().Stop(t)
}

// When an address points at the wrong kind of server, check names the variable to correct.
//
//test:tier nightly
func TestCheckReportsSwappedAddresses(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.Variant{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain})
	broker := f.Env["OUTBOXD_KAFKA_BROKERS"]
	f.Env["OUTBOXD_KAFKA_BROKERS"] = f.DB.Addr()
	out := f.Run(2, "check")
	if fix := f.RequireFix(out, "kafka.reachable"); !strings.Contains(fix, "OUTBOXD_KAFKA_BROKERS") {
		t.Errorf("fix: %s", fix)
	}
	for scheme, id := range map[string]string{"postgres": "pg.reachable", "mysql": "mysql.reachable"} {
		f.Env["OUTBOXD_SOURCE_URL"] = scheme + "://cdc:cdc-pw@" + broker + "/shop"
		if fix := f.RequireFix(f.Run(2, "check"), id); !strings.Contains(fix, "OUTBOXD_SOURCE_URL") {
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
		f := e2e.NewFixture(t, e2e.On(service))
		f.DB.SQL().SetMaxIdleConns(0) // a restart would break idle connections
		f.Exec("ALTER SYSTEM SET max_replication_slots = 0")
		if !harness.AtLeast(t, service, "19") { // from then on, replica is enough
			e2e.RequireExit(t, f.Start(), 2, "server_setting", "wal_level", "logical")
			f.Paste(e2e.ProblemIn(f.Run(2, "check"), "pg.wal_level").Commands...)
		}
		restartServer(t, service)
		f.Paste(e2e.ProblemIn(f.Run(2, "check"), "pg.slot").Commands...)
		restartServer(t, service)
		f.Run(0, "check")
		t.Cleanup(func() { // runs before DROP DATABASE, which would wait for a synchronous standby
			_, _ = f.DB.SQL().Exec("ALTER SYSTEM RESET ALL")
			_, _ = f.DB.SQL().Exec("SELECT pg_reload_conf()")
		})
		f.Exec("ALTER SYSTEM SET synchronous_standby_names = '*'")
		f.Exec("SELECT pg_reload_conf()")
		var printed []string
		harness.Eventually(t, "check reports the synchronous standbys", func() bool {
			printed = f.Problem("pg.synchronous_standbys").Commands
			return len(printed) > 0
		})
		f.Paste(printed...)
		harness.Eventually(t, "the failure is gone", func() bool { return f.Problem("pg.synchronous_standbys").Status == "" })
		f.Run(0, "check")
	})
	t.Run("log_bin", func(t *testing.T) {
		t.Parallel()
		harness.Exclusive(t, "mysql-nobinlog")
		f := e2e.NewFixture(t, e2e.On("mysql-nobinlog"))
		e2e.RequireExit(t, f.Start(), 2, "server_setting", "log_bin")
	})
}

// Without a maintenance setting, check passes and shows the grants. With one, it fails until the printed fixes are applied.
//
//test:tier nightly=mysql
func TestCheckPrintsMaintenanceGrants(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres", "mysql"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			f := e2e.NewFixture(t, e2e.On(service))
			if service == "postgres" {
				f.Exec("REVOKE DELETE, UPDATE ON outbox FROM cdc")
			}
			if purge := f.Reported("table.purge"); !regexp.MustCompile(`^OK .*GRANT SELECT, DELETE ON`).MatchString(purge) {
				t.Fatalf("check --json does not show the grants: %s", purge)
			}
			expectFix := func(id, want string) string {
				t.Helper()
				fix := f.CheckFix(id)
				if !strings.Contains(fix, want) || want == "" && fix != "" {
					t.Fatalf("%s: the fix is %q, want %q", id, fix, want)
				}
				return fix
			}

			f.Env["OUTBOXD_MAINTENANCE_URL"] = strings.Replace(f.DB.URL("cdc"), "://", "://absent_", 1)
			expectFix("table.maintenance", "OUTBOXD_MAINTENANCE_URL")
			f.Env["OUTBOXD_MAINTENANCE_URL"] = f.DB.URL("cdc")
			f.Env["OUTBOXD_PURGE_AFTER"], f.Env["OUTBOXD_MARK_DELIVERED"] = "7d", "event_type = 'sent'"
			expectFix("table.mark", "a column that only tracks delivery")
			f.Env["OUTBOXD_MARK_DELIVERED"] = "published_at = now()"
			f.Exec(expectFix("table.purge", "GRANT SELECT, DELETE ON"))
			f.Exec(expectFix("table.mark", "GRANT SELECT, UPDATE ("))
			out := harness.Start(t, f.CommandWithArgs("check")).Stdout()
			for _, id := range []string{"table.maintenance", "table.purge", "table.mark"} {
				if fix := e2e.ProblemIn(out, id).Fix; fix != "" {
					t.Fatalf("%s: after the grants, the fix is %q", id, fix)
				}
			}

			// Without a key that follows the rows' age, purging needs an index.
			f.Exec("DROP TABLE outbox")
			f.Exec(`CREATE TABLE outbox (id varchar(36) PRIMARY KEY, aggregate_type text, aggregate_id text, event_type text, payload text,
				created_at timestamp NULL, published_at timestamp NULL)`)
			if service == "postgres" {
				f.Exec("ALTER TABLE outbox OWNER TO cdc")
			}
			f.Exec(expectFix("table.purge", "CREATE INDEX"))
			expectFix("table.purge", "")
			f.Exec("ALTER TABLE outbox DROP COLUMN created_at")
			expectFix("table.purge", "OUTBOXD_COLUMN_TIMESTAMP")
		})
	}
}
