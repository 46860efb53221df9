package control

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/contract/capability"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/admin"
	"github.com/outboxd/outboxd/internal/wiring"
)

// The brokers are checked only while they acknowledge no events. Each check counts against a request_percentage quota.
const (
	brokerCheckInterval     = time.Second // during an outage, and when something begins to wait or fail
	slowBrokerCheckInterval = 5 * time.Second
)

// brokerWatch tells the status whether Kafka is unreachable. The zero value watches nothing.
type brokerWatch struct {
	monitor *kafkaconn.Monitor
}

// watchBrokers starts a watch if the sink is Kafka.
func watchBrokers(p *wiring.Parts, status func() pipeline.Status) (w brokerWatch, stop func()) {
	if !p.PublishesToKafka() {
		return w, func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	w.monitor = p.Cluster().NewMonitor(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.run(ctx, status)
	}()
	return w, func() {
		cancel()
		<-done
	}
}

// run checks the brokers at the intervals above until ctx ends.
func (w brokerWatch) run(ctx context.Context, status func() pipeline.Status) {
	defer w.monitor.Close()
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
			w.monitor.Close()
			w.monitor.Clear()
		case acknowledging:
			w.monitor.Clear()
		case waiting && !wasWaiting, w.monitor.Outage() != nil, time.Since(checked) >= slowBrokerCheckInterval:
			w.monitor.Check()
			checked = time.Now()
		}
		wasWaiting = waiting
	}
}

// addTo returns a function that adds what the monitor knows to each result of current.
func (w brokerWatch) addTo(current func() admin.Instance) func() admin.Instance {
	if w.monitor == nil {
		return current
	}
	return func() admin.Instance {
		in := current()
		// A later acknowledgement shows that the outage is over, or affects only the bootstrap brokers.
		if o := w.monitor.Outage(); o != nil && !in.LastDelivered.After(o.Since) {
			in.KafkaOutage = (*admin.Outage)(o)
		}
		if t := w.monitor.FetchThrottle(); t != nil {
			in.FetchThrottle = &capability.Throttle{Broker: t.Address, Pause: t.Pause}
		}
		return in
	}
}
