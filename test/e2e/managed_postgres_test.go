package e2e

import (
	"database/sql"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/pgproxy"
)

var printedSQL = regexp.MustCompile(`(GRANT [A-Za-z_, ]+ (ON \S+ )?TO|ALTER ROLE) "relay"( [A-Z]+)?`)

// On an imitation of each service, an administrator who is no superuser runs the SQL that check prints. That suffices
// for the whole life of a connector.
//
//test:tier nightly
func TestManagedPostgresNeedsNoSuperuser(t *testing.T) {
	t.Parallel()
	for _, m := range harness.ManagedPostgresServices {
		t.Run(m.Name, func(t *testing.T) {
			t.Parallel()
			harness.RequireVersion(t, "postgres", "16") // before, only a patched server lets such an administrator grant REPLICATION
			f := newFixture(t, on("postgres")).withTopics()
			asAdmin := f.imitate(m)
			f.commitOld("before", 20)
			asAdmin("ALTER TABLE outbox ENABLE ROW LEVEL SECURITY")
			f.env["OUTBOXD_START"] = "snapshot"

			fix := f.requireFix(f.run(2, "check"), "pg.replication")
			requireExit(t, f.start(), 2, "grant_missing", "may not replicate")
			switch {
			case strings.Contains(fix, "Neon Console"): // which creates roles with this attribute
				f.exec("ALTER ROLE relay REPLICATION")
			case strings.Contains(fix, "rds_replication"): // an unpatched server also needs the attribute
				asAdmin(printedSQL.FindString(fix))
				f.exec("ALTER ROLE relay REPLICATION")
			default:
				asAdmin(printedSQL.FindString(fix))
			}
			f.run(0, "setup", "--yes", "--topics", strings.Join(f.topics, ","))
			for range 2 { // SELECT, then BYPASSRLS
				out := f.run(2, "check")
				if strings.Contains(out, "a superuser") || !strings.Contains(out, "the server is "+m.Name) {
					t.Errorf("check:\n%s", out)
				}
				asAdmin(printedSQL.FindString(f.requireFix(out, "pg.select")))
			}

			p := f.startActive()
			f.commitOld("streamed", 20)
			f.finish(p, "snapshot and stream", 0)

			f.commitOld("missed", 20)
			f.losePosition()
			p = f.start()
			requireExit(t, p, 3, "position_lost")
			if strings.Contains(p.Log(), "Patroni") {
				t.Error("the fix for a lost slot mentions Patroni")
			}
			f.recoverJSON(0, nil)
			p = f.startActive()
			f.commitOld("recovered", 20)
			f.finish(p, "recovery", 0)
			f.run(0, "verify")

			asAdmin(printedSQL.FindString(f.run(0, "check")))
			f.run(0, "purge", "--older-than", "1d", "--yes")
			if left := len(f.committedEvents()); left >= 80 {
				t.Errorf("purge left %d rows", left)
			}
			f.env["OUTBOXD_MAINTENANCE_URL"] = f.env["OUTBOXD_SETUP_URL"] // the publication's owner
			f.requireTornDown("")
		})
	}
}

// imitate makes the server resemble a service, and points the connector at a new role without privileges. It returns a
// function that runs SQL as the service's administrator.
func (f *fixture) imitate(m harness.ManagedPostgres) (asAdmin func(statement string)) {
	db := f.db.(*harness.Postgres)
	db.Imitate(f.t, m)
	admin, err := sql.Open("pgx", db.URL("admin"))
	if err != nil {
		f.t.Fatal(err)
	}
	asAdmin = func(statement string) {
		f.t.Helper()
		if _, err := admin.ExecContext(f.t.Context(), statement); err != nil || statement == "" {
			f.t.Fatalf("as the administrator: %q: %v", statement, err)
		}
	}
	asAdmin("CREATE ROLE relay LOGIN PASSWORD 'relay-pw'")
	f.t.Cleanup(func() {
		_ = admin.Close()
		if _, err := db.SQL().Exec("DROP OWNED BY relay; DROP ROLE relay"); err != nil {
			f.t.Error(err)
		}
	})
	addr := db.Addr()
	if m.Name == "Neon" {
		addr = pgproxy.Neon().Start(f.t, addr)
	}
	f.env["OUTBOXD_SOURCE_URL"] = strings.Replace(db.URL("relay"), db.Addr(), addr, 1)
	f.env["OUTBOXD_SETUP_URL"] = strings.Replace(db.URL("admin"), db.Addr(), addr, 1)
	return asAdmin
}
