package config

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"

	"github.com/outboxd/outboxd/source/login"
)

// MSKIAM is the SASL mechanism for Amazon MSK with IAM access control.
const MSKIAM = "AWS_MSK_IAM"

const (
	sourceAuth = "OUTBOXD_SOURCE_AUTH"
	awsIAM     = "aws-iam"
)

// UsesAWS reports whether the database or Kafka is reached with IAM.
func (c *Config) UsesAWS() bool {
	return c.Source.Auth == awsIAM || c.Kafka.Security.Mechanism == MSKIAM
}

// deriveAWS selects the database URLs that use IAM.
func (l *loader) deriveAWS(environ []string) {
	c := l.c
	if c.Source.Auth == awsIAM {
		if s, ok := l.settings["OUTBOXD_SOURCE_PASSWORD"]; ok {
			l.reject(s.name, "does not apply to OUTBOXD_SOURCE_AUTH=aws-iam", "unset")
		}
		if l.urlHasPassword("OUTBOXD_SOURCE_URL") {
			l.reject(l.givenName("OUTBOXD_SOURCE_URL"), "contains a password, but OUTBOXD_SOURCE_AUTH is aws-iam", "a URL without a password")
		}
		l.useIAM(&c.Source.Login, "OUTBOXD_SOURCE_URL", environ)
		l.useIAM(&c.Maintenance.Login, maintenanceURL, environ)
		l.useIAM(&c.SetupURL, "OUTBOXD_SETUP_URL", environ)
	}
}

// useIAM makes a login, whose database URL is in the named variable, use IAM. A URL that has a password is left alone,
// because it is usually that of the RDS master user. An IAM token is sent like a password, so useIAM also rejects a URL
// that disables TLS, and warns of a mode that does not verify the server. Without a mode, the source withholds the token.
func (l *loader) useIAM(as *Login, name string, environ []string) {
	if !l.isSet(name) || l.urlHasPassword(name) {
		return
	}
	as.IAM = true

	_, query, _ := strings.Cut(as.URL, "?")
	params, _ := url.ParseQuery(query)
	mode := strings.ToLower(params.Get("sslmode") + params.Get("ssl-mode")) // Postgres has the first, MySQL the second
	advice := "ssl-mode=VERIFY_IDENTITY&ssl-ca=FILE"
	if !l.c.Source.MySQL() {
		advice = "sslmode=verify-full&sslrootcert=FILE"
	}

	switch {
	case strings.HasPrefix(mode, "disable"):
		l.reject(l.givenName(name), "disables TLS, but OUTBOXD_SOURCE_AUTH=aws-iam requires it", advice)
	case l.choosesUnverifiedTLS(mode, params, environ):
		l.warn(l.givenName(name), fmt.Sprintf("does not verify the server's certificate, so an impostor could obtain an IAM token; add %s, where FILE is a copy of %s", advice, login.RDSBundle))
	}
}

// choosesUnverifiedTLS reports whether a mode is chosen that does not verify the server. mode is the URL's, in lower case.
func (l *loader) choosesUnverifiedTLS(mode string, params url.Values, environ []string) bool {
	if params.Get("ssl") == "true" {
		mode = cmp.Or(mode, "require")
	}
	if !l.c.Source.MySQL() {
		mode = cmp.Or(mode, getenv(environ, "PGSSLMODE"))
	}
	if mode == "require" { // Postgres treats it as verify-ca if there is a CA
		return !params.Has("sslrootcert")
	}
	return mode != "" && !strings.HasPrefix(mode, "verify")
}

func (l *loader) urlHasPassword(name string) bool {
	a, _ := parseURL(l.settings[name].value)
	return a.password != ""
}

// requireMSKTLS turns TLS on for AWS_MSK_IAM. MSK has no unencrypted IAM listener.
func (l *loader) requireMSKTLS() {
	security := &l.c.Kafka.Security
	if security.Mechanism != MSKIAM || security.TLS || l.hasProblem(kafkaTLS) {
		return
	}
	if l.isSet(kafkaTLS) {
		l.reject(kafkaTLS, "is off, but OUTBOXD_KAFKA_SASL_MECHANISM=AWS_MSK_IAM requires TLS", "on, or unset")
		return
	}
	security.TLS = true
	l.recordDerived(kafkaTLS, "on")
}
