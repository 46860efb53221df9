package check

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/outboxd/outboxd/checkpoint"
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
		expect.Equal(t, "status", results[0].Status, preflight.Warn)
		if ctx.Err() != nil {
			t.Error("no time is left for the other checks")
		}
	})
}

func TestResultsAboutAStartReplaceEarlierOnes(t *testing.T) {
	t.Parallel()
	earlier := []preflight.Result{
		{Status: preflight.OK, ID: "only", Found: "on"},
		{Status: preflight.OK, ID: "several", Found: "count"},
		{Status: preflight.Warn, ID: "several", Found: "denied"},
	}
	later := []preflight.Result{
		{Status: preflight.Warn, ID: "only", Found: "unused"},
		{Status: preflight.Fail, ID: "several", Found: "denied"},
		{Status: preflight.Fail, ID: "several", Found: "unordered"},
	}
	const want = "[{WARN only unused [] <nil>} {OK several count [] <nil>} {FAIL several denied [] <nil>} {FAIL several unordered [] <nil>}]"
	if got := fmt.Sprint(supersede(earlier, later)); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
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
