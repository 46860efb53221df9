package expect

import (
	"runtime"
	"testing"
)

// Retains checks that run never leaves more than most bytes reachable, at each of its calls of measure. The test must
// not be parallel.
func Retains(t testing.TB, most int64, run func(measure func())) {
	t.Helper()
	before := liveHeap()
	var peak int64
	run(func() { peak = max(peak, liveHeap()-before) })
	AtMost(t, "reachable bytes", peak, most)
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}
