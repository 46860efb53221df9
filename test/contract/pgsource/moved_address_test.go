package pgsource

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/source"
	"github.com/outboxd/outboxd/source/database"
	"github.com/outboxd/outboxd/test/contract/sourcesuite"
)

// The former primary stays up, and so do the sessions that were opened before the address moved.
func TestLeaseIsNotUsedWhereTheAddressNoLongerLeads(t *testing.T) {
	t.Parallel()
	d := newDatabase(t)
	promoted := d.Standby(t)
	d.WaitForStandby(t, promoted)
	promoted.Promote(t)
	proxy := sourcesuite.Proxy(t, d.Addr())
	c := d.config()
	c.URL = strings.Replace(c.URL, d.Addr(), proxy.Addr(), 1)

	active := newSource(t, c)
	lease := sourcesuite.Acquire(t, active)
	first, err := active.Begin(t.Context(), database.First{Mode: source.StartAuto})
	if err != nil {
		t.Fatal(err)
	}
	standby := newSource(t, c)
	waits, takeover := make(chan string, 1), make(chan error, 1)
	go func() {
		lease, err := standby.Acquire(t.Context(), func(holder string) { waits <- holder })
		if err == nil {
			_ = lease.Release(t.Context())
		}
		takeover <- err
	}()
	<-waits

	proxy.Target(promoted.Addr())
	if _, err := active.Open(t.Context(), first); err == nil || fault.As(err) != nil {
		t.Errorf("a stream from another server than the lease's: got %v, want a retryable error", err)
	}
	if err := lease.Release(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := <-takeover; err == nil || fault.As(err) != nil {
		t.Errorf("a takeover on the former primary: got %v, want a retryable error", err)
	}
}
