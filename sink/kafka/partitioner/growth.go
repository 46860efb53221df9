package partitioner

import "slices"

// A Producer is the ID and epoch under which records were written. outboxd gets a new one whenever it starts or resumes.
type Producer struct {
	ID    int64 // negative: unknown
	Epoch int16
}

// How many of a producer's moved keys a Growth needs and keeps. With two partitions, the worst case, the keys of an
// unrelated partitioner pass once in 256 times if there are just that many.
const (
	minMovedKeys = 8
	maxMovedKeys = 32
)

// maxProducers bounds the memory of a Growth.
const maxProducers = 10_000

// Growth finds out from a topic's records whether it got more partitions while a producer was writing. Keys then moved
// with no chance for consumers to catch up.
//
// Say that the topic has 6 partitions. If one producer has put some keys where 3 partitions would have them, and has also
// written to partition 4, it has used both counts.
type Growth struct {
	partitions int32
	producers  map[Producer]*placements
}

// placements is what one producer did with its keys.
type placements struct {
	moved   []hashedKey // some of those that are not in today's partition
	highest int32       // the highest partition of the others
}

type hashedKey struct {
	hash      uint32
	partition int32
}

func (k hashedKey) fits(partitions int32) bool {
	return k.hash%uint32(partitions) == uint32(k.partition)
}

// NewGrowth returns the Growth of a topic with the given number of partitions.
func NewGrowth(partitions int32) *Growth {
	return &Growth{partitions: partitions, producers: map[Producer]*placements{}}
}

// Add notes a record, with the Hash of its key.
func (g *Growth) Add(by Producer, hash uint32, partition int32) {
	p := g.producers[by]
	if p == nil {
		if by.ID < 0 || len(g.producers) >= maxProducers {
			return
		}
		p = &placements{}
		g.producers[by] = p
	}
	switch k := (hashedKey{hash, partition}); {
	case k.fits(g.partitions):
		p.highest = max(p.highest, partition)
	case len(p.moved) < maxMovedKeys && !slices.Contains(p.moved, k):
		p.moved = append(p.moved, k)
	}
}

// UnderTraffic reports whether one producer has used both today's count and a lower one.
func (g *Growth) UnderTraffic() bool {
	for _, p := range g.producers {
		for earlier := int32(1); earlier <= p.highest && len(p.moved) >= minMovedKeys; earlier++ {
			if !slices.ContainsFunc(p.moved, func(k hashedKey) bool { return !k.fits(earlier) }) {
				return true
			}
		}
	}
	return false
}
