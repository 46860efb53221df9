package kafkaconn

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/outboxd/outboxd/fault"
)

func credentialsFor(t *testing.T, handler http.HandlerFunc) *ClientCredentials {
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	return &ClientCredentials{URL: server.URL, ID: "client", Scope: "a b", Secret: func() (string, error) { return "canary-secret", nil }}
}

func TestTokenIsCachedUntilRefusedAndSecretIsReread(t *testing.T) {
	t.Parallel()
	c := credentialsFor(t, func(w http.ResponseWriter, r *http.Request) {
		id, secret, _ := r.BasicAuth()
		if id != "client" || r.FormValue("scope") != "a b" || r.FormValue("grant_type") != "client_credentials" || r.Header.Get("Accept") != "application/json" {
			t.Errorf("unexpected request: client %q, form %v", id, r.Form)
		}
		w.Header().Set("Content-Type", "text/plain")
		fmt.Fprintf(w, `{"access_token":"for-%s"}`, secret)
	})
	reads := 0
	c.Secret = func() (string, error) { reads++; return fmt.Sprint(reads), nil }
	for _, step := range []struct{ refused, want string }{{"", "for-1"}, {"another token", "for-1"}, {"for-1", "for-2"}} {
		c.Refused(step.refused)
		if got, err := c.Token(t.Context()); got != step.want || err != nil {
			t.Fatalf("after Refused(%q): got %q, %v; want %q", step.refused, got, err, step.want)
		}
	}
}

func TestTokenIsRefreshedAtFourFifthsOfItsLifetime(t *testing.T) {
	t.Parallel()
	for expiresIn, want := range map[string]time.Duration{
		`"1000"`: 800 * time.Second, // a string, as from the v1 endpoint of Microsoft Entra ID
		"1000":   800 * time.Second, "0": 48 * time.Second, "-5": 48 * time.Second,
	} {
		c := credentialsFor(t, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"access_token":"t","expires_in":%s}`, expiresIn)
		})
		_, err := c.Token(t.Context())
		if got := time.Until(c.refreshAt); err != nil || got > want || got < want-10*time.Second {
			t.Errorf("expires_in %s: refresh in %v, %v; want %v", expiresIn, got, err, want)
		}
	}
}

func TestTokenErrorsAreClassifiedAndOmitTheBody(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		status int
		body   string
		code   string // empty: retriable
	}{
		{"server error", 503, "canary", ""},
		{"rate limit", 429, "canary", ""},
		{"connection closed in the body", 200, "short", ""},
		{"wrong credentials", 401, `{"error":"invalid_client","echo":"canary"}`, fault.CodeAccessDenied},
		{"redirect", 307, "canary", fault.CodeAccessDenied},
		{"HTML page", 200, "<html>canary", fault.CodeConfig},
		{"no token", 200, `{"id_token":"canary"}`, fault.CodeConfig},
		{"oversized response", 200, strings.Repeat(" ", maxTokenResponse) + `{"access_token":"canary"}`, fault.CodeConfig},
	} {
		var requests atomic.Int32
		_, err := credentialsFor(t, func(w http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			w.Header().Set("Location", "/elsewhere")
			if c.body == "short" {
				w.Header().Set("Content-Length", "100")
			}
			w.WriteHeader(c.status)
			_, _ = io.WriteString(w, c.body)
		}).Token(t.Context())
		if err == nil || strings.Contains(err.Error(), "canary") || requests.Load() != 1 || (fault.As(err) == nil) != (c.code == "") || c.code != "" && !fault.Is(err, c.code) {
			t.Errorf("%s: got %v after %d requests, want code %q after 1", c.name, err, requests.Load(), c.code)
		}
	}
}
