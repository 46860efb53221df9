package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/server/admin"
)

func TestPauseResumeAndSkipReachTheInstance(t *testing.T) {
	t.Parallel()
	path, name, body, code := "", "", `{"name":"orders","state":"paused","position":"`+encodedPosition+`","note":"Watch the disk."}`, http.StatusOK
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path, name = r.URL.Path, r.Header.Get(admin.NameHeader)
		w.WriteHeader(code)
		_, _ = fmt.Fprint(w, body)
	}))
	defer server.Close()
	environ := env(t, "OUTBOXD_HTTP_ADDR="+strings.TrimPrefix(server.URL, "http://"), "OUTBOXD_HTTP_TOKEN="+token, "OUTBOXD_NAME=orders")
	if exit, _, stderr := run(t, environ, "pause"); exit != 2 || path != "" || !strings.Contains(stderr, "--yes") {
		t.Errorf("without --yes: exit %d, path %q, %s", exit, path, stderr)
	}
	for _, c := range []struct{ args, path, out string }{
		{"pause --yes --reason x", "/actions/pause", "orders is paused, saved at 0/1A2B3C8\nWatch the disk.\n"},
		{"pause --yes --json", "/actions/pause", `"position": "` + encodedPosition},
		{"resume --yes", "/actions/resume", "orders is paused"},
		{"skip --yes --id e7", "/actions/skip", `event "e7" was skipped; the running instance is paused`},
		{"skip --yes --id e7 --json", "/actions/skip", `"state": "paused"`},
	} {
		path = ""
		exit, stdout, stderr := run(t, environ, strings.Fields(c.args)...)
		if exit != 0 || path != c.path || name != "orders" || !strings.Contains(stdout, c.out) || strings.Contains(stdout+stderr, token) {
			t.Errorf("%s: exit %d, path %q, name %q, %s%s", c.args, exit, path, name, stdout, stderr)
		}
	}
	code, body = http.StatusConflict, `{"code":"wrong_state","exit":1,"found":"it did not stop at an event","fix":"See outboxd status."}`
	if exit, _, stderr := run(t, environ, "skip", "--yes", "--id", "e7"); exit != 1 || lastLine(t, stderr)["code"] != "wrong_state" {
		t.Errorf("wrong state: exit %d, %s", exit, stderr)
	}
	// Without an instance, skip takes the lease to save the decision, which needs the database.
	environ = env(t, "OUTBOXD_HTTP_ADDR=127.0.0.1:1", "OUTBOXD_HTTP_TOKEN="+token)
	if exit, _, stderr := run(t, environ, "skip", "--yes", "--id", "e7"); exit != 1 || lastLine(t, stderr)["code"] != "not_reached" || !strings.Contains(stderr, "OUTBOXD_SOURCE_URL") {
		t.Errorf("no instance: exit %d, %s", exit, stderr)
	}
}

func TestSignalLeavesTheRemainingEntriesParked(t *testing.T) {
	t.Parallel()
	stop, released := make(chan struct{}), 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/actions/parked-list" {
			_, _ = fmt.Fprint(w, `[{"id":"t/a"},{"id":"t/b"},{"id":"t/c"}]`)
			return
		}
		_, _ = io.Copy(io.Discard, r.Body) // the server detects a disconnect only after the body is read
		if released++; released == 1 {
			close(stop)
			<-r.Context().Done()
		}
		_, _ = fmt.Fprint(w, `{}`)
	}))
	environ := env(t, "OUTBOXD_HTTP_ADDR="+strings.TrimPrefix(server.URL, "http://"), "OUTBOXD_HTTP_TOKEN="+token)
	var stderr strings.Builder
	p := &process{environ: environ, stdout: io.Discard, stderr: &stderr, stop: stop}
	code := p.execute(t.Context(), []string{"parked", "release", "--all", "--yes"})
	server.Close() // waits for its handlers
	if code != 1 || released != 1 || !strings.HasPrefix(lastLine(t, stderr.String())["found"].(string), "interrupted before") {
		t.Errorf("exit %d, %d releases were started, %s", code, released, &stderr)
	}
}
