package page

import (
	"fmt"
	"net/http/httptest"
	"slices"
	"strconv"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/internal/server/admin"
)

// unreadableCells lists the parts of tables that are cut off, and the short values that are broken across lines.
const unreadableCells = `[...document.querySelectorAll('td, .rejected')].flatMap(e => {
  if (!e.firstChild) return [];
  const range = document.createRange(), text = e.firstChild.textContent;
  range.selectNodeContents(e.firstChild);
  if (e.getBoundingClientRect().right > e.closest('.scroll').getBoundingClientRect().right + 1) return [text + ' is cut off'];
  return text.length <= 24 && range.getClientRects().length > 1 ? [text + ' wraps'] : [];
}).join('\n')`

func TestTablesAreReadableOnAPhone(t *testing.T) {
	r := busy(func() uint64 { return 7 })
	r.ParkedEvents = 7
	r.Parked = []checkpoint.Parked{{ID: "outbox.event.order/118", Topic: "outbox.event.order", Events: 7, Since: time.Now(), Reason: "too_large"}}
	b := visit(t, serve(t, func() admin.Instance { return r }))
	for _, width := range []int{320, 390, 768, 1024} {
		b.resize(t, width, 1000)
		if found := b.eval(t, unreadableCells); found != "" {
			t.Errorf("%d wide:\n%s", width, found)
		}
		b.eval(t, "document.getElementById('parked-list').scrollIntoView()")
		b.screenshot(t, fmt.Sprintf("tables-%d", width))
	}
}

func TestFullPageIsShortOnAPhone(t *testing.T) {
	full := activity()
	full.Events = slices.Repeat(full.Events[:1], 20)
	full.Topics = slices.Repeat(full.Topics, 50)
	s := httptest.NewServer(admin.New(admin.Config{
		Instance: func() admin.Instance { return busy(func() uint64 { return 7 }) },
		Activity: func() admin.Activity { return full }, Log: zap.NewNop(),
	}).Handler())
	t.Cleanup(s.Close)
	b := visit(t, s.URL)
	const screen = 844
	b.resize(t, 390, screen)
	for expression, limit := range map[string]int{
		"lag.getBoundingClientRect().bottom":    screen,
		"document.documentElement.scrollHeight": 3000,
	} {
		got, err := strconv.ParseFloat(b.eval(t, expression), 64)
		if err != nil || got > float64(limit) {
			t.Errorf("%s is %v (%v), want at most %d", expression, got, err, limit)
		}
		t.Logf("%s: %v", expression, got)
	}
	b.resize(t, 390, 3*screen)
	b.screenshot(t, "full-390")
}
