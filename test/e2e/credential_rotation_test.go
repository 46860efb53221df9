package e2e

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/harness"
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

// As with Vault, the URL files get new users and the old ones are dropped. Before that, the source's file is empty, half
// written and for another database.
func TestContinuesAsNewDatabaseUsers(t *testing.T) {
	eachParallel(t, withSharedCheckpoint("postgres", "mysql", "mariadb"), func(t *testing.T, v variant) {
		f := newFixture(t, v).smallWindow().withTopics().withWorkers()
		oldReader, oldWriter, newReader, newWriter := f.createUser(), f.createUser(), f.createUser(), f.createUser()
		delete(f.env, "OUTBOXD_SOURCE_URL")
		f.setSecret("OUTBOXD_SOURCE_URL", f.urlOf(oldReader))
		f.setSecret("OUTBOXD_MAINTENANCE_URL", f.urlOf(oldWriter))
		pair := f.startPair()
		l := f.startLoad(100)
		f.waitRecords(20)

		newURL := f.urlOf(newReader)
		for _, unusable := range []string{"", newURL[:strings.Index(newURL, "@")-3], newURL + "_other"} {
			f.setSecret("OUTBOXD_SOURCE_URL", unusable)
			f.endSessionsOf(oldReader)
			f.waitResumed()
		}
		harness.Eventually(t, "the other database is refused", func() bool {
			return countWarnings(pair[0], "but this connector reads")+countWarnings(pair[1], "but this connector reads") > 0
		})

		f.setSecret("OUTBOXD_SOURCE_URL", newURL)
		f.setSecret("OUTBOXD_MAINTENANCE_URL", f.urlOf(newWriter))
		stale := append(f.sessionsOf(oldReader), f.sessionsOf(oldWriter)...)
		f.dropUser(oldReader)
		f.dropUser(oldWriter)
		f.waitResumed() // the sessions outlive their users
		f.stopLoad(l)
		f.waitAllMarked()
		for _, id := range stale {
			f.endSession(id)
		}
		f.commit(20)
		f.finishPair(pair, "users replaced", 4*maxDuplicates)
	})
}

// The account is locked after three failed logins, and two instances with their workers share it. The password changes
// first on the server, and then first in the file.
func TestPasswordRotationDoesNotLockAccount(t *testing.T) {
	eachParallel(t, withSharedCheckpoint("mysql", "mariadb"), func(t *testing.T, v variant) {
		if v.service == "mariadb" {
			harness.Exclusive(t, v.service)
		}
		f := newFixture(t, v).smallWindow().withTopics().withWorkers()
		user := f.markingUser()
		if v.service == "mariadb" {
			f.exec("SET GLOBAL max_password_errors = 3")
			defer f.exec("SET GLOBAL max_password_errors = DEFAULT")
		} else {
			f.exec("ALTER USER " + user + " FAILED_LOGIN_ATTEMPTS 3 PASSWORD_LOCK_TIME 1")
		}
		f.setSecret("OUTBOXD_SOURCE_PASSWORD", "cdc-pw")
		pair := f.startPair()
		l := f.startLoad(100)
		f.waitRecords(20)

		f.exec("ALTER USER " + user + " IDENTIFIED BY 'second-pw'")
		pair[0].WaitLog(t, "the server would lock the account", 0) // a background connection
		f.waitResumed()
		f.endSessionsOf(user)
		for _, p := range pair {
			harness.Eventually(t, "the instance has retried more often than the server allows", func() bool {
				restarts, _ := p.Metric("outboxd_restarts_total")
				return restarts > 4
			})
		}
		f.setSecret("OUTBOXD_SOURCE_PASSWORD", "second-pw")
		f.waitResumed()
		for _, p := range pair {
			p.WaitReady(t)
		}

		f.setSecret("OUTBOXD_SOURCE_PASSWORD", "third-pw")
		for range 2 {
			f.endSessionsOf(user)
			f.waitResumed()
		}
		f.exec("ALTER USER " + user + " IDENTIFIED BY 'third-pw'")
		f.endSessionsOf(user)
		f.waitResumed()
		f.stopLoad(l)
		f.finishPair(pair, "password rotated", 4*maxDuplicates)
	})
}

// setSecret writes the file of a variable, and configures it for the processes that start later.
func (f *fixture) setSecret(variable, text string) {
	f.t.Helper()
	file := filepath.Join(f.dir, variable)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		f.t.Fatal(err)
	}
	f.env[variable+"_FILE"] = file
}

// createUser creates a user that may read the log and change the outbox.
func (f *fixture) createUser() string {
	f.t.Helper()
	user := harness.Unique("user_")
	if f.isPostgres() {
		f.exec(fmt.Sprintf("CREATE ROLE %[1]s LOGIN REPLICATION PASSWORD 'pw-of-%[1]s' IN ROLE cdc", user))
		f.dropRoleLater(user)
		return user
	}
	f.exec(fmt.Sprintf("CREATE USER %[1]s IDENTIFIED BY 'pw-of-%[1]s'", user))
	f.t.Cleanup(func() { _, _ = f.db.SQL().Exec("DROP USER IF EXISTS " + user) })
	f.exec("GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO " + user)
	f.exec("GRANT SELECT, UPDATE, DELETE ON outbox TO " + user)
	return user
}

func (f *fixture) dropUser(user string) {
	f.t.Helper()
	if f.isPostgres() {
		f.exec("REASSIGN OWNED BY " + user + " TO cdc") // as Vault does; it must not touch the publication
	}
	f.exec("DROP USER " + user)
}

// urlOf returns the URL for a user from createUser.
func (f *fixture) urlOf(user string) string {
	f.t.Helper()
	u, err := url.Parse(f.db.URL("cdc"))
	if err != nil {
		f.t.Fatal(err)
	}
	u.User = url.UserPassword(user, "pw-of-"+user)
	return u.String()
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
