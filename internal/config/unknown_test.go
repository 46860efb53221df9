package config

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

func TestSuggestsTheRightVariableOrNone(t *testing.T) {
	t.Parallel()
	suggested := regexp.MustCompile(`closest match is OUTBOXD_(\w+)`)
	for name, want := range map[string]string{
		"DATABASE_URL": "SOURCE_URL", "DB_URL": "SOURCE_URL", "POSTGRES_URL": "SOURCE_URL", "MYSQL_DSN": "SOURCE_URL", "URL": "SOURCE_URL",
		"DATABASE_URL_FILE": "SOURCE_URL_FILE", "DB_PASSWORD": "SOURCE_PASSWORD", "DB_USERNAME": "SOURCE_USER",
		"BROKERS": "KAFKA_BROKERS", "KAFKA_URL": "KAFKA_BROKERS", "KAFKA_SSL": "KAFKA_TLS", "KAFKA_PASSWORD": "KAFKA_SASL_PASSWORD",
		"SASL_USERNAME": "KAFKA_SASL_USERNAME", "KAFKA_TOPIC": "TOPIC",

		"SOURCE_ULR": "SOURCE_URL", "KAFKA_BROKER": "KAFKA_BROKERS", "KAKFA_BROKERS": "KAFKA_BROKERS", "LOGLEVEL": "LOG_LEVEL", "TABEL": "TABLES",

		"SOURCE_SSL": "", "DATABASE_HOST": "", "KAFKA_ACKS": "", "KAFKA_GROUP_ID": "", "PORT": "", "POLL_INTERVAL": "", "BATCH_SIZE": "", "DEBUG": "",
	} {
		// A name in lower case is ignored, with a warning.
		for _, written := range []string{Prefix + name, strings.ToLower(Prefix + name)} {
			_, warnings, err := Load(with(written + "=x"))
			report := fmt.Sprint(warnings, err)
			if !strings.Contains(report, written) {
				t.Errorf("%s is not reported: %s", written, report)
			}
			got := ""
			if match := suggested.FindStringSubmatch(report); match != nil {
				got = match[1]
			}
			if got != want {
				t.Errorf("%s: suggested %q, want %q", written, got, want)
			}
		}
	}
}
