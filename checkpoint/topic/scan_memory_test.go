package topic

import (
	"runtime"
	"testing"
)

// Hosted clusters forbid small segments, so a week of checkpoints can be uncompacted.
// The test is not parallel, because it measures the heap.
func TestScanOfUncompactedLogUsesBoundedMemory(t *testing.T) {
	const compacted, end = 1 << 40, 1<<40 + 400_000
	var before, during runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	var peak uint64
	fetches := 0
	s := newScan(func(from int64, maxBytes int32) (chunk, error) {
		if fetches++; fetches%20 == 0 {
			runtime.GC()
			runtime.ReadMemStats(&during)
			peak = max(peak, during.HeapAlloc)
		}
		l := fakeLog{end: max(from, compacted)}
		for size := int64(0); l.end < end && size < int64(maxBytes); size += sizeOf(l.batches[len(l.batches)-1]) {
			if l.end%2 == 0 {
				l.transactional(1, rec("other/place", longValue))
			} else {
				l.marker(1, 1)
			}
		}
		return chunk{batches: l.batches, next: l.end}, nil
	}, "a/place")
	if err := s.backwards(end, "a/place"); err != nil {
		t.Fatal(err)
	}
	held := int64(peak) - int64(before.HeapAlloc)
	t.Logf("%d KiB held, %d fetches", held>>10, fetches)
	if held > 4<<20 || fetches > 500 {
		t.Errorf("%d MiB held and %d fetches, want at most 4 and 500", held>>20, fetches)
	}
}
