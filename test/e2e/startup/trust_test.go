package startup

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The releases connect by address to a server whose CA is among the system's, and pgx no longer does. That set-up keeps
// working, with a warning. Each of the warning's fixes then keeps out a server that is not the expected one.
func TestVerifyCAWithTheSystemsAuthorities(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	trusted, other := harness.NewAuthority(t), harness.NewAuthority(t)
	f.DB.(*harness.Postgres).EnableTLS(t, trusted, "db.example.com", time.Hour)
	withTLS := func(parameters string) string { return "OUTBOXD_SOURCE_URL=" + f.DB.URL("cdc") + "?" + parameters }
	f.Set("SSL_CERT_FILE="+trusted.File, withTLS("sslmode=verify-ca"))

	p := f.StartActive()
	p.WaitLog(t, "add sslrootcert=FILE with the server's CA, or use sslmode=verify-full", 0)
	f.Commit(1)
	f.Finish(p, "verify-ca", 0)

	for _, setting := range []string{
		"SSL_CERT_FILE=" + other.File,
		withTLS("sslmode=verify-ca&sslrootcert=" + other.File),
		withTLS("sslmode=verify-full"),
	} {
		p := f.Start(setting)
		if code := p.Wait(t); code != 2 || !strings.Contains(p.Log(), "certificate is not accepted") {
			t.Errorf("%s: want the certificate to be refused, got %s", setting, p.Ending())
		}
	}
}

func TestPrintedHBALineAdmitsTheConnector(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "postgres")
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics()
	db := f.DB.(*harness.Postgres)
	db.EnableTLS(t, harness.NewAuthority(t), "localhost", time.Hour)
	db.PrependHBARule(t, "# The file is restored after the test.")
	file := f.QueryString("SHOW hba_file")
	setRules := func(line, reload string) {
		if err := os.WriteFile(file, []byte("host all postgres all trust\n"+line+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		f.Exec(reload)
	}
	for mode, kind := range map[string]string{"disable": "host", "prefer": "hostssl"} {
		f.Set("OUTBOXD_SOURCE_URL=" + db.URL("cdc") + "?sslmode=" + mode)
		setRules("", "SELECT pg_reload_conf()")
		var problem e2e.CheckLine
		harness.Eventually(t, "the login is refused", func() bool {
			problem = f.Problem("pg.reachable")
			return problem.Fix != ""
		})
		if len(problem.Commands) != 2 || !strings.HasPrefix(problem.Commands[0], kind+" ") {
			t.Fatalf("sslmode=%s: want a %s line and a reload, got %s", mode, kind, problem.Fix)
		}
		setRules(problem.Commands[0], problem.Commands[1])
		harness.Eventually(t, "the login is accepted", func() bool { return f.CheckFix("pg.reachable") == "" })
		p := f.StartActive()
		f.Commit(1)
		f.Finish(p, "sslmode="+mode, 0)
	}
}
