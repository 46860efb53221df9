// Package page tests the status page in a real browser: it updates under its Content-Security-Policy, shows user data
// as text, and never scrolls horizontally. Screenshots are saved in bin/page.
package page

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/support/harness"
)

const markup = `</script><script>document.title='owned'</script><img src=x onerror="document.title='owned'">`

// visit loads the page in a new browser and waits until its feed has arrived.
func visit(t *testing.T, url string) *browser {
	t.Helper()
	b := open(t)
	b.call(t, "Page.navigate", map[string]any{"url": url})
	harness.Eventually(t, "the feed arrives", func() bool { return b.eval(t, "document.documentElement.dataset.live") == "yes" })
	return b
}

func busy(delivered func() uint64) admin.Instance {
	now := time.Now()
	return admin.Instance{
		Name: "orders", Version: "1.0.0",
		Positions: admin.Positions{Read: "pg1?lsn=0/1A2B3C8", ReadText: "0/1A2B3C8", SettledText: "0/1A2B300", SavedText: "3e11fa47-71ca-11e1-9e33-c80aa9429562:1-5120"},
		Status: pipeline.Status{
			State: "active", Since: now.Add(-26 * time.Hour),
			InFlightEvents: 412, InFlightBytes: 388 << 10, UnsavedEvents: 950, OldestCommit: now.Add(-70 * time.Millisecond),
			LastRead: now, LastDelivered: now.Add(-20 * time.Millisecond), LastSaved: now.Add(-700 * time.Millisecond),
			Retention: database.Retention{Bytes: 18 << 20, AskedAt: now.Add(-2 * time.Second)}, EventsRead: delivered() + 412, EventsDelivered: delivered(), Sessions: 2,
		},
	}
}

func activity() admin.Activity {
	now := time.Now()
	return admin.Activity{
		Topics: []admin.Topic{{Topic: "outbox.event.order", Delivered: 181204}, {Topic: "outbox.event.invoice", Delivered: 9120}},
		Events: []admin.Event{
			{At: now, Topic: "outbox.event.order", Type: "OrderPlaced", Key: "order-118", ID: "0190f6c2-6b1e-7cc1-b1a8-52b0a1d2c001", Size: 412},
			{At: now, Topic: "outbox.event.order", Type: markup, Key: markup, ID: "0190f6c2-6b1e-7cc1-b1a8-52b0a1d2c002", Size: 2000257, Rejected: "too_large"},
			{At: now, Topic: "outbox.event.invoice", NoKey: "no key", ID: "0190f6c2-6b1e-7cc1-b1a8-52b0a1d2c003", Size: 96},
		},
		Lines: append(slices.Repeat([]admin.LogLine{{At: now, Text: "pipeline: retrying: open sink: connect to broker: connection refused"}}, 11),
			admin.LogLine{At: now.Add(-27 * time.Hour), Text: "a solved problem", Failure: true}),
	}
}

func server(report func() admin.Instance) *admin.Server {
	return admin.New(admin.Config{
		Instance: report, Activity: activity, Log: zap.NewNop(), Metrics: http.NotFoundHandler(),
		Source: "postgres://relay@db.internal:5432/shop", Sink: "kafka broker-1:9092,broker-2:9092",
		Tables: []string{"public.outbox"}, Delivery: "at-least-once",
	})
}

func serve(t *testing.T, report func() admin.Instance) string {
	t.Helper()
	s := server(report)
	addr, err := s.Start("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Shutdown(t.Context()) })
	return "http://" + addr.String() + "/"
}

// want fails for each part that the text lacks.
func want(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if !strings.Contains(text, p) {
			t.Errorf("the page lacks %q", p)
		}
	}
}

func TestPageShowsLiveDataAsText(t *testing.T) {
	var n atomic.Uint64
	b := visit(t, serve(t, func() admin.Instance { n.Add(700); return busy(n.Load) }))
	harness.Eventually(t, "a line is drawn", func() bool { return b.eval(t, "document.querySelectorAll('#rate-chart .line').length") == "1" })
	want(t, b.eval(t, "document.body.innerText"), "Publishing, ", "s behind, with 412 events in flight.", "live", "postgres://relay@db.internal:5432/shop", "\n0/1A2B300\n",
		":1-5120\n", "OrderPlaced", "rejected: too_large", "181,204", "order-118", "connection refused", markup,
		"Tables\n\npublic.outbox", "Delivery\n\nat-least-once")
	if title := b.eval(t, "document.title"); title != "orders · outboxd" || b.eval(t, "document.images.length") != "0" || b.eval(t, "document.scripts.length") != "1" {
		t.Errorf("a key became markup: title %q", title)
	}
	if severity := b.eval(t, "document.getElementById('hero').dataset.severity"); severity != "good" {
		t.Errorf("severity %q", severity)
	}
	if strings.Contains(b.eval(t, "document.body.innerText"), "a solved problem") {
		t.Error("a solved problem is not folded away")
	}
	b.eval(t, "document.getElementById('earlier-count').click()")
	want(t, b.eval(t, "document.body.innerText"), "1 earlier", "a solved problem")
	before := b.eval(t, "document.getElementById('delivered').textContent")
	harness.Eventually(t, "the counters change", func() bool { return b.eval(t, "document.getElementById('delivered').textContent") != before })
	for _, scheme := range []string{"light", "dark"} {
		b.call(t, "Emulation.setEmulatedMedia", map[string]any{"features": []map[string]string{{"name": "prefers-color-scheme", "value": scheme}}})
		for _, width := range []int{320, 412, 1200} {
			b.resize(t, width, 1500)
			if got := b.eval(t, "document.documentElement.scrollWidth"); got != fmt.Sprint(width) {
				t.Errorf("at a width of %d, the page is %s wide", width, got)
			}
			b.screenshot(t, fmt.Sprintf("active-%s-%d", scheme, width))
		}
	}
}

// EventSource gives up after an HTTP error, such as too many viewers or a proxy whose backend restarts.
func TestPageReconnectsAfterAnHTTPError(t *testing.T) {
	var requests atomic.Int32
	feed := server(func() admin.Instance { return busy(func() uint64 { return 7 }) }).Handler()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/events" && requests.Add(1) <= 2 {
			http.Error(w, "not now", http.StatusServiceUnavailable)
			return
		}
		feed.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	visit(t, s.URL)
}

func TestPageGraysOutWhileTheProcessIsGone(t *testing.T) {
	report := func() admin.Instance { return busy(func() uint64 { return 7 }) }
	first := server(report)
	addr, err := first.Start("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b := visit(t, "http://"+addr.String()+"/")
	state := func() string { return b.eval(t, "document.getElementById('state').textContent") }
	if err := first.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "the page notices", func() bool { return state() == "No contact" })
	want(t, b.eval(t, "document.getElementById('hero').innerText"), "lost contact with outboxd", "when it said: Publishing")
	if got := b.eval(t, "[hero.dataset.severity, lag.textContent, getComputedStyle(delivered).color === getComputedStyle(since).color]"); got != "neutral,–,true" {
		t.Errorf("severity, lag and whether the figures are gray: %s", got)
	}
	b.resize(t, 1200, 1000)
	if found := b.eval(t, accessibilityProblems); found != "" {
		t.Error(found)
	}
	b.screenshot(t, "gone")

	second := server(report)
	if _, err := second.Start(addr.String()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = second.Shutdown(t.Context()) })
	harness.Eventually(t, "the page is live again", func() bool { return state() == "Active" })
	if got := b.eval(t, "[hero.dataset.severity, detail.textContent]"); got != "good,No event is known to be at risk." {
		t.Errorf("severity and details after the restart: %s", got)
	}
}

// A frozen process keeps its connections open.
func TestPageGraysOutWhileTheFeedIsSilent(t *testing.T) {
	var frozen sync.Mutex
	b := visit(t, serve(t, func() admin.Instance {
		frozen.Lock()
		defer frozen.Unlock()
		return busy(func() uint64 { return 7 })
	}))
	state := func() string { return b.eval(t, "document.getElementById('state').textContent") }
	frozen.Lock()
	thaw := sync.OnceFunc(frozen.Unlock)
	defer thaw()
	harness.Eventually(t, "the page notices", func() bool { return state() == "No contact" })
	thaw()
	harness.Eventually(t, "the page is live again", func() bool { return state() == "Active" })
}

func TestNegligibleLagIsDrawnFlat(t *testing.T) {
	b := visit(t, serve(t, func() admin.Instance { return busy(func() uint64 { return 7 }) }))
	for lag, want := range map[string]string{"0.01": "1", "30": "70"} {
		const samples = "[{at: '2026-01-01T00:00:00Z', lag: 0}, {at: '2026-01-01T00:01:00Z', lag: %s}]"
		const draw = "(renderCounters({state: 'active', in_flight: {}, counts: {}}, " + samples + "), Math.round(document.querySelector('#lag-chart .line').getBBox().height))"
		if got := b.eval(t, fmt.Sprintf(draw, lag)); got != want {
			t.Errorf("a lag of %s s is drawn %s high, want %s", lag, got, want)
		}
	}
}

func TestPageFormatsDurations(t *testing.T) {
	b := visit(t, serve(t, func() admin.Instance { return busy(func() uint64 { return 7 }) }))
	for seconds, want := range map[string]string{"0.07": "70 ms", "9.5": "9.5 s", "59.9": "59 s", "119.7": "1 min 59 s", "7199": "1 h 59 min", "259200": "3 days"} {
		if got := b.eval(t, "duration("+seconds+")"); got != want {
			t.Errorf("duration(%s) = %q, want %q", seconds, got, want)
		}
	}
}

func TestPageShowsTheFixOfAnError(t *testing.T) {
	lost := fault.New(fault.CodePositionLost, fault.ExitPosition, nil, `slot "orders" is gone`,
		fault.Do("Check the URL."), fault.Run("If it is right, run:", "outboxd recover"))
	b := visit(t, serve(t, func() admin.Instance {
		return admin.Instance{Name: "orders", Version: "1.0.0", Status: pipeline.Status{State: "held", Since: time.Now().Add(-time.Minute), Err: lost}}
	}))
	b.resize(t, 1200, 1200)
	want(t, b.eval(t, "document.body.innerText"), "Held", `slot "orders" is gone`, "Events are at risk", "Check the URL.\n", "outboxd help position_lost")
	if got := b.eval(t, "[...document.querySelectorAll('.next')].map(e => e.textContent).join()"); got != "outboxd recover" {
		t.Errorf("highlighted: %q, want outboxd recover", got)
	}
	if severity := b.eval(t, "document.getElementById('hero').dataset.severity"); severity != "bad" {
		t.Errorf("severity %q", severity)
	}
	if pending := b.eval(t, "document.getElementById('flight').textContent"); pending != "–" {
		t.Errorf("the page counts %s pending events, although the log is not being read", pending)
	}
	b.screenshot(t, "position-lost")
}

func TestPageShowsHeadlineAndCommandsOfEachState(t *testing.T) {
	rejected := fault.Refused("Raise max.message.bytes of the topic.", nil, "an event cannot be published")
	for _, c := range []struct {
		name, severity, headline string
		report                   admin.Instance
		parts                    []string
	}{
		{"oversized", "bad", "Publishing stopped: event 753 in public.outbox is 1.9 MiB; the limit is 1 MiB (event_refused).", admin.Instance{MaxEventBytes: 1 << 20, StoppedAtSize: 2000257, Status: pipeline.Status{State: "held", Err: rejected,
			StoppedAt: &checkpoint.Refused{Table: "public.outbox", ID: "753", Tx: "0/1", Reason: "too_large"}}}, []string{"outboxd skip --id '753'"}},
		{"held", "bad", "Publishing stopped: event " + markup[:39] + "… in outbox was rejected (event_refused).", admin.Instance{Status: pipeline.Status{State: "held", Err: rejected, NextRetryAt: time.Now().Add(time.Hour), StoppedAt: &checkpoint.Refused{Table: "outbox", ID: markup, Tx: "0/1"}}},
			[]string{"Held", "next automatic retry", "Raise max.message.bytes", "outboxd skip --id '" + strings.ReplaceAll(markup, "'", `'\''`) + "'", "outboxd resume", "retries now"}},
		{"paused", "warn", "Publishing is paused.", admin.Instance{PauseWarning: "Watch the disk.", Status: pipeline.Status{State: "paused", Paused: &checkpoint.Paused{By: "ann@box", Why: markup, At: time.Now()}}},
			[]string{"Paused", "Paused by ann@box", markup, "Watch the disk.", "outboxd resume"}},
		{"standby", "neutral", "This instance is a standby, and the active one is on web-2.", admin.Instance{Status: pipeline.Status{State: "standby", Active: &pipeline.ActiveInstance{Host: "web-2"}}},
			[]string{"Standby", "run this on web-2:", "outboxd status"}},
		{"blocked", "warn", "A partition accepts no writes.", admin.Instance{Status: pipeline.Status{State: "active", LastRead: time.Now(), LastDelivered: time.Now(), InFlightEvents: 9, Blocker: "a partition accepts no writes", BlockerFix: fault.Do("Check its brokers."),
			OldestInFlight: &sink.Unanswered{Topic: "orders", ID: markup, Since: time.Now().Add(-9 * time.Second), Tries: 5, Err: "NOT_ENOUGH_REPLICAS"}}},
			[]string{"Longest in flight", "for orders/0", "5 failed attempts", "NOT_ENOUGH_REPLICAS", markup}},
		{"parked", "warn", "9 events are parked: event 7 in outbox is too large.", admin.Instance{Status: pipeline.Status{State: "active", LastRead: time.Now(), CaughtUp: true, ParkedEvents: 9, Parked: []checkpoint.Parked{
			{ID: "orders/" + markup, Topic: "orders", Table: "outbox", Event: "7", Events: 7, Since: time.Now().Add(-time.Minute), Reason: "too_large"}, {Topic: "invoices", Events: 2, Since: time.Now(), Reason: "bad_topic"},
		}}}, []string{"Needs attention", "9 events parked", "outboxd parked release --all", "in 2 entries", "too_large", "orders/" + markup, "invoices (key hidden)", "bad_topic"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := c.report
			r.Name, r.Version, r.Since = "orders", "1.0.0", time.Now().Add(-time.Minute)
			b := visit(t, serve(t, func() admin.Instance { return r }))
			want(t, b.eval(t, "document.body.innerText"), c.parts...)
			if text := b.eval(t, "document.body.innerText"); strings.Contains(strings.ToLower(text), "caught up") {
				t.Errorf("the page says that it is caught up: %s", text)
			}
			if got := b.eval(t, "document.getElementById('headline').textContent"); got != c.headline {
				t.Errorf("headline %q, want %q", got, c.headline)
			}
			if title := b.eval(t, "document.title"); title != "orders · outboxd" || b.eval(t, "document.images.length") != "0" {
				t.Errorf("user data became markup: title %q", title)
			}
			if severity := b.eval(t, "document.getElementById('hero').dataset.severity"); severity != c.severity {
				t.Errorf("severity %q", severity)
			}
			for _, width := range []int{320, 1200} {
				b.resize(t, width, 1400)
				if got := b.eval(t, "document.documentElement.scrollWidth"); got != fmt.Sprint(width) {
					t.Errorf("at a width of %d, the page is %s wide", width, got)
				}
				b.screenshot(t, fmt.Sprintf("%s-%d", c.name, width))
			}
		})
	}
}
