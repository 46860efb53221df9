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
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config"
)

const token = "the-command-token-1"

func newTestClient(t *testing.T, url string, more ...string) client {
	t.Helper()
	p := &process{environ: env(t, append(more, "OUTBOXD_HTTP_ADDR="+strings.TrimPrefix(url, "http://"))...)}
	p.stderr = new(strings.Builder)
	if err := p.loadConfig(config.Load); err != nil {
		t.Fatal(err)
	}
	return client{p.cfg}
}

func TestClientSendsActionsAndMapsErrors(t *testing.T) {
	t.Parallel()
	var got struct {
		Actor, Reason string
		Arguments     struct{ ID string }
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer "+token:
			w.WriteHeader(http.StatusUnauthorized)
			_, _ = fmt.Fprint(w, `{"error":"token required"}`)
		case r.URL.Path == "/actions/fail":
			w.WriteHeader(http.StatusConflict)
			_, _ = fmt.Fprint(w, `{"error":"e","code":"foreign","exit":3,"found":"another","fix":"Fix it.","advice":{"headline":"another","steps":[{"text":"Fix it."}]}}`)
		case r.URL.Path == "/actions/list" && r.Method == http.MethodGet:
			_, _ = fmt.Fprintf(w, "%q", r.URL.Query().Get("topic"))
		case r.URL.Path == "/actions/pause" && r.Method == http.MethodPost && json.NewDecoder(r.Body).Decode(&got) == nil:
			_, _ = fmt.Fprint(w, `{"state":"paused"}`)
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	}))
	defer server.Close()
	c := newTestClient(t, server.URL, "OUTBOXD_HTTP_TOKEN="+token)
	var result struct{ State string }
	err := c.post(t.Context(), "pause", "why", map[string]string{"id": "7"}, &result)
	if err != nil {
		t.Errorf("post: %v", err)
	}
	expect.Equal(t, "state in the result", result.State, "paused")
	expect.Equal(t, "reason in the request", got.Reason, "why")
	expect.Equal(t, "id in the request", got.Arguments.ID, "7")
	expect.Equal(t, "the request has an actor", got.Actor != "", true)

	var topic string
	if err := c.get(t.Context(), "list", url.Values{"topic": {"a b"}}, &topic); err != nil {
		t.Errorf("get: %v", err)
	}
	expect.Equal(t, "result of get", topic, "a b")

	err = c.post(t.Context(), "fail", "", nil, &result)
	if !fault.Is(err, fault.CodeForeign) {
		t.Fatalf("failed action: got %v, want the code %s", err, fault.CodeForeign)
	}
	expect.Equal(t, "failed action: exit code", fault.ExitCode(err), 3)
	expect.Equal(t, "failed action: fix", fault.As(err).Fix.String(), "Fix it.")

	err = c.post(t.Context(), "other", "", nil, &result)
	if err == nil {
		t.Fatal("an unknown action succeeded")
	}
	expect.Contains(t, "unknown action", err.Error(), "404")

	for name, c := range map[string]client{
		"no token":      newTestClient(t, server.URL),
		"a wrong token": newTestClient(t, server.URL, "OUTBOXD_HTTP_TOKEN="+token+"x"),
	} {
		err := c.post(context.Background(), "pause", "", nil, &result)
		if fault.As(err) == nil {
			t.Fatalf("%s: got %v, want a fault", name, err)
		}
		expect.Equal(t, name+": exit code", fault.ExitCode(err), 2)
		expect.Contains(t, name+": fix", fault.As(err).Fix.String(), "OUTBOXD_HTTP_TOKEN")
		expect.Lacks(t, name+": error", err.Error(), token)
	}
	c = newTestClient(t, "http://127.0.0.1:1", "OUTBOXD_HTTP_TOKEN="+token)
	if err := c.post(t.Context(), "pause", "", nil, &result); !fault.Is(err, fault.CodeNotReached) {
		t.Errorf("no instance: %v", err)
	}
}

func TestDialAddress(t *testing.T) {
	t.Parallel()
	for addr, want := range map[string]string{
		":8080":       "localhost:8080",
		"0.0.0.0:1":   "localhost:1",
		"[::]:1":      "localhost:1",
		"127.0.0.1:1": "127.0.0.1:1",
		"db:1":        "db:1",
	} {
		if got := dialAddress(addr); got != want {
			t.Errorf("dialAddress(%s) = %s, want %s", addr, got, want)
		}
	}
}

func TestCommandsNameTheAddressThatAnotherProgramHas(t *testing.T) {
	t.Parallel()
	for name, answer := range map[string]struct {
		code int
		body string
	}{
		"Spring Boot":               {404, `{"timestamp":"2026-11-30T12:00:00Z","status":404,"error":"Not Found","path":"/status"}`},
		"Spring Security":           {401, ""},
		"Spring Security with CSRF": {403, `{"status":403,"error":"Forbidden"}`},
		"a login page":              {200, "<html>"},
		"an error like outboxd's":   {404, `{"error":"no such route"}`},
		"an error with a code":      {500, `{"error":"no such route","code":"E17"}`},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(answer.code)
			_, _ = fmt.Fprint(w, answer.body)
		}))
		t.Cleanup(server.Close)
		environ := env(t, "OUTBOXD_HTTP_ADDR="+server.Listener.Addr().String(), "OUTBOXD_HTTP_TOKEN="+token)
		for _, command := range []string{
			"status", "pause --yes", "resume --yes", "skip --id 7 --yes",
			"parked list", "parked show orders", "parked release --all --yes", "parked drop orders --reason obsolete --yes",
		} {
			code, _, stderr := run(t, environ, strings.Fields(command)...)
			what := name + ": " + command
			expect.Equal(t, what+" fails", code != 0, true)
			expect.Contains(t, what, stderr, "OUTBOXD_HTTP_ADDR")
			expect.Lacks(t, what, stderr, "report this error")
		}
	}
}

func TestRunNamesTheAddressThatAnotherProgramHas(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	code, _, stderr := run(t, env(t, "OUTBOXD_HTTP_ADDR="+server.Listener.Addr().String()), "run")
	expect.Equal(t, "exit code", code, 2)
	expect.Contains(t, "the log", stderr, "Set OUTBOXD_HTTP_ADDR")
}
