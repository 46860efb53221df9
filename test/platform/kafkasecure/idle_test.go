package kafkasecure

import (
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/test/support/faultproxy"
	"github.com/outboxd/outboxd/test/support/harness"
)

// The network silently drops every connection. The next event must arrive once, within 5 s.
func TestRecoversFromDroppedIdleConnections(t *testing.T) { // not parallel, because it measures time
	advertised, upstream, _ := strings.Cut(harness.RequireEnv(t, "OUTBOXD_TEST_KAFKA_SECURE_PROXIED"), "=")
	proxy, err := faultproxy.Listen(advertised, upstream)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(proxy.Close)
	type connector struct {
		*harness.Outbox
		*harness.Process
	}
	names := []string{"at least once", "exactly once"}
	var all []connector
	for i := range names {
		o := newOutbox(t, advertised, i == 1)
		o.Env["OUTBOXD_CHECKPOINT_INTERVAL"] = "1m" // saving idle progress would keep the connections busy
		p := harness.Start(t, harness.Command{Env: o.Env})
		p.WaitActive(t)
		o.Commit(t, 20)
		all = append(all, connector{o, p})
	}
	for _, c := range all {
		c.Tail.WaitEvents(t, len(c.DB.CommittedEvents(t, harness.Plain.Checker())))
	}
	passed, since := int64(0), time.Now()
	harness.Eventually(t, "the connections have been idle for over 10 s", func() bool {
		const brokerChecks = 2 * 21 // bytes; the status of each connector checks the broker, on a connection of its own
		now := proxy.Forwarded(faultproxy.ToServer)
		if now-passed > brokerChecks {
			since = time.Now()
		}
		passed = now
		return time.Since(since) > 11*time.Second
	})
	proxy.Blackhole()
	start := time.Now()
	for _, c := range all {
		c.Commit(t, 1)
	}
	for i, c := range all {
		c.Tail.WaitEvents(t, len(c.DB.CommittedEvents(t, harness.Plain.Checker())))
		took := time.Since(start)
		t.Logf("%s: the event arrived after %v", names[i], took.Round(time.Millisecond))
		if took > 5*time.Second {
			t.Errorf("%s: the event arrived after %v", names[i], took)
		}
	}
	for i, c := range all {
		c.Commit(t, 20)
		c.Finish(t, c.Process, "dropped idle connections, "+names[i], 0)
	}
}
