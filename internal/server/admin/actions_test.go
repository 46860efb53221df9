package admin

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/pipeline"
)

const actionToken = "canary-action-token"

// newActionServer returns a server with three actions, the calls of the first one, and its log.
func newActionServer(t *testing.T, token func() (string, error)) (*Server, *[]Call, *observer.ObservedLogs) {
	t.Helper()
	core, logs := observer.New(zap.InfoLevel)
	var calls []Call
	return New(Config{
		Instance: func() Instance {
			return Instance{Name: "invoices", Status: pipeline.Status{State: pipeline.Active, Since: now}}
		}, Log: zap.New(core), ActionToken: token,
		ViewToken: func() (string, error) { return "the-view-token", nil },
		Actions: []Action{
			{Name: "pause", Do: func(_ context.Context, c Call) (any, error) {
				var a struct{ ID string }
				if err := c.Arguments(&a); err != nil {
					return nil, err
				}
				calls = append(calls, c)
				return map[string]string{"id": a.ID}, nil
			}},
			{Name: "list", ReadOnly: true, Do: func(_ context.Context, c Call) (any, error) {
				var a struct{ Topic string }
				return a.Topic, c.Arguments(&a)
			}},
			{Name: "fail", Do: func(context.Context, Call) (any, error) {
				return nil, fault.Position(fault.CodeForeign, "Do this.", errors.New("cause"), "found that")
			}},
		},
	}), &calls, logs
}

func staticToken(token string) func() (string, error) {
	return func() (string, error) { return token, nil }
}

// sendAction sends a request with a valid token and content type. change may modify it first.
func sendAction(s *Server, method, target, body string, change func(*http.Request)) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, target, strings.NewReader(body))
	r.Host = "localhost"
	r.Header.Set("Authorization", "Bearer "+actionToken)
	r.Header.Set("Content-Type", "application/json")
	if change != nil {
		change(r)
	}
	rec := httptest.NewRecorder()
	s.Handler().ServeHTTP(rec, r)
	return rec
}

func TestActionRequests(t *testing.T) {
	t.Parallel()
	header := func(name, value string) func(*http.Request) {
		return func(r *http.Request) { r.Header.Set(name, value) }
	}
	for _, c := range []struct {
		name, method, target, body string
		change                     func(*http.Request)
		code                       int
		part                       string
	}{
		{"post", "POST", "/actions/pause", `{"actor":"ann@box","reason":"why","arguments":{"id":"7"}}`, nil, 200, `"id": "7"`},
		{"get", "GET", "/actions/list?topic=orders", "", nil, 200, `"orders"`},
		{"post with the right name", "POST", "/actions/pause", `{"arguments":{"id":"7"}}`, header(NameHeader, "invoices"), 200, `"id": "7"`},
		{"post for another connector", "POST", "/actions/pause", "{}", header(NameHeader, "orders"), 409, `this is connector \"invoices\", but the command is for \"orders\"`},
		{"get for another connector", "GET", "/actions/list?topic=orders", "", header(NameHeader, "orders"), 409, `\"invoices\"`},
		{"GET instead of POST", "GET", "/actions/pause", "", nil, 405, "POST"},
		{"POST instead of GET", "POST", "/actions/list", "{}", nil, 405, "GET"},
		{"put", "PUT", "/actions/pause", "{}", nil, 405, "POST"},
		{"unknown", "POST", "/actions/explode", "{}", nil, 404, "explode"},
		{"no token", "POST", "/actions/pause", "{}", func(r *http.Request) { r.Header.Del("Authorization") }, 401, "OUTBOXD_HTTP_TOKEN"},
		{"wrong token", "POST", "/actions/pause", "{}", header("Authorization", "Bearer "+actionToken+"x"), 401, "OUTBOXD_HTTP_TOKEN"},
		{"view token", "POST", "/actions/pause", "{}", header("Authorization", "Bearer the-view-token"), 401, "view token is not accepted"},
		{"token as a password", "POST", "/actions/pause", "{}", func(r *http.Request) { r.SetBasicAuth("me", actionToken) }, 401, "bearer"},
		{"token as a cookie", "POST", "/actions/pause", "{}", func(r *http.Request) {
			r.Header.Del("Authorization")
			r.AddCookie(&http.Cookie{Name: "token", Value: actionToken})
		}, 401, "bearer"},
		{"rebinding", "POST", "/actions/pause", "{}", func(r *http.Request) { r.Host = "evil.example" }, 403, "Host name"},
		{"a form", "POST", "/actions/pause", "id=7", header("Content-Type", "application/x-www-form-urlencoded"), 415, "JSON"},
		{"not JSON", "POST", "/actions/pause", "pause!", nil, 400, "JSON object"},
		{"too large", "POST", "/actions/pause", `{"reason":"` + strings.Repeat("x", maxActionBytes) + `"}`, nil, 413, "larger"},
		{"unknown argument", "POST", "/actions/pause", `{"arguments":{"id":"7","all":true}}`, nil, 409, "same version"},
		{"a fault", "POST", "/actions/fail", "{}", nil, 409, `"found": "found that: cause"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s, calls, logs := newActionServer(t, staticToken(actionToken))
			a := sendAction(s, c.method, c.target, c.body, c.change)
			if a.Code != c.code || !strings.Contains(a.Body.String(), c.part) {
				t.Errorf("%d %s, want %d with %q", a.Code, a.Body, c.code, c.part)
			}
			if (len(*calls) > 0) != (c.name == "post" || c.name == "post with the right name") {
				t.Errorf("calls: %v", *calls)
			}
			if c.name == "post" && ((*calls)[0].Actor != "ann@box" || (*calls)[0].Reason != "why" || (*calls)[0].From == "") {
				t.Errorf("call: %+v", (*calls)[0])
			}
			text, _ := json.Marshal(logs.All())
			if strings.Contains(string(text)+a.Body.String(), actionToken) {
				t.Errorf("the token is in %s or %s", text, a.Body)
			}
		})
	}
}

func TestActionsAreDisabledWithoutAToken(t *testing.T) {
	t.Parallel()
	for name, token := range map[string]func() (string, error){
		"none": nil, "empty": staticToken(""), "unreadable": func() (string, error) { return "", errors.New("gone") },
	} {
		s, calls, _ := newActionServer(t, token)
		want := 401
		if token == nil {
			want = 403
		}
		for _, authorization := range []string{"", "Bearer ", "Bearer " + actionToken} {
			a := sendAction(s, "POST", "/actions/pause", "{}", func(r *http.Request) { r.Header.Set("Authorization", authorization) })
			if a.Code != want || !strings.Contains(a.Body.String(), "OUTBOXD_HTTP_TOKEN") || len(*calls) > 0 {
				t.Errorf("%s with %q: %d %s", name, authorization, a.Code, a.Body)
			}
		}
	}
}

func TestWrongTokensDoNotFloodTheLog(t *testing.T) {
	t.Parallel()
	s, _, logs := newActionServer(t, staticToken(actionToken))
	for range 50 {
		sendAction(s, "POST", "/actions/pause", "{}", func(r *http.Request) { r.Header.Set("Authorization", "Bearer guess") })
	}
	if n := logs.FilterMessageSnippet("without a valid token").Len(); n != 1 {
		t.Errorf("%d lines for 50 guesses", n)
	}
}

func TestActionMayOutlastTheServerTimeouts(t *testing.T) {
	t.Parallel()
	s, _, _ := newActionServer(t, staticToken(actionToken))
	s.cfg.Actions = []Action{{Name: "drain", Do: func(ctx context.Context, _ Call) (any, error) {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(500 * time.Millisecond):
			return "done", nil
		}
	}}}
	s.http.Handler = s.Handler()
	s.http.ReadTimeout, s.http.WriteTimeout = 50*time.Millisecond, 100*time.Millisecond
	addr, err := s.Start("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Shutdown(context.WithoutCancel(t.Context())) }()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+addr.String()+"/actions/drain", strings.NewReader("{}"))
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Authorization", "Bearer "+actionToken)
	r.Header.Set("Content-Type", "application/json")
	a, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer a.Body.Close()
	if body, err := io.ReadAll(a.Body); err != nil || a.StatusCode != http.StatusOK {
		t.Errorf("%d %s, %v", a.StatusCode, body, err)
	}
}
