package startup

import (
	"syscall"
	"testing"

	"github.com/outboxd/outboxd/test/support/harness"
	"github.com/outboxd/outboxd/test/support/roundtrips"
)

// The budgets of sequential round trips. docs/development/benchmarks.md has the current counts.
const (
	firstStartTrips          = 170
	startTrips               = 85
	checkTrips               = 145
	takeoverTrips            = 40
	exactlyOnceTakeoverTrips = 55
)

// requireTrips fails unless measure stays within the budget. A busy machine can only raise a count, so one of several
// attempts suffices. It returns that attempt's count.
func requireTrips(t *testing.T, what string, budget int, measure func() roundtrips.Count) int {
	t.Helper()
	const attempts = 8
	var lowest roundtrips.Count
	for attempt := range attempts {
		count := measure()
		t.Logf("%s: %d round trips, %d new connections", what, count.Trips, count.Connections)
		if count.Trips <= budget {
			return count.Trips
		}
		if attempt == 0 || count.Trips < lowest.Trips {
			lowest = count
		}
	}
	t.Errorf("%s takes %d round trips, want at most %d:\n%s", what, lowest.Trips, budget, lowest.Trace())
	return lowest.Trips
}

// The broker is exclusive, because a first start and `check` examine the topics of other tests.
func TestRoundTripsStayWithinBudget(t *testing.T) {
	t.Parallel()
	harness.Exclusive(t, "kafka", "postgres", "mysql")
	for _, service := range []string{"postgres", "mysql"} {
		for mode, takeover := range map[string]int{"at-least-once": takeoverTrips, "exactly-once": exactlyOnceTakeoverTrips} {
			t.Run(service+"/"+mode, func(t *testing.T) {
				var c *roundtrips.Connector
				requireTrips(t, "a first start", firstStartTrips, func() roundtrips.Count {
					c = roundtrips.New(t, roundtrips.Setup{Service: service, ExactlyOnce: mode == "exactly-once"})
					return c.FirstStart(t)
				})
				requireTrips(t, "a start", startTrips, func() roundtrips.Count { return c.Start(t) })
				requireTrips(t, "check", checkTrips, func() roundtrips.Count { return c.Check(t) })
				requireTrips(t, "a rolling update", takeover, func() roundtrips.Count { return c.Takeover(t, syscall.SIGTERM) })
				requireTrips(t, "a takeover after a kill", takeover, func() roundtrips.Count { return c.Takeover(t, syscall.SIGKILL) })
			})
		}
	}

	t.Run("beside 50 connectors", func(t *testing.T) {
		roundtrips.AddNeighbors(t, "mysql", 50)
		var c *roundtrips.Connector
		requireTrips(t, "a first start", firstStartTrips, func() roundtrips.Count {
			c = roundtrips.New(t, roundtrips.Setup{Service: "mysql"})
			requireTrips(t, "check before it", checkTrips, func() roundtrips.Count { return c.Check(t) })
			return c.FirstStart(t)
		})
		requireTrips(t, "a start", startTrips, func() roundtrips.Count { return c.Start(t) })
		requireTrips(t, "check", checkTrips, func() roundtrips.Count { return c.Check(t) })
	})
}
