package source

import (
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestBuilderTakesIDsInAnyOrder(t *testing.T) {
	t.Parallel()
	var b IDBitmapBuilder
	for _, id := range []int64{200, 3, 64, 201, 0, 63} {
		b.Add(id)
	}
	expect.Equal(t, "ids", b.IDs().Len(), 6)
	for id, want := range map[int64]bool{0: true, 1: false, 63: true, 64: true, 199: false, 200: true, 201: true} {
		expect.Equal(t, "contains", b.IDs().Contains(id), want)
	}

	var negative, sparse IDBitmapBuilder
	negative.Add(-1)
	negative.Add(1)
	for id := range int64(maxBuilderWords + 1) {
		sparse.Add(id << 20)
	}
	expect.Equal(t, "gives up a negative id", negative.IDs() == nil, true)
	expect.Equal(t, "gives up sparse ids", sparse.IDs() == nil, true)
}
