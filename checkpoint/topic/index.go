package topic

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/IBM/sarama"
)

const (
	// indexLifetime is how long an index is kept. It is longer than a connector takes to start.
	indexLifetime = 10 * time.Minute
	// minIndexedBytes is the size of the smallest response that is worth remembering.
	minIndexedBytes = 16 << 10
	// turnTimeout limits how long one store's stalled connection can delay another store's fetch.
	turnTimeout = time.Second
)

// logIndex remembers which of a connector's keys occur in each range of offsets of the checkpoint topic's log. A scan
// can then skip the ranges that lack the keys that it looks for.
//
// Kafka compacts only closed segments, so a topic with default settings holds a week of saves. A starting connector
// searches them several times, for different keys, some of which may not exist. With the index, only the first search
// fetches them all. The index holds no values, so compaction and later saves cannot make it wrong.
//
// It is safe for concurrent use.
type logIndex struct {
	connector string
	created   time.Time
	turn      chan struct{} // a lock with a timeout; see takeTurn

	mu      sync.Mutex
	extents []extent // sorted and disjoint
}

// extent summarizes the offsets in [from, next), as one fetch returned them.
type extent struct {
	from, next  int64
	firstRecord int64    // the lowest offset of a record, or next if there is none
	records     int      // the number of records
	families    []string // the connector's keys among them, as logIndex.family shortens them
	// markers has each producer's first transaction marker, which may end a transaction that began before from.
	markers []*sarama.RecordBatch
}

func newLogIndex(connector string) *logIndex {
	return &logIndex{connector: connector, created: time.Now(), turn: make(chan struct{}, 1)}
}

// takeTurn waits until no concurrent scan is fetching, or until turnTimeout. That scan is probably fetching the offsets
// that the caller needs next, and will add them to the index. The caller calls end after its own fetch.
func (x *logIndex) takeTurn() (end func()) {
	select {
	case x.turn <- struct{}{}:
		return func() { <-x.turn }
	case <-time.After(turnTimeout):
		return func() {}
	}
}

// find returns an extent that includes offset.
func (x *logIndex) find(offset int64) (extent, bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	i, startsThere := x.searchLocked(offset)
	if !startsThere {
		i--
	}
	if i < 0 || offset >= x.extents[i].next {
		return extent{}, false
	}
	return x.extents[i], true
}

func (x *logIndex) searchLocked(from int64) (int, bool) {
	return slices.BinarySearchFunc(x.extents, from, func(e extent, from int64) int { return cmp.Compare(e.from, from) })
}

// add remembers the result of a fetch at an offset.
func (x *logIndex) add(from int64, fetched chunk) {
	e, size := x.summarize(from, fetched)
	if size < minIndexedBytes {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	i, exists := x.searchLocked(from)
	insidePrevious := i > 0 && x.extents[i-1].next > from
	if exists || insidePrevious {
		return
	}
	if i < len(x.extents) { // cut off what overlaps the next extent
		e.next = min(e.next, x.extents[i].from)
		e.markers = slices.DeleteFunc(e.markers, func(m *sarama.RecordBatch) bool { return m.FirstOffset >= e.next })
	}
	x.extents = slices.Insert(x.extents, i, e)
}

// summarize returns the extent of a fetch, which shares no memory with it, and the size of its values.
func (x *logIndex) summarize(from int64, fetched chunk) (e extent, size int) {
	e = extent{from: from, next: fetched.next, firstRecord: fetched.next}
	ownPrefix := []byte(key(x.connector, "")) // other connectors may share the topic
	families := map[string]bool{}
	hasMarker := map[int64]bool{} // by producer ID
	for _, b := range fetched.batches {
		for _, r := range b.Records {
			offset := b.FirstOffset + r.OffsetDelta
			e.firstRecord = min(e.firstRecord, offset)
			e.records++
			size += len(r.Value)
			switch {
			case b.Control && !hasMarker[b.ProducerID]:
				hasMarker[b.ProducerID] = true
				e.markers = append(e.markers, &sarama.RecordBatch{
					Control:     true,
					FirstOffset: offset,
					ProducerID:  b.ProducerID,
					Records:     []*sarama.Record{{Key: bytes.Clone(r.Key)}},
				})
			case bytes.HasPrefix(r.Key, ownPrefix):
				families[x.family(string(r.Key))] = true
			}
		}
	}
	e.families = slices.Collect(maps.Keys(families))
	return e, size
}

// family returns the name under which the index lists key k, which is usually k itself. Each parked entry has a key
// with its own ID. A scan wants all of those or none, so they are listed once, by their common prefix.
func (x *logIndex) family(k string) string {
	if parked := key(x.connector, parkedKind("")); strings.HasPrefix(k, parked) {
		return parked
	}
	return k
}

// logIdentity is the key of an index in the cache. It changes whenever an offset may get another record: when the topic
// is recreated, or a new leader truncates it.
type logIdentity struct {
	topic       sarama.Uuid
	leaderEpoch int32
	connector   string
}

// indexCache holds the indexes that have not expired. It is safe for concurrent use.
type indexCache struct {
	mu  sync.Mutex
	all map[logIdentity]*logIndex
}

// indexes is shared by the stores of a process, most of which are opened for a single call.
var indexes = indexCache{all: map[logIdentity]*logIndex{}}

// of returns the index of a log, which may be new. It also drops the expired ones.
func (c *indexCache) of(log logIdentity) *logIndex {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.all, func(_ logIdentity, x *logIndex) bool { return time.Since(x.created) > indexLifetime })
	if c.all[log] == nil {
		c.all[log] = newLogIndex(log.connector)
	}
	return c.all[log]
}
