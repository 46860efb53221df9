package topic

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"github.com/IBM/sarama"

	"github.com/outboxd/outboxd/checkpoint"
)

// fetchFunc reads about maxBytes, and at least one batch, starting at an offset.
type fetchFunc func(from int64, maxBytes int32) (chunk, error)

// chunk is the result of one fetch.
type chunk struct {
	batches    []*sarama.RecordBatch // those with records
	next       int64                 // the log has no other records before this offset
	emptyToEnd bool                  // the log has no batch from the requested offset to its end
}

// cost counts what a scan has read.
type cost struct {
	fetches, records int
}

const (
	// firstWindow is the number of offsets that a scan reads first: the newest record and its transaction marker.
	firstWindow = 2
	// sharedWindow is what the search for a key reads next, because other connectors have probably saved since.
	sharedWindow = 128
	// tailFetchBytes is the least that is fetched of a window that ends within firstWindow of the end. Little follows
	// such a window, so asking for too much costs nothing, whereas too little costs a round trip.
	tailFetchBytes = 128 << 10
	// maxWindowRecords is the number of records at which a window stops doubling. Its transaction markers are held in
	// memory.
	maxWindowRecords = 8192
	maxFetchBytes    = 256 << 10
)

// Sizes in bytes, for estimating how much to fetch.
const (
	estimatedRecordBytes = 512 // of a record, before the first response
	batchOverhead        = 61  // of a batch's header
	recordOverhead       = 12  // of a record without its key and value
)

// scan searches a log backwards for the newest record of some keys. Kafka only reads forwards, so the scan reads
// windows of offsets that double in size, up to a limit. Apart from sharedWindow, it therefore reads at most as many
// offsets before the record it finds as there are after it.
//
// In a log that ends at offset 1000, it reads [998, 1000), then [870, 998), then [614, 870), and so on. It applies the
// records of each window newest first, so it sees the marker that ends a transaction before the transaction's records.
type scan struct {
	fetch fetchFunc
	index *logIndex // which keys earlier scans have seen at which offsets; may be nil
	// newest has an entry for each wanted key: nil until a record is found, then a pointer to the record's value, which
	// is nil for a tombstone.
	newest map[string]*[]byte
	prefix string         // if set, every key with this prefix is also wanted
	last   *sarama.Record // the newest wanted record, even if not committed; nil: none
	// take, if set, is given each key's newest value, of which the scan then keeps only that it exists. A value keeps
	// its whole fetch in memory.
	take func(key string, value []byte)
	// writtenBy has the producer of each value in newest, unless that was written in a transaction or without a
	// producer ID. It shows whom to fence.
	writtenBy map[string]writer

	// committed holds, by producer ID, the outcome in the earliest transaction marker read so far. It applies to that
	// producer's records before the marker.
	committed map[int64]bool

	end            int64 // where the scan began
	lowest         int64 // lowest offset of any record read
	records        int   // the number of records in the windows so far
	sawEmpty       bool  // some fetch found the log empty up to its end
	bytes, offsets int64 // totals of all responses, to estimate fetch sizes
	cost           cost
}

func newScan(fetch fetchFunc, keys ...string) *scan {
	s := &scan{fetch: fetch, newest: map[string]*[]byte{}, writtenBy: map[string]writer{}, committed: map[int64]bool{}}
	for _, k := range keys {
		s.newest[k] = nil
	}
	return s
}

// has reports whether the newest record of key was found and is not a tombstone.
func (s *scan) has(key string) bool { return s.value(key) != nil }

// value returns the value of the newest record of key, or nil.
func (s *scan) value(key string) []byte {
	if s.newest[key] == nil {
		return nil
	}
	return *s.newest[key]
}

// values returns the newest records that are not tombstones, by key.
func (s *scan) values() map[string][]byte {
	found := map[string][]byte{}
	for k := range s.newest {
		if s.has(k) {
			found[k] = s.value(k)
		}
	}
	return found
}

// backwards reads from end towards the start of the log until it finds a value for key.
func (s *scan) backwards(end int64, key string) error {
	return s.backwardsUntil(end, sharedWindow, func() bool { return s.has(key) })
}

// backwardsUntil reads from end towards the start of the log until done reports true.
func (s *scan) backwardsUntil(end, secondWindow int64, done func() bool) error {
	s.end = end
	s.lowest = end
	size := int64(firstWindow)
	for end > 0 && !done() {
		from := max(0, end-size)
		before := s.records
		if err := s.readWindow(from, end); err != nil {
			return err
		}
		end = from
		if s.records-before < maxWindowRecords {
			size = max(2*size, secondWindow)
		}
	}
	return nil
}

// item is a wanted record or a transaction marker.
type item struct {
	batch *sarama.RecordBatch
	*sarama.Record
}

// readWindow reads the offsets in [from, to). Later offsets must have been read already.
func (s *scan) readWindow(from, to int64) error {
	var items []item
	for at := from; at < to; {
		fetched, err := s.read(at, s.fetchSize(at, to))
		if err != nil {
			return err
		}
		for _, b := range fetched.batches {
			if b.FirstOffset < to {
				items = s.collect(items, b, from, to)
			}
		}
		at = fetched.next
	}
	for _, i := range slices.Backward(items) {
		if err := s.apply(i); err != nil {
			return err
		}
	}
	return nil
}

// read returns the records from an offset on. Where the index shows that none is wanted, it returns only markers.
func (s *scan) read(at int64, budget int32) (chunk, error) {
	if s.index == nil {
		return s.fetchChunk(at, budget)
	}
	// A concurrent scan may be fetching the same offsets, and will add them to the index. Waiting for that is
	// worthwhile only before a large fetch.
	if budget == maxFetchBytes {
		endTurn := s.index.takeTurn()
		defer endTurn()
	}
	if known, ok := s.index.find(at); ok && !slices.ContainsFunc(known.families, s.wants) {
		s.lowest = min(s.lowest, known.firstRecord)
		s.records += known.records
		return chunk{batches: known.markers, next: known.next}, nil
	}

	fetched, err := s.fetchChunk(at, budget)
	if err != nil {
		return chunk{}, err
	}
	s.index.add(at, fetched)
	return fetched, nil
}

func (s *scan) fetchChunk(at int64, budget int32) (chunk, error) {
	fetched, err := s.fetch(at, budget)
	if err != nil {
		return chunk{}, err
	}
	if fetched.next <= at {
		return chunk{}, fmt.Errorf("read at offset %d: the response makes no progress", at)
	}
	s.recordFetch(fetched, at, int64(budget))
	return fetched, nil
}

// wants reports whether the scan looks for k. That is a key, or the common prefix under which the index lists a family
// of keys (see logIndex.family).
func (s *scan) wants(k string) bool {
	if _, listed := s.newest[k]; listed {
		return true
	}
	return s.prefix != "" && strings.HasPrefix(k, s.prefix)
}

// fetchSize estimates how many bytes the offsets in [from, to) take. A larger fetch would run on into the later
// offsets, which have been read already.
func (s *scan) fetchSize(from, to int64) int32 {
	offsets := to - from
	n := (offsets + 1) * estimatedRecordBytes
	if s.offsets > 0 {
		n = (offsets + 1) * s.bytes / s.offsets
	}
	if s.end-to <= firstWindow {
		n = max(n, tailFetchBytes)
	}
	return int32(min(max(n, 1), maxFetchBytes))
}

// recordFetch adds the response to a fetch of budget bytes at an offset to the scan's totals.
func (s *scan) recordFetch(fetched chunk, at, budget int64) {
	var size int64
	for _, b := range fetched.batches {
		s.cost.records += len(b.Records)
		size += batchOverhead
		for _, r := range b.Records {
			size += int64(len(r.Key) + len(r.Value) + recordOverhead)
		}
	}
	if len(fetched.batches) > 1 { // several batches exceed the budget only after decompression
		size = min(size, budget)
	}
	s.cost.fetches++
	s.sawEmpty = s.sawEmpty || fetched.emptyToEnd
	s.bytes += size
	s.offsets += fetched.next - at
}

// collect appends the wanted records and the transaction markers that b has in [from, to).
func (s *scan) collect(items []item, b *sarama.RecordBatch, from, to int64) []item {
	for _, r := range b.Records {
		offset := b.FirstOffset + r.OffsetDelta
		if offset < from || offset >= to { // a batch may span two windows
			continue
		}
		s.lowest = min(s.lowest, offset)
		s.records++
		if b.Control || s.wants(string(r.Key)) {
			items = append(items, item{b, r})
		}
	}
	return items
}

// What scan.newest has in place of a tombstone and of a value, if take is set.
var noValue, takenValue = []byte(nil), []byte{}

// apply records an item. Items must be passed newest first.
func (s *scan) apply(i item) error {
	if i.batch.Control {
		commit, err := isCommit(i.Key)
		s.committed[i.batch.ProducerID] = commit
		return err
	}
	if s.last == nil {
		s.last = i.Record
	}
	k := string(i.Key)
	if s.newest[k] != nil { // a newer record of this key has been found
		return nil
	}
	if i.batch.IsTransactional {
		commit, ended := s.committed[i.batch.ProducerID]
		if !ended {
			return checkpoint.ErrOpen
		}
		if !commit {
			return nil
		}
	}
	if s.take != nil {
		s.newest[k] = &noValue
		if i.Value != nil {
			s.newest[k] = &takenValue
			s.take(k, i.Value)
		}
		return nil
	}
	s.newest[k] = &i.Value
	idempotent := !i.batch.IsTransactional && i.batch.ProducerID >= 0
	if idempotent && i.Value != nil {
		s.writtenBy[k] = writer{i.batch.ProducerID, i.batch.ProducerEpoch}
	}
	return nil
}

// isCommit parses the key of a transaction marker: a 16-bit version, and a 16-bit type that is 1 for a commit.
func isCommit(key []byte) (bool, error) {
	if len(key) < 4 {
		return false, fmt.Errorf("a control record has a key of %d bytes", len(key))
	}
	return binary.BigEndian.Uint16(key[2:]) == 1, nil
}
