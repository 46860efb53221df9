package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"

	"github.com/outboxd/outboxd/internal/base/boundedfile"
)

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

	hasFiles := s.ca != "" || len(c.Certificates) > 0
	switch s.mode {
	case "DISABLED":
		if hasFiles {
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
