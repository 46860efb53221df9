package config

import (
	"errors"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
)

// Security holds the TLS and SASL settings for Kafka.
type Security struct {
	TLS        bool
	CAFile     string // PEM; empty: the system's root CAs
	CertFile   string // PEM; empty: no client certificate
	KeyFile    string // PEM, without a passphrase
	ServerName string // empty: the host of each broker

	Mechanism string // PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, AWS_MSK_IAM; empty: no SASL
	Username  string
	Password  Secret // called for each authentication
	OAuth     OAuth

	AllowPlaintext bool // allow sending credentials without TLS
}

// OAuth configures the token source for OAUTHBEARER. Either TokenURL or TokenFile is set.
type OAuth struct {
	TokenURL     string
	ClientID     string
	ClientSecret Secret // called for each token request
	Scope        string
	TokenFile    string
	Extensions   map[string]string
}

const (
	saslPrefix  = "OUTBOXD_KAFKA_SASL_"
	oauthBearer = "OAUTHBEARER"
)

func securityVariables() []Variable {
	file := func(field func(*Config) *string) kind { return describedText("the path of a PEM file", field) }
	return []Variable{
		{Name: kafkaTLS, Default: "off", Description: "Connect to the brokers with TLS 1.2 or later. Broker certificates are always verified. An `SSL://` or `SASL_SSL://` prefix in `OUTBOXD_KAFKA_BROKERS` turns it on.",
			kind: kind{"on, off", func(c *Config, v string) error {
				on, ok := parseBool(v)
				if !ok {
					return errors.New("is neither on nor off")
				}
				c.Kafka.Security.TLS = on
				return nil
			}}},
		{Name: "OUTBOXD_KAFKA_TLS_CA_FILE", Unset: "the system's root CAs", Description: "CA certificates for verifying the brokers. All TLS files are reread for each connection.",
			kind: file(func(c *Config) *string { return &c.Kafka.Security.CAFile })},
		{Name: "OUTBOXD_KAFKA_TLS_CERT_FILE", Unset: "no client certificate", Description: "Client certificate and any intermediates, for mutual TLS.",
			kind: file(func(c *Config) *string { return &c.Kafka.Security.CertFile })},
		{Name: "OUTBOXD_KAFKA_TLS_KEY_FILE", Unset: "no client certificate", Description: "Private key of the client certificate, without a passphrase.",
			kind: file(func(c *Config) *string { return &c.Kafka.Security.KeyFile })},
		{Name: "OUTBOXD_KAFKA_TLS_SERVER_NAME", Unset: "the host of each broker", Description: "Name to verify in the brokers' certificates.",
			kind: checked("a host name or an IP address", func(c *Config) *string { return &c.Kafka.Security.ServerName },
				func(s string) bool { return hostName.MatchString(s) || net.ParseIP(s) != nil })},
		{Name: saslPrefix + "MECHANISM", Unset: "no SASL", Description: "SASL mechanism for authenticating to the brokers. `AWS_MSK_IAM` uses [IAM tokens](../connect/aws-iam.md) for Amazon MSK, and turns TLS on.",
			kind: choice(func(c *Config) *string { return &c.Kafka.Security.Mechanism }, []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", oauthBearer, MSKIAM})},
		{Name: saslPrefix + "USERNAME", Unset: "required by PLAIN and SCRAM", Description: "SASL user name.",
			kind: text(func(c *Config) *string { return &c.Kafka.Security.Username })},
		{Name: saslPrefix + "PASSWORD", Unset: "required by PLAIN and SCRAM", Secret: true, Description: "SASL password. A password file is reread for each authentication.",
			kind: secretText()},
		{Name: saslPrefix + "OAUTH_TOKEN_URL", Unset: "OAUTHBEARER requires this or the token file", Description: "OAuth 2 token endpoint for the client credentials grant (RFC 6749, section 4.4).",
			kind: kind{"https://host/path, or http:// on this machine", func(c *Config, v string) error {
				u, err := url.Parse(v)
				switch {
				case err != nil || u.Host == "" || (u.Scheme != "https" && u.Scheme != "http"):
					return errors.New("is not an HTTP URL")
				case u.User != nil:
					return errors.New("must not contain credentials; use OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_ID and _CLIENT_SECRET")
				}
				c.Kafka.Security.OAuth.TokenURL = v
				return nil
			}}},
		{Name: saslPrefix + "OAUTH_CLIENT_ID", Unset: "required with the token URL", Description: "OAuth client ID.",
			kind: text(func(c *Config) *string { return &c.Kafka.Security.OAuth.ClientID })},
		{Name: saslPrefix + "OAUTH_CLIENT_SECRET", Unset: "required with the token URL", Secret: true, Description: "OAuth client secret. A secret file is reread for each token request.",
			kind: secretText()},
		{Name: saslPrefix + "OAUTH_SCOPE", Unset: "none", Description: "OAuth scopes to request, separated by spaces.",
			kind: text(func(c *Config) *string { return &c.Kafka.Security.OAuth.Scope })},
		{Name: saslPrefix + "OAUTH_TOKEN_FILE", Unset: "OAUTHBEARER requires this or the token URL", Description: "File that holds an access token, refreshed by another process. It is reread for each authentication.",
			kind: describedText("the path of a file", func(c *Config) *string { return &c.Kafka.Security.OAuth.TokenFile })},
		{Name: saslPrefix + "OAUTH_EXTENSIONS", Unset: "none", Description: "SASL extensions to send with the token, such as `logicalCluster=lkc-1`.",
			kind: kind{"name=value[,…], where a name has only letters and is not auth", func(c *Config, v string) (err error) {
				c.Kafka.Security.OAuth.Extensions, err = parseExtensions(v)
				return err
			}}},
		{Name: "OUTBOXD_KAFKA_ALLOW_PLAINTEXT", Default: "false", Description: "Allow PLAIN and OAUTHBEARER credentials to be sent to other hosts without TLS. Anyone who can read the traffic can then reuse them.",
			kind: boolean(func(c *Config) *bool { return &c.Kafka.Security.AllowPlaintext })},
	}
}

var (
	extensionName  = regexp.MustCompile(`^[A-Za-z]+$`)
	extensionValue = regexp.MustCompile(`^[!-~ \t]+$`)
)

func parseExtensions(s string) (map[string]string, error) {
	all := map[string]string{}
	for e := range strings.SplitSeq(s, ",") {
		name, value, ok := strings.Cut(strings.TrimSpace(e), "=")
		validName := extensionName.MatchString(name) && name != "auth"
		if !ok || !validName || !extensionValue.MatchString(value) || all[name] != "" {
			return nil, errFormat
		}
		all[name] = value
	}
	return all, nil
}

// checkSecurity sets the Kafka secrets and checks that the TLS and SASL settings are consistent.
func (l *loader) checkSecurity(vars []Variable) {
	l.applyListeners(vars)
	l.requireMSKTLS(vars)
	s := &l.c.Kafka.Security
	s.Password, s.OAuth.ClientSecret = l.secretOf(saslPrefix+"PASSWORD"), l.secretOf(saslPrefix+"OAUTH_CLIENT_SECRET")
	set := func(name string) bool { _, ok := l.settings[name]; return ok }
	reject := func(name, reason, expected string) { l.reject(l.givenName(name), reason, expected) }
	required := func(by string, names ...string) {
		for _, name := range names {
			if !set(name) && !l.hasProblem(vars, name) {
				reject(name, "is required by "+by, "")
			}
		}
	}
	for i := range vars {
		name := vars[i].Name
		switch {
		case !set(name):
		case strings.HasPrefix(name, "OUTBOXD_KAFKA_TLS_") && !s.TLS && !l.hasProblem(vars, "OUTBOXD_KAFKA_TLS"):
			reject(name, "is set but OUTBOXD_KAFKA_TLS is off", "OUTBOXD_KAFKA_TLS=on, or unset")
		case !strings.HasPrefix(name, saslPrefix) || name == saslPrefix+"MECHANISM" || l.hasProblem(vars, saslPrefix+"MECHANISM"):
		case s.Mechanism == "":
			reject(name, "is set but "+saslPrefix+"MECHANISM is not", "a SASL mechanism, or unset")
		case s.Mechanism == MSKIAM, strings.HasPrefix(name, saslPrefix+"OAUTH_") != (s.Mechanism == oauthBearer):
			reject(name, "does not apply to "+saslPrefix+"MECHANISM="+s.Mechanism, "unset")
		}
	}
	if set("OUTBOXD_KAFKA_TLS_CERT_FILE") != set("OUTBOXD_KAFKA_TLS_KEY_FILE") {
		required("mutual TLS", "OUTBOXD_KAFKA_TLS_CERT_FILE", "OUTBOXD_KAFKA_TLS_KEY_FILE")
	}
	const mechanism, endpoint, file = saslPrefix + "MECHANISM", saslPrefix + "OAUTH_TOKEN_URL", saslPrefix + "OAUTH_TOKEN_FILE"
	switch {
	case s.Mechanism == "", s.Mechanism == MSKIAM:
	case s.Mechanism != oauthBearer:
		required(mechanism+"="+s.Mechanism, saslPrefix+"USERNAME", saslPrefix+"PASSWORD")
	case set(endpoint) && set(file):
		reject(endpoint, "and "+file+" are both set", "only one of them")
	case set(endpoint):
		required(endpoint, saslPrefix+"OAUTH_CLIENT_ID", saslPrefix+"OAUTH_CLIENT_SECRET")
		u, err := url.Parse(s.OAuth.TokenURL)
		exposed := err == nil && u.Scheme == "http" && !isLoopback(u.Hostname())
		if exposed && !s.AllowPlaintext {
			reject(endpoint, "would send the client secret unencrypted", "https://…, or OUTBOXD_KAFKA_ALLOW_PLAINTEXT=true")
		}
	case !set(file):
		required(mechanism+"="+s.Mechanism+", unless "+file+" is set", endpoint)
	}
	sendsSecret := s.Mechanism == "PLAIN" || s.Mechanism == oauthBearer
	if sendsSecret && !s.TLS && !s.AllowPlaintext {
		for _, b := range l.c.Kafka.Brokers {
			if host, _, err := net.SplitHostPort(b); err == nil && !isLoopback(host) {
				reject(mechanism, s.Mechanism+" would send a secret unencrypted to "+host, "OUTBOXD_KAFKA_TLS=on, or SCRAM-SHA-512, or OUTBOXD_KAFKA_ALLOW_PLAINTEXT=true")
				break
			}
		}
	}
}

func isLoopback(host string) bool {
	ip := net.ParseIP(host)
	return host == "localhost" || (ip != nil && ip.IsLoopback())
}

// secretOf returns the variable's Secret, or nil if it is not set.
func (l *loader) secretOf(name string) Secret { return l.settings[name].secret }

// givenName returns the name that the variable was set under.
func (l *loader) givenName(name string) string {
	if s, ok := l.settings[name]; ok {
		return s.name
	}
	return name
}

// hasProblem reports whether a problem has already been recorded for the variable.
func (l *loader) hasProblem(vars []Variable, name string) bool {
	names := definition(vars, name).names()
	return slices.ContainsFunc(l.problems, func(p Problem) bool { return slices.Contains(names, p.Name) })
}
