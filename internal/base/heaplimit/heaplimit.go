// Package heaplimit checks that a large row fits within the Go memory limit.
package heaplimit

import (
	"math"
	"runtime/debug"

	"github.com/outboxd/outboxd/fault"
)

// baseline is the memory that the process needs in addition to one large row.
const baseline = 24 << 20

// Copies is the number of event-sized buffers that can be live together: the event
// as read, as compressed and as sent, plus the next event being read.
const Copies = 4

// HeapShare is the fraction of a container's memory limit given to the heap. The rest is for stacks and the binary.
const HeapShare = 0.8

// Check returns an error if n bytes for one row would exceed the memory limit.
// Otherwise the process would be OOM-killed without explanation on every start.
func Check(n int64) error {
	limit := debug.SetMemoryLimit(-1) // a negative argument only reads the limit
	if limit == math.MaxInt64 {       // there is none
		return nil
	}
	fitsBesideBaseline := n+baseline <= limit
	isSmall := n <= limit/Copies // so that a limit below the baseline does not refuse every row
	if fitsBesideBaseline || isSmall {
		return nil
	}

	// The shifts convert bytes to MiB. The size of the container is rounded up.
	return fault.Config(fault.CodeConfig, "Raise the container's memory limit, or GOMEMLIMIT if it is set.", nil,
		"a row needs %d MiB of memory, but only %d MiB of the %d MiB heap limit is available: the container needs %d MiB",
		n>>20, max(0, limit-baseline)>>20, limit>>20, int64(float64(n+baseline)/HeapShare)>>20+1)
}
