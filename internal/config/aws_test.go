package config

import (
	"strings"
	"testing"
)

func TestAWSSettings(t *testing.T) {
	t.Parallel()
	const iam, msk, pg, my = "SOURCE_AUTH=aws-iam", "KAFKA_SASL_MECHANISM=AWS_MSK_IAM", "SOURCE_URL=postgres://u@h/db", "SOURCE_URL=mysql://u@h/db"
	for settings, want := range map[string]string{ // the only problem, "warning", or ""
		iam + " " + pg + "?sslmode=verify-full":                 "",
		iam + " " + pg + "?sslmode=require&sslrootcert=/ca":     "",
		iam + " " + pg + " PGSSLMODE=verify-full":               "",
		iam + " " + my + "?ssl-mode=verify_identity":            "",
		iam + " " + my + "?ssl-ca=/ca":                          "",
		iam + " " + pg:                                          "", // refused when the server asks for the token
		iam + " " + pg + "?sslrootcert=/ca":                     "",
		iam + " " + pg + "?ssl=true":                            "warning",
		iam + " " + pg + " PGSSLMODE=prefer":                    "warning",
		iam + " " + pg + "?sslmode=require":                     "warning",
		iam + " " + my + "?ssl-mode=REQUIRED&ssl-ca=/ca":        "warning",
		iam + " " + pg + "?sslmode=disable":                     "OUTBOXD_SOURCE_URL disables TLS",
		iam + " " + my + "?useSSL=false":                        "OUTBOXD_SOURCE_URL disables TLS",
		iam + " SETUP_URL=postgres://a@h/db?sslmode=disable":    "OUTBOXD_SETUP_URL disables TLS",
		iam + " SOURCE_PASSWORD=hunter2":                        "OUTBOXD_SOURCE_PASSWORD does not apply",
		iam + " SOURCE_URL=postgres://u:hunter2@h/db":           "OUTBOXD_SOURCE_URL contains a password",
		iam + " " + pg + "?password=hunter2":                    "OUTBOXD_SOURCE_URL contains a password",
		"SOURCE_AUTH=iam":                                       "password, aws-iam",
		msk + " KAFKA_TLS_CA_FILE=/ca":                          "",
		msk + " KAFKA_BROKERS=SASL_SSL://k:9098":                "",
		msk + " KAFKA_TLS=off KAFKA_ALLOW_PLAINTEXT=true":       "OUTBOXD_KAFKA_TLS is off",
		msk + " KAFKA_SASL_PASSWORD=hunter2":                    "OUTBOXD_KAFKA_SASL_PASSWORD does not apply",
		msk + " KAFKA_SASL_OAUTH_TOKEN_FILE=/run/outboxd/token": "OUTBOXD_KAFKA_SASL_OAUTH_TOKEN_FILE does not apply",
	} {
		env := with()
		for s := range strings.FieldsSeq(settings) {
			if !strings.HasPrefix(s, "PG") {
				s = Prefix + s
			}
			env = append(env, s)
		}
		c, warnings, err := Load(env)
		switch want {
		case "", "warning":
			if err != nil || (len(warnings) > 0) != (want == "warning") || !c.UsesAWS() || c.Kafka.Security.TLS != strings.HasPrefix(settings, msk) {
				t.Errorf("%s: %v, warnings %v, TLS %v", settings, err, warnings, c.Kafka.Security.TLS)
			}
		default:
			if ps := problems(t, err); len(ps) != 1 || !strings.Contains(ps.Error(), want) || strings.Contains(ps.Error(), "hunter2") {
				t.Errorf("%s: %v, want %q", settings, ps, want)
			}
		}
	}
}

func TestLoginsThatUseIAM(t *testing.T) {
	t.Parallel()
	env := with("OUTBOXD_NAME=shop", "OUTBOXD_SETUP_URL=postgres://master:hunter2@h/shop", "OUTBOXD_MAINTENANCE_URL=postgres://purger@h/shop")
	c, _, err := Load(env)
	if err != nil || c.UsesAWS() || c.Source.IAM || c.Maintenance.Login.IAM {
		t.Fatalf("IAM is used by default: %v", err)
	}
	c, _, err = Load(append(env, "OUTBOXD_SOURCE_AUTH=aws-iam"))
	if err != nil {
		t.Fatal(err)
	}
	if !c.Source.IAM || !c.Maintenance.Login.IAM || c.SetupURL.IAM {
		t.Errorf("source %v, maintenance %v, setup %v", c.Source.IAM, c.Maintenance.Login.IAM, c.SetupURL.IAM)
	}
}
