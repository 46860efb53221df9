package schemaregistry

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/outboxd/outboxd/fault"
)

// requireFault checks that err makes events wait, and that its text or fix contains each of texts.
func requireFault(t *testing.T, err error, texts ...string) {
	t.Helper()
	if !fault.Is(err, fault.CodeSchemaUnavailable) {
		t.Fatalf("got %v, want schema_unavailable", err)
	}
	all := err.Error() + " " + fault.As(err).Fix
	for _, text := range texts {
		if !strings.Contains(all, text) {
			t.Errorf("no %q in: %s", text, all)
		}
	}
	if strings.Contains(all, "hunter2") {
		t.Errorf("the password is in: %s", all)
	}
}

func TestPasswordIsRereadAndNeverShown(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if user, password, _ := r.BasicAuth(); user != "key" || password != "new" {
			http.Error(w, `{"error_code":40101,"message":"wrong password `+password+`"}`, http.StatusUnauthorized)
			return
		}
		_, _ = io.WriteString(w, `["AVRO"]`)
	}))
	defer server.Close()
	password := "hunter2"
	c := Client{URLs: []string{server.URL}, User: "key", Password: func() (string, error) { return password, nil }}
	requireFault(t, c.Ping(t.Context()), "authentication failed (HTTP 401", "OUTBOXD_SCHEMA_REGISTRY_PASSWORD")
	password = "new"
	if err := c.Ping(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestAnotherServerIsNotTakenForARegistry(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]string{
		"<html>hunter2</html>":                  "not from a Schema Registry",
		`{"status":"hunter2"}`:                  "not from a Schema Registry",
		`["hunter2"]`:                           "not from a Schema Registry",
		strings.Repeat(" ", maxResponseBytes+1): "too large",
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) }))
		_, err := (&Client{URLs: []string{server.URL}}).version(t.Context(), "s", 0, nil)
		requireFault(t, err, want)
		server.Close()
	}
}

func TestNextURLIsTriedIfOneIsDown(t *testing.T) {
	t.Parallel()
	registry := srfake.New()
	defer registry.Close()
	down := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	defer down.Close()
	requireFault(t, (&Client{URLs: []string{down.URL}}).Ping(t.Context()), down.URL, "is running")
	if err := (&Client{URLs: []string{down.URL, registry.URL() + "/"}}).Ping(t.Context()); err != nil {
		t.Error(err)
	}
	requireFault(t, (&Client{URLs: []string{registry.URL() + "/wrong"}}).Ping(t.Context()), "HTTP 404", "base URL")
	requireFault(t, (&Client{URLs: []string{strings.Replace(registry.URL(), "http:", "https:", 1)}}).Ping(t.Context()), "does not use TLS")
}

func TestMutualTLS(t *testing.T) {
	t.Parallel()
	registry := srfake.New()
	defer registry.Close()
	server := httptest.NewUnstartedServer(registry.Handler())
	server.TLS, server.Config.ErrorLog = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MaxVersion: tls.VersionTLS12}, log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	write := func(kind string, der []byte) string {
		path := filepath.Join(t.TempDir(), "file.pem")
		if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	certFile, keyFile := write("CERTIFICATE", server.Certificate().Raw), write("PRIVATE KEY", key)

	c := Client{URLs: []string{server.URL}}
	requireFault(t, c.Ping(t.Context()), "unknown authority", "TLS_CA_FILE")
	c.CAFile = keyFile
	requireFault(t, c.Ping(t.Context()), "contains no PEM certificate")
	c.CAFile = certFile
	requireFault(t, c.Ping(t.Context()), "TLS_CERT_FILE")
	c.CertFile, c.KeyFile = certFile, keyFile
	if err := c.Ping(t.Context()); err != nil {
		t.Error(err)
	}
}
