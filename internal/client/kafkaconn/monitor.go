package kafkaconn

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/fault"
)

const (
	monitorTimeout = 5 * time.Second
	// rejectedLoginDelay keeps a monitor from adding to the failed logins of a wrong password.
	rejectedLoginDelay = time.Minute
)

// Outage is a period in which no bootstrap broker has responded.
type Outage struct {
	Since time.Time
	Err   error // of the last check
}

// Monitor finds out whether a cluster responds, on a connection of its own. The other clients cannot tell: they are
// silent while idle, and wait much longer for a response. One goroutine at a time may call methods other than Outage.
type Monitor struct {
	cluster   Cluster
	conf      *sarama.Config
	broker    *sarama.Broker // the last that responded, or nil
	notBefore time.Time      // Check does nothing until then; see rejectedLoginDelay
	outage    atomic.Pointer[Outage]
}

// NewMonitor returns a monitor whose connections last no longer than ctx. It does not connect.
func (c Cluster) NewMonitor(ctx context.Context) *Monitor {
	conf := c.SaramaConfig(ctx)
	conf.Net.ReadTimeout = monitorTimeout
	return &Monitor{cluster: c, conf: conf}
}

// Outage returns the current outage, or nil.
func (m *Monitor) Outage() *Outage { return m.outage.Load() }

// FetchThrottle returns the throttled fetch for which a reader of the cluster is waiting, or nil.
func (m *Monitor) FetchThrottle() *FetchThrottle {
	t := lastFetchThrottle.Load()
	if t == nil || time.Now().After(t.ends) {
		return nil
	}
	if !slices.Equal(t.cluster, m.cluster.Brokers) {
		return nil
	}
	return t
}

// Clear ends the outage without a check.
func (m *Monitor) Clear() { m.outage.Store(nil) }

// Check sends a request, and begins or ends an outage.
func (m *Monitor) Check() {
	now := time.Now()
	if now.Before(m.notBefore) {
		return
	}
	since := now // when the outage began, if this check fails
	if current := m.Outage(); current != nil {
		since = current.Since
	}
	err := m.ping()
	switch {
	case err == nil:
		m.Clear()
	case noResponse(err):
		m.outage.Store(&Outage{Since: since, Err: err})
	default: // a broker responded, and rejected the connection
		m.Clear()
		m.notBefore = time.Now().Add(rejectedLoginDelay)
	}
}

// noResponse reports whether err means that the brokers are down or out of reach, rather than that they refused.
func noResponse(err error) bool {
	if fault.As(err) != nil {
		return false
	}
	return closedByPeer(err) || errors.As(err, new(*net.OpError)) || errors.Is(err, context.DeadlineExceeded)
}

// ping returns nil if a broker responds, and otherwise the errors of all of them.
func (m *Monitor) ping() error {
	var errs []error
	silent := "" // the address of a broker that has just timed out, and is not tried again
	if b := m.broker; b != nil {
		_, err := b.ApiVersions(&sarama.ApiVersionsRequest{})
		if err == nil {
			return nil
		}
		m.Close()
		if errors.Is(err, os.ErrDeadlineExceeded) { // after any other error, the broker may accept a new connection
			silent = b.Addr()
			errs = append(errs, fmt.Errorf("broker %s does not respond: %w", b.Addr(), err))
		}
	}

	for _, address := range m.cluster.Brokers {
		if address == silent {
			continue
		}
		b, err := Connect(m.conf, address)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if _, err := b.ApiVersions(&sarama.ApiVersionsRequest{}); err != nil {
			_ = b.Close()
			errs = append(errs, fmt.Errorf("broker %s does not respond: %w", address, err))
			continue
		}
		m.broker = b
		return nil
	}
	return errors.Join(errs...)
}

// Close closes the connection. The next Check opens another.
func (m *Monitor) Close() {
	if m.broker != nil {
		_ = m.broker.Close()
		m.broker = nil
	}
}
