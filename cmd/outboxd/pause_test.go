package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/server/admin"
)

func TestPauseResumeAndSkipReachTheInstance(t *testing.T) {
	t.Parallel()
	var path, name string // of the last request
	body := `{"name":"orders","state":"paused","position":"` + encodedPosition + `","note":"Watch the disk."}`
	code := http.StatusOK
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path = r.URL.Path
		name = r.Header.Get(admin.NameHeader)
		w.WriteHeader(code)
		_, _ = fmt.Fprint(w, body)
	}))
	defer server.Close()
	environ := env(t, "OUTBOXD_HTTP_ADDR="+strings.TrimPrefix(server.URL, "http://"), "OUTBOXD_HTTP_TOKEN="+token,
		"OUTBOXD_NAME=orders")
	o := invoke(t, environ, "pause")
	o.expectExit(2)
	o.expectInStderr("--yes")
	expect.Equal(t, "path requested without --yes", path, "")

	for _, c := range []struct{ args, path, out string }{
		{"pause --yes --reason x", "/actions/pause", "orders is paused, and publishes nothing, even after a restart.\nWatch the disk.\nTo continue publishing, run:\n  outboxd resume\n"},
		{"pause --yes --json", "/actions/pause", `"position": "` + encodedPosition},
		{"resume --yes", "/actions/resume", "Resumed orders."},
		{"skip --yes --id e7", "/actions/skip", `event "e7" is excluded (skipped); the running instance is paused`},
		{"skip --yes --id e7 --json", "/actions/skip", `"state": "paused"`},
	} {
		path = ""
		o := invoke(t, environ, strings.Fields(c.args)...)
		o.expectExit(0)
		o.expectInStdout(c.out)
		o.expectNotInStdout(token)
		o.expectNotInStderr(token)
		expect.Equal(t, c.args+": requested path", path, c.path)
		expect.Equal(t, c.args+": name in the request", name, "orders")
	}

	code = http.StatusConflict
	body = `{"code":"wrong_state","exit":1,"found":"it did not stop at an event","fix":"See outboxd status.","advice":{"headline":"it did not stop at an event"}}`
	o = invoke(t, environ, "skip", "--yes", "--id", "e7").about("wrong state")
	o.expectExit(1)
	o.expectLogged("code", "wrong_state")

	// Without an instance, skip takes the lease to save the decision, which needs the database.
	environ = env(t, "OUTBOXD_HTTP_ADDR=127.0.0.1:1", "OUTBOXD_HTTP_TOKEN="+token)
	o = invoke(t, environ, "skip", "--yes", "--id", "e7").about("no instance")
	o.expectExit(1)
	o.expectLogged("code", "not_reached")
	o.expectInStderr("OUTBOXD_SOURCE_URL")
}

func TestSignalLeavesTheRemainingEntriesParked(t *testing.T) {
	t.Parallel()
	stop := make(chan struct{})
	released := 0
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/status":
			_, _ = fmt.Fprint(w, `{"name":"shop","state":"active","sentence":"Publishing.","parked":{"aggregates":3}}`)
			return
		case "/actions/parked-list":
			t.Error("the entries were listed, although the status has their number")
		}
		_, _ = io.Copy(io.Discard, r.Body) // the server detects a disconnect only after the body is read
		released++
		if released == 1 {
			close(stop)
			<-r.Context().Done()
		}
		_, _ = fmt.Fprint(w, `{}`)
	}))
	environ := env(t, "OUTBOXD_HTTP_ADDR="+strings.TrimPrefix(server.URL, "http://"), "OUTBOXD_HTTP_TOKEN="+token, "OUTBOXD_NAME=shop")
	var stderr strings.Builder
	p := &process{environ: environ, stdout: io.Discard, stderr: &stderr, stop: stop}
	code := p.execute(t.Context(), []string{"parked", "release", "--all", "--yes"})
	server.Close() // waits for its handlers
	expect.Equal(t, "exit code", code, 1)
	expect.Equal(t, "releases started", released, 1)
	expect.Prefix(t, "logged found", lastLine(t, stderr.String())["found"].(string), "interrupted before")
}
