// Package page looks at the status page with a real browser: that it comes
// alive under its own policy, that what a stranger wrote into a key stays text, and
// that no width makes it scroll sideways. Pictures are kept in bin/page.
package page

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/admin"
	"github.com/outboxd/outboxd/test/harness"
)

const hostile = `</script><script>document.title='owned'</script><img src=x onerror="document.title='owned'">`

// visit loads the page in a new browser and waits until its feed has arrived.
func visit(t *testing.T, url string) *browser {
	t.Helper()
	b := open(t)
	b.call(t, "Page.navigate", map[string]any{"url": url})
	harness.Eventually(t, "the page lives", func() bool { return b.eval(t, "document.documentElement.dataset.live") == "yes" })
	return b
}

func busy(delivered func() uint64) admin.Report {
	now := time.Now()
	return admin.Report{
		Name: "orders", Version: "1.0.0", State: "active", Since: now.Add(-26 * time.Hour), Read: "postgres1?lsn=0/1A2B3C8", Settled: "postgres1?lsn=0/1A2B300", Saved: "my1?by=gtid&file=binlog.000042&pos=5120&gtids=x",
		InFlightEvents: 412, InFlightBytes: 388 << 10, UnsavedEvents: 950, OldestCommit: now.Add(-70 * time.Millisecond), Lag: 70 * time.Millisecond,
		LastReceived: now, LastRead: now, LastDelivered: now.Add(-20 * time.Millisecond), LastSaved: now.Add(-700 * time.Millisecond),
		RetainedBytes: 18 << 20, RetentionCheckedAt: now.Add(-2 * time.Second), EventsRead: delivered() + 412, EventsDelivered: delivered(), Sessions: 2,
	}
}

func activity() admin.Activity {
	now := time.Now()
	return admin.Activity{
		Topics: []admin.Topic{{Topic: "outbox.event.order", Delivered: 181204}, {Topic: "outbox.event.invoice", Delivered: 9120}},
		Events: []admin.Event{
			{At: now, Topic: "outbox.event.order", Key: "order-118", ID: "0190f6c2-6b1e-7cc1-b1a8-52b0a1d2c001", Size: 412},
			{At: now, Topic: "outbox.event.order", Key: hostile, ID: "0190f6c2-6b1e-7cc1-b1a8-52b0a1d2c002", Size: 17 << 10},
			{At: now, Topic: "outbox.event.invoice", NoKey: "no key", ID: "0190f6c2-6b1e-7cc1-b1a8-52b0a1d2c003", Size: 96},
		},
		Lines: slices.Repeat([]admin.LogLine{{At: now.Add(-26 * time.Hour), Text: "pipeline: interrupted, will try again: open sink: connect to broker: connection refused"}}, 12),
	}
}

func server(report func() admin.Report) *admin.Server {
	return admin.New(admin.Config{
		Report: report, Activity: activity, Log: zap.NewNop(), Metrics: http.NotFoundHandler(),
		Source: "postgres://relay@db.internal:5432/shop", Sink: "kafka broker-1:9092,broker-2:9092",
	})
}

func serve(t *testing.T, report func() admin.Report) string {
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

func TestThePageLives(t *testing.T) {
	var n atomic.Uint64
	b := visit(t, serve(t, func() admin.Report { n.Add(700); return busy(n.Load) }))
	harness.Eventually(t, "a line is drawn", func() bool { return b.eval(t, "document.querySelectorAll('#rate-chart .line').length") == "1" })
	want(t, b.eval(t, "document.body.innerText"), "Publishing, 412 events in flight", "live", "postgres://relay@db.internal:5432/shop", "\n0/1A2B300\n",
		"\nbinlog.000042:5120\n", "181,204", "order-118", "connection refused", hostile)
	if title := b.eval(t, "document.title"); title != "orders · outboxd" || b.eval(t, "document.images.length") != "0" || b.eval(t, "document.scripts.length") != "1" {
		t.Errorf("a key became markup: title %q", title)
	}
	if mood := b.eval(t, "document.getElementById('hero').dataset.mood"); mood != "good" {
		t.Errorf("mood %q", mood)
	}
	before := b.eval(t, "document.getElementById('delivered').textContent")
	harness.Eventually(t, "figures move", func() bool { return b.eval(t, "document.getElementById('delivered').textContent") != before })
	for _, scheme := range []string{"light", "dark"} {
		b.call(t, "Emulation.setEmulatedMedia", map[string]any{"features": []map[string]string{{"name": "prefers-color-scheme", "value": scheme}}})
		for _, width := range []int{320, 412, 1200} {
			b.size(t, width, 1500)
			if got := b.eval(t, "document.documentElement.scrollWidth"); got != fmt.Sprint(width) {
				t.Errorf("%d wide, the page is %s wide", width, got)
			}
			b.picture(t, fmt.Sprintf("active-%s-%d", scheme, width))
		}
	}
}

// A browser takes any answer that is not the feed for the end of it: 33 viewers, or a proxy whose backend restarts.
func TestThePageTriesAgain(t *testing.T) {
	var asked atomic.Int32
	feed := server(func() admin.Report { return busy(func() uint64 { return 7 }) }).Handler()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/events" && asked.Add(1) <= 2 {
			http.Error(w, "not now", http.StatusServiceUnavailable)
			return
		}
		feed.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	visit(t, s.URL)
}

func TestThePageSpeaksOfTime(t *testing.T) {
	b := visit(t, serve(t, func() admin.Report { return busy(func() uint64 { return 7 }) }))
	for seconds, want := range map[string]string{"0.07": "70 ms", "9.5": "9.5 s", "59.9": "59 s", "119.7": "1 min 59 s", "7199": "1 h 59 min", "259200": "3 days"} {
		if got := b.eval(t, "span("+seconds+")"); got != want {
			t.Errorf("%s s are %q, want %q", seconds, got, want)
		}
	}
}

func TestThePageTellsWhatToDo(t *testing.T) {
	lost := fault.Position(fault.CodePositionLost, "See outboxd checkpoint show, then docs/operations.md, position_lost.", nil, "slot %q is gone", "orders")
	b := visit(t, serve(t, func() admin.Report {
		return admin.Report{Name: "orders", Version: "1.0.0", State: "stopped", Since: time.Now().Add(-time.Minute), Err: lost}
	}))
	b.size(t, 1200, 1200)
	want(t, b.eval(t, "document.body.innerText"), "Stopped", `slot "orders" is gone`, "To do: See outboxd checkpoint show")
	if mood := b.eval(t, "document.getElementById('hero').dataset.mood"); mood != "bad" {
		t.Errorf("mood %q", mood)
	}
	b.picture(t, "stopped")
}

// The states that somebody put it in, or must end, come with their commands; an id is text.
func TestThePageNamesCommands(t *testing.T) {
	refused := fault.Refused("raise max.message.bytes of the topic", nil, "an event can't be published")
	for _, c := range []struct {
		name, mood string
		report     admin.Report
		parts      []string
	}{
		{"held", "bad", admin.Report{State: "held", Err: refused, RetryAt: time.Now().Add(time.Minute), StoppedAt: &admin.RejectedEvent{Table: "outbox", ID: hostile}},
			[]string{"Held", "looks again by itself", "To do: raise max.message.bytes", "outboxd skip --id '" + strings.ReplaceAll(hostile, "'", `'\''`) + "'", "outboxd resume", "looks at once"}},
		{"paused", "warn", admin.Report{State: "paused", Paused: &admin.Paused{By: "ann@box", Reason: hostile, Since: time.Now()}, PauseWarning: "Watch the disk."},
			[]string{"Paused", "as ann@box told it", hostile, "Watch the disk.", "outboxd resume"}},
		{"waits", "warn", admin.Report{State: "active", LastReceived: time.Now(), LastDelivered: time.Now(), InFlightEvents: 9, Blocker: "a partition takes nothing", BlockerFix: "see its brokers",
			Oldest: &admin.InFlightEvent{Topic: "orders", Partition: new(int32), ID: hostile, Since: time.Now().Add(-9 * time.Second), Tries: 5, Error: "NOT_ENOUGH_REPLICAS"}},
			[]string{"Longest in flight", "for orders/0", "5 tries", "NOT_ENOUGH_REPLICAS", hostile}},
		{"parked", "warn", admin.Report{State: "active", LastReceived: time.Now(), CaughtUp: true, ParkedAggregates: 2, ParkedEvents: 9, Parked: []admin.Parked{
			{ID: "orders/" + hostile, Topic: "orders", Events: 7, Since: time.Now(), Reason: "too_large"}, {Topic: "invoices", Events: 2, Since: time.Now(), Reason: "bad_topic"},
		}}, []string{"9 events are parked", "outboxd parked release --all", "9 events", "too_large", "orders/" + hostile, "invoices (key hidden)", "bad_topic"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := c.report
			r.Name, r.Version, r.Since = "orders", "1.0.0", time.Now().Add(-time.Minute)
			b := visit(t, serve(t, func() admin.Report { return r }))
			want(t, b.eval(t, "document.body.innerText"), c.parts...)
			if title := b.eval(t, "document.title"); title != "orders · outboxd" || b.eval(t, "document.images.length") != "0" {
				t.Errorf("what a stranger wrote became markup: title %q", title)
			}
			if mood := b.eval(t, "document.getElementById('hero').dataset.mood"); mood != c.mood {
				t.Errorf("mood %q", mood)
			}
			for _, width := range []int{320, 1200} {
				b.size(t, width, 1400)
				if got := b.eval(t, "document.documentElement.scrollWidth"); got != fmt.Sprint(width) {
					t.Errorf("%d wide, the page is %s wide", width, got)
				}
				b.picture(t, fmt.Sprintf("%s-%d", c.name, width))
			}
		})
	}
}
