package e2e

import (
	"maps"
	"net/url"
	"strings"
	"time"

	"github.com/outboxd/outboxd/test/support/awsmock"
	"github.com/outboxd/outboxd/test/support/harness"
)

// IAMFixture reaches its database and Kafka through imitations of RDS and MSK, with the credentials of an IRSA pod.
type IAMFixture struct {
	*Fixture
	Iam            *awsmock.IAM
	Rds, Msk       *awsmock.Proxy
	User           string
	VerifiedTLS    string // URL parameters
	scheme, dbPath string
}

// WithIAM switches the database and Kafka to IAM. Kafka connections reauthenticate within sessionLifetime.
func (f *Fixture) WithIAM(sessionLifetime time.Duration) *IAMFixture {
	f.T.Helper()
	u, err := url.Parse(f.DB.URL("cdc"))
	if err != nil {
		f.T.Fatal(err)
	}
	a := &IAMFixture{Fixture: f, Iam: awsmock.NewIAM(f.T), User: u.User.Username(), scheme: u.Scheme, dbPath: u.Path}
	a.Rds, a.Msk = a.NewRDS(f.DB.Addr()), a.Iam.MSK(f.T, harness.Brokers(f.T)[0], sessionLifetime)
	a.VerifiedTLS = "?ssl-mode=VERIFY_IDENTITY&ssl-ca=" + a.Iam.CAFile
	if f.IsPostgres() {
		a.VerifiedTLS = "?sslmode=verify-full&sslrootcert=" + a.Iam.CAFile
	}
	delete(f.Env, "PGSSLMODE")
	maps.Copy(f.Env, a.Iam.Env())
	maps.Copy(f.Env, map[string]string{
		"OUTBOXD_SOURCE_AUTH": "aws-iam", "OUTBOXD_SOURCE_URL": a.URL(a.User, a.Rds.Addr) + a.VerifiedTLS,
		"OUTBOXD_KAFKA_SASL_MECHANISM": "AWS_MSK_IAM", "OUTBOXD_KAFKA_BROKERS": a.Msk.Addr, "OUTBOXD_KAFKA_TLS_CA_FILE": a.Iam.CAFile,
	})
	return a
}

func (f *IAMFixture) NewRDS(target string) *awsmock.Proxy {
	if f.IsPostgres() {
		return f.Iam.Postgres(f.T, target)
	}
	return f.Iam.MySQL(f.T, target, "cdc-pw")
}

func (f *IAMFixture) URL(user string, hosts ...string) string {
	return f.scheme + "://" + user + "@" + strings.Join(hosts, ",") + f.dbPath
}
