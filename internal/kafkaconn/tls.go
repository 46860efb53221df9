package kafkaconn

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/boundedfile"
)

// client gives the settings for a connection to address.
func tlsClient(t *TLS, address string) (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: t.ServerName}
	if c.ServerName == "" {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, err
		}
		c.ServerName = host
	}
	if t.CAFile != "" {
		pem, err := boundedfile.Read(t.CAFile, boundedfile.PEM)
		c.RootCAs = x509.NewCertPool()
		if err == nil && !c.RootCAs.AppendCertsFromPEM(pem) {
			err = fmt.Errorf("file %q holds no PEM certificate", t.CAFile)
		}
		if err != nil {
			return nil, unusable("OUTBOXD_KAFKA_TLS_CA_FILE", err)
		}
	}
	if t.CertFile != "" {
		own, err := boundedfile.KeyPair(t.CertFile, t.KeyFile)
		if err != nil {
			return nil, unusable("OUTBOXD_KAFKA_TLS_CERT_FILE and OUTBOXD_KAFKA_TLS_KEY_FILE", err)
		}
		c.Certificates = []tls.Certificate{own}
	}
	return c, nil
}

func unusable(variable string, err error) error {
	return fault.Config(fault.CodeConfig, "Give "+variable+" PEM files that outboxd may read, the key without a passphrase.", err, "%s can't be used", variable)
}

// subject is whom our own certificate is made out for; empty: there is none.
func subject(t *TLS) string {
	if own := ownCert(t); own != nil {
		return principalName(own.RawSubject)
	}
	return ""
}

// own is our own certificate as its file is now; nil: there is none.
func ownCert(t *TLS) *x509.Certificate {
	if t == nil || t.CertFile == "" {
		return nil
	}
	own, err := boundedfile.KeyPair(t.CertFile, t.KeyFile)
	if err != nil {
		return nil
	}
	return own.Leaf
}
