package e2e

import (
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
)

// Without a maintenance setting, check only shows the grants. With one, it fails until the printed fixes are applied.
func TestCheckPrintsMaintenanceGrants(t *testing.T) {
	t.Parallel()
	for _, service := range []string{"postgres", "mysql", "mariadb"} {
		t.Run(service, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, on(service))
			if service == "postgres" {
				f.exec("REVOKE DELETE, UPDATE ON outbox FROM cdc")
			}
			check := harness.Start(t, f.commandWithArgs("check"))
			if check.Wait(t); !regexp.MustCompile(`(?m)^OK +table\.purge .*\n +tip: .*\n +GRANT SELECT, DELETE ON`).MatchString(check.Stdout()) {
				t.Fatalf("check does not show the grants:\n%s", check.Stdout())
			}
			expectFix := func(id, want string) string {
				t.Helper()
				fix := f.checkFix(id)
				if !strings.Contains(fix, want) || want == "" && fix != "" {
					t.Fatalf("%s: the fix is %q, want %q", id, fix, want)
				}
				return fix
			}

			f.env["OUTBOXD_MAINTENANCE_URL"] = strings.Replace(f.db.URL("cdc"), "://", "://absent_", 1)
			expectFix("table.maintenance", "OUTBOXD_MAINTENANCE_URL")
			f.env["OUTBOXD_MAINTENANCE_URL"] = f.db.URL("cdc")
			f.env["OUTBOXD_PURGE_AFTER"], f.env["OUTBOXD_MARK_DELIVERED"] = "7d", "event_type = 'sent'"
			expectFix("table.mark", "a column that only tracks delivery")
			f.env["OUTBOXD_MARK_DELIVERED"] = "published_at = now()"
			f.exec(expectFix("table.purge", "GRANT SELECT, DELETE ON"))
			f.exec(expectFix("table.mark", "GRANT SELECT, UPDATE ("))
			for _, id := range []string{"table.maintenance", "table.purge", "table.mark"} {
				expectFix(id, "")
			}

			// Without a key that follows the rows' age, purging needs an index.
			f.exec("DROP TABLE outbox")
			f.exec(`CREATE TABLE outbox (id varchar(36) PRIMARY KEY, aggregate_type text, aggregate_id text, event_type text, payload text,
				created_at timestamp NULL, published_at timestamp NULL)`)
			if service == "postgres" {
				f.exec("ALTER TABLE outbox OWNER TO cdc")
			}
			f.exec(expectFix("table.purge", "CREATE INDEX"))
			expectFix("table.purge", "")
			f.exec("ALTER TABLE outbox DROP COLUMN created_at")
			expectFix("table.purge", "OUTBOXD_COLUMN_TIMESTAMP")
		})
	}
}
