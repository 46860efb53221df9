package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/harness"
)

// The password changes under load, first on the server and later in the password file. The connector retries until the
// file is updated, and nothing is lost or duplicated.
func TestSurvivesPostgresPasswordRotation(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Debezium}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		role := harness.Unique("rotated_")
		f.exec("CREATE ROLE " + role + " LOGIN REPLICATION PASSWORD 'old' IN ROLE cdc")
		f.dropRoleLater(role)
		file := filepath.Join(f.dir, "password")
		write := func(password string) {
			if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("old")
		f.env["OUTBOXD_SOURCE_USER"], f.env["OUTBOXD_SOURCE_PASSWORD_FILE"] = role, file
		f.env["OUTBOXD_SOURCE_URL"] = strings.Replace(f.env["OUTBOXD_SOURCE_URL"], "cdc:cdc-pw@", "", 1)
		p := f.startActive()
		l := f.startLoad(500)
		seen := 0
		for _, password := range []string{"new", "newer"} {
			f.waitRecords(100)
			f.exec("ALTER ROLE " + role + " PASSWORD '" + password + "'")
			f.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '" + role + "'")
			_, seen = p.WaitLog(t, "access_denied", seen)
			write(password)
		}
		f.waitResumed()
		f.stopLoad(l)
		f.finish(p, "password rotated", 0)
	})
}

// MySQL does not close sessions when a password changes, so the test kills the replication connection.
func TestSurvivesMySQLPasswordRotation(t *testing.T) {
	eachParallel(t, []variant{{"mysql", inFile, harness.Debezium}, on("mariadb")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		file := filepath.Join(f.dir, "password")
		write := func(password string) {
			if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("cdc-pw")
		f.env["OUTBOXD_SOURCE_PASSWORD_FILE"] = file
		f.env["OUTBOXD_SOURCE_URL"] = strings.Replace(f.env["OUTBOXD_SOURCE_URL"], ":cdc-pw@", "@", 1)
		p := f.startActive()
		l := f.startLoad(500)
		seen := 0
		for _, password := range []string{"new", "newer"} {
			f.waitRecords(100)
			f.exec("ALTER USER " + f.db.(*harness.MySQL).Name + " IDENTIFIED BY '" + password + "'")
			harness.Eventually(t, "a replication connection is killed", func() bool { return f.db.KillLogReaders(t) > 0 })
			_, seen = p.WaitLog(t, "access_denied", seen)
			write(password)
		}
		f.waitResumed()
		f.stopLoad(l)
		f.finish(p, "password rotated", 0)
	})
}

// The client certificate, the server certificate and the CA file are replaced under load with those of a new CA.
func TestSurvivesCertificateRotation(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics()
	db := f.db.(*harness.Postgres)
	role := harness.Unique("certified_")
	f.exec("CREATE ROLE " + role + " LOGIN REPLICATION IN ROLE cdc")
	f.dropRoleLater(role)
	file := func(name string) string { return filepath.Join(f.dir, name) }
	rotate := func() {
		ca := harness.NewAuthority(t)
		text, err := os.ReadFile(ca.File)
		if err == nil {
			err = os.WriteFile(file("ca.pem"), text, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		ca.Issue(t, file("client.crt"), file("client.key"), role, "", time.Hour)
		db.EnableTLS(t, ca, "localhost", time.Hour)
	}
	rotate()
	db.PrependHBARule(t, "hostssl all "+role+" all cert")
	_, rest, _ := strings.Cut(f.env["OUTBOXD_SOURCE_URL"], "@")
	f.env["OUTBOXD_SOURCE_URL"] = "postgres://" + role + "@" + strings.Replace(rest, "127.0.0.1", "localhost", 1) +
		"?sslmode=verify-full&sslrootcert=" + file("ca.pem") + "&sslcert=" + file("client.crt") + "&sslkey=" + file("client.key")
	p := f.startActive()
	l := f.startLoad(500)
	for range 2 {
		f.waitRecords(100)
		rotate()
		f.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '" + role + "'")
	}
	f.waitResumed()
	f.stopLoad(l)
	f.finish(p, "certificates rotated", 0)
}

// dropRoleLater drops a Postgres role and the objects it owns at the end of the test.
func (f *fixture) dropRoleLater(role string) {
	f.t.Cleanup(func() {
		_, _ = f.db.SQL().Exec("DROP OWNED BY " + role)
		_, _ = f.db.SQL().Exec("DROP ROLE " + role)
	})
}
