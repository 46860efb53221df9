package migrate

import (
	"testing"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/app/command"
	"github.com/outboxd/outboxd/source"
)

func TestStoredCutoverHoldsItsPositionAndCannotBeStreamed(t *testing.T) {
	t.Parallel()
	const stored source.Position = "cutover1?from=pg1%3Flsn%3D0%252F10%26sys%3D7"
	if got := command.PreparedPosition(stored); got != "pg1?lsn=0%2F10&sys=7" {
		t.Errorf("the prepared position is %q", got)
	}
	if err := stored.Unfinished(); !fault.Is(err, fault.CodeUnfinished) {
		t.Errorf("Unfinished returns %v", err)
	}
}
