package page

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/outboxd/outboxd/internal/server/admin"
)

// accessibilityProblems lists text whose contrast is below WCAG 2 AA, and scrollable elements that the keyboard cannot reach.
const accessibilityProblems = `(() => {
  const parts = c => { const m = c.match(/[\d.]+/g).map(Number); return m.length < 4 ? [...m, 1] : m; };
  const luminance = c => c.slice(0, 3).map(v => (v /= 255) <= 0.03928 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4).reduce((sum, v, i) => sum + v * [0.2126, 0.7152, 0.0722][i], 0);
  const background = e => { for (; e; e = e.parentElement) { const c = parts(getComputedStyle(e).backgroundColor); if (c[3] === 1) return c; } return [255, 255, 255]; };
  const found = [], texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const e = texts.currentNode.parentElement, text = texts.currentNode.textContent.trim(), style = getComputedStyle(e);
    if (!text || /^(SCRIPT|STYLE|NOSCRIPT)$/.test(e.tagName) || !e.getClientRects().length) continue;
    const a = luminance(parts(style.color)), b = luminance(background(e)), ratio = (Math.max(a, b) + 0.05) / (Math.min(a, b) + 0.05);
    if (ratio < (parseFloat(style.fontSize) >= 24 ? 3 : 4.5)) found.push('"' + text.slice(0, 30) + '" has a contrast of ' + ratio.toFixed(1));
  }
  for (const e of document.querySelectorAll('*')) {
    const scrolls = e.scrollHeight > e.clientHeight + 1 && /auto|scroll/.test(getComputedStyle(e).overflowY) || e.scrollWidth > e.clientWidth + 1 && /auto|scroll/.test(getComputedStyle(e).overflowX);
    if (scrolls && e !== document.documentElement && e.getAttribute('tabindex') === null) found.push('<' + e.tagName + ' id=' + e.id + '> scrolls and is not focusable');
  }
  return found.join('\n');
})()`

func TestPageIsAccessible(t *testing.T) {
	var n atomic.Uint64
	b := visit(t, serve(t, func() admin.Instance { n.Add(700); return busy(n.Load) }))
	for _, scheme := range []string{"light", "dark"} {
		b.call(t, "Emulation.setEmulatedMedia", map[string]any{"features": []map[string]string{{"name": "prefers-color-scheme", "value": scheme}}})
		for _, width := range []int{320, 1200} {
			b.resize(t, width, 900)
			if found := b.eval(t, accessibilityProblems); found != "" {
				t.Errorf("%s, %d wide:\n%s", scheme, width, found)
			}
		}
	}

	roles := map[string]int{}
	for _, n := range b.call(t, "Accessibility.getFullAXTree", nil)["nodes"].([]any) {
		node := n.(map[string]any)
		role, name := axProperty(node, "role"), axProperty(node, "name")
		if node["ignored"] == true {
			continue
		}
		roles[role]++
		switch role {
		case "link", "region", "image", "heading", "columnheader":
			if name == "" {
				t.Errorf("a %s has no name", role)
			}
		}
	}
	for role, minimum := range map[string]int{"main": 1, "status": 1, "heading": 5, "image": 2, "table": 2, "columnheader": 7} {
		if roles[role] < minimum {
			t.Errorf("a screen reader finds %d of role %s, want %d", roles[role], role, minimum)
		}
	}

	var order []string
	for range 20 {
		for _, kind := range []string{"rawKeyDown", "keyUp"} {
			b.call(t, "Input.dispatchKeyEvent", map[string]any{"type": kind, "key": "Tab", "code": "Tab", "windowsVirtualKeyCode": 9})
		}
		at := b.eval(t, `(e => e === document.body ? '' : (e.id || e.getAttribute('aria-labelledby') || e.textContent) + (getComputedStyle(e).outlineStyle === 'none' ? ' without a focus outline' : ''))(document.activeElement)`)
		if at == "" {
			break
		}
		order = append(order, at)
	}
	if got, want := strings.Join(order, "; "), "Skip to the status; lines; earlier-count; topics-title; events-title; status as JSON; metrics; readiness"; got != want {
		t.Errorf("the tab order is %s; want %s", got, want)
	}
}

func axProperty(node map[string]any, property string) string {
	p, _ := node[property].(map[string]any)
	text, _ := p["value"].(string)
	return text
}
