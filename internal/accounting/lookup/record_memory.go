package lookup

import (
	"cmp"
	"hash/maphash"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/outboxd/outboxd/internal/accounting/compare"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

const (
	// maxEntries has room for a search of the first records and for as much that follows it, which takes about 13 MB. One
	// more entry makes the memory forget.
	maxEntries = 2 * firstRecords
	// maxLasting is how many replays and leading records of a partition outlast its other entries. It is a choice that
	// leaves most of the room to those. A replay beyond it is forgotten, and its row stays until it is read again.
	maxLasting = 10_000
	// trustedFor is how long an entry stands for its record. An older one only shows where to fetch it again. It is a
	// choice between fetching a large batch once for all its rows, and noticing that Kafka has since lost a record.
	trustedFor = 10 * time.Minute
	// entryLifetime is the time after which the memory forgets although it is not full. It bounds the effect of a topic
	// that was recreated, and had outgrown the old one by the next search. A day makes the rereading negligible.
	entryLifetime = 24 * time.Hour
)

// recordMemory is what earlier searches have read, so that later ones need not fetch it again. A broker sends whole
// batches, which may hold the records of an hour's rows.
//
// At its limit it forgets nearly everything. That costs little, because what matters most is read next.
type recordMemory struct {
	seed       maphash.Seed
	partitions map[memoryKey]*partitionMemory
	added      int // entries since it last forgot them
	expires    time.Time
	resets     int // how often the entries were forgotten
}

// memoryKey includes a table's settings, because they say where a record has its id.
type memoryKey struct {
	partition kafkaconn.PartitionID
	settings  *config.Event
}

type partitionMemory struct {
	read       spans   // each of their records has an entry
	entries    []entry // see inOrder
	unordered  bool    // an entry was added behind a later one
	next       int64   // the offset after the last record that a row has asked for, or 0
	start, end int64   // the partition's offsets at the last search
}

type eventHash struct{ id, key uint64 }

// entry describes a record.
type entry struct {
	eventHash
	compare.Sighting
	value        uint64 // see compare.HashOfBytes
	trustedUntil int64  // in Unix seconds
	glimpsed     bool   // the Sighting is a compare.Glimpse
}

func (m *recordMemory) hash(id, key []byte) eventHash {
	return eventHash{maphash.Bytes(m.seed, id), maphash.Bytes(m.seed, key)}
}

// of returns the memory of a partition whose offsets have just been listed.
func (m *recordMemory) of(e kafkaconn.Extent, settings *config.Event) *partitionMemory {
	key := memoryKey{e.PartitionID(), settings}
	p := m.partitions[key]
	if p == nil || e.End < p.end || e.Start < p.start { // the topic was recreated, or has lost records
		p = &partitionMemory{}
		m.partitions[key] = p
	}
	p.start, p.end = e.Start, e.End
	p.entries = p.within(span{e.Start, math.MaxInt64})
	return p
}

func (m *recordMemory) add(p *partitionMemory, e entry) {
	if m.added++; m.added > maxEntries {
		m.forget()
	}
	p.unordered = p.unordered || (len(p.entries) > 0 && e.Offset <= p.entries[len(p.entries)-1].Offset)
	p.entries = append(p.entries, e)
}

// inOrder returns the entries in the order of their offsets. Of those for one offset, it keeps the last that was added.
func (p *partitionMemory) inOrder() []entry {
	if p.unordered {
		slices.SortStableFunc(p.entries, func(a, b entry) int { return cmp.Compare(a.Offset, b.Offset) })
		slices.Reverse(p.entries) // because CompactFunc keeps the first
		p.entries = slices.CompactFunc(p.entries, func(a, b entry) bool { return a.Offset == b.Offset })
		slices.Reverse(p.entries)
		p.unordered = false
	}
	return p.entries
}

// within returns the entries for some offsets, in order.
func (p *partitionMemory) within(offsets span) []entry {
	entries := p.inOrder()
	first := func(offset int64) int {
		return sort.Search(len(entries), func(i int) bool { return entries[i].Offset >= offset })
	}
	return entries[first(offsets.from):first(max(offsets.from, offsets.to))]
}

// sightings iterates over the records in the order of their offsets.
func (p *partitionMemory) sightings(visit func(*compare.Sighting) bool) {
	entries := p.inOrder()
	for i := range entries {
		if !visit(&entries[i].Sighting) {
			return
		}
	}
}

// forget keeps the replays, which an altered row may ask for much later, and the beginning of each partition.
func (m *recordMemory) forget() {
	for _, p := range m.partitions {
		lasting, wasBusy := 0, 3*len(p.entries) > 2*cap(p.entries)
		p.entries = slices.DeleteFunc(p.inOrder(), func(e entry) bool {
			if !e.Replay && e.Offset >= p.start+leadingOffsets {
				return true
			}
			lasting++
			return e.Replay && lasting > maxLasting
		})
		if !wasBusy { // or every partition would keep the room that it once needed
			p.entries = slices.Clone(p.entries)
		}
		p.read = nil
	}
	m.added, m.expires = 0, time.Now().Add(entryLifetime)
	m.resets++
}

// hashFilter is a set of hashes that may seem to have a few others too.
type hashFilter [1 << 12]uint64

func (f *hashFilter) add(hash uint64) { f[hash>>6%uint64(len(f))] |= 1 << (hash % 64) }

func (f *hashFilter) mayHave(hash uint64) bool { return f[hash>>6%uint64(len(f))]&(1<<(hash%64)) != 0 }
