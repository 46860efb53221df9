package source

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func TestIDsHoldWhatWasAdded(t *testing.T) {
	t.Parallel()
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		var s IDBitmap
		var ids []int64
		next := random.Int64N(3)
		for range random.IntN(40) {
			length := []int64{1, 2, 62, 64, 200}[random.IntN(5)]
			s.AddRange(next, next+length-1)
			for range length {
				ids = append(ids, next)
				next++
			}
			next += []int64{0, 1, 2, 63, 130}[random.IntN(5)]
		}

		var got []int64
		for first, last := range s.Ranges() {
			if len(got) > 0 && got[len(got)-1]+1 >= first {
				t.Fatalf("seed %d: the range from %d touches the previous one", seed, first)
			}
			for id := first; id <= last; id++ {
				got = append(got, id)
			}
		}
		if !slices.Equal(got, ids) || s.Len() != int64(len(ids)) {
			t.Fatalf("seed %d: got %d ids %v, want %v", seed, s.Len(), got, ids)
		}
		for id := int64(-1); id <= next; id++ {
			if _, want := slices.BinarySearch(ids, id); s.Contains(id) != want {
				t.Fatalf("seed %d: Contains(%d) is not %t", seed, id, want)
			}
		}
	}
}
