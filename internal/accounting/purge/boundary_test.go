package purge

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/source/creation"
	"github.com/outboxd/outboxd/source/database"
)

// East of UTC, a row from before the boundary has a later wall time than the boundary has in UTC.
func TestBoundaryUsesTheColumnsZone(t *testing.T) {
	t.Parallel()
	since, tokyo := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC), time.FixedZone("", 9*3600)
	assumed := creation.Assume(creation.Evidence{Default: "now()", Zones: []*time.Location{tokyo}, Now: since})
	for name, clock := range map[string]creation.Clock{"known": creation.Known(tokyo), "assumed": assumed} {
		b := Boundary{Since: since}.inZoneOf(clock)
		if b.includes(&database.Candidate{Created: since.Add(8 * time.Hour)}) {
			t.Errorf("%s zone: the boundary %s includes a row of 08:00 local time", name, b.Since)
		}
		if !b.includes(&database.Candidate{Created: since.Add(9 * time.Hour)}) {
			t.Errorf("%s zone: the boundary %s omits a row of 09:00 local time", name, b.Since)
		}
	}
}
