package verify

import (
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/accountingtest"
	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/evidence"
	"github.com/outboxd/outboxd/internal/routing"
)

// Each case begins with the delivered rows 1 and 2.
func TestReport(t *testing.T) {
	t.Parallel()
	type counts = map[compare.Kind]int64
	for name, c := range map[string]struct {
		then                    func(*accountingtest.World)
		want                    counts
		notRunning, recoverable bool
	}{
		"nothing happens":         {then: func(*accountingtest.World) {}},
		"the records expire":      {then: (*accountingtest.World).Expire, want: counts{compare.Expired: 2}},
		"they expire meanwhile":   {then: (*accountingtest.World).ExpireDuringRead, want: counts{compare.Expired: 1}},
		"a row is deleted":        {then: func(w *accountingtest.World) { w.Delete(1) }, want: counts{compare.Extra: 1}},
		"a row is in the log":     {then: func(w *accountingtest.World) { w.Insert(3) }, want: counts{compare.Pending: 1}, notRunning: true},
		"only the log has it":     {then: func(w *accountingtest.World) { w.Insert(3); w.Delete(3) }, want: counts{compare.Pending: 1}, notRunning: true},
		"a row bypasses the log":  {then: func(w *accountingtest.World) { w.InsertUnlogged(3) }, want: counts{compare.Missing: 1}},
		"the log is lost":         {then: func(w *accountingtest.World) { w.Insert(3); w.LoseLog() }, want: counts{compare.Missing: 1}, recoverable: true},
		"expiry hides no bypass":  {then: func(w *accountingtest.World) { w.InsertUnlogged(3); w.Expire() }, want: counts{compare.Expired: 2, compare.Missing: 1}},
		"an operator skips a row": {then: skipRow3, want: counts{compare.Skipped: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := accountingtest.NewWorld(t)
				w.Insert(1, 2)
				w.Deliver()
				c.then(w)
				report, err := Run(t.Context(), w.Config, connectorOf(w), Options{Dir: t.TempDir(), Wait: time.Second})
				if err != nil {
					t.Fatal(err)
				}
				if !maps.Equal(report.Counts, c.want) {
					t.Errorf("counts = %v, want %v", report.Counts, c.want)
				}
				if report.NotRunning != c.notRunning {
					t.Errorf("NotRunning = %t, want %t", report.NotRunning, c.notRunning)
				}
				if report.NeedsRecovery != c.recoverable {
					t.Errorf("Recoverable = %t, want %t", report.NeedsRecovery, c.recoverable)
				}
			})
		})
	}
}

func connectorOf(w *accountingtest.World) Connector {
	return Connector{
		DB: w, Store: w.Store, Kafka: w, Today: routing.Today(w.Config, nil),
	}
}

func skipRow3(w *accountingtest.World) {
	w.InsertUnlogged(3)
	w.Apply(evidence.Skipped{Table: accountingtest.Outbox.String(), ID: []byte("3")})
	w.Deliver()
}
