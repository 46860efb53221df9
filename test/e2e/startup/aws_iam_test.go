package startup

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/awsmock"
	"github.com/outboxd/outboxd/test/support/harness"
)

func requireNoAWSSecret(t *testing.T, p *harness.Process) {
	t.Helper()
	if log := p.Log(); strings.Contains(log, awsmock.SecretMark) || strings.Contains(log, "X-Amz-") {
		t.Error("the log contains a key or a token")
	}
}

// STS is down at the start. Later all credentials are revoked and all connections cut, under load. The URL's first
// host has no database, and its user is overridden.
//
//test:tier nightly=mysql
func TestIAMDeliversAcrossCredentialRotation(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{{Service: "postgres", Store: e2e.InTopic, Shape: harness.Plain}, e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics().WithIAM(2 * time.Second)
		unavailable := f.NewRDS(harness.FreeAddr(t))
		f.Env["OUTBOXD_SOURCE_URL"], f.Env["OUTBOXD_SOURCE_USER"] = f.URL("overridden", unavailable.Addr, f.Rds.Addr)+f.VerifiedTLS, f.User

		f.Iam.SetDown(true)
		p := f.Start("AWS_MAX_ATTEMPTS=1")
		p.WaitLog(t, "get AWS credentials", 0)
		f.Iam.SetDown(false)
		p.WaitActive(t)
		l := f.StartLoad(200)
		harness.Eventually(t, "a Kafka connection has reauthenticated", func() bool { return f.Msk.Renewed.Load() > 0 })
		if rejections := f.Iam.Rejections(); len(rejections) > 0 {
			t.Errorf("rejected: %q", rejections)
		}

		f.Iam.Revoke()
		f.Rds.Cut()
		f.Msk.Cut()
		f.WaitResumed()
		f.StopLoad(l)
		f.Finish(p, "IAM credentials rotated", 0)
		requireNoAWSSecret(t, p)
		if rejections := f.Iam.Rejections(); slices.ContainsFunc(rejections, func(r string) bool { return r != awsmock.RevokedKey }) {
			t.Errorf("rejected: %q", rejections)
		}
		if v.IsPostgres() && unavailable.Admitted.Load() == 0 { // a MySQL client authenticates only after the server's greeting
			t.Error("the first host received no valid token")
		}
		f.Run(0, "verify")
	})
}

// The setup and maintenance URLs get tokens for their own endpoint and user, unless they have a password.
func TestIAMAppliesToOtherLogins(t *testing.T) {
	t.Parallel()
	f := e2e.NewFixture(t, e2e.On("postgres")).WithTopics().WithIAM(time.Hour)
	role := harness.Unique("owner_")
	f.Exec("CREATE ROLE " + role + " LOGIN SUPERUSER PASSWORD '" + role + "-pw'")
	dropRoleLater(f.Fixture, role)
	other := f.NewRDS(f.DB.Addr())

	f.Env["OUTBOXD_SETUP_URL"] = f.URL(role, other.Addr) + f.VerifiedTLS
	f.Run(0, "setup")
	if other.Admitted.Swap(0) == 0 {
		t.Error("setup did not use its URL")
	}
	f.Env["OUTBOXD_SETUP_URL"] = f.DB.URL(role)
	f.Run(0, "setup")
	f.Run(0, "check")

	f.Env["OUTBOXD_MAINTENANCE_URL"] = f.URL(role, other.Addr) + f.VerifiedTLS
	p := f.StartActive("OUTBOXD_PURGE_AFTER=0s")
	f.CommitInOneTx(10) // the worker then finds all rows at once, and needs only one proof
	f.Tail.WaitEvents(t, 10)
	f.WaitRows(e2e.RowCounts{})
	p.Stop(t)
	if rejections := f.Iam.Rejections(); other.Admitted.Load() == 0 || len(rejections) > 0 {
		t.Errorf("the maintenance user was admitted %d times; rejected: %q", other.Admitted.Load(), rejections)
	}
}

//test:tier nightly=postgres
func TestIAMFailuresNameTheirCause(t *testing.T) {
	e2e.EachParallel(t, []e2e.Variant{e2e.On("postgres"), e2e.On("mysql")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics().WithIAM(time.Hour)
		requireFailure := func(settings []string, texts ...string) *harness.Process {
			t.Helper()
			p := f.Start(settings...)
			e2e.RequireExit(t, p, 2, texts...)
			requireNoAWSSecret(t, p)
			return p
		}
		requireFailure([]string{"AWS_WEB_IDENTITY_TOKEN_FILE="}, "config_invalid", "no AWS credentials were found")
		requireFailure([]string{"AWS_REGION="}, "config_invalid", "AWS_REGION")
		untrusted := strings.Replace(f.Env["OUTBOXD_SOURCE_URL"], f.Iam.CAFile, harness.NewAuthority(t).File, 1)
		requireFailure([]string{"OUTBOXD_SOURCE_URL=" + untrusted}, "config_invalid", "global-bundle.pem")

		// By default both drivers would fall back to an unencrypted connection.
		defaultTLS := []string{"OUTBOXD_SOURCE_URL=" + f.URL(f.User, f.Rds.Addr)}
		f.Rds.NoTLS.Store(true)
		requireFailure(defaultTLS, "config_invalid", "the server offers no TLS")
		f.Rds.NoTLS.Store(false)
		if rejections := f.Iam.Rejections(); len(rejections) > 0 || f.Rds.Admitted.Load() > 0 {
			t.Errorf("a token was sent: %q", rejections)
		}

		cause := "AWSAuthenticationPlugin"
		if v.IsPostgres() {
			cause = "GRANT rds_iam"
			f.Rds.NoReplication.Store(true)
			requireFailure(nil, "access_denied", "rds.iam_auth_for_replication")
			f.Rds.NoReplication.Store(false)
		}
		otherAccount := awsmock.NewIAM(t)
		requireFailure([]string{"OUTBOXD_KAFKA_BROKERS=" + otherAccount.MSK(t, harness.Brokers(t)[0], time.Hour).Addr, "OUTBOXD_KAFKA_TLS_CA_FILE=" + otherAccount.CAFile},
			"access_denied", "kafka-cluster:Connect")

		f.Iam.AdvanceClock(16 * time.Minute)
		unverified := defaultTLS[0] + "?ssl-mode=REQUIRED"
		if v.IsPostgres() {
			unverified = defaultTLS[0] + "?sslmode=require"
		}
		p := requireFailure([]string{unverified}, "access_denied", "rds-db:connect", "Enable IAM database authentication", cause)
		if rejections := f.Iam.Rejections(); !slices.Contains(rejections, "the token has expired") {
			t.Errorf("rejected: %q", rejections)
		}
		if !strings.Contains(p.Log(), "does not verify the server's certificate") {
			t.Error("no warning about unverified TLS")
		}
	})
}
