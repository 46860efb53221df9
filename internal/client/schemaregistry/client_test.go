package schemaregistry

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/sr/srfake"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
)

// requireFault checks that err makes events wait, and that its text or fix contains each of texts.
func requireFault(t *testing.T, err error, texts ...string) {
	t.Helper()
	if !fault.Is(err, fault.CodeSchemaUnavailable) {
		t.Fatalf("got %v, want schema_unavailable", err)
	}
	all := err.Error() + " " + fault.As(err).Fix.String()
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
	c := Client{URLs: []string{server.URL}, Credentials: func() (string, string, error) { return "key", password, nil }}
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

func TestNextURLIsTriedIfOneFails(t *testing.T) {
	t.Parallel()
	registry := srfake.New()
	t.Cleanup(registry.Close)
	registry.SeedSchema("s", 1, 1, record("a"))
	for name, respond := range map[string]func(w http.ResponseWriter){
		"503":  func(w http.ResponseWriter) { w.WriteHeader(http.StatusServiceUnavailable) },
		"404":  func(w http.ResponseWriter) { w.WriteHeader(http.StatusNotFound) },
		"HTML": func(w http.ResponseWriter) { _, _ = io.WriteString(w, "<html>") },
		"truncated": func(w http.ResponseWriter) {
			w.Header().Set("Content-Length", "100")
			_, _ = io.WriteString(w, `{"id":1,`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			broken := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { respond(w) }))
			defer broken.Close()
			_, err := (&Client{URLs: []string{broken.URL}}).version(t.Context(), "s", 0, nil)
			requireFault(t, err)
			if _, err := (&Client{URLs: []string{broken.URL, registry.URL()}}).version(t.Context(), "s", 0, nil); err != nil {
				t.Error(err)
			}
		})
	}
}

// A refresh gives up before a request times out, so it never gets past a URL that does not respond.
func TestLookupStartsAfterTheURLThatFailed(t *testing.T) {
	t.Parallel()
	registry := srfake.New()
	defer registry.Close()
	ctx, cancel := context.WithCancel(t.Context())
	var requests atomic.Int64
	silent := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		requests.Add(1)
		cancel()
		panic(http.ErrAbortHandler)
	}))
	defer silent.Close()
	c := Client{URLs: []string{silent.URL, registry.URL()}}
	requireFault(t, c.Ping(ctx))
	if err := c.Ping(t.Context()); err != nil || requests.Load() != 1 {
		t.Errorf("%d requests to the first URL: %v", requests.Load(), err)
	}
}

func TestRedirectDoesNotLeaveTLS(t *testing.T) {
	t.Parallel()
	plain := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("an unencrypted request, with credentials: %t", r.Header.Get("Authorization") != "")
	}))
	defer plain.Close()
	server := httptest.NewTLSServer(http.RedirectHandler(plain.URL, http.StatusFound))
	defer server.Close()
	c := Client{URLs: []string{server.URL}, Credentials: func() (string, string, error) { return "key", "", nil }, CAFile: writePEM(t, "CERTIFICATE", server.Certificate().Raw)}
	requireFault(t, c.Ping(t.Context()), "HTTP 302", "base URL")
}

func writePEM(t *testing.T, kind string, der []byte) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "file.pem")
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestMutualTLS(t *testing.T) {
	t.Parallel()
	registry := srfake.New()
	defer registry.Close()
	server := httptest.NewUnstartedServer(registry.Handler())
	server.TLS, server.Config.ErrorLog = &tls.Config{ClientAuth: tls.RequireAnyClientCert, MaxVersion: tls.VersionTLS12}, zap.NewStdLog(zap.NewNop())
	server.StartTLS()
	defer server.Close()
	key, err := x509.MarshalPKCS8PrivateKey(server.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	certFile, keyFile := writePEM(t, "CERTIFICATE", server.Certificate().Raw), writePEM(t, "PRIVATE KEY", key)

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
