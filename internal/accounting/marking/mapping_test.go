package marking

import (
	"testing"
	"time"

	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/evidence"
)

// The ledger does not list the rows that a row filter has left out, so they look delivered.
func TestSweepMarksNothingByACheckpointWithARowFilter(t *testing.T) {
	withRig(t, func(t *testing.T, r *rig) {
		r.insert(1, fakeRow{})
		r.facts = append(r.facts, evidence.Remapped{Tables: map[string]evidence.Mapping{outbox.String(): {RowID: "id", Filtered: true}}})
		r.start()
		r.expectUnmarked("after the sweep", time.Minute, 0)
		expect.AtLeast(t, "warnings", r.warnings(), 1)
	})
}
