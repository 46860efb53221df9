package heaplimit

import (
	"runtime/debug"
	"strings"
	"testing"

	"github.com/outboxd/outboxd/fault"
)

func TestCheckRejectsRowsAboveTheMemoryLimit(t *testing.T) {
	if err := Check(1 << 40); err != nil {
		t.Errorf("without a limit: %v", err)
	}
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(80 << 20))
	if err := Check(50 << 20); err != nil {
		t.Errorf("50 of 80 MiB: %v", err)
	}
	debug.SetMemoryLimit(20 << 20)
	if err := Check(1 << 20); err != nil { // a small row fits any limit
		t.Errorf("1 of 20 MiB: %v", err)
	}
	debug.SetMemoryLimit(80 << 20)
	err := fault.As(Check(100 << 20))
	if err == nil || err.Exit != fault.ExitConfig || !strings.Contains(err.Summary(), "needs 100 MiB") || !strings.Contains(err.Summary(), "needs 156 MiB") {
		t.Errorf("100 of 80 MiB: %v", err)
	}
}
