package e2e

import (
	"maps"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/awsmock"
	"github.com/outboxd/outboxd/test/support/harness"
)

// iamFixture reaches its database and Kafka through imitations of RDS and MSK, with the credentials of an IRSA pod.
type iamFixture struct {
	*fixture
	iam            *awsmock.IAM
	rds, msk       *awsmock.Proxy
	user           string
	verifiedTLS    string // URL parameters
	scheme, dbPath string
}

// withIAM switches the database and Kafka to IAM. Kafka connections reauthenticate within sessionLifetime.
func (f *fixture) withIAM(sessionLifetime time.Duration) *iamFixture {
	f.t.Helper()
	u, err := url.Parse(f.db.URL("cdc"))
	if err != nil {
		f.t.Fatal(err)
	}
	a := &iamFixture{fixture: f, iam: awsmock.NewIAM(f.t), user: u.User.Username(), scheme: u.Scheme, dbPath: u.Path}
	a.rds, a.msk = a.newRDS(f.db.Addr()), a.iam.MSK(f.t, harness.Brokers(f.t)[0], sessionLifetime)
	a.verifiedTLS = "?ssl-mode=VERIFY_IDENTITY&ssl-ca=" + a.iam.CAFile
	if f.isPostgres() {
		a.verifiedTLS = "?sslmode=verify-full&sslrootcert=" + a.iam.CAFile
	}
	delete(f.env, "PGSSLMODE")
	maps.Copy(f.env, a.iam.Env())
	maps.Copy(f.env, map[string]string{
		"OUTBOXD_SOURCE_AUTH": "aws-iam", "OUTBOXD_SOURCE_URL": a.url(a.user, a.rds.Addr) + a.verifiedTLS,
		"OUTBOXD_KAFKA_SASL_MECHANISM": "AWS_MSK_IAM", "OUTBOXD_KAFKA_BROKERS": a.msk.Addr, "OUTBOXD_KAFKA_TLS_CA_FILE": a.iam.CAFile,
	})
	return a
}

func (f *iamFixture) newRDS(target string) *awsmock.Proxy {
	if f.isPostgres() {
		return f.iam.Postgres(f.t, target)
	}
	return f.iam.MySQL(f.t, target, "cdc-pw")
}

func (f *iamFixture) url(user string, hosts ...string) string {
	return f.scheme + "://" + user + "@" + strings.Join(hosts, ",") + f.dbPath
}

func requireNoAWSSecret(t *testing.T, p *harness.Process) {
	t.Helper()
	if log := p.Log(); strings.Contains(log, awsmock.SecretMark) || strings.Contains(log, "X-Amz-") {
		t.Error("the log contains a key or a token")
	}
}

// STS is down at the start. Later all credentials are revoked and all connections cut, under load. The URL's first
// host has no database, and its user is overridden.
func TestIAMDeliversAcrossCredentialRotation(t *testing.T) {
	eachParallel(t, []variant{{"postgres", inTopic, harness.Plain}, on("mysql"), on("mariadb")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics().withIAM(2 * time.Second)
		unavailable := f.newRDS(harness.FreeAddr(t))
		f.env["OUTBOXD_SOURCE_URL"], f.env["OUTBOXD_SOURCE_USER"] = f.url("overridden", unavailable.Addr, f.rds.Addr)+f.verifiedTLS, f.user

		f.iam.SetDown(true)
		p := f.start("AWS_MAX_ATTEMPTS=1")
		p.WaitLog(t, "get AWS credentials", 0)
		f.iam.SetDown(false)
		p.WaitActive(t)
		l := f.startLoad(200)
		harness.Eventually(t, "a Kafka connection has reauthenticated", func() bool { return f.msk.Renewed.Load() > 0 })
		if rejections := f.iam.Rejections(); len(rejections) > 0 {
			t.Errorf("rejected: %q", rejections)
		}

		f.iam.Revoke()
		f.rds.Cut()
		f.msk.Cut()
		f.waitResumed()
		f.stopLoad(l)
		f.finish(p, "IAM credentials rotated", 0)
		requireNoAWSSecret(t, p)
		if rejections := f.iam.Rejections(); slices.ContainsFunc(rejections, func(r string) bool { return r != awsmock.RevokedKey }) {
			t.Errorf("rejected: %q", rejections)
		}
		if v.isPostgres() && unavailable.Admitted.Load() == 0 { // a MySQL client authenticates only after the server's greeting
			t.Error("the first host received no valid token")
		}
		f.run(0, "verify")
	})
}

// The setup and maintenance URLs get tokens for their own endpoint and user, unless they have a password.
func TestIAMAppliesToOtherLogins(t *testing.T) {
	t.Parallel()
	f := newFixture(t, on("postgres")).withTopics().withIAM(time.Hour)
	role := harness.Unique("owner_")
	f.exec("CREATE ROLE " + role + " LOGIN SUPERUSER PASSWORD '" + role + "-pw'")
	f.dropRoleLater(role)
	other := f.newRDS(f.db.Addr())

	f.env["OUTBOXD_SETUP_URL"] = f.url(role, other.Addr) + f.verifiedTLS
	f.run(0, "setup")
	if other.Admitted.Swap(0) == 0 {
		t.Error("setup did not use its URL")
	}
	f.env["OUTBOXD_SETUP_URL"] = f.db.URL(role)
	f.run(0, "setup")
	f.run(0, "check")

	f.env["OUTBOXD_MAINTENANCE_URL"] = f.url(role, other.Addr) + f.verifiedTLS
	p := f.startActive("OUTBOXD_PURGE_AFTER=0s")
	f.commitInOneTx(10) // the worker then finds all rows at once, and needs only one proof
	f.tail.WaitEvents(t, 10)
	f.waitRows(rowCounts{})
	p.Stop(t)
	if rejections := f.iam.Rejections(); other.Admitted.Load() == 0 || len(rejections) > 0 {
		t.Errorf("the maintenance user was admitted %d times; rejected: %q", other.Admitted.Load(), rejections)
	}
}

func TestIAMFailuresNameTheirCause(t *testing.T) {
	eachParallel(t, []variant{on("postgres"), on("mysql")}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics().withIAM(time.Hour)
		requireFailure := func(settings []string, texts ...string) *harness.Process {
			t.Helper()
			p := f.start(settings...)
			requireExit(t, p, 2, texts...)
			requireNoAWSSecret(t, p)
			return p
		}
		requireFailure([]string{"AWS_WEB_IDENTITY_TOKEN_FILE="}, "config_invalid", "no AWS credentials were found")
		requireFailure([]string{"AWS_REGION="}, "config_invalid", "AWS_REGION")
		untrusted := strings.Replace(f.env["OUTBOXD_SOURCE_URL"], f.iam.CAFile, harness.NewAuthority(t).File, 1)
		requireFailure([]string{"OUTBOXD_SOURCE_URL=" + untrusted}, "config_invalid", "global-bundle.pem")

		// By default both drivers would fall back to an unencrypted connection.
		defaultTLS := []string{"OUTBOXD_SOURCE_URL=" + f.url(f.user, f.rds.Addr)}
		f.rds.NoTLS.Store(true)
		requireFailure(defaultTLS, "config_invalid", "the server offers no TLS")
		f.rds.NoTLS.Store(false)
		if rejections := f.iam.Rejections(); len(rejections) > 0 || f.rds.Admitted.Load() > 0 {
			t.Errorf("a token was sent: %q", rejections)
		}

		cause := "AWSAuthenticationPlugin"
		if v.isPostgres() {
			cause = "GRANT rds_iam"
			f.rds.NoReplication.Store(true)
			requireFailure(nil, "access_denied", "rds.iam_auth_for_replication")
			f.rds.NoReplication.Store(false)
		}
		otherAccount := awsmock.NewIAM(t)
		requireFailure([]string{"OUTBOXD_KAFKA_BROKERS=" + otherAccount.MSK(t, harness.Brokers(t)[0], time.Hour).Addr, "OUTBOXD_KAFKA_TLS_CA_FILE=" + otherAccount.CAFile},
			"access_denied", "kafka-cluster:Connect")

		f.iam.AdvanceClock(16 * time.Minute)
		p := requireFailure(defaultTLS, "access_denied", "rds-db:connect", "enable IAM database authentication", cause)
		if rejections := f.iam.Rejections(); !slices.Contains(rejections, "the token has expired") {
			t.Errorf("rejected: %q", rejections)
		}
		if !strings.Contains(p.Log(), "does not verify the server's certificate") {
			t.Error("no warning about unverified TLS")
		}
	})
}
