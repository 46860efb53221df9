// Package heaplimit checks that a large row fits within the Go memory limit.
package heaplimit

import (
	"math"
	"runtime/debug"

	"github.com/outboxd/outboxd/fault"
)

// besides is what the process takes beside one large row.
const besides = 24 << 20

// Copies is how often an event may be in memory on its way: as it is sent, as it was read, compressed,
// and the next one, which is read meanwhile.
const Copies = 4

// HeapShare of a container's limit is for the heap: the rest is for stacks and the program itself.
const HeapShare = 0.8

// Memory refuses to hold n bytes of one row at once where the heap's limit leaves no room for them:
// a kill would not tell why, and come again at each start.
func Check(n int64) error {
	limit := debug.SetMemoryLimit(-1)
	if limit == math.MaxInt64 || n+besides <= limit || n <= limit/Copies {
		return nil
	}
	return fault.Config(fault.CodeConfig, "Raise the container's memory limit, or GOMEMLIMIT where that is set.", nil,
		"a row takes %d MiB of memory, and %d MiB of the %d that the heap may have are free: a container needs %d MiB for it",
		n>>20, max(0, limit-besides)>>20, limit>>20, int64(float64(n+besides)/HeapShare)>>20+1)
}
