package config

import (
	"errors"
	"net"
	"net/url"
	"regexp"
	"strings"

	"github.com/outboxd/outboxd/fault"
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
	// PasswordFix says where Password comes from.
	PasswordFix fault.Advice
	OAuth       OAuth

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
	saslPrefix    = "OUTBOXD_KAFKA_SASL_"
	saslMechanism = saslPrefix + "MECHANISM"
	oauthBearer   = "OAUTHBEARER"
)

func securityVariables() []Variable {
	return []Variable{
		{
			Name:        kafkaTLS,
			Default:     "off",
			Description: "If `on`, connect with TLS 1.2 or later. The brokers' certificates are always verified.",
			kind: kind{"on, off", func(c *Config, v string) error {
				on, ok := parseBool(v)
				if !ok {
					return errors.New("is neither on nor off")
				}
				c.Kafka.Security.TLS = on
				return nil
			}},
		},
		{
			Name:        "OUTBOXD_KAFKA_TLS_CA_FILE",
			Unset:       "the system's root CAs",
			Description: "CA certificates for verifying the brokers. All TLS files are in PEM format.",
			kind:        pemFile(func(c *Config) *string { return &c.Kafka.Security.CAFile }),
		},
		{
			Name:        "OUTBOXD_KAFKA_TLS_CERT_FILE",
			Unset:       "no client certificate",
			Description: "Client certificate and any intermediates, for mutual TLS.",
			kind:        pemFile(func(c *Config) *string { return &c.Kafka.Security.CertFile }),
		},
		{
			Name:        "OUTBOXD_KAFKA_TLS_KEY_FILE",
			Unset:       "no client certificate",
			Description: "Private key of the client certificate, without a passphrase.",
			kind:        pemFile(func(c *Config) *string { return &c.Kafka.Security.KeyFile }),
		},
		{
			Name:        "OUTBOXD_KAFKA_TLS_SERVER_NAME",
			Unset:       "the host of each broker",
			Description: "Name to verify in the brokers' certificates.",
			kind: checked("a host name or an IP address",
				func(c *Config) *string { return &c.Kafka.Security.ServerName },
				func(s string) bool { return hostName.MatchString(s) || net.ParseIP(s) != nil }),
		},
		{
			Name:        saslMechanism,
			Unset:       "no SASL",
			Description: "`PLAIN`, `SCRAM-SHA-256`, `SCRAM-SHA-512`, `OAUTHBEARER`, or `AWS_MSK_IAM` for [Amazon MSK](../connect/aws-iam.md), which turns TLS on.",
			kind:        choice(func(c *Config) *string { return &c.Kafka.Security.Mechanism }, []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512", oauthBearer, MSKIAM}),
		},
		{
			Name:        saslPrefix + "USERNAME",
			Unset:       "required by PLAIN and SCRAM",
			Description: "SASL user name.",
			kind:        text(func(c *Config) *string { return &c.Kafka.Security.Username }),
		},
		{
			Name:        saslPrefix + "PASSWORD",
			Unset:       "required by PLAIN and SCRAM",
			Secret:      true,
			Description: "SASL password.",
			kind:        secretText(),
		},
		{
			Name:        saslPrefix + "OAUTH_TOKEN_URL",
			Unset:       "OAUTHBEARER requires this or the token file",
			Description: "OAuth 2 token endpoint for the client credentials grant. It needs `https`, unless it is on this machine.",
			kind: kind{"https://host/path, or http:// on this machine", func(c *Config, v string) error {
				u, err := url.Parse(v)
				switch {
				case err != nil, u.Host == "", !isHTTP(u):
					return errors.New("is not an HTTP URL")
				case u.User != nil:
					return errors.New("must not contain credentials; use OUTBOXD_KAFKA_SASL_OAUTH_CLIENT_ID and _CLIENT_SECRET")
				}
				c.Kafka.Security.OAuth.TokenURL = v
				return nil
			}},
		},
		{
			Name:        saslPrefix + "OAUTH_CLIENT_ID",
			Unset:       "required with the token URL",
			Description: "OAuth client id.",
			kind:        text(func(c *Config) *string { return &c.Kafka.Security.OAuth.ClientID }),
		},
		{
			Name:        saslPrefix + "OAUTH_CLIENT_SECRET",
			Unset:       "required with the token URL",
			Secret:      true,
			Description: "OAuth client secret.",
			kind:        secretText(),
		},
		{
			Name:        saslPrefix + "OAUTH_SCOPE",
			Unset:       "none",
			Description: "OAuth scopes to request, separated by spaces.",
			kind:        text(func(c *Config) *string { return &c.Kafka.Security.OAuth.Scope }),
		},
		{
			Name:        saslPrefix + "OAUTH_TOKEN_FILE",
			Unset:       "OAUTHBEARER requires this or the token URL",
			Description: "File with an access token that another process refreshes.",
			kind:        describedText("the path of a file", func(c *Config) *string { return &c.Kafka.Security.OAuth.TokenFile }),
		},
		{
			Name:        saslPrefix + "OAUTH_EXTENSIONS",
			Unset:       "none",
			Description: "List of SASL extensions to send with the token, such as `logicalCluster=lkc-1`.",
			kind: parsed("name=value[,…], where a name has only letters and is not auth",
				func(c *Config) *map[string]string { return &c.Kafka.Security.OAuth.Extensions }, parseExtensions),
		},
		{
			Name:    "OUTBOXD_KAFKA_ALLOW_PLAINTEXT",
			Default: "false",
			Description: "Allow PLAIN and OAUTHBEARER credentials to be sent to other hosts without TLS. " +
				"Anyone who can read the traffic can then reuse them.",
			kind: boolean(func(c *Config) *bool { return &c.Kafka.Security.AllowPlaintext }),
		},
	}
}

// The syntax of SASL extensions, from RFC 7628, which reserves the name auth. A value is printable ASCII.
var (
	extensionName  = regexp.MustCompile(`^[A-Za-z]+$`)
	extensionValue = regexp.MustCompile(`^[!-~ \t]+$`)
)

func parseExtensions(s string) (map[string]string, error) {
	all := map[string]string{}
	for e := range strings.SplitSeq(s, ",") {
		name, value, ok := strings.Cut(strings.TrimSpace(e), "=")
		_, repeated := all[name]
		if !ok || repeated || name == "auth" || !extensionName.MatchString(name) || !extensionValue.MatchString(value) {
			return nil, errFormat
		}
		all[name] = value
	}
	return all, nil
}

// checkSecurity sets the Kafka secrets and checks that the TLS and SASL settings are consistent.
func (l *loader) checkSecurity() {
	l.applyListeners()
	l.requireMSKTLS()

	security := &l.c.Kafka.Security
	security.Password = l.secretOf(saslPrefix + "PASSWORD")
	security.OAuth.ClientSecret = l.secretOf(saslPrefix + "OAUTH_CLIENT_SECRET")

	for i := range l.vars {
		if name := l.vars[i].Name; l.isSet(name) {
			l.checkHasEffect(name)
		}
	}

	const certFile, keyFile = "OUTBOXD_KAFKA_TLS_CERT_FILE", "OUTBOXD_KAFKA_TLS_KEY_FILE"
	if l.isSet(certFile) != l.isSet(keyFile) {
		l.require("mutual TLS", certFile, keyFile)
	}

	switch security.Mechanism {
	case "", MSKIAM: // need no other variable
	case oauthBearer:
		l.checkOAuth()
	default:
		l.require(saslMechanism+"="+security.Mechanism, saslPrefix+"USERNAME", saslPrefix+"PASSWORD")
	}
	l.checkPlaintext()
}

// checkHasEffect rejects a TLS variable if TLS is off, and a SASL variable that the mechanism does not use. If the
// variable that decides this is itself invalid, that problem is enough.
func (l *loader) checkHasEffect(name string) {
	security := &l.c.Kafka.Security
	if strings.HasPrefix(name, "OUTBOXD_KAFKA_TLS_") {
		if !security.TLS && !l.hasProblem(kafkaTLS) {
			l.reject(l.givenName(name), "is set but OUTBOXD_KAFKA_TLS is off", "OUTBOXD_KAFKA_TLS=on, or unset")
		}
		return
	}

	dependsOnMechanism := strings.HasPrefix(name, saslPrefix) && name != saslMechanism
	if !dependsOnMechanism || l.hasProblem(saslMechanism) {
		return
	}
	switch {
	case security.Mechanism == "":
		l.reject(l.givenName(name), "is set but OUTBOXD_KAFKA_SASL_MECHANISM is not", "a SASL mechanism, or unset")
	case !mechanismUses(security.Mechanism, name):
		l.reject(l.givenName(name), "does not apply to OUTBOXD_KAFKA_SASL_MECHANISM="+security.Mechanism, "unset")
	}
}

// mechanismUses reports whether a SASL mechanism uses the named SASL variable.
func mechanismUses(mechanism, name string) bool {
	isOAuthVariable := strings.HasPrefix(name, saslPrefix+"OAUTH_")
	switch mechanism {
	case MSKIAM:
		return false
	case oauthBearer:
		return isOAuthVariable
	}
	return !isOAuthVariable
}

// checkOAuth requires one source of tokens: an endpoint with the client's credentials, or a file.
func (l *loader) checkOAuth() {
	const endpoint, file = saslPrefix + "OAUTH_TOKEN_URL", saslPrefix + "OAUTH_TOKEN_FILE"
	security := &l.c.Kafka.Security
	switch {
	case l.isSet(endpoint) && l.isSet(file):
		l.reject(l.givenName(endpoint), "and "+file+" are both set", "only one of them")
	case l.isSet(endpoint):
		l.require(endpoint, saslPrefix+"OAUTH_CLIENT_ID", saslPrefix+"OAUTH_CLIENT_SECRET")
		if isRemotePlainHTTP(security.OAuth.TokenURL) && !security.AllowPlaintext {
			l.reject(l.givenName(endpoint), "would send the client secret unencrypted",
				"https://…, or OUTBOXD_KAFKA_ALLOW_PLAINTEXT=true")
		}
	case !l.isSet(file):
		l.require(saslMechanism+"="+oauthBearer+", unless "+file+" is set", endpoint)
	}
}

// checkPlaintext rejects settings that would send a password or a token to another machine without TLS.
func (l *loader) checkPlaintext() {
	security := &l.c.Kafka.Security
	if security.TLS || security.AllowPlaintext {
		return
	}
	if security.Mechanism != "PLAIN" && security.Mechanism != oauthBearer { // SCRAM sends no secret, and MSK has TLS
		return
	}
	for _, broker := range l.c.Kafka.Brokers {
		if host, _, err := net.SplitHostPort(broker); err == nil && !isLoopback(host) {
			l.reject(l.givenName(saslMechanism), security.Mechanism+" would send a secret unencrypted to "+host,
				"OUTBOXD_KAFKA_TLS=on, or SCRAM-SHA-512, or OUTBOXD_KAFKA_ALLOW_PLAINTEXT=true")
			return
		}
	}
}

// require reports each of the named variables that is neither set nor already reported. requiredBy is the feature or
// setting that needs them, such as "mutual TLS".
func (l *loader) require(requiredBy string, names ...string) {
	for _, name := range names {
		if !l.isSet(name) && !l.hasProblem(name) {
			l.reject(name, "is required by "+requiredBy, "")
		}
	}
}

func isRemotePlainHTTP(address string) bool {
	u, err := url.Parse(address)
	return err == nil && u.Scheme == "http" && !isLoopback(u.Hostname())
}

func isLoopback(host string) bool {
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}
