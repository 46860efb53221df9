package admin

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/source/tenant"
)

func newServer(in Instance) *Server {
	s := New(Config{
		Instance: func() Instance { return in },
		Metrics:  http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "metrics here") }),
		Hosts:    []string{"Relay.example"},
		Now:      func() time.Time { return now },
		Log:      zap.NewNop(),
	})
	s.limits = limits
	return s
}

func send(s *Server, method, host, target string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, target, nil)
	r.Host = host
	rec := httptest.NewRecorder()
	s.Handler().ServeHTTP(rec, r)
	return rec
}

func TestRoutes(t *testing.T) {
	t.Parallel()
	healthy := Instance{Status: pipeline.Status{State: pipeline.Active, Since: now}}
	stuck := Instance{Status: pipeline.Status{State: pipeline.Active, Since: ago(time.Hour)}}
	lost := Instance{Status: pipeline.Status{State: pipeline.Stopped, Err: fault.Position(fault.CodePositionLost, "", nil, "gone")}}
	tests := []struct {
		name     string
		instance Instance
		method   string
		target   string
		code     int
		body     string // a substring
	}{
		{"alive", healthy, "GET", "/livez", 200, `"live": true`},
		{"alive while stuck", stuck, "GET", "/livez", 200, `"state": "active"`},
		{"alive while stopped", lost, "GET", "/livez", 200, `"state": "stopped"`},
		{"ready", healthy, "GET", "/readyz", 200, `"role": "active"`},
		{"ready as active", healthy, "GET", "/readyz?role=active", 200, `"ready": true`},
		{"stuck", stuck, "GET", "/readyz", 503, `"reason": "no data from the source for 1h0m0s"`},
		{"standby", Instance{Status: pipeline.Status{State: pipeline.Standby}}, "GET", "/readyz", 200, `"role": "standby"`},
		{"standby as active", Instance{Status: pipeline.Status{State: pipeline.Standby}}, "GET", "/readyz?role=active", 503, `"ready": false`},
		{"paused", Instance{Status: pipeline.Status{State: pipeline.Paused, Paused: &checkpoint.Paused{By: "ann@box"}}}, "GET", "/readyz", 200, "paused by ann@box"},
		{"paused as active", Instance{Status: pipeline.Status{State: pipeline.Paused, Paused: &checkpoint.Paused{By: "ann@box"}}}, "GET", "/readyz?role=active", 503, "paused by ann@box, but the request requires an active instance"},
		{"alive while paused", Instance{Status: pipeline.Status{State: pipeline.Paused}}, "GET", "/livez", 200, `"state": "paused"`},
		{"alive while held", Instance{Status: pipeline.Status{State: pipeline.Held, Err: lost.Err}}, "GET", "/livez", 200, `"state": "held"`},
		{"unknown role", healthy, "GET", "/readyz?role=leader", 400, "role can only be active"},
		{"stopped", lost, "GET", "/readyz", 503, "position_lost: gone"},
		{"metrics", healthy, "GET", "/metrics", 200, "metrics here"},
		{"status", healthy, "GET", "/status", 200, `"sentence": `},
		{"head", healthy, "HEAD", "/readyz", 200, ""},
		{"post", healthy, "POST", "/readyz", 405, "only GET and HEAD"},
		{"delete an unknown path", healthy, "DELETE", "/nowhere", 405, "only GET and HEAD"},
		{"unknown path", healthy, "GET", "/nowhere", 404, ""},
		{"page", healthy, "GET", "/", 200, "<title>"},
		{"page, head", healthy, "HEAD", "/", 200, ""},
		{"feed, head", healthy, "HEAD", "/events", 200, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			rec := send(newServer(tt.instance), tt.method, "127.0.0.1:8080", tt.target)
			if rec.Code != tt.code || !strings.Contains(rec.Body.String(), tt.body) {
				t.Errorf("got %d %s, want %d with %s", rec.Code, rec.Body, tt.code, tt.body)
			}
			if rec.Code == 405 && rec.Header().Get("Allow") != "GET, HEAD" {
				t.Error("405 without Allow")
			}
			if rec.Header().Get("X-Content-Type-Options") != "nosniff" || rec.Header().Get("Cache-Control") != "no-store" {
				t.Errorf("headers %v", rec.Header())
			}
		})
	}
}

func TestMetricsAreOptional(t *testing.T) {
	t.Parallel()
	s := New(Config{Instance: func() Instance { return Instance{} }, Log: zap.NewNop()})
	if rec := send(s, "GET", "localhost", "/metrics"); rec.Code != 404 {
		t.Errorf("got %d, want 404", rec.Code)
	}
}

func TestUnknownHostsAreRejected(t *testing.T) {
	t.Parallel()
	tests := []struct {
		host string
		ok   bool
	}{
		{"127.0.0.1:8080", true},
		{"10.1.2.3", true},
		{"[::1]:8080", true},
		{"[fe80::1]", true},
		{"localhost:8080", true},
		{"LocalHost.", true},
		{"", true},
		{"relay.example:80", true},
		{"RELAY.example", true},
		{"evil.example:8080", false},
		{"relay.example.evil.example", false},
		{"localhost.evil.example", false},
		{"127.0.0.1.evil.example", false},
		{"2130706433", false},
		{"a:b:c", false},
	}
	for _, tt := range tests {
		t.Run(tt.host, func(t *testing.T) {
			t.Parallel()
			for _, path := range []string{"/", "/status", "/actions/pause", "/metrics/../status", "/nowhere"} {
				if rec := send(newServer(Instance{Status: pipeline.Status{State: pipeline.Active}}), "GET", tt.host, path); strings.Contains(rec.Body.String(), "Host name is not allowed") == tt.ok {
					t.Errorf("%s returned %d, want allowed %v", path, rec.Code, tt.ok)
				}
			}
		})
	}
	if body := send(newServer(Instance{}), "GET", "db1.internal.:8080", "/").Body.String(); !strings.Contains(body, "add db1.internal to OUTBOXD_HTTP_HOSTS") {
		t.Errorf("the response does not say what to set: %s", body)
	}
}

func TestStatusReflectsTheInstance(t *testing.T) {
	t.Parallel()
	cause := errors.New("server said no")
	r := Instance{
		Name: "orders", Version: "1.2.3",
		Positions: Positions{"r", "s", "v", "R", "S", "V"},
		Status: pipeline.Status{
			State: pipeline.Waiting, Since: ago(time.Minute),
			Err:            fmt.Errorf("open: %w", fault.Config(fault.CodeGrantMissing, "GRANT it.", cause, "role lacks a privilege")),
			InFlightEvents: 1, InFlightBytes: 2, UnsavedEvents: 3, CaughtUpAt: ago(1500 * time.Millisecond),
			LastDelivered: ago(time.Second), SaveErr: errors.New("disk full"),
			EventsRead: 10, EventsDelivered: 9, Sessions: 2,
		},
	}
	rec := send(newServer(r), "GET", "127.0.0.1", "/status")
	body := rec.Body.String()
	if !strings.HasPrefix(body, "{\n  \"sentence\": \"orders is waiting since ") {
		t.Errorf("does not begin with the sentence: %.80s", body)
	}
	dec := json.NewDecoder(strings.NewReader(body))
	dec.DisallowUnknownFields()
	var got Status
	if err := dec.Decode(&got); err != nil {
		t.Fatal(err)
	}
	want := Status{
		Sentence: got.Sentence, Headline: "Publishing is interrupted: role lacks a privilege (grant_missing).", Detail: got.Detail, Todo: "GRANT it.", Explanation: got.Explanation,
		Name: "orders", Version: "1.2.3", State: "waiting", Since: ago(time.Minute),
		Blocked:       "waiting: open: grant_missing: role lacks a privilege: server said no",
		UnsavedEvents: 3, LagSeconds: 1.5, SaveError: "disk full",
	}
	want.Positions = r.Positions
	want.InFlight.Events, want.InFlight.Bytes = 1, 2
	want.Counts.Read, want.Counts.Delivered, want.Counts.Sessions = 10, 9, 2
	want.Last.Delivered = ago(time.Second)
	wantErr := Failure{"grant_missing", "role lacks a privilege", "GRANT it.", "open: grant_missing: role lacks a privilege: server said no"}
	if got.Error == nil || *got.Error != wantErr {
		t.Errorf("error %+v, want %+v", got.Error, wantErr)
	}
	if got.Error = nil; !reflect.DeepEqual(got, want) {
		t.Errorf("got\n%+v\nwant\n%+v", got, want)
	}
	if strings.Contains(body, "0001-01-01") {
		t.Errorf("contains a zero time: %s", body)
	}
}

func TestPlainErrorHasOnlyText(t *testing.T) {
	t.Parallel()
	if f := newFailure(errors.New("lost connection")); *f != (Failure{Text: "lost connection"}) {
		t.Errorf("got %+v", f)
	}
}

func TestDeadlockedEngineFailsTheProbes(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"/livez", "/readyz", "/status"} {
		synctest.Test(t, func(t *testing.T) {
			release := make(chan struct{})
			s := newServer(Instance{})
			s.cfg.Instance = func() Instance { <-release; return Instance{} }
			if rec := send(s, "GET", "localhost", path); rec.Code != 503 || !strings.Contains(rec.Body.String(), "does not respond") {
				t.Errorf("%s: got %d %s", path, rec.Code, rec.Body)
			}
			close(release)
		})
	}
}

func TestStartAndShutdown(t *testing.T) {
	t.Parallel()
	s := newServer(Instance{Status: pipeline.Status{State: pipeline.Standby}})
	core, logged := observer.New(zap.InfoLevel)
	s.cfg.Log = zap.New(core)
	addr, err := s.Start("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.Get("http://" + addr.String() + "/readyz")
	if err != nil {
		t.Fatal(err)
	}
	body, _ := io.ReadAll(resp.Body)
	resp.Body.Close()
	if resp.StatusCode != http.StatusOK || !strings.Contains(string(body), "standby") {
		t.Errorf("got %d %s", resp.StatusCode, body)
	}

	_, err = newServer(Instance{}).Start(addr.String())
	if f := fault.As(err); f == nil || f.Code != fault.CodeConfig || !strings.Contains(f.Fix.String(), "OUTBOXD_HTTP_ADDR") {
		t.Errorf("address in use: %v", err)
	}
	if err := s.Shutdown(t.Context()); err != nil {
		t.Error(err)
	}
	if _, err := net.Dial("tcp", addr.String()); err == nil {
		t.Error("still listening")
	}
	if logged.Len() > 0 {
		t.Errorf("a clean shutdown logged %v", logged.All())
	}
	if err := newServer(Instance{}).Shutdown(t.Context()); err != nil {
		t.Errorf("shutdown without start: %v", err)
	}
}

func TestShutdownClosesUnfinishedRequests(t *testing.T) {
	t.Parallel()
	started, release := make(chan struct{}), make(chan struct{})
	s := newServer(Instance{})
	s.http.Handler = http.HandlerFunc(func(http.ResponseWriter, *http.Request) { close(started); <-release })
	addr, err := s.Start("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() {
		resp, err := http.Get("http://" + addr.String() + "/status")
		if err == nil {
			resp.Body.Close()
		}
		ended <- err
	}()
	<-started
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := s.Shutdown(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("Shutdown returned %v", err)
	}
	if err := <-ended; err == nil {
		t.Error("the request succeeded")
	}
	close(release)
}

func TestRequestsAreLimited(t *testing.T) {
	t.Parallel()
	s := newServer(Instance{Status: pipeline.Status{State: pipeline.Active}})
	if s.http.ReadHeaderTimeout <= 0 || s.http.ReadTimeout <= 0 || s.http.WriteTimeout <= engineTimeout || s.http.IdleTimeout <= 0 {
		t.Error("a timeout is missing")
	}
	addr, err := s.Start("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Shutdown(context.Background()) }()
	conn, err := net.Dial("tcp", addr.String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	go func() {
		_, _ = fmt.Fprintf(conn, "GET /livez HTTP/1.1\r\nHost: localhost\r\nX-Big: %s\r\n\r\n", strings.Repeat("x", 64<<10))
	}()
	line, err := bufio.NewReader(conn).ReadString('\n')
	if err != nil || !strings.Contains(line, "431") {
		t.Errorf("a header of 64 KiB: %q, %v", line, err)
	}
}

func TestDefaultLimits(t *testing.T) {
	t.Parallel()
	got := New(Config{Log: zap.NewNop()}).limits
	if want := (Limits{45 * time.Second, 45 * time.Second, 45 * time.Second}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestUnlistedHostGetsMetricsAndVerdicts(t *testing.T) {
	t.Parallel()
	healthy := pipeline.Status{State: pipeline.Active, Since: now}
	failing := pipeline.Status{State: pipeline.Waiting, Err: errors.New("db.internal is down")}
	for _, tt := range []struct {
		status pipeline.Status
		target string
		code   int
		body   string
	}{
		{healthy, "/metrics", 200, "metrics here"},
		{healthy, "/livez", 200, `{ "live": true }`},
		{healthy, "/readyz", 200, `{ "ready": true }`},
		{healthy, "/readyz?role=active", 200, `{ "ready": true }`},
		{failing, "/readyz", 503, `{ "ready": false }`},
	} {
		rec := send(newServer(Instance{Status: tt.status}), "GET", "outboxd:8080", tt.target)
		if rec.Code != tt.code {
			t.Errorf("%s while %s: code %d, want %d", tt.target, tt.status.State, rec.Code, tt.code)
		}
		if body := oneLine(rec.Body.String()); body != tt.body {
			t.Errorf("%s while %s: body %s, want %s", tt.target, tt.status.State, body, tt.body)
		}
	}
	for _, target := range []string{"/", "/status", "/events", "/actions/pause"} {
		if rec := send(newServer(Instance{Status: healthy}), "GET", "outboxd:8080", target); rec.Code != 403 {
			t.Errorf("%s: code %d, want 403", target, rec.Code)
		}
	}
}

func TestRolloutIgnoresOnlyConditionsOfTheData(t *testing.T) {
	t.Parallel()
	table := []string{"shop.more"}
	tenants := []tenant.Problem{{Table: "shop.more", Found: "no payload column"}}
	noGrant := fault.Config(fault.CodeGrantMissing, "GRANT SELECT", nil, "the role may not read the table")
	for name, tt := range map[string]struct {
		status         pipeline.Status
		plain, rollout int
		mentions       string
	}{
		"waiting tenant":   {pipeline.Status{State: pipeline.Active, Since: now, Tenants: tenants, Uncaptured: table}, 503, 200, "no payload column"},
		"unpublished rows": {pipeline.Status{State: pipeline.Active, Since: now, Unpublished: evidence.Unpublished{Tables: table}}, 503, 200, "shop.more"},
		"adding a table":   {pipeline.Status{State: pipeline.Active, Since: now, Uncaptured: table}, 503, 200, "shop.more"},

		"paused with a new table":    {pipeline.Status{State: pipeline.Paused, Uncaptured: table}, 503, 200, "shop.more"},
		"standby with a new table":   {pipeline.Status{State: pipeline.Standby, Uncaptured: table}, 200, 200, "shop.more"},
		"standby without a position": {pipeline.Status{State: pipeline.Standby, PositionErr: errors.New("no slot")}, 503, 200, "no slot"},
		"standby that lacks a grant": {pipeline.Status{State: pipeline.Standby, TakeoverErr: noGrant, Uncaptured: table}, 503, 503, "may not read"},
		"standby not yet checked":    {pipeline.Status{State: pipeline.Standby, TakeoverErr: errors.New("no broker")}, 503, 503, "no broker"},

		"recovery without a position": {pipeline.Status{State: pipeline.Recovering, Recovery: pipeline.RecoveryProgress{AdvancedAt: now}}, 503, 200, "not captured"},
		"recovery with a position":    {pipeline.Status{State: pipeline.Recovering, Recovery: pipeline.RecoveryProgress{AdvancedAt: now, Captured: true}}, 200, 200, "lost position"},

		"stalled beside a tenant": {pipeline.Status{State: pipeline.Active, Since: ago(time.Hour), Tenants: tenants}, 503, 503, "data from the source"},
		"held":                    {pipeline.Status{State: pipeline.Held, Err: errors.New("rejected")}, 503, 503, "rejected"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newServer(Instance{Status: tt.status})
			plain := send(s, "GET", "localhost", "/readyz")
			if plain.Code != tt.plain {
				t.Errorf("/readyz: code %d, want %d", plain.Code, tt.plain)
			}
			if !strings.Contains(plain.Body.String(), tt.mentions) {
				t.Errorf("/readyz does not mention %q: %s", tt.mentions, plain.Body)
			}
			if sentence := s.currentStatus().Sentence; !strings.Contains(sentence, tt.mentions) {
				t.Errorf("the status does not mention %q: %s", tt.mentions, sentence)
			}
			if code := send(s, "GET", "localhost", "/readyz?for=rollout").Code; code != tt.rollout {
				t.Errorf("/readyz?for=rollout: code %d, want %d", code, tt.rollout)
			}
		})
	}
	if code := send(newServer(Instance{}), "GET", "localhost", "/readyz?for=rolout").Code; code != 400 {
		t.Errorf("a misspelled value: code %d, want 400", code)
	}
}
