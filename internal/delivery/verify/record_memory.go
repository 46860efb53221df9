package verify

import (
	"hash/maphash"
	"slices"
	"strconv"
	"time"

	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/config"
	"github.com/outboxd/outboxd/internal/delivery/compare"
)

const (
	// The entries take about 10 MB, and have room for a search of the first records and for what follows it.
	maxEntries = 2 * firstRecords
	maxReplays = 10_000 // of a partition
	// maxKeptBytes limits the whole records, and keptLifetime is how long one stands for what Kafka has.
	maxKeptBytes = 16 << 20
	keptLifetime = 10 * time.Minute
	// entryLifetime bounds the effect of a topic that was recreated, and had outgrown the old one by the next search.
	entryLifetime = 24 * time.Hour
)

// recordMemory is what earlier searches have read, so that later ones need not fetch it again.
//
// A broker sends whole batches, which may hold the records of an hour's rows. Those that no row has asked for yet are
// kept. Of the others, a small entry remains, which shows that there is no need to look there for another row.
//
// At a limit it forgets everything of that kind. That costs little, because what matters most is read next.
type recordMemory struct {
	seed       maphash.Seed
	partitions map[memoryKey]*partitionMemory

	entries, keptBytes        int
	entriesExpire, keptExpire time.Time
	resets                    int // how often the entries were forgotten
}

// memoryKey includes a table's settings, because they say where a record has its id.
type memoryKey struct {
	partition
	settings *config.Event
}

type partition struct {
	topic  string
	number int32
}

type partitionMemory struct {
	read    spans // each of their records has an entry
	entries map[int64]entry
	replays map[eventHash]int64 // their offsets, which outlast the entries
	next    int64               // the offset after the last record that a row has asked for, or 0
	end     int64               // the high watermark at the last search
}

type eventHash struct{ id, key uint64 }

// entry describes a record.
type entry struct {
	eventHash
	at     int64 // the timestamp, in milliseconds
	number int64 // the id if it is an integer, and otherwise notANumber
	replay bool
	kept   *compare.Record // or nil
}

const notANumber = -1

func numberOf(id []byte) int64 {
	if len(id) > len("9223372036854775807") { // spares a UUID the cost of an error
		return notANumber
	}
	n, err := strconv.ParseUint(string(id), 10, 63)
	if err != nil {
		return notANumber
	}
	return int64(n)
}

func newRecordMemory() *recordMemory {
	return &recordMemory{seed: maphash.MakeSeed(), partitions: map[memoryKey]*partitionMemory{}}
}

func (m *recordMemory) hash(id, key []byte) eventHash {
	return eventHash{maphash.Bytes(m.seed, id), maphash.Bytes(m.seed, key)}
}

// of returns the memory of a partition whose offsets have just been listed.
func (m *recordMemory) of(e kafkaconn.Extent, settings *config.Event) *partitionMemory {
	key := memoryKey{partition{e.Topic, e.Partition}, settings}
	p := m.partitions[key]
	if p == nil || e.End < p.end { // the topic was recreated, or has lost records
		p = &partitionMemory{entries: map[int64]entry{}, replays: map[eventHash]int64{}}
		m.partitions[key] = p
	}
	p.end = e.End
	return p
}

// add remembers a record, and keeps a copy of whole unless that is nil.
func (m *recordMemory) add(p *partitionMemory, offset int64, e entry, whole *compare.Record) {
	if whole != nil {
		kept := *whole
		kept.ID, kept.Key, kept.Value = slices.Clone(kept.ID), slices.Clone(kept.Key), slices.Clone(kept.Value)
		e.kept = &kept
		const overhead = 200
		m.keptBytes += overhead + len(kept.ID) + len(kept.Key) + len(kept.Value)
	}
	if e.replay && len(p.replays) < maxReplays {
		p.replays[e.eventHash] = offset
	}
	m.entries++
	switch {
	case m.entries > maxEntries:
		m.forgetEntries()
	case m.keptBytes > maxKeptBytes:
		m.forgetKept()
	}
	p.entries[offset] = e
}

// expire forgets what is too old to be relied on.
func (m *recordMemory) expire() {
	switch now := time.Now(); {
	case now.After(m.entriesExpire):
		m.forgetEntries()
	case now.After(m.keptExpire):
		m.forgetKept()
	}
}

func (m *recordMemory) forgetEntries() {
	for _, p := range m.partitions {
		p.read, p.entries = nil, map[int64]entry{}
	}
	m.resets++
	m.entriesExpire = time.Now().Add(entryLifetime)
	m.forgetKept()
}

func (m *recordMemory) forgetKept() {
	m.entries, m.keptBytes = 0, 0
	for _, p := range m.partitions {
		m.entries += len(p.entries)
		for offset, e := range p.entries {
			if e.kept != nil {
				e.kept = nil
				p.entries[offset] = e
			}
		}
	}
	m.keptExpire = time.Now().Add(keptLifetime)
}
