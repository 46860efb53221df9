package e2e

import (
	"net/http"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// A server that hangs with its connections open is distinguished from an idle one. The connector is not ready until the
// server continues, and nothing is lost or duplicated. A connector with nothing to send stays ready while the broker
// hangs.
func TestDetectsFrozenServers(t *testing.T) {
	t.Run("kafka", func(t *testing.T) {
		t.Parallel()
		harness.Exclusive(t, "kafka")
		f := newFixture(t, on("postgres")).withTopics()
		p := f.startActive()
		f.commit(50)
		f.waitDelivered()
		freeze(t, "kafka")
		p.WaitCode(t, "/readyz", http.StatusOK) // nothing to send yet
		f.commit(50)
		p.WaitCode(t, "/readyz", http.StatusServiceUnavailable)
		harness.Ctl(t, "thaw", "kafka")
		f.waitDelivered()
		p.WaitCode(t, "/readyz", http.StatusOK)
		f.finish(p, "the broker was frozen", 0)
	})
	eachExclusive(t, []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}, func(t *testing.T, v variant) {
		f := newFixture(t, v).withTopics()
		p := f.startActive()
		f.commit(50)
		f.waitDelivered()
		p.WaitCode(t, "/readyz", http.StatusOK)
		freeze(t, v.service)
		p.WaitCode(t, "/readyz", http.StatusServiceUnavailable)
		p.WaitCode(t, "/livez", http.StatusOK)
		harness.Ctl(t, "thaw", v.service)
		p.WaitCode(t, "/readyz", http.StatusOK)
		f.commit(50)
		f.finish(p, "the database was frozen", 0)
	})
}

// freeze suspends a service's processes. They are resumed at the end of the test at the latest.
func freeze(t *testing.T, service string) {
	t.Helper()
	t.Cleanup(func() { harness.Ctl(t, "thaw", service) })
	harness.Ctl(t, "freeze", service)
}
