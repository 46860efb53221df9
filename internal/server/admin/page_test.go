package admin

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/pipeline"
)

const markup = `</script><script>alert(1)</script><img src=x onerror=alert(2)>`

func TestPolicyAllowsOnlyTheEmbeddedStyleAndScript(t *testing.T) {
	t.Parallel()
	rec := send(newServer(Instance{Name: markup, Status: pipeline.Status{State: pipeline.Active, Since: now, Blocker: markup, BlockerFix: fault.Run(markup, markup)}}), "GET", "127.0.0.1", "/")
	body, policy := rec.Body.String(), rec.Header().Get("Content-Security-Policy")
	for _, tag := range []string{"style", "script"} {
		parts := regexp.MustCompile(`(?s)<`+tag+`>(.*?)</`+tag+`>`).FindAllStringSubmatch(body, -1)
		if len(parts) != 1 {
			t.Fatalf("%d %s elements", len(parts), tag)
		}
		sum := sha256.Sum256([]byte(parts[0][1]))
		if want := tag + "-src 'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"; !strings.Contains(policy, want) {
			t.Errorf("policy %s lacks %s", policy, want)
		}
	}
	if !strings.HasPrefix(policy, "default-src 'none'; ") || strings.Contains(policy, "unsafe") {
		t.Errorf("policy %s", policy)
	}
	for _, bad := range []string{"<img src=x", "alert(1)</script>", " style=", " onclick=", "https://", "@import", "innerHTML", "insertAdjacentHTML"} {
		if strings.Contains(body, bad) {
			t.Errorf("the page contains %q", bad)
		}
	}
}

func TestViewTokenProtectsPageStatusAndFeed(t *testing.T) {
	t.Parallel()
	token, failure := "secret", error(nil)
	s := New(Config{
		Instance: func() Instance { return Instance{Status: pipeline.Status{State: pipeline.Active, Since: now}} }, Now: func() time.Time { return now }, Log: zap.NewNop(),
		ViewToken: func() (string, error) { return token, failure }, Metrics: http.NotFoundHandler(),
	})
	get := func(path, authorization string) int {
		r := httptest.NewRequest(http.MethodHead, path, nil)
		r.Host = "localhost"
		if authorization != "" {
			r.Header.Set("Authorization", authorization)
		}
		rec := httptest.NewRecorder()
		s.Handler().ServeHTTP(rec, r)
		return rec.Code
	}
	basic := func(password string) string {
		return "Basic " + base64.StdEncoding.EncodeToString([]byte("any-user:"+password))
	}
	for _, path := range []string{"/", "/status", "/events"} {
		for authorization, want := range map[string]int{"": 401, "Bearer secret": 200, "Bearer secret2": 401, "Bearer ": 401, "secret": 401, basic("secret"): 200, basic(""): 401} {
			if got := get(path, authorization); got != want {
				t.Errorf("%s with %q returned %d, want %d", path, authorization, got, want)
			}
		}
	}
	for _, path := range []string{"/livez", "/readyz"} {
		if got := get(path, ""); got != 200 {
			t.Errorf("%s returned %d, but probes send no token", path, got)
		}
	}
	if token = ""; get("/", "Bearer ") != 401 {
		t.Error("an empty token opens the page")
	}
	if failure = errors.New("gone"); get("/", "Bearer ") != 401 {
		t.Error("an unreadable token opens the page")
	}
}

func TestFeedStartsImmediatelyAndEndsOnShutdown(t *testing.T) {
	t.Parallel()
	s := New(Config{
		Instance: func() Instance {
			return Instance{Name: "orders", Status: pipeline.Status{State: pipeline.Active, Since: time.Now(), EventsDelivered: 7}}
		}, Log: zap.NewNop(), Source: "postgres://a/b", Sink: "kafka k:9092",
		Activity: func() Activity { return Activity{Events: []Event{{Topic: "order", Key: markup}}} },
	})
	addr, err := s.Start("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+addr.String()+"/events", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(resp.Body)
	if !lines.Scan() || resp.Header.Get("Content-Type") != "text/event-stream" {
		t.Fatalf("%v %v", lines.Err(), resp.Header)
	}
	var message struct {
		Status  Status
		Source  string
		Samples []sample
		Events  []Event
		Lines   []LogLine
	}
	if err := json.Unmarshal([]byte(strings.TrimPrefix(lines.Text(), "data: ")), &message); err != nil {
		t.Fatal(err)
	}
	if message.Status.Name != "orders" || message.Source != "postgres://a/b" || message.Events[0].Key != markup || message.Lines == nil {
		t.Errorf("%+v", message)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if err := s.Shutdown(ctx); err != nil {
		t.Error(err)
	}
	for lines.Scan() {
	}
}

func TestLinesAreEarlierOnlyWhileTheInstanceIsHealthy(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		line    LogLine
		earlier bool
	}{
		"an error before it became active":  {LogLine{At: ago(2 * time.Minute), Failure: true}, true},
		"an error since":                    {LogLine{At: ago(time.Second), Failure: true}, false},
		"a risky setting at the last start": {LogLine{At: ago(2 * time.Minute)}, false},
		"an old warning":                    {LogLine{At: ago(time.Hour)}, true},
	} {
		for state, want := range map[pipeline.State]bool{pipeline.Active: c.earlier, pipeline.Held: false} {
			s := limits.status(Instance{Status: pipeline.Status{State: state, Since: ago(time.Minute), LastRead: now, CaughtUp: true}}, now)
			if got := markEarlier([]LogLine{c.line}, &s, now)[0].Earlier; got != want {
				t.Errorf("%s, %s: earlier is %t, want %t", name, state, got, want)
			}
		}
	}
}

func TestLinesDoNotRepeatTheHeadlinesError(t *testing.T) {
	t.Parallel()
	current := LogLine{Code: fault.CodeEventRefused, Text: "held: event 8 has no key"}
	others := []LogLine{{Text: "a warning"}, {Code: fault.CodeEventRefused, Text: "held: event 7 has no key"}}
	s := newServer(Instance{Status: pipeline.Status{State: pipeline.Held, Err: fault.Refused("Skip it.", nil, "event 8 has no key")}})
	s.cfg.Activity = func() Activity { return Activity{Lines: append([]LogLine{current, current}, others...)} }
	if got := s.feedMessage().Lines; !slices.Equal(got, others) {
		t.Errorf("lines = %v, want %v", got, others)
	}
}

func TestViewersAreBounded(t *testing.T) {
	t.Parallel()
	s := newServer(Instance{Status: pipeline.Status{State: pipeline.Active, Since: now}})
	s.viewers.Store(maxViewers)
	if rec := send(s, "GET", "localhost", "/events"); rec.Code != 503 || s.viewers.Load() != maxViewers {
		t.Errorf("%d with %d viewers", rec.Code, s.viewers.Load())
	}
}

func TestSamplesKeepTheLastTenMinutes(t *testing.T) {
	t.Parallel()
	var s samples
	for i := range 2 * maxSamples {
		at := now.Add(time.Duration(i) * sampleInterval)
		s.add(Instance{Status: pipeline.Status{EventsDelivered: uint64(10 * i), CaughtUpAt: at.Add(-time.Second)}}, at)
	}
	if got := s.all(); len(got) != maxSamples || got[0].Rate != 5 || got[0].Lag != 1 || !got[maxSamples-1].At.Equal(now.Add((2*maxSamples-1)*sampleInterval)) {
		t.Errorf("%d samples, first %+v", len(got), got[0])
	}
}

func TestPageNamesTablesAndDeliveryMode(t *testing.T) {
	t.Parallel()
	s := New(Config{
		Instance: func() Instance { return Instance{Status: pipeline.Status{State: pipeline.Active, Since: now}} },
		Tables:   []string{"public.outbox", "billing.<outbox>"}, Delivery: "exactly-once", Log: zap.NewNop(),
	})
	body := send(s, "GET", "localhost", "/").Body.String()
	for _, want := range []string{">public.outbox, billing.&lt;outbox&gt;<", ">exactly-once<"} {
		if !strings.Contains(body, want) {
			t.Errorf("the page lacks %s", want)
		}
	}
}
