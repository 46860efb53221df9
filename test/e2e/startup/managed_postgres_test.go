package startup

import (
	"database/sql"
	"regexp"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/pgproxy"
)

var printedSQL = regexp.MustCompile(`(GRANT [A-Za-z_, ]+ (ON \S+ )?TO|ALTER ROLE) "relay"( [A-Z]+)?`)

// On an imitation of each service, an administrator who is no superuser runs the SQL that check prints. That suffices
// for the whole life of a connector. The role ends up with the same privileges everywhere, so the usual cases continue
// after the lost slot only on RDS and on Neon, which has a proxy.
//
//test:tier nightly
func TestManagedPostgresNeedsNoSuperuser(t *testing.T) {
	t.Parallel()
	for _, m := range harness.ManagedPostgresServices {
		continues := harness.SelectsCase(m.Name == "Amazon RDS" || m.Name == "Neon")
		if !continues && harness.ExtraCases() {
			continue
		}
		t.Run(m.Name, func(t *testing.T) {
			t.Parallel()
			harness.RequireVersion(t, "postgres", "16") // before, only a patched server lets such an administrator grant REPLICATION
			f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
			asAdmin := imitate(f, m)
			f.CommitOld("before", 20)
			asAdmin("ALTER TABLE outbox ENABLE ROW LEVEL SECURITY")
			f.Env["OUTBOXD_START"] = "snapshot"

			fix := f.RequireFix(f.Run(2, "check"), "pg.replication")
			e2e.RequireExit(t, f.Start(), 2, "grant_missing", "may not replicate")
			switch {
			case strings.Contains(fix, "Neon Console"): // which creates roles with this attribute
				f.Exec("ALTER ROLE relay REPLICATION")
			case strings.Contains(fix, "rds_replication"): // an unpatched server also needs the attribute
				asAdmin(printedSQL.FindString(fix))
				f.Exec("ALTER ROLE relay REPLICATION")
			default:
				asAdmin(printedSQL.FindString(fix))
			}
			f.Run(0, "setup", "--yes", "--topics", strings.Join(f.Topics, ","))
			e2e.RequireText(t, f.Reported("pg.reachable"), "the server is "+m.Name, true)
			for range 2 { // SELECT, then BYPASSRLS
				out := f.Run(2, "check")
				if strings.Contains(out, "a superuser") {
					t.Errorf("check:\n%s", out)
				}
				asAdmin(printedSQL.FindString(f.RequireFix(out, "pg.select")))
			}

			p := f.StartActive()
			f.CommitOld("streamed", 20)
			f.Finish(p, "snapshot and stream", 0)

			f.CommitOld("missed", 20)
			f.LosePosition()
			p = f.Start()
			e2e.RequireExit(t, p, 3, "position_lost")
			if strings.Contains(p.Log(), "Patroni") {
				t.Error("the fix for a lost slot mentions Patroni")
			}
			if !continues {
				return
			}

			f.RecoverJSON(0, nil)
			p = f.StartActive()
			f.CommitOld("recovered", 20)
			f.Finish(p, "recovery", 0)
			f.Run(0, "verify")

			asAdmin(printedSQL.FindString(f.Reported("table.purge")))
			f.Run(0, "purge", "--older-than", "1d", "--yes")
			if left := len(f.CommittedEvents()); left >= 80 {
				t.Errorf("purge left %d rows", left)
			}
			f.Env["OUTBOXD_MAINTENANCE_URL"] = f.Env["OUTBOXD_SETUP_URL"] // the publication's owner
			f.RequireTornDown("")
		})
	}
}

// imitate makes the server resemble a service, and points the connector at a new role without privileges. It returns a
// function that runs SQL as the service's administrator.
func imitate(f *e2e.Fixture, m harness.ManagedPostgres) (asAdmin func(statement string)) {
	db := f.DB.(*harness.Postgres)
	db.Imitate(f.T, m)
	admin, err := sql.Open("pgx", db.URL("admin"))
	if err != nil {
		f.T.Fatal(err)
	}
	asAdmin = func(statement string) {
		f.T.Helper()
		if _, err := admin.ExecContext(f.T.Context(), statement); err != nil || statement == "" {
			f.T.Fatalf("as the administrator: %q: %v", statement, err)
		}
	}
	asAdmin("CREATE ROLE relay LOGIN PASSWORD 'relay-pw'")
	f.T.Cleanup(func() {
		_ = admin.Close()
		if _, err := db.SQL().Exec("DROP OWNED BY relay; DROP ROLE relay"); err != nil {
			f.T.Error(err)
		}
	})
	addr := db.Addr()
	if m.Name == "Neon" {
		addr = pgproxy.Neon().Start(f.T, addr)
	}
	f.Env["OUTBOXD_SOURCE_URL"] = strings.Replace(db.URL("relay"), db.Addr(), addr, 1)
	f.Env["OUTBOXD_SETUP_URL"] = strings.Replace(db.URL("admin"), db.Addr(), addr, 1)
	return asAdmin
}
