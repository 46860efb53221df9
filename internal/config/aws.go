package config

import (
	"net/url"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/internal/client/awsauth"
)

// MSKIAM is the SASL mechanism for Amazon MSK with IAM access control.
const MSKIAM = "AWS_MSK_IAM"

const (
	sourceAuth = "OUTBOXD_SOURCE_AUTH"
	awsIAM     = "aws-iam"
)

// deriveAWS selects the database URLs that use IAM, and creates the signer if anything does.
func (l *loader) deriveAWS(environ []string) {
	c := l.c
	if c.Source.Auth == awsIAM {
		if s, ok := l.settings["OUTBOXD_SOURCE_PASSWORD"]; ok {
			l.reject(s.name, "does not apply to "+sourceAuth+"="+awsIAM, "unset")
		}
		if l.urlHasPassword("OUTBOXD_SOURCE_URL") {
			l.reject(l.givenName("OUTBOXD_SOURCE_URL"), "contains a password, but "+sourceAuth+" is "+awsIAM, "a URL without a password")
		}
		l.useIAM(&c.Source.Login, "OUTBOXD_SOURCE_URL", environ)
		l.useIAM(&c.Maintenance.Login, maintenanceURL, environ)
		l.useIAM(&c.SetupURL, "OUTBOXD_SETUP_URL", environ)
	}
	if c.Source.Auth == awsIAM || c.Kafka.Security.Mechanism == MSKIAM {
		c.AWS = &awsauth.Signer{SessionName: strings.TrimSuffix("outboxd-"+c.Name, "-")}
	}
}

// useIAM switches the URL in the variable name to IAM. One with a password keeps it: that is usually the master user.
func (l *loader) useIAM(login *Login, name string, environ []string) {
	if _, set := l.settings[name]; !set || l.urlHasPassword(name) {
		return
	}
	login.IAM = true
	_, query, _ := strings.Cut(login.URL, "?")
	params, _ := url.ParseQuery(query)
	mode := strings.ToLower(params.Get("sslmode") + params.Get("ssl-mode"))
	impliedByCA := (mode == "require" && params.Has("sslrootcert")) || (mode == "" && params.Has("ssl-ca"))
	verified := strings.HasPrefix(mode, "verify") || impliedByCA
	advice := "ssl-mode=VERIFY_IDENTITY&ssl-ca=FILE"
	if !l.c.Source.MySQL() {
		advice = "sslmode=verify-full&sslrootcert=FILE"
		inEnvironment := slices.ContainsFunc(environ, func(e string) bool { return strings.HasPrefix(e, "PGSSLMODE=verify") })
		verified = verified || (mode == "" && inEnvironment)
	}
	switch {
	case strings.HasPrefix(mode, "disable"):
		l.reject(l.givenName(name), "disables TLS, but "+sourceAuth+"="+awsIAM+" requires it", advice)
	case !verified:
		l.warnings = append(l.warnings, Warning{Name: l.givenName(name), Text: "does not verify the server's certificate, so an impostor could obtain an IAM token; add " +
			advice + ", where FILE is a copy of https://truststore.pki.rds.amazonaws.com/global/global-bundle.pem"})
	}
}

func (l *loader) urlHasPassword(name string) bool {
	a, _ := parseURL(l.settings[name].value)
	return a.password != ""
}

// requireMSKTLS turns TLS on for AWS_MSK_IAM. MSK has no unencrypted IAM listener.
func (l *loader) requireMSKTLS(vars []Variable) {
	s := &l.c.Kafka.Security
	if s.Mechanism != MSKIAM || s.TLS || l.hasProblem(vars, kafkaTLS) {
		return
	}
	if _, explicit := l.settings[kafkaTLS]; explicit {
		l.reject(kafkaTLS, "is off, but "+saslPrefix+"MECHANISM="+MSKIAM+" requires TLS", "on, or unset")
		return
	}
	s.TLS = true
	l.recordDerived(kafkaTLS, "on")
}
