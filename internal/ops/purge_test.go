package ops

import (
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/base/expect"
	"github.com/outboxd/outboxd/internal/config/configtest"
	"github.com/outboxd/outboxd/internal/wiring"
)

// A row that the filter leaves out precedes the checkpoint, so it would count as delivered.
func TestPurgeRefusesAFilteredTable(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t, "OUTBOXD_FILTER_BY=listener", "OUTBOXD_FILTER_REGEX=kafka")
	_, err := Purge(t.Context(), wiring.New(c), PurgeOptions{}, zap.NewNop())
	if err == nil {
		t.Fatal("the purge was not refused")
	}
	expect.Equal(t, "exit code", fault.ExitCode(err), fault.ExitConfig)
	expect.Contains(t, "error", err.Error(), "outboxd purge")
}
