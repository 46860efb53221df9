// Package metrics exports the connector's metrics to Prometheus. No other package imports the client library.
//
// The engine's hooks feed the counters and histograms. The gauges are read from one engine status per scrape, so they
// are consistent with each other. Every series has the label "name". The metrics are described in
// docs/operate/monitoring.md, and a test checks that page against them.
package metrics

import (
	"net/http"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/outboxd/outboxd/internal/accounting/marking"
	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/pipeline"
)

const (
	// maxTopics limits the distinct values of the topic label.
	maxTopics = 1000
	// otherTopic is the label of all topics beyond maxTopics. The default topic templates never produce it.
	otherTopic = "other"
)

// Metrics is one connector's registry. It is safe for concurrent use.
type Metrics struct {
	registry     *prometheus.Registry
	gauges       *gauges
	delivered    *deliveredCounter
	latency      prometheus.Histogram
	restarts     *prometheus.CounterVec
	rejected     *prometheus.CounterVec
	retries      *prometheus.CounterVec
	sizes        prometheus.Histogram
	duplicates   prometheus.Counter
	fallbacks    prometheus.Counter
	deadLettered prometheus.Counter
}

// New returns the metrics of the named connector. It calls status once per scrape, and now to compute ages.
func New(name, version, commit string, status func() pipeline.Status, now func() time.Time) *Metrics {
	m := &Metrics{
		registry: prometheus.NewRegistry(),
		gauges:   &gauges{status: status, now: now, started: now(), losses: func() int { return 0 }},
		delivered: &deliveredCounter{
			vec: newCounterVec("outboxd_events_delivered_total",
				"Events acknowledged by the sink. Topics beyond the first 1000 are counted as other.",
				"table", "topic"),
			series: map[series]prometheus.Counter{},
			topics: map[string]struct{}{},
		},
		latency: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "outboxd_delivery_seconds",
			Help:    "Time from commit to acknowledgement by the sink, for the oldest event of each batch.",
			Buckets: []float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 30, 60, 300, 1800},
		}),
		restarts: newCounterVec("outboxd_restarts_total", "Sessions that ended with a temporary error.", "reason"),
		retries:  newCounterVec("outboxd_retries_total", "Batches that the Kafka sink sent again.", "reason"),
		sizes: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "outboxd_event_bytes",
			Help:    "Size of the events read: key, value and headers.",
			Buckets: prometheus.ExponentialBuckets(64, 4, 10), // to 16 MiB
		}),
		rejected: newCounterVec("outboxd_events_rejected_total", "Events that could not be published.", "reason"),
		fallbacks: newCounter("outboxd_schema_fallbacks_total",
			"Events encoded with an earlier version of their schema, because they do not fit the selected one."),
		duplicates: newCounter("outboxd_possible_repeats_total",
			"Events sent again that the broker may already have stored and cannot deduplicate."),
		deadLettered: newCounter("outboxd_events_dead_lettered_total",
			"Events written to the dead-letter topic."),
	}

	build := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "outboxd_build_info",
		Help: "Always 1; the labels identify the build.",
		ConstLabels: prometheus.Labels{
			"version":    labelValue(version),
			"commit":     labelValue(commit),
			"go_version": runtime.Version(),
		},
	})
	build.Set(1)

	named := prometheus.WrapRegistererWith(prometheus.Labels{"name": labelValue(name)}, m.registry)
	named.MustRegister(
		m.delivered.vec, m.latency, m.restarts, m.rejected, m.retries, m.sizes, m.duplicates, m.deadLettered,
		m.fallbacks, build, m.gauges,
		collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
	)
	return m
}

func newCounter(name, help string) prometheus.Counter {
	return prometheus.NewCounter(prometheus.CounterOpts{Name: name, Help: help})
}

func newCounterVec(name, help string, labels ...string) *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, labels)
}

// Hooks returns the callbacks for the engine.
func (m *Metrics) Hooks() pipeline.Hooks {
	return pipeline.Hooks{
		Delivered:  m.delivered.add,
		EventBytes: func(size int) { m.sizes.Observe(float64(size)) },
		Latency: func(d time.Duration) {
			m.latency.Observe(max(0, d.Seconds())) // the database's clock may be ahead
		},
		Restart:      func(reason string) { m.restarts.WithLabelValues(labelValue(reason)).Inc() },
		Rejected:     func(reason string) { m.rejected.WithLabelValues(labelValue(reason)).Inc() },
		DeadLettered: func(n int) { m.deadLettered.Add(float64(n)) },
	}
}

// PurgeHooks registers the metrics of continuous purging for the named connector, and returns the callbacks that feed
// them. Call it at most once.
func (m *Metrics) PurgeHooks(name string) purge.Hooks {
	purged := newCounterVec("outboxd_rows_purged_total",
		"Delivered rows that OUTBOXD_PURGE_AFTER has deleted.", "table")
	kept := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "outboxd_purge_kept_rows",
		Help: "Rows older than OUTBOXD_PURGE_AFTER that the last complete scan kept.",
	}, []string{"table", "reason"})
	failures := newCounter("outboxd_purge_errors_total", "Purge passes that failed.")
	succeeded := prometheus.NewGauge(prometheus.GaugeOpts{
		Name: "outboxd_purge_last_success_timestamp_seconds",
		Help: "When a purge pass last succeeded on this instance; 0 if none has.",
	})
	named := prometheus.WrapRegistererWith(prometheus.Labels{"name": labelValue(name)}, m.registry)
	named.MustRegister(purged, kept, failures, succeeded)

	reported := map[string]purge.Counts{} // by table; only the worker's goroutine calls the hooks
	return purge.Hooks{
		Purged: func(table string, rows int) { purged.WithLabelValues(labelValue(table)).Add(float64(rows)) },
		Kept: func(table string, rows purge.Counts) {
			// A reason that the last scan reported and this one lacks must drop to zero.
			for reason := range reported[table] {
				kept.WithLabelValues(labelValue(table), string(reason)).Set(float64(rows[reason]))
			}
			for reason, n := range rows {
				kept.WithLabelValues(labelValue(table), string(reason)).Set(float64(n))
			}
			reported[table] = rows
		},
		Failed:    failures.Inc,
		Succeeded: succeeded.SetToCurrentTime,
	}
}

// Certificate enables the gauge for the client certificate. expiry is called once per scrape and returns false if
// there is no certificate. Call Certificate once, before Handler.
func (m *Metrics) Certificate(expiry func() (at time.Time, ok bool)) { m.gauges.expiry = expiry }

// KnownLosses sets the source of outboxd_known_losses. Call it before the first scrape.
func (m *Metrics) KnownLosses(count func() int) { m.gauges.losses = count }

// Marking enables the series of OUTBOXD_MARK_DELIVERED. stats is called once per scrape. Call Marking before Handler.
func (m *Metrics) Marking(stats func() marking.Stats) { m.gauges.marking = stats }

// Retried counts a batch that the sink sends again.
func (m *Metrics) Retried(reason string) { m.retries.WithLabelValues(labelValue(reason)).Inc() }

// PossibleDuplicates counts n events that the sink sent again and that may be duplicates.
func (m *Metrics) PossibleDuplicates(n int) { m.duplicates.Add(float64(n)) }

// SchemaFallback counts an event that was encoded with an earlier version of its schema.
func (m *Metrics) SchemaFallback() { m.fallbacks.Inc() }

// Handler serves the registry to Prometheus.
func (m *Metrics) Handler() http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{})
}

// deliveredCounter counts by table and topic. It caches the counters, because a lookup by labels costs more than the
// increment.
type deliveredCounter struct {
	vec *prometheus.CounterVec

	mu     sync.Mutex
	series map[series]prometheus.Counter
	topics map[string]struct{} // those that have a label of their own
}

type series struct{ table, topic string }

func (d *deliveredCounter) add(table, topic string, n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.series[series{table, topic}]
	if c == nil {
		if _, known := d.topics[topic]; !known {
			if len(d.topics) < maxTopics {
				d.topics[topic] = struct{}{}
			} else {
				topic = otherTopic
			}
		}
		c = d.vec.WithLabelValues(labelValue(table), labelValue(topic))
		d.series[series{table, topic}] = c
	}
	c.Add(float64(n))
}

// labelValue replaces invalid UTF-8, on which the client library panics.
func labelValue(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
