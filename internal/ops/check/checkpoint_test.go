package check

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/preflight"
)

func TestTableThatIsTooLargeToExamineIsOnlyAWarning(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		results := withinHalfTheTime(ctx, func(ctx context.Context) []preflight.Result {
			<-ctx.Done()
			return []preflight.Result{preflight.Failed("pg.first_start", ctx.Err())}
		})
		if len(results) != 1 {
			t.Fatalf("results = %+v, want one", results)
		}
		expect.Equal(t, "status", results[0].Status, preflight.StatusWarn)
		if ctx.Err() != nil {
			t.Error("no time is left for the other checks")
		}
	})
}

func TestRefusalOfExistingRowsOutlastsATimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		results := withinHalfTheTime(ctx, func(ctx context.Context) []preflight.Result {
			<-ctx.Done()
			return []preflight.Result{preflight.Failed("pg.first_start", fault.Config(fault.CodeStartChoice, "", nil, "it has rows"))}
		})
		expect.Equal(t, "status", results[0].Status, preflight.StatusFail)
	})
}

func TestParkedEventsNeedTheKafkaSink(t *testing.T) {
	t.Parallel()
	saved := checkpoint.Checkpoint{Parked: []checkpoint.Parked{{}}}
	for sink, failures := range map[string]int{"kafka": 0, "stdout": 1} {
		if got := checkParkedSink(saved, configtest.Load(t, "OUTBOXD_SINK="+sink)); len(got) != failures {
			t.Errorf("%s: %+v", sink, got)
		}
	}
}
