package kafkaconn

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/base/require"
)

func TestTLSAlertOfTokenEndpointIsNotBlamedOnBroker(t *testing.T) {
	t.Parallel()
	endpoint := httptest.NewUnstartedServer(http.NotFoundHandler())
	endpoint.TLS = &tls.Config{MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS11}
	endpoint.StartTLS()
	defer endpoint.Close()
	tokens := &ClientCredentials{URL: endpoint.URL, Secret: func() (string, error) { return "secret", nil }}
	_, err := tokens.Token(t.Context())
	if err == nil || !strings.Contains(err.Error(), "remote error: tls: ") {
		t.Fatalf("the token request returned %v, want a TLS alert", err)
	}

	sasl := SASL{Mechanism: OAuthBearer, Tokens: tokens, AllowPlaintext: true}
	err = newDialer(t.Context(), clusterAt("broker", sasl)).diagnose(t.Context(), "broker:9092", err)
	if f := fault.As(err); f != nil {
		t.Errorf("got the fault %q, want a temporary error", f.Summary())
	}
	if !strings.Contains(err.Error(), "request an access token") {
		t.Errorf("%q does not name the token request", err)
	}
}

// issue returns a certificate for 127.0.0.1 that expires after life. If issuer is nil, it is a CA's.
func issue(t *testing.T, key *ecdsa.PrivateKey, issuer *x509.Certificate, life time.Duration) *x509.Certificate {
	t.Helper()
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: "broker"},
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore:             time.Now().Add(-48 * time.Hour),
		NotAfter:              time.Now().Add(life),
		BasicConstraintsValid: true,
	}
	if issuer == nil {
		template.Subject.CommonName, template.IsCA = "ca", true
		issuer = template
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer, key.Public(), key)
	require.NoError(t, "create a certificate", err)
	cert, err := x509.ParseCertificate(der)
	require.NoError(t, "parse the certificate", err)
	return cert
}

func TestStaleCAFileIsNotBlamedOnBroker(t *testing.T) {
	t.Parallel()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, "generate a key", err)
	formerKey, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, "generate a key", err)
	ca := issue(t, key, nil, time.Hour)

	const addCA = "Add the current certificate of the brokers' CA"
	for name, c := range map[string]struct {
		inFile     *x509.Certificate
		brokerLife time.Duration
		found, fix string
	}{
		"the CA was replaced":              {issue(t, formerKey, nil, time.Hour), time.Hour, "CA_FILE lacks the CA", addCA},
		"the CA was renewed":               {issue(t, key, nil, -time.Hour), time.Hour, "CA_FILE has expired", addCA},
		"the broker's certificate expired": {ca, -time.Hour, "certificate of broker", "Renew the broker's"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			broker := httptest.NewUnstartedServer(http.NotFoundHandler())
			chain := [][]byte{issue(t, key, ca, c.brokerLife).Raw}
			broker.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: chain, PrivateKey: key}}}
			broker.StartTLS()
			defer broker.Close()

			file := filepath.Join(t.TempDir(), "ca.pem")
			address := broker.Listener.Addr().String()
			cluster := Cluster{Brokers: []string{address}}
			cluster.TLS = &TLS{CAFile: file}
			var trusted []byte
			connectTrusting := func(cert *x509.Certificate) error {
				trusted = append(trusted, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert.Raw})...)
				require.NoError(t, "write the CA file", os.WriteFile(file, trusted, 0o600))
				conn, _, err := newDialer(t.Context(), cluster).connect(t.Context(), address)
				if err == nil {
					_ = conn.Close()
				}
				return err
			}

			err := connectTrusting(c.inFile)
			f := fault.As(err)
			if f == nil {
				t.Fatalf("got %v, want a fault", err)
			}
			expect.Contains(t, "found", f.Summary(), c.found)
			expect.Contains(t, "fix", f.Fix.String(), c.fix)
			if c.fix == addCA {
				expect.NoError(t, "connect after the fix", connectTrusting(ca))
			}
		})
	}
}
