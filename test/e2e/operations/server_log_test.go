package operations

import (
	"strings"
	"testing"

	"github.com/outboxd/outboxd/test/e2e"
	"github.com/outboxd/outboxd/test/support/harness"
)

// MariaDB logs a warning, by default, for each session that ends without a goodbye.
func TestReadingATableAbortsNoSession(t *testing.T) {
	e2e.EachExclusive(t, []e2e.Variant{e2e.On("mariadb")}, func(t *testing.T, v e2e.Variant) {
		f := e2e.NewFixture(t, v).WithTopics()
		earlier := len(harness.ServerLog(t, v.Service)) - 1
		f.Commit(10)
		p := f.StartActive("OUTBOXD_START=snapshot")
		f.WaitDelivered()
		f.Run(0, "verify", "--wait")
		f.Run(0, "check")
		log := harness.ServerLog(t, v.Service)[earlier:] // a stop may interrupt a statement
		p.Stop(t)
		for _, line := range log {
			if strings.Contains(line, "error reading communication packets") {
				t.Error("the server has logged:", line)
			}
		}
	})
}
