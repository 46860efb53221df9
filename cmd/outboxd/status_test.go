package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestStatusPrintsTheInstanceState(t *testing.T) {
	t.Parallel()
	body := `{"name":"shop-outbox","sentence":"…","headline":"Nothing to do.","positions":{"read":"p1","settled":"","saved":"p0"},"in_flight":{"events":3,"oldest":{"topic":"orders","partition":0,"id":"e7","since":"2026-11-30T12:00:00Z","tries":5,"error":"e"}},"unsaved_events":2,"lag_seconds":1.5,"counts":{"read":9,"delivered":6}}`
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer view-secret" {
			w.WriteHeader(http.StatusUnauthorized)
			_, _ = fmt.Fprint(w, `{"error":"the view token is required"}`)
			return
		}
		_, _ = fmt.Fprintln(w, body)
	}))
	defer server.Close()
	addr := "OUTBOXD_HTTP_ADDR=" + strings.TrimPrefix(server.URL, "http://")
	environ := append(env(t, addr), "OUTBOXD_HTTP_VIEW_TOKEN=view-secret")
	o := invoke(t, environ, "status")
	o.expectExit(0)
	expect.Prefix(t, "status", o.stdout, "Nothing to do.\n\nshop-outbox is ")
	expect.Contains(t, "status", strings.Join(strings.Fields(o.stdout), " "), "and is not ready.", "It has delivered 6 events", "It is 2s behind",
		`the oldest is event "e7" for orders/0, 5 failed attempts, last error: e, since 2026-11-30T12:00:00Z`)

	o = invoke(t, environ, "status", "--json")
	o.expectExit(0)
	o.expectStdout(body + "\n")

	o = invoke(t, env(t, addr), "status").about("without the token")
	o.expectExit(2)
	o.expectFound("view token")

	environ = env(t, "OUTBOXD_HTTP_ADDR=127.0.0.1:1", "OUTBOXD_HTTP_VIEW_TOKEN=view-secret")
	o = invoke(t, environ, "status").about("no instance")
	o.expectExit(1)
	o.expectLogged("code", "not_reached")
	o.expectNotInStderr("view-secret")

	invoke(t, env(t, "OUTBOXD_HTTP_ADDR=off"), "status").about("HTTP is off").expectExit(2)
}

func TestStatusPrintsOneCommandPerLine(t *testing.T) {
	t.Parallel()
	body := `{"name":"orders","state":"held","sentence":"…","headline":"Publishing stopped.",
		"explanation":{"steps":[{"text":"Fix it."},{"text":"This command retries now:","commands":["outboxd resume"]}]},
		"positions":{"saved":"` + encodedPosition + `"}}`
	environ := env(t, statusServer(t, body), "OUTBOXD_NAME=orders")
	_, stdout, stderr := run(t, environ, "status")
	for _, part := range []string{
		"orders is held since ",
		"Publishing stopped.\nFix it.\nThis command retries now:\n  outboxd resume\n\n",
	} {
		if !strings.Contains(stdout, part) {
			t.Errorf("%s%s lacks %q", stdout, stderr, part)
		}
	}
	if _, stdout, _ = run(t, environ, "status", "--json"); !strings.Contains(stdout, encodedPosition) {
		t.Errorf("--json lacks the encoded position: %s", stdout)
	}
}

func TestCommandsToAnInstanceNeedOnlyItsAddress(t *testing.T) {
	t.Parallel()
	address := statusServer(t, `{"name":"orders","state":"paused","sentence":"orders is paused"}`)
	o := invoke(t, []string{address}, "status")
	o.expectExit(0)
	o.expectInStdout("orders is paused since ")
	for _, command := range []string{"pause", "resume"} {
		invoke(t, []string{address, "OUTBOXD_HTTP_TOKEN=0123456789abcdef0123"}, command, "--yes").expectExit(0)
	}
	if code, _, _ := run(t, []string{address, "OUTBOXD_NAME=invoices"}, "status"); code != 2 {
		t.Errorf("status of another connector than the named one: exit %d, want 2", code)
	}
}

func statusServer(t *testing.T, body string) (variable string) {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, body)
	}))
	t.Cleanup(server.Close)
	return "OUTBOXD_HTTP_ADDR=" + server.Listener.Addr().String()
}

func TestStatusRejectsAnotherService(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]int{
		`{"name":"invoices","sentence":"invoices is active"}`: 2,
		`{"status":"UP"}`: 1,
	} {
		for _, args := range [][]string{{"status"}, {"status", "--json"}} {
			o := invoke(t, env(t, statusServer(t, body), "OUTBOXD_NAME=orders"), args...).about(body)
			o.expectExit(want)
			o.expectStdout("")
			o.expectInStderr("OUTBOXD_HTTP_ADDR")
		}
	}
}

func TestOutputEscapesControlCharacters(t *testing.T) {
	t.Parallel()
	environ := env(t, statusServer(t, "{\"name\":\"orders\",\"sentence\":\"…\",\"headline\":\"é\u009b2J \\u001b[2J\"}"),
		"OUTBOXD_NAME=orders")
	for _, args := range [][]string{{"status"}, {"status", "--json"}, {"parked", "é\u009b2J \x1b[2J"}} {
		if _, stdout, stderr := run(t, environ, args...); !strings.Contains(stdout+stderr, `é\u009b2J \u001b[2J`) {
			t.Errorf("%q printed %q", args, stdout+stderr)
		}
	}
}

func TestPrintedCommandsKeepTheEnvFile(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "my shop.env")
	address := statusServer(t, `{"name":"shop","sentence":"…","headline":"Stopped.","explanation":{"steps":[{"commands":["outboxd resume"]}]}}`)
	if err := os.WriteFile(file, []byte(address), 0o600); err != nil {
		t.Fatal(err)
	}
	_, stdout, stderr := run(t, nil, "status", "--env-file", file)
	if want := "\n  outboxd resume --env-file '" + file + "'\n"; !strings.Contains(stdout, want) {
		t.Errorf("%s%s lacks %q", stdout, stderr, want)
	}
}

func TestRefusalOfAStandbyRepeatsTheCommandForTheActiveHost(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusConflict)
		fmt.Fprint(w, `{"error":"e","code":"wrong_state","exit":1,"active":{"host":"web-2","command_address":":8081"}}`)
	}))
	defer server.Close()
	environ := []string{"OUTBOXD_HTTP_ADDR=" + server.Listener.Addr().String(), "OUTBOXD_HTTP_TOKEN=0123456789abcdef0123", "OUTBOXD_LOG_FORMAT=console"}
	o := invoke(t, environ, "pause", "--yes", "--reason", "a move")
	o.expectExit(1)
	o.expectInStderr("Run this on web-2:\n  OUTBOXD_HTTP_ADDR=:8081 outboxd pause --yes --reason 'a move'\n")
}
