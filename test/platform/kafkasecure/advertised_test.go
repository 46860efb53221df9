package kafkasecure

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The bootstrap address responds, but the listener advertises a closed port. Everything blames that address, and works
// once it can be reached.
func TestUnreachableAdvertisedListenerIsNamed(t *testing.T) { // not parallel, because another test opens that port
	advertised, bound, _ := strings.Cut(harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_SECURE_PROXIED"), "=")
	o := newOutbox(t, bound, false)
	requireNamed := func(what, text string) {
		t.Helper()
		for _, want := range []string{advertised, "advertised.listeners"} {
			if !strings.Contains(text, want) {
				t.Errorf("%s does not name %s:\n%s", what, want, text)
			}
		}
		if strings.Contains(text, "OUTBOXD_KAFKA_BROKERS") {
			t.Errorf("%s blames OUTBOXD_KAFKA_BROKERS:\n%s", what, text)
		}
	}
	out := o.Run(t, 2, "check")
	requireNamed("check", out)
	expect.Equal(t, "failures of check", strings.Count(out, "FAIL "), 1)
	requireNamed("setup", o.Run(t, 1, "setup", "--yes"))
	p := harness.Start(t, harness.Command{Env: o.Env})
	line, _ := p.WaitLog(t, "will try again", 0)
	requireNamed("run", line.Text)

	proxy, err := faultproxy.Listen(advertised, bound)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	p.WaitActive(t)
	o.Run(t, 0, "check")
	o.Commit(t, 20)
	o.Finish(t, p, "an advertised address that was closed", 0)
}
