// Package partitioner maps record keys to partitions as the common Kafka clients do, and recognizes which of them
// placed a topic's records. It does no I/O.
package partitioner

import (
	"encoding/binary"
	"hash/crc32"
	"hash/fnv"
	"slices"
)

// Partitioner is a client's rule for non-null keys. The zero value is the default.
type Partitioner uint8

const (
	// Murmur2 is the default of the Java client.
	Murmur2 Partitioner = iota
	// CRC32 is librdkafka's "consistent". Its default, "consistent_random", differs only in scattering the empty key,
	// which would lose the order of that aggregate.
	CRC32
	// FNV1a is the default of sarama.
	FNV1a
)

var names = [...]string{Murmur2: "murmur2", CRC32: "crc32", FNV1a: "fnv1a"}

// Names returns the names of all partitioners.
func Names() []string { return slices.Clone(names[:]) }

// Named returns the partitioner with one of Names, or else the default.
func Named(name string) Partitioner { return Partitioner(max(0, slices.Index(names[:], name))) }

func (p Partitioner) String() string { return names[p] }

// Hash returns the number that, modulo the partition count, is the key's partition. It can exceed math.MaxInt32.
func (p Partitioner) Hash(key []byte) uint32 {
	switch p {
	case CRC32:
		return crc32.ChecksumIEEE(key)
	case FNV1a:
		h := fnv.New32a()
		_, _ = h.Write(key) // it cannot fail
		signed := int64(int32(h.Sum32()))
		return uint32(max(signed, -signed)) // sarama negates where the Java client clears the sign bit
	default:
		return murmurHash2(key) & 0x7fffffff
	}
}

// Partition returns which of n partitions a non-null key belongs to.
func (p Partitioner) Partition(key []byte, n int32) int32 { return int32(p.Hash(key) % uint32(n)) }

// murmurHash2 is the 32-bit, little-endian hash with the seed that Kafka's Java client uses.
// The steps and the names m, r, h and k are those of the reference implementation.
func murmurHash2(key []byte) uint32 {
	const (
		seed = 0x9747b28c
		m    = 0x5bd1e995
		r    = 24
	)
	h := seed ^ uint32(len(key))
	for ; len(key) >= 4; key = key[4:] {
		k := binary.LittleEndian.Uint32(key) * m
		k = (k ^ k>>r) * m
		h = h*m ^ k
	}
	switch len(key) { // the last 1 to 3 bytes
	case 3:
		h ^= uint32(key[2]) << 16
		fallthrough
	case 2:
		h ^= uint32(key[1]) << 8
		fallthrough
	case 1:
		h = (h ^ uint32(key[0])) * m
	}
	h = (h ^ h>>13) * m
	return h ^ h>>15
}
