package ops

import (
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/config/configtest"
)

// A row that the filter leaves out precedes the checkpoint, so it would count as delivered.
func TestPurgeRefusesAFilteredTable(t *testing.T) {
	t.Parallel()
	c := configtest.Load(t, "OUTBOXD_FILTER_BY=listener", "OUTBOXD_FILTER_REGEX=kafka")
	if _, err := Purge(t.Context(), c, PurgeOptions{}, zap.NewNop()); fault.ExitCode(err) != fault.ExitConfig || !strings.Contains(err.Error(), "outboxd purge") {
		t.Error(err)
	}
}
