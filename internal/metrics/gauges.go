package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/pipeline"
)

// gauges converts one pipeline.Status to samples at each scrape.
type gauges struct {
	status  func() pipeline.Status
	now     func() time.Time
	started time.Time
	all     []*prometheus.Desc

	up, active, paused, stopped                 *prometheus.Desc
	read, lag, inFlight, unsaved, checkpointAge *prometheus.Desc
	retained, toLimit, oldestOpen, received     *prometheus.Desc
	parkedAggregates, parkedEvents              *prometheus.Desc
}

func newGauges(status func() pipeline.Status, now func() time.Time) *gauges {
	g := &gauges{status: status, now: now, started: now()}
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		d := prometheus.NewDesc(name, help, labels, nil)
		g.all = append(g.all, d)
		return d
	}
	g.up = desc("outboxd_up", "1 while the connector is running or retrying, 0 when it is stopped or held.")
	g.active = desc("outboxd_active", "1 while this instance reads and publishes.")
	g.paused = desc("outboxd_paused", "1 while the connector is paused by an operator.")
	g.stopped = desc("outboxd_stopped", "1 when the connector stopped with an error that needs an operator; absent otherwise.", "code")
	g.read = desc("outboxd_events_read_total", "Events read from the log.")
	g.lag = desc("outboxd_lag_seconds", "Age of the oldest committed event that is not delivered; 0 when caught up.")
	g.inFlight = desc("outboxd_in_flight_events", "Events read and not yet acknowledged.")
	g.unsaved = desc("outboxd_unsaved_events", "Events acknowledged and not yet covered by a saved checkpoint.")
	g.checkpointAge = desc("outboxd_checkpoint_age_seconds", "Time since the checkpoint was last saved, or since the process started.")
	g.retained = desc("outboxd_source_retained_bytes", "Size of the log that the database retains for this connector; absent if unknown.")
	g.toLimit = desc("outboxd_source_seconds_to_limit", "Time until the database deletes log that this connector needs, at the rate of the last minutes; +Inf if the limit is not approaching, absent without a limit.")
	g.oldestOpen = desc("outboxd_source_oldest_transaction_seconds", "Age of the oldest open transaction, which retains log; 0 if none is older than a few seconds.")
	g.received = desc("outboxd_source_received_bytes_total", "Bytes of log received from the database, including other tables' changes.")
	g.parkedAggregates = desc("outboxd_parked_aggregates", "Aggregates, topics or single events without a key that are parked in the dead-letter topic.")
	g.parkedEvents = desc("outboxd_parked_events", "Events parked in the dead-letter topic; a lower bound.")
	return g
}

// Describe implements prometheus.Collector.
func (g *gauges) Describe(out chan<- *prometheus.Desc) {
	for _, d := range g.all {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (g *gauges) Collect(out chan<- prometheus.Metric) {
	s, now := g.status(), g.now()
	gauge := func(d *prometheus.Desc, v float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, labels...)
	}
	down := s.State == pipeline.Stopped || s.State == pipeline.Held
	gauge(g.up, boolValue(!down))
	gauge(g.active, boolValue(s.State == pipeline.Active))
	gauge(g.paused, boolValue(s.Paused != nil))
	if down && s.Err != nil {
		gauge(g.stopped, 1, errorCode(s.Err))
	}
	out <- prometheus.MustNewConstMetric(g.read, prometheus.CounterValue, float64(s.EventsRead))
	gauge(g.parkedAggregates, float64(len(s.Parked)))
	gauge(g.parkedEvents, float64(s.ParkedEvents))
	out <- prometheus.MustNewConstMetric(g.received, prometheus.CounterValue, float64(s.SourceBytes))
	gauge(g.lag, s.Lag(now).Seconds())
	gauge(g.inFlight, float64(s.InFlightEvents))
	gauge(g.unsaved, float64(s.UnsavedEvents))
	saved := s.LastSaved
	if saved.IsZero() {
		saved = g.started
	}
	gauge(g.checkpointAge, max(0, now.Sub(saved)).Seconds())
	if r := s.Retention; !r.AskedAt.IsZero() {
		gauge(g.retained, float64(r.Bytes))
		if r.Limit != nil {
			gauge(g.toLimit, r.Limit.Seconds())
		}
		var age float64
		if r.Oldest != nil {
			age = max(0, now.Sub(r.Oldest.Since)).Seconds()
		}
		gauge(g.oldestOpen, age)
	}
}

func boolValue(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

func errorCode(err error) string {
	if f := fault.As(err); f != nil {
		return labelValue(f.Code)
	}
	return fault.CodeUnexpected
}
