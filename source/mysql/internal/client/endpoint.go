package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"hash/fnv"
	"net"
	"net/url"
	"strings"

	"github.com/outboxd/outboxd/internal/base/boundedfile"
)

// endpoint is a parsed source URL.
type endpoint struct {
	user, password string
	addrs          []string
	database       string
	ssl            tlsOptions
	seek           *SeekTimeout // shared by every dump from these addresses
}

const urlSyntax = "mysql://user@host[:port][,host[:port]]/database[?ssl-mode=…&ssl-ca=…&ssl-cert=…&ssl-key=…]"

// parseURL parses a source URL. Its errors never quote the URL, which may contain a password.
func parseURL(text string) (endpoint, error) {
	e := endpoint{seek: new(SeekTimeout)}
	scheme, rest, _ := strings.Cut(text, "://")
	if scheme != "mysql" && scheme != "mariadb" {
		return e, errors.New("is not " + urlSyntax)
	}
	rest, query, _ := strings.Cut(rest, "?")
	authority, path, _ := strings.Cut(rest, "/")
	if i := strings.LastIndexByte(authority, '@'); i >= 0 {
		user, password, _ := strings.Cut(authority[:i], ":")
		authority = authority[i+1:]
		var err1, err2 error
		e.user, err1 = url.PathUnescape(user)
		e.password, err2 = url.PathUnescape(password)
		if err1 != nil || err2 != nil {
			return e, errors.New("has a user or password that is not percent-encoded")
		}
	}
	var err error
	e.database, err = url.PathUnescape(path)
	if err != nil || e.database == "" {
		return e, errors.New("has no database")
	}
	for host := range strings.SplitSeq(authority, ",") {
		if host == "" {
			continue
		}
		if _, _, err := net.SplitHostPort(host); err != nil {
			host = net.JoinHostPort(strings.Trim(host, "[]"), "3306")
		}
		e.addrs = append(e.addrs, host)
	}
	values, err := url.ParseQuery(query)
	if err != nil {
		return e, errors.New("has malformed parameters")
	}
	return e, e.parameters(values)
}

func (e *endpoint) parameters(values url.Values) error {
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
		e.ssl.mode = "PREFERRED"
		if e.ssl.ca != "" {
			e.ssl.mode = "VERIFY_CA"
		}
	}
	_, err := e.ssl.config()
	return err
}

// tlsOptions are the URL's TLS parameters. The files are read for each connection, so that rotated ones take effect.
type tlsOptions struct{ mode, ca, cert, key string }

// config returns nil if TLS is disabled.
func (s tlsOptions) config() (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if s.ca != "" {
		pem, err := boundedfile.ReadPEM(s.ca)
		if err != nil {
			return nil, fmt.Errorf("ssl-ca: %w", err)
		}
		c.RootCAs = x509.NewCertPool()
		if !c.RootCAs.AppendCertsFromPEM(pem) {
			return nil, errors.New("ssl-ca contains no certificate")
		}
	}
	if s.cert != "" || s.key != "" {
		pair, err := boundedfile.KeyPair(s.cert, s.key)
		if err != nil {
			return nil, fmt.Errorf("ssl-cert, ssl-key: %w", err)
		}
		c.Certificates = []tls.Certificate{pair}
	}
	switch s.mode {
	case "DISABLED":
		if s.ca != "" || s.cert != "" || s.key != "" {
			return nil, errors.New("has ssl files and ssl-mode=DISABLED")
		}
		return nil, nil
	case "PREFERRED", "REQUIRED":
		c.InsecureSkipVerify = true //nolint:gosec // these modes encrypt and verify nothing
	case "VERIFY_CA":
		c.InsecureSkipVerify = true //nolint:gosec // the name is not verified in this mode; the chain is, below
		c.VerifyConnection = func(s tls.ConnectionState) error { return verifyChain(s, c.RootCAs) }
	case "VERIFY_IDENTITY":
	default:
		return nil, errors.New("has an ssl-mode that is not DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY")
	}
	return c, nil
}

func verifyChain(s tls.ConnectionState, roots *x509.CertPool) error {
	if len(s.PeerCertificates) == 0 {
		return errors.New("the server presented no certificate")
	}
	intermediates := x509.NewCertPool()
	for _, c := range s.PeerCertificates[1:] {
		intermediates.AddCert(c)
	}
	if _, err := s.PeerCertificates[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates}); err != nil {
		return &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
	}
	return nil
}

// deriveServerID returns an ID in the upper half of the range, which manually configured replicas rarely use.
func deriveServerID(name string, e endpoint) uint32 {
	h := fnv.New32a()
	fmt.Fprintf(h, "%s %s %s", name, strings.Join(e.addrs, ","), e.database)
	return h.Sum32() | 1<<31
}
