package catalog

import (
	"math"
	"slices"
	"testing"
)

func TestSnapshotAcrossWraparound(t *testing.T) {
	t.Parallel()
	const last = math.MaxUint32
	before, after := Snapshot{Xmax: last, Running: []uint32{last - 2, last - 1}}, Snapshot{Xmax: 5, Running: []uint32{last - 1, 3}}
	for xid, want := range map[uint32][2]bool{
		last - 3: {true, true}, last - 2: {false, true}, last - 1: {false, false}, last: {false, true},
		3: {false, false}, 4: {false, true}, 5: {false, false},
	} {
		if got := [2]bool{before.Sees(xid), after.Sees(xid)}; got != want {
			t.Errorf("transaction %d is seen before and after: %v, want %v", xid, got, want)
		}
		if got := slices.Contains(after.Ahead(before), xid); got != (want[0] != want[1]) {
			t.Errorf("transaction %d is ahead: %v", xid, got)
		}
	}
	if got := before.Ahead(after); len(got) > 0 {
		t.Errorf("the earlier snapshot is ahead by %v", got)
	}
}
