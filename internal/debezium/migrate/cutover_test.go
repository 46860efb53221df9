package migrate

import (
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/command"
	"github.com/outboxd/outboxd/source"
)

func TestStoredCutoverHoldsItsPositionAndCannotBeStreamed(t *testing.T) {
	t.Parallel()
	const stored source.Position = "cutover1?from=pg1%3Flsn%3D0%252F10%26sys%3D7"
	const want = "pg1?lsn=0%2F10&sys=7"
	if got := command.PreparedPosition(stored); got != want {
		t.Errorf("prepared position: got %q, want %q", got, want)
	}
	if err := stored.Unfinished(); !fault.Is(err, fault.CodeUnfinished) {
		t.Errorf("Unfinished returned %v, want %s", err, fault.CodeUnfinished)
	}
}
