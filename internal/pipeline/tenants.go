package pipeline

import (
	"context"
	"time"

	"github.com/outboxd/outboxd/internal/base/retry"
	"github.com/outboxd/outboxd/source"
)

// Every batch keeps its position and a copy of the tally in memory until it is saved, and both grow with the number of
// tenants. So the batches of many tenants count towards the buffer, and small ones are spaced out.
const (
	longPosition = 2 << 10
	pausePerByte = 75 * time.Nanosecond // about 13 MB a second
	smallBatch   = 50
)

// positionWeight estimates that memory, and is 0 if it is negligible.
func positionWeight(pos source.Position) int {
	if len(pos) < longPosition {
		return 0
	}
	return 2 * len(pos)
}

// pace lets rows accumulate in the stream after a small batch with a long position.
func pace(ctx context.Context, pos source.Position, rows int) {
	if weight := positionWeight(pos); weight > 0 && rows < smallBatch {
		_ = retry.Sleep(ctx, time.Duration(weight)*pausePerByte) // the next read reports a cancellation
	}
}
