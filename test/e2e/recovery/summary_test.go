package recovery

import (
	"fmt"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// A row with an id among the summarized ones commits after the comparison. On Postgres it delays the new slot, so that
// only the second listing has it.
func TestAutoRecoveryListsOnlyRecentRows(t *testing.T) {
	e2e.EachExclusive(t, e2e.BothSources(0), func(t *testing.T, v e2e.Variant) {
		const leftOut, old, recent, missing = 30, 500, 20_000, 100
		v.Shape = harness.Plain
		f := e2e.NewRecoveringFixture(t, v).WithTopics()
		f.NoGaps = true // the numbers of listed and summarized rows are those of consecutive ids
		f.Commit(leftOut)
		unpublished := f.CommittedEvents()
		p := f.StartActive("OUTBOXD_START=" + harness.DatedNow)
		late := f.InsertUncommitted()
		f.CommitBacklog(old + recent)
		f.Tail.WaitEvents(t, old+recent)
		p.Stop(t)
		f.Commit(missing)
		f.LosePosition()

		p = f.Start()
		// The last row that was left out is listed, because it is a witness.
		p.WaitLog(t, fmt.Sprintf(`"listed":%d,"summarized":%d`, 1+recent+missing, leftOut-1+old), 0)
		if err := late.Commit(); err != nil {
			t.Fatal(err)
		}
		p.WaitLog(t, e2e.RecoveredLine, 0)
		f.Tail.WaitEvents(t, old+recent+missing+1)
		p.Stop(t)
		if strings.Contains(p.Log(), e2e.WiderLine) && v.IsPostgres() { // MySQL's binlog may show the row in time
			t.Errorf("an ordinary gap needed a wider comparison:\n%s", p.Log())
		}
		f.RequireDelivered("recovered", e2e.Without(f.CommittedEvents(), unpublished), 0)
	})
}
