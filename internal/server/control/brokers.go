package control

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/internal/wiring"
	"github.com/outboxd/outboxd/sink"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// The brokers are checked only while they acknowledge no events. Each check counts against a request_percentage quota.
const (
	brokerCheckInterval     = time.Second // during an outage, and when something begins to wait or fail
	slowBrokerCheckInterval = 5 * time.Second
)

// BrokerWatch tells the status and the engine whether Kafka is unreachable. The zero value knows of no outage. It is safe
// for concurrent use.
type BrokerWatch struct {
	monitor atomic.Pointer[kafkaconn.Monitor] // nil until Run is called
}

// Run checks the brokers at the intervals above until ctx ends. It returns at once unless the sink is Kafka.
func (w *BrokerWatch) Run(ctx context.Context, p *wiring.Parts, status func() pipeline.Status) {
	if !p.PublishesToKafka() {
		return
	}
	monitor := p.Cluster().NewMonitor(ctx)
	defer monitor.Close()
	w.monitor.Store(monitor)
	ticker := time.NewTicker(brokerCheckInterval)
	defer ticker.Stop()

	var checked time.Time
	wasWaiting := false
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}

		s := status()
		acknowledging := time.Since(s.LastDelivered) < brokerCheckInterval
		hasWork := s.InFlightEvents+s.UnsavedEvents > 0 || s.SaveErr != nil
		waiting := (s.State != pipeline.Active || hasWork) && !acknowledging

		switch {
		case s.State == pipeline.Standby, s.State == pipeline.Paused, s.State == pipeline.Held:
			// The instance is not publishing, so it keeps no connection and reports no outage.
			monitor.Close()
			monitor.Clear()
		case acknowledging, monitor.Outage() != nil && w.outage(s) == nil:
			monitor.Clear()
		case waiting && !wasWaiting, monitor.Outage() != nil, time.Since(checked) >= slowBrokerCheckInterval:
			monitor.Check()
			checked = time.Now()
		}
		wasWaiting = waiting
	}
}

// outage returns the current outage of an instance with the status s, or nil.
func (w *BrokerWatch) outage(s pipeline.Status) *kafkaconn.Outage {
	monitor := w.monitor.Load()
	if monitor == nil {
		return nil
	}
	// A later acknowledgement shows that the outage is over, or affects only the bootstrap brokers.
	if o := monitor.Outage(); o != nil && !s.LastDelivered.After(o.Since) {
		return o
	}
	return nil
}

// Err returns why no broker responds to an instance with the status s, or nil if there is no outage.
func (w *BrokerWatch) Err(s pipeline.Status) error {
	if o := w.outage(s); o != nil {
		return o.Err
	}
	return nil
}

// addTo adds what the watch knows to in.
func (w *BrokerWatch) addTo(in *admin.Instance) {
	monitor := w.monitor.Load()
	if monitor == nil {
		return
	}
	in.KafkaOutage = (*admin.Outage)(w.outage(in.Status))
	if t := monitor.FetchThrottle(); t != nil {
		in.FetchThrottle = &sink.Throttle{Broker: t.Address, Pause: t.Pause}
	}
}
