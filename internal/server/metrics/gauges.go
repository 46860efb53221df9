package metrics

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/accounting/marking"
	"github.com/outboxd/outboxd/internal/pipeline"
)

// gauges converts one pipeline.Status to samples at each scrape.
type gauges struct {
	status  func() pipeline.Status
	now     func() time.Time
	started time.Time
	expiry  func() (time.Time, bool) // of the client certificate; may be nil
	losses  func() int
	marking func() marking.Stats // of OUTBOXD_MARK_DELIVERED; may be nil
}

// Describe implements prometheus.Collector. It describes nothing, because the set of gauges varies between scrapes.
func (g *gauges) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (g *gauges) Collect(out chan<- prometheus.Metric) {
	s := g.status()
	now := g.now()

	collectState(out, &s)
	g.collectProgress(out, &s, now)
	if g.expiry != nil {
		if at, ok := g.expiry(); ok {
			gauge(out, "outboxd_tls_certificate_expiry_seconds", at.Sub(now).Seconds(),
				"Time until the Kafka client certificate expires; negative once it has expired.")
		}
	}
	gauge(out, "outboxd_known_losses", float64(g.losses()),
		"Accidents after which events are known to be missing from Kafka, until they are recovered or given up.")
	if g.marking != nil {
		collectMarking(out, g.marking(), s.State)
	}
	collectRetention(out, &s, now)
}

func collectState(out chan<- prometheus.Metric, s *pipeline.Status) {
	down := s.State == pipeline.Stopped || s.State == pipeline.Held
	active := s.State == pipeline.Active || s.State == pipeline.Recovering
	gauge(out, "outboxd_up", boolValue(!down),
		"1 while the connector is running or retrying, 0 when it is stopped or held.")
	gauge(out, "outboxd_active", boolValue(active),
		"1 while this instance reads and publishes, or recovers a lost position.")
	gauge(out, "outboxd_standby_blocked", boolValue(s.CannotTakeOver),
		"1 while this instance is a standby that could not take over.")
	counter(out, "outboxd_recoveries_total", s.Recoveries,
		"Lost positions that this instance has recovered automatically.")
	gauge(out, "outboxd_paused", boolValue(s.Paused != nil),
		"1 while the connector is paused by an operator.")

	if down && s.Err != nil {
		const help = "1 when the connector stopped with an error that needs an operator; absent otherwise."
		stopped := prometheus.NewDesc("outboxd_stopped", help, []string{"code"}, nil)
		out <- prometheus.MustNewConstMetric(stopped, prometheus.GaugeValue, 1, errorCode(s.Err))
	}
}

func (g *gauges) collectProgress(out chan<- prometheus.Metric, s *pipeline.Status, now time.Time) {
	unpublishedTables := len(s.Unpublished.Tables) + len(s.Unpublished.Children) + len(s.Tenants)
	counter(out, "outboxd_events_read_total", s.EventsRead,
		"Events read from the log.")
	gauge(out, "outboxd_parked_aggregates", float64(len(s.Parked)),
		"Aggregates, topics or single events without a key that are parked in the dead-letter topic, except until they are due.")
	gauge(out, "outboxd_parked_events", float64(s.ParkedEvents),
		"Events parked in the dead-letter topic, except until they are due; a lower bound.")
	gauge(out, "outboxd_delayed_events", float64(s.DelayedEvents),
		"Events parked until they, or an earlier event of their aggregate, are due; a lower bound.")
	gauge(out, "outboxd_unpublished_tables", float64(unpublishedTables),
		"Tables that are known to have committed rows which are not being published.")
	counter(out, "outboxd_source_received_bytes_total", s.SourceBytes,
		"Bytes of log received from the database, including other tables' changes.")
	gauge(out, "outboxd_lag_seconds", s.Lag(now).Seconds(),
		"Age of the oldest committed event that is not delivered; 0 when caught up.")
	gauge(out, "outboxd_in_flight_events", float64(s.InFlightEvents),
		"Events read and not yet acknowledged.")
	gauge(out, "outboxd_unsaved_events", float64(s.UnsavedEvents),
		"Events acknowledged and not yet covered by a saved checkpoint.")

	saved := s.LastSaved
	if saved.IsZero() {
		saved = g.started
	}
	gauge(out, "outboxd_checkpoint_age_seconds", max(0, now.Sub(saved)).Seconds(),
		"Time since the checkpoint was last saved, or since the process started.")
}

func collectMarking(out chan<- prometheus.Metric, stats marking.Stats, state pipeline.State) {
	counter(out, "outboxd_rows_marked_total", stats.Marked,
		"Rows updated by OUTBOXD_MARK_DELIVERED.")
	counter(out, "outboxd_mark_errors_total", stats.Errors,
		"Failed attempts to mark rows or to search for unmarked ones.")
	gauge(out, "outboxd_mark_backlog_rows", float64(stats.Backlog),
		"Delivered rows that are queued for marking.")
	gauge(out, "outboxd_mark_catching_up", boolValue(stats.CatchingUp && state != pipeline.Standby),
		"1 while a search for delivered rows that are not marked is due or running.")
}

func collectRetention(out chan<- prometheus.Metric, s *pipeline.Status, now time.Time) {
	retention := s.Retention
	if retention.AskedAt.IsZero() {
		return // the database has not reported how much log it retains
	}

	gauge(out, "outboxd_source_retained_bytes", float64(retention.Bytes),
		"Size of the log that the database retains for this connector; absent if unknown.")
	if retention.Limit != nil {
		gauge(out, "outboxd_source_seconds_to_limit", retention.Limit.Seconds(),
			"Time until the database deletes log that this connector needs, at the rate of the last minutes; +Inf if the limit is not approaching, absent without a limit.")
	}
	var age float64
	if retention.Oldest != nil {
		age = max(0, now.Sub(retention.Oldest.Since)).Seconds()
	}
	gauge(out, "outboxd_source_oldest_transaction_seconds", age,
		"Age of the oldest open transaction, which retains log; 0 if none is older than a few seconds.")
}

func gauge(out chan<- prometheus.Metric, name string, value float64, help string) {
	desc := prometheus.NewDesc(name, help, nil, nil)
	out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value)
}

func counter(out chan<- prometheus.Metric, name string, value uint64, help string) {
	desc := prometheus.NewDesc(name, help, nil, nil)
	out <- prometheus.MustNewConstMetric(desc, prometheus.CounterValue, float64(value))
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
