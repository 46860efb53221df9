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
func TestPasswordRotated(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Debezium}}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		role := harness.Unique("rotated_")
		s.exec("CREATE ROLE " + role + " LOGIN REPLICATION PASSWORD 'old' IN ROLE cdc")
		s.dropLater(role)
		file := filepath.Join(s.dir, "password")
		write := func(password string) {
			if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("old")
		s.env["OUTBOXD_SOURCE_USER"], s.env["OUTBOXD_SOURCE_PASSWORD_FILE"] = role, file
		s.env["OUTBOXD_SOURCE_URL"] = strings.Replace(s.env["OUTBOXD_SOURCE_URL"], "cdc:cdc-pw@", "", 1)
		p := s.startActive()
		l := s.startLoad(500)
		seen := 0
		for _, password := range []string{"new", "newer"} {
			s.waitRecords(100)
			s.exec("ALTER ROLE " + role + " PASSWORD '" + password + "'")
			s.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '" + role + "'")
			_, seen = p.WaitLog(t, "access_denied", seen)
			write(password)
		}
		s.waitResumed()
		s.stopLoad(l)
		s.finish(p, "password rotated", 0)
	})
}

// MySQL does not close sessions when a password changes, so the test kills the replication connection.
func TestPasswordRotatedOfMySQL(t *testing.T) {
	eachParallel(t, []variant{{"mysql", inFile, harness.Debezium}, on("mariadb")}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		file := filepath.Join(s.dir, "password")
		write := func(password string) {
			if err := os.WriteFile(file, []byte(password+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		write("cdc-pw")
		s.env["OUTBOXD_SOURCE_PASSWORD_FILE"] = file
		s.env["OUTBOXD_SOURCE_URL"] = strings.Replace(s.env["OUTBOXD_SOURCE_URL"], ":cdc-pw@", "@", 1)
		p := s.startActive()
		l := s.startLoad(500)
		seen := 0
		for _, password := range []string{"new", "newer"} {
			s.waitRecords(100)
			s.exec("ALTER USER " + s.db.(*harness.MySQL).Name + " IDENTIFIED BY '" + password + "'")
			harness.Eventually(t, "a replication connection is killed", func() bool { return s.db.KillLogReaders(t) > 0 })
			_, seen = p.WaitLog(t, "access_denied", seen)
			write(password)
		}
		s.waitResumed()
		s.stopLoad(l)
		s.finish(p, "password rotated", 0)
	})
}

// The client certificate, the server certificate and the CA file are replaced under load with those of a new CA.
func TestCertificatesRotated(t *testing.T) {
	t.Parallel()
	s := newFixture(t, on("postgres")).withTopics()
	db := s.db.(*harness.Postgres)
	role := harness.Unique("certified_")
	s.exec("CREATE ROLE " + role + " LOGIN REPLICATION IN ROLE cdc")
	s.dropLater(role)
	file := func(name string) string { return filepath.Join(s.dir, name) }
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
	_, rest, _ := strings.Cut(s.env["OUTBOXD_SOURCE_URL"], "@")
	s.env["OUTBOXD_SOURCE_URL"] = "postgres://" + role + "@" + strings.Replace(rest, "127.0.0.1", "localhost", 1) +
		"?sslmode=verify-full&sslrootcert=" + file("ca.pem") + "&sslcert=" + file("client.crt") + "&sslkey=" + file("client.key")
	p := s.startActive()
	l := s.startLoad(500)
	for range 2 {
		s.waitRecords(100)
		rotate()
		s.exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '" + role + "'")
	}
	s.waitResumed()
	s.stopLoad(l)
	s.finish(p, "certificates rotated", 0)
}

// dropRoleLater drops a Postgres role and the objects it owns at the end of the test.
func (s *fixture) dropLater(role string) {
	s.t.Cleanup(func() {
		_, _ = s.db.SQL().Exec("DROP OWNED BY " + role)
		_, _ = s.db.SQL().Exec("DROP ROLE " + role)
	})
}
