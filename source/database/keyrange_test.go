package database

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/outboxd/outboxd/internal/base/expect"
)

func TestSetKeepsEveryKeyAndItsWideHoles(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	keys := []int64{math.MinInt64, math.MaxInt64}
	for range 5000 {
		keys = append(keys, random.Int64N(3)*1e9+random.Int64N(1e6))
	}
	var s KeyRangeSet
	for _, key := range keys {
		s.Add(key)
	}
	ranges := s.Ranges()
	has := func(key int64) bool {
		return slices.ContainsFunc(ranges, func(r KeyRange) bool { return r.First <= key && key <= r.Last })
	}
	expect.AtMost(t, "ranges", len(ranges), maxRanges)
	expect.Equal(t, "the first key that is lacking", slices.IndexFunc(keys, func(key int64) bool { return !has(key) }), -1)
	expect.Equal(t, "a wide hole is included", has(5e8) || has(15e8) || has(-1), false)
}
