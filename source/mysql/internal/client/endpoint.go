package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/boundedfile"
	"github.com/outboxd/outboxd/source/dburl"
)

// endpoint is a parsed source URL.
type endpoint struct {
	user, password string
	addrs          []string
	database       string
	ssl            tlsOptions
	defaultMode    bool         // the URL names neither a TLS mode nor a CA
	seek           *SeekTimeout // shared by every dump from these addresses
}

const urlSyntax = "mysql://user@host[:port][,host[:port]]/database[?ssl-mode=…&ssl-ca=…&ssl-cert=…&ssl-key=…]"

// parseURL parses a source URL. Its errors complete the phrase "the source URL …". They never quote the URL, which may
// contain a password.
func parseURL(text string) (endpoint, error) {
	scheme, rest, _ := strings.Cut(text, "://")
	u, ok := dburl.Split(rest)
	if !ok || u.Database == "" || (scheme != "mysql" && scheme != "mariadb") {
		return endpoint{}, errors.New("is not " + urlSyntax)
	}
	e := endpoint{user: u.User, password: u.Password, addrs: parseHosts(u.Hosts), database: u.Database, seek: new(SeekTimeout)}
	values, err := url.ParseQuery(u.Query)
	if err != nil {
		return e, errors.New("has malformed parameters")
	}
	err = e.applyParameters(values)
	return e, err
}

// parseHosts returns the addresses in a comma-separated list of hosts. It adds the default port where there is none.
func parseHosts(list string) (addrs []string) {
	for host := range strings.SplitSeq(list, ",") {
		if host == "" {
			continue
		}
		if _, _, err := net.SplitHostPort(host); err != nil {
			host = net.JoinHostPort(strings.Trim(host, "[]"), "3306")
		}
		addrs = append(addrs, host)
	}
	return addrs
}

// applyParameters applies the URL's query, and validates the resulting addresses and TLS options.
func (e *endpoint) applyParameters(values url.Values) error {
	for name := range values {
		value := values.Get(name)
		switch name {
		case "ssl-mode":
			e.ssl.mode = strings.ToUpper(value)
		case "ssl-ca":
			e.ssl.ca = value
		case "ssl-cert":
			e.ssl.cert = value
		case "ssl-key":
			e.ssl.key = value
		case "socket":
			e.addrs = []string{value}
		default:
			return fmt.Errorf("has an unknown parameter, %q", name)
		}
	}
	if len(e.addrs) == 0 {
		return errors.New("has no host")
	}
	if e.ssl.mode == "" { // as in the mysql client, ssl-ca implies verification
		e.ssl.mode = "VERIFY_CA"
		if e.ssl.ca == "" {
			e.ssl.mode, e.defaultMode = "PREFERRED", true
		}
	}
	_, err := e.ssl.config()
	return err
}

// requireTLS rules out an unencrypted connection for AWS IAM authentication, in which the server asks for the token in
// clear text (mysql_clear_password). It raises the mode PREFERRED to REQUIRED.
func (e *endpoint) requireTLS() error {
	isUnixSocket := func(addr string) bool { return strings.Contains(addr, "/") }
	if e.ssl.mode == "DISABLED" || slices.ContainsFunc(e.addrs, isUnixSocket) {
		const fix = "Use the RDS endpoint and ssl-mode=VERIFY_IDENTITY in the database URL."
		return fault.Config(fault.CodeConfig, fix, nil,
			"IAM authentication requires TLS, but ssl-mode is DISABLED or the host is a Unix socket")
	}
	if e.ssl.mode == "PREFERRED" {
		e.ssl.mode = "REQUIRED"
	}
	return nil
}

// tlsOptions are the URL's TLS parameters. The files are read for each connection, so that rotated ones take effect.
type tlsOptions struct{ mode, ca, cert, key string }

// config returns nil if TLS is disabled.
func (s tlsOptions) config() (*tls.Config, error) {
	c, err := boundedfile.TLSConfig(s.ca, s.cert, s.key)
	switch {
	case errors.Is(err, boundedfile.ErrNoCertificate):
		return nil, errors.New("ssl-ca contains no certificate")
	case errors.As(err, new(boundedfile.CAError)):
		return nil, fmt.Errorf("ssl-ca: %w", err)
	case err != nil:
		return nil, fmt.Errorf("ssl-cert, ssl-key: %w", err)
	}

	switch s.mode {
	case "DISABLED":
		if s.ca != "" || len(c.Certificates) > 0 {
			return nil, errors.New("has ssl files and ssl-mode=DISABLED")
		}
		return nil, nil
	case "PREFERRED", "REQUIRED":
		c.InsecureSkipVerify = true //nolint:gosec // these modes encrypt and verify nothing
	case "VERIFY_CA":
		c.InsecureSkipVerify = true //nolint:gosec // the name is not verified in this mode; the chain is, below
		c.VerifyConnection = func(state tls.ConnectionState) error { return verifyChain(state, c.RootCAs) }
	case "VERIFY_IDENTITY": // what crypto/tls does by default
	default:
		return nil, errors.New("has an ssl-mode that is not DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY")
	}
	return c, nil
}

// verifyChain verifies the server's certificate without its host name.
func verifyChain(s tls.ConnectionState, roots *x509.CertPool) error {
	if len(s.PeerCertificates) == 0 {
		return errors.New("the server presented no certificate")
	}
	intermediates := x509.NewCertPool()
	for _, c := range s.PeerCertificates[1:] {
		intermediates.AddCert(c)
	}
	options := x509.VerifyOptions{Roots: roots, Intermediates: intermediates}
	if _, err := s.PeerCertificates[0].Verify(options); err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
	}
	return nil
}
