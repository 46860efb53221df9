package e2e

import (
	"net/http"
	"testing"

	"github.com/outboxd/outboxd/test/harness"
)

// A server that hangs with its connections open is distinguished from an idle one. The connector is not ready until the
// server continues, and nothing is lost or duplicated. A connector with nothing to send stays ready while the broker
// hangs.
func TestFrozenServers(t *testing.T) {
	t.Run("kafka", func(t *testing.T) {
		t.Parallel()
		harness.Exclusive(t, "kafka")
		s := newFixture(t, on("postgres")).withTopics()
		p := s.startActive()
		s.commit(50)
		s.waitDelivered()
		hang(t, "kafka")
		p.WaitCode(t, "/readyz", http.StatusOK) // nothing to send yet
		s.commit(50)
		p.WaitCode(t, "/readyz", http.StatusServiceUnavailable)
		harness.Ctl(t, "thaw", "kafka")
		s.waitDelivered()
		p.WaitCode(t, "/readyz", http.StatusOK)
		s.finish(p, "the broker was frozen", 0)
	})
	eachExclusive(t, []variant{{"postgres", inTopic, harness.Plain}, {"mysql", inTopic, harness.Plain}}, func(t *testing.T, at variant) {
		s := newFixture(t, at).withTopics()
		p := s.startActive()
		s.commit(50)
		s.waitDelivered()
		p.WaitCode(t, "/readyz", http.StatusOK)
		hang(t, at.service)
		p.WaitCode(t, "/readyz", http.StatusServiceUnavailable)
		p.WaitCode(t, "/livez", http.StatusOK)
		harness.Ctl(t, "thaw", at.service)
		p.WaitCode(t, "/readyz", http.StatusOK)
		s.commit(50)
		s.finish(p, "the database was frozen", 0)
	})
}

// freeze suspends a service's processes. They are resumed at the end of the test at the latest.
func hang(t *testing.T, service string) {
	t.Helper()
	t.Cleanup(func() { harness.Ctl(t, "thaw", service) })
	harness.Ctl(t, "freeze", service)
}
