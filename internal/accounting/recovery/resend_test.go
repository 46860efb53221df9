package recovery

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/base/expect"
)

// The connector has published the events 1 to 3 of a key. The gap has 4.
func TestLateDuplicateIsNoLoss(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		records []int  // as rewrittenTopic.offsets
		stops   string // part of the forecast, or "" if it recovers
	}{
		"the records are 1 2 3 1": {records: []int{0, 1, 2, 0}},
		"3 is lost too":           {records: []int{0, 1, 0}, stops: "1 rows from before the checkpoint are not in Kafka"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := accountingtest.NewWorld(t)
			w.Insert(1, 2, 3)
			w.Deliver()
			j := automaticJob(w)
			j.Kafka = rewrittenTopic{w, c.records}
			forecast, err := predict(t.Context(), w.Config, j.Connector, ForecastOptions{ScanBytes: 1 << 30, DryRunTime: time.Hour})
			must(t, err)
			predicted := strings.Join(obstacles(forecast.Obstacles).texts(), "; ")

			w.Insert(4)
			w.LoseLog()
			saved, err := w.Store.Load(t.Context())
			must(t, err)
			a := &automaticRun{job: j, failedAt: saved.Position}
			err = a.underLease(t.Context(), handoverPatience, a.recover)
			if c.stops != "" {
				expect.Contains(t, "forecast", predicted, c.stops)
				expect.Contains(t, "the recovery's error", err.Error(), c.stops)
				return
			}
			expect.Equal(t, "forecast", predicted, "")
			if !errors.Is(err, errors.ErrUnsupported) { // a World cannot create the new slot
				t.Fatalf("the recovery's error is %v", err)
			}
			expect.Equal(t, "published rows", a.executor.report.Rows.toPublish(), 3)
		})
	}
}
