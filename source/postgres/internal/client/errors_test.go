package client

import (
	"net"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/outboxd/outboxd/fault"
)

// Without a connection, the host name selects the fix. Nothing is dialed.
func TestConnectionErrorsNameTheProvidersFix(t *testing.T) {
	t.Parallel()
	const rds, neon = "shop.c1x.eu-west-1.rds.amazonaws.com", "ep-a-1.eu-central-1.aws.neon.tech"
	noRuleFor := func(host string) error {
		return &pgconn.PgError{Code: "28000", Message: `no pg_hba.conf entry for host "` + host + `", user "relay", database "shop", no encryption`}
	}
	noRule := noRuleFor("10.0.0.1")
	noRoute := &net.OpError{Op: "dial", Err: net.UnknownNetworkError("unreachable")}
	for _, c := range []struct {
		address    string
		cause      error
		code, want string // code is "" for an error that is retried
	}{
		{rds + "?sslmode=disable", noRule, fault.CodeAccessDenied, "Set sslmode=require"},
		{rds + "?sslmode=prefer", &pgconn.PgError{Code: "28P01"}, fault.CodeAccessDenied, "rds_iam"},
		{rds, noRoute, "", "security group"},
		{"db?sslmode=disable", noRule, fault.CodeAccessDenied, "pg_hba.conf"},
		{"db/all", noRuleFor("fe80::1%eth0"), fault.CodeAccessDenied, `host "all" "relay" fe80::1/128 scram-sha-256`},
		{"db/shop", noRuleFor("[local]"), fault.CodeAccessDenied, `local "shop" "relay" scram-sha-256`},
		{rds, noRule, fault.CodeAccessDenied, "rds_iam"},
		{neon + "?sslmode=disable", &pgconn.PgError{Code: "XX000", Message: "connection is insecure (try using `sslmode=require`)"}, fault.CodeAccessDenied, "Set sslmode=require"},
		{neon, &pgconn.PgError{Code: "XX000", Message: "password authentication failed for user 'relay'"}, fault.CodeAccessDenied, "OUTBOXD_SOURCE_PASSWORD"},
		{"shop.postgres.database.azure.com:6432", &pgconn.PgError{Code: "08P01"}, fault.CodeConfig, "port 5432"},
		{"db.abc.supabase.co", noRoute, "", "IPv4 add-on"},
	} {
		cfg, err := pgconn.ParseConfig("postgres://relay@" + c.address)
		if err != nil {
			t.Fatal(err)
		}
		err = explainConnect(cfg, false, c.cause)
		code, text := "", err.Error()
		if f := fault.As(err); f != nil {
			code, text = f.Code, f.Fix.String()
		}
		if code != c.code || !strings.Contains(text, c.want) {
			t.Errorf("%s: code %q: %s", c.address, code, text)
		}
	}
}

func TestPoolerIsRecognizedByName(t *testing.T) {
	t.Parallel()
	if err := rejectPoolerHost("ep-a-1-pooler.eu-central-1.aws.neon.tech"); !IsPooler(err) || !strings.Contains(fault.As(err).Fix.String(), "remove -pooler") {
		t.Errorf("got %v", err)
	}
}
