package partitioner

const (
	// MinKeys is the smallest sample that allows a conclusion. With two partitions, the worst case, an unrelated
	// partitioner explains such a sample by chance once in 5,000 times.
	MinKeys = 20
	// A partitioner explains a sample if it would put explainedPercent of the keys where they are.
	// That tolerates a few records from elsewhere, such as a console producer.
	explainedPercent = 90
)

// Sample holds some of a topic's keys, each with the partition in which it was found, to identify the partitioner
// that earlier producers used. It keeps only the hashes of the keys.
type Sample struct {
	partitions int32
	keys       map[placedKey]Producer // the first that has put it there
}

type placedKey struct {
	hashes    [len(names)]uint32 // by Partitioner
	partition int32
}

// NewSample returns an empty sample of a topic with the given number of partitions.
func NewSample(partitions int32) *Sample {
	return &Sample{partitions: partitions, keys: map[placedKey]Producer{}}
}

// Add notes a record. A key counts once per partition. Null and empty keys do not count, because clients scatter them.
func (s *Sample) Add(by Producer, key []byte, partition int32) {
	if len(key) == 0 {
		return
	}
	k := placedKey{partition: partition}
	for p := range k.hashes {
		k.hashes[p] = Partitioner(p).Hash(key)
	}
	if _, known := s.keys[k]; !known {
		s.keys[k] = by
	}
}

// Keys returns the size of the sample.
func (s *Sample) Keys() int { return len(s.keys) }

// Matches returns how many keys are where p would put them.
func (s *Sample) Matches(p Partitioner) int { return s.Keys() - s.movedBy(p).Keys() }

// Identify returns the partitioner that explains the sample, preferring the configured one. If two producers have
// written to the topic, it returns the one that explains the keys that the configured one does not.
// For example, Murmur2 is configured and matches 60 of 100 keys. If CRC32 matches the other 40, the result is CRC32.
func (s *Sample) Identify(configured Partitioner) (_ Partitioner, found bool) {
	if s.explainedBy(configured) {
		return configured, true
	}
	moved := s.movedBy(configured)
	for p := range Partitioner(len(names)) {
		if s.explainedBy(p) || moved.explainedBy(p) {
			return p, true
		}
	}
	return configured, false
}

// Growth reports whether the topic has got more partitions, because a lower count explains the keys that p would move
// today, and whether that is known to have happened under traffic.
func (s *Sample) Growth(p Partitioner) (grown, underTraffic bool) {
	moved, growth := s.movedBy(p), NewGrowth(s.partitions)
	for k, by := range s.keys {
		growth.Add(by, k.hashes[p], k.partition)
	}
	for moved.partitions = 1; moved.partitions < s.partitions && moved.Keys() > 0; moved.partitions++ {
		if 100*moved.Matches(p) >= explainedPercent*moved.Keys() {
			return true, growth.UnderTraffic()
		}
	}
	return false, false
}

func (s *Sample) explainedBy(p Partitioner) bool {
	return s.Keys() >= MinKeys && 100*s.Matches(p) >= explainedPercent*s.Keys()
}

// movedBy returns the keys that p would put in another partition.
func (s *Sample) movedBy(p Partitioner) *Sample {
	moved := NewSample(s.partitions)
	for k, by := range s.keys {
		if k.hashes[p]%uint32(s.partitions) != uint32(k.partition) {
			moved.keys[k] = by
		}
	}
	return moved
}
