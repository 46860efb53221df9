package compat

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/marking"
	"github.com/outboxd/outboxd/internal/accounting/purge"
	"github.com/outboxd/outboxd/internal/pipeline"
	"github.com/outboxd/outboxd/internal/server/metrics"
	"github.com/outboxd/outboxd/source/database"
)

// scrape returns /metrics with a sample of every metric. A connector without servers would omit many.
func scrape() string {
	now := time.Now()
	status := pipeline.Status{State: pipeline.Held, Err: errors.New("held"), Retention: database.Retention{AskedAt: now, Limit: &database.Limit{}}}
	m := metrics.New("orders", "v1", "commit", func() pipeline.Status { return status }, time.Now)
	m.Certificate(func() (time.Time, bool) { return now, true })
	m.Retried("reason")
	m.Marking(func() marking.Stats { return marking.Stats{} })
	purging := m.PurgeHooks("orders")
	purging.Purged("table", 1)
	purging.Kept("table", purge.Counts{"parked": 1})
	hooks := m.Hooks()
	hooks.Delivered("table", "topic", 1)
	hooks.Restart("reason")
	hooks.Rejected("reason")
	response := httptest.NewRecorder()
	m.Handler().ServeHTTP(response, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	return response.Body.String()
}

var (
	metricName = regexp.MustCompile(`^outboxd_[a-z0-9_]+$`)
	metricType = regexp.MustCompile(`(?m)^# TYPE (outboxd_\w+) (\w+)\n(.*)`) // and the first sample
	labelName  = regexp.MustCompile(`(\w+)="`)
)

func findMetrics(t *testing.T, found entries, src *module) {
	t.Helper()
	scraped := entries{}
	for _, m := range metricType.FindAllStringSubmatch(scrape(), -1) {
		scraped[m[1]] = true
		found.add("metric %s %s {%s}", m[1], m[2], strings.Join(matches(labelName, m[3]), ","))
	}
	for _, p := range src.packages {
		if slices.Contains(p.Imports, "github.com/prometheus/client_golang/prometheus") {
			for _, name := range p.literals(metricName).without(scraped) {
				t.Errorf("metric %s has no sample: make scrape produce one", name)
			}
		}
	}
}
