package kafkaconn

import (
	"context"
	"errors"
	"net"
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

var errNoBroker = errors.New("the server at that port takes no records, so it may be a KRaft controller")

// Outage is a period in which no bootstrap broker has responded.
type Outage struct {
	Since time.Time
	Err   error // of the last check
}

// Monitor finds out whether a cluster responds, on a connection of its own. The other clients cannot tell: they are
// silent while idle, and wait much longer for a response. One goroutine at a time may call methods other than Outage.
type Monitor struct {
	cluster   Cluster
	brokers   anyBroker
	notBefore time.Time // Check does nothing until then; see rejectedLoginDelay
	outage    atomic.Pointer[Outage]
}

// NewMonitor returns a monitor whose connections last no longer than ctx. It does not connect.
func (c Cluster) NewMonitor(ctx context.Context) *Monitor {
	c.Shared = c.shared()
	conf := c.SaramaConfig(ctx)
	conf.Net.ReadTimeout = monitorTimeout
	return &Monitor{cluster: c, brokers: anyBroker{conf: conf}}
}

// Outage returns the current outage, or nil.
func (m *Monitor) Outage() *Outage { return m.outage.Load() }

// FetchThrottle returns the throttled fetch for which a reader of the connector is waiting, or nil.
func (m *Monitor) FetchThrottle() *FetchThrottle {
	t := m.cluster.Shared.throttle.Load()
	if t == nil || time.Now().After(t.ends) {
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
	notKafka := errors.Is(err, errNoBroker) || errors.As(err, new(sarama.PacketDecodingError)) // as with a wrong port
	return notKafka || closedByPeer(err) || errors.As(err, new(*net.OpError)) || errors.Is(err, context.DeadlineExceeded)
}

// ping returns nil if a broker responds, and otherwise the errors of all of them.
func (m *Monitor) ping() error {
	_, err := ask(&m.brokers, m.cluster.Brokers, func(b *sarama.Broker) (*sarama.ApiVersionsResponse, error) {
		response, err := b.ApiVersions(&sarama.ApiVersionsRequest{})
		if err == nil && !slices.ContainsFunc(response.ApiKeys, func(k sarama.ApiVersionsResponseKey) bool { return k.ApiKey == apiProduce }) {
			return nil, errNoBroker
		}
		return response, err
	})
	return err
}

// Close closes the connection. The next Check opens another.
func (m *Monitor) Close() { m.brokers.close() }
