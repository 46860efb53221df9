package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
)

const token = "the-acting-token-1"

// asking is a process that is configured to ask server.
func asking(t *testing.T, server *httptest.Server, more ...string) *process {
	t.Helper()
	p := &process{environ: env(t, append(more, "OUTBOXD_HTTP_ADDR="+strings.TrimPrefix(server.URL, "http://"))...)}
	p.stderr = new(strings.Builder)
	if err := p.load(""); err != nil {
		t.Fatal(err)
	}
	return p
}

func TestTell(t *testing.T) {
	t.Parallel()
	var got struct {
		Actor, Reason string
		Arguments     struct{ ID string }
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer "+token:
			w.WriteHeader(http.StatusUnauthorized)
			_, _ = fmt.Fprint(w, `{"error":"the acting token is needed"}`)
		case r.URL.Path == "/actions/refuse":
			w.WriteHeader(http.StatusConflict)
			_, _ = fmt.Fprint(w, `{"error":"e","code":"foreign","exit":3,"found":"another","fix":"Look."}`)
		case r.URL.Path == "/actions/list" && r.Method == http.MethodGet:
			_, _ = fmt.Fprintf(w, "%q", r.URL.Query().Get("topic"))
		case r.URL.Path == "/actions/pause" && r.Method == http.MethodPost && json.NewDecoder(r.Body).Decode(&got) == nil:
			_, _ = fmt.Fprint(w, `{"state":"paused"}`)
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer server.Close()
	p := asking(t, server, "OUTBOXD_HTTP_TOKEN="+token)
	var answer struct{ State string }
	err := p.tell(t.Context(), "pause", "why", map[string]string{"id": "7"}, &answer)
	if err != nil || answer.State != "paused" || got.Reason != "why" || got.Arguments.ID != "7" || got.Actor == "" {
		t.Errorf("%v, answer %+v, told %+v", err, answer, got)
	}
	var topic string
	if err := p.inquire(t.Context(), "list", url.Values{"topic": {"a b"}}, &topic); err != nil || topic != "a b" {
		t.Errorf("asked: %q, %v", topic, err)
	}
	if err := p.tell(t.Context(), "refuse", "", nil, &answer); !fault.Is(err, fault.CodeForeign) || fault.ExitCode(err) != 3 || fault.As(err).Fix != "Look." {
		t.Errorf("refused: %v", err)
	}
	if err := p.tell(t.Context(), "other", "", nil, &answer); err == nil || !strings.Contains(err.Error(), "404") {
		t.Errorf("unknown: %v", err)
	}
	for name, p := range map[string]*process{"no token": asking(t, server), "a wrong token": asking(t, server, "OUTBOXD_HTTP_TOKEN="+token+"x")} {
		err := p.tell(context.Background(), "pause", "", nil, &answer)
		if fault.ExitCode(err) != 2 || !strings.Contains(fault.As(err).Fix, "OUTBOXD_HTTP_TOKEN") || strings.Contains(err.Error(), token) {
			t.Errorf("%s: %v", name, err)
		}
	}
	server.Close()
	if err := p.tell(t.Context(), "pause", "", nil, &answer); !fault.Is(err, fault.CodeNotReached) {
		t.Errorf("nobody there: %v", err)
	}
}
