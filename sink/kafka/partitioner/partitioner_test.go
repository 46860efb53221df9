package partitioner

import (
	"fmt"
	"math/rand/v2"
	"testing"
)

func TestHashingDoesNotAllocate(t *testing.T) {
	key := []byte("order-1")
	for _, name := range Names() {
		if n := testing.AllocsPerRun(100, func() { Named(name).Partition(key, 6) }); n != 0 {
			t.Errorf("%s: %v allocations", name, n)
		}
	}
}

// addKeys adds n keys with the prefix, each in three records.
func addKeys(s *Sample, prefix string, n int, place func([]byte, int32) int32) {
	for i := range n {
		key := fmt.Appendf(nil, "%s-%d", prefix, i)
		partition := place(key, s.partitions)
		for range 3 {
			s.Add(Producer{}, key, partition)
		}
	}
}

func TestIdentify(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	anywhere := func(_ []byte, n int32) int32 { return random.Int32N(n) }
	for _, c := range []struct {
		name                          string
		actual, configured, scattered int // keys by who placed them
		found                         bool
	}{
		{name: "no keys"},
		{name: "too few keys", actual: MinKeys - 1},
		{name: "enough keys", actual: MinKeys, found: true},
		{name: "a few strays", actual: 60, scattered: 5, found: true},
		{name: "after the switch", actual: 70, configured: 70, found: true},
		{name: "no rule", scattered: 100},
	} {
		for _, partitions := range []int32{2, 3, 6, 64} {
			for _, pair := range [][2]Partitioner{{CRC32, Murmur2}, {FNV1a, Murmur2}, {Murmur2, CRC32}, {CRC32, FNV1a}, {FNV1a, FNV1a}} {
				actual, configured := pair[0], pair[1]
				s := NewSample(partitions)
				addKeys(s, "order", c.actual, actual.Partition)
				addKeys(s, "later", c.configured, configured.Partition)
				addKeys(s, "stray", c.scattered, anywhere)
				for partition := range partitions {
					s.Add(Producer{}, nil, partition)
					s.Add(Producer{}, []byte{}, partition)
				}
				if got, found := s.Identify(configured); found != c.found || (found && got != actual) {
					t.Errorf("%s, %d partitions, %s configured: got %s, %t; want %s, %t", c.name, partitions, configured, got, found, actual, c.found)
				}
			}
		}
	}
}
