package verify

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/outboxd/outboxd/internal/client/kafkaconn"
	"github.com/outboxd/outboxd/internal/delivery/collect"
	"github.com/outboxd/outboxd/internal/delivery/compare"
	"github.com/outboxd/outboxd/internal/delivery/evidence"
)

const (
	// fewOffsets is how many offsets are tried beyond the number of wanted records, and at a partition's ends.
	fewOffsets = 4
	// leadingOffsets is how many of a partition's first offsets show how far back retention reaches.
	leadingOffsets = 100
	// A search for backlog events or more remembers little, because one batch that is fetched twice hardly adds to it.
	backlog = 10_000
)

// wanted is an event whose record is searched for.
type wanted struct {
	eventHash
	same          *wanted // the next event with this id and key, or nil
	row           int     // its index in the call of Compare
	topic         *topicSearch
	keyText       string
	partitionHash int64
	number        int64     // as in entry
	created       time.Time // now, if the row has no creation time
	value         uint64    // a hash

	offset     int64           // of the record that has its id and key, or -1
	excuse     evidence.Record // what Kafka shows about it, if it is done but not located
	done       bool            // the search for it has ended
	located    bool            // this search has come upon that record
	undated    bool
	outOfOrder bool // it is older than its partition's first records, but has a higher id
}

// recordSearch adds the records with the id and key of some events to a comparison. It reads the parts of the topics
// that it is told to, each offset once, and only until it has those records. A rowSearch directs it.
type recordSearch struct {
	kafka      collect.Topics
	memory     *recordMemory
	collector  *collect.Collector
	comparison *compare.Comparison
	// exhaustive means that an event's first record does not end the search for it.
	exhaustive bool

	events  map[eventHash]*wanted
	pending []*wanted // may include some that are done
	topics  map[string]*topicSearch
	missing []string // the topics that do not exist

	anyLocated bool
	delay      time.Duration // from the creation of the last located event to its record's timestamp
}

type topicSearch struct {
	name       string
	partitions []*partitionSearch
	offsets    int64 // of all partitions
	cleanup    compare.Cleanup
	// keys has the hashes of the events' keys, and whether a record had them. It is empty unless compaction is possible.
	keys map[uint64]bool
}

// rememberedIDs returns the hashes of the ids that the topic is known to have, except in replays.
func (t *topicSearch) rememberedIDs() map[uint64]bool {
	ids := map[uint64]bool{}
	for _, p := range t.partitions {
		for _, e := range p.memory.entries {
			ids[e.id] = ids[e.id] || !e.replay
		}
	}
	return ids
}

type partitionSearch struct {
	kafkaconn.Extent
	topic    *topicSearch
	memory   *partitionMemory
	searched spans
	wanted   int64 // how many pending records to expect
	moved    bool  // retention has overtaken the search

	// These describe the records in searched.
	records      int64
	first        int64 // the lowest offset
	firstAt      int64 // its timestamp
	leadingAt    int64 // the latest timestamp of the leadingOffsets
	leadingID    int64 // the highest integer id of the first fewOffsets, or notANumber
	lastLocation int64 // the highest offset of an event's record
}

func (p *partitionSearch) whole() span { return span{p.Start, p.Stable} }

func (p *partitionSearch) isSearched() bool { return p.searched.firstGap(p.whole()).isEmpty() }

// begins returns the time at which the partition is taken to begin, as far as it was searched.
func (p *partitionSearch) begins() time.Time { return time.UnixMilli(max(p.firstAt, p.leadingAt)) }

// want adds the event of the row with the given index. It must precede begin.
func (s *recordSearch) want(row int, event *compare.Event) *wanted {
	t := s.topics[event.Topic]
	if t == nil {
		t = &topicSearch{name: event.Topic, keys: map[uint64]bool{}}
		s.topics[event.Topic] = t
	}
	hash := s.memory.hash(event.ID, event.Key)
	w := &wanted{
		eventHash:     hash,
		same:          s.events[hash],
		row:           row,
		topic:         t,
		keyText:       string(event.Key),
		partitionHash: event.PartitionHash,
		number:        numberOf(event.ID),
		created:       cmp.Or(event.Origin.Created, time.Now()),
		undated:       event.Origin.Created.IsZero(),
		offset:        -1,
	}
	s.events[hash] = w
	s.pending = append(s.pending, w)
	return w
}

// partitions returns those that the connector may send the event to today.
func (w *wanted) partitions() []*partitionSearch {
	all := w.topic.partitions
	if w.partitionHash < 0 || len(all) == 0 {
		return all
	}
	return all[w.partitionHash%int64(len(all)):][:1]
}

// pendingTopics drops the events that are done from s.pending, and returns the topics of the others.
func (s *recordSearch) pendingTopics() []string {
	s.pending = slices.DeleteFunc(s.pending, func(w *wanted) bool { return w.done })
	topics := map[string]bool{}
	for _, w := range s.pending {
		topics[w.topic.name] = true
	}
	return slices.Sorted(maps.Keys(topics))
}

// begin lists the partitions, and searches what is remembered of them.
func (s *recordSearch) begin(ctx context.Context, remembered func(kafkaconn.Extent) *partitionMemory) error {
	extents, missing, err := s.kafka.Extents(ctx, s.pendingTopics(), time.Time{})
	if err != nil {
		return err
	}
	s.missing = missing
	for _, w := range s.pending {
		if w.topic.cleanup != compare.NotCompacting {
			w.topic.keys[w.key] = false
		}
	}
	slices.SortStableFunc(extents, func(a, b kafkaconn.Extent) int { return cmp.Compare(a.Partition, b.Partition) })
	again := map[*partitionSearch]span{}
	for _, e := range extents {
		t := s.topics[e.Topic]
		p := &partitionSearch{Extent: e, topic: t, memory: remembered(e), leadingID: notANumber, lastLocation: -1}
		t.partitions = append(t.partitions, p)
		t.offsets += e.Records()
		again[p], err = s.recall(p)
		if err != nil {
			return err
		}
	}
	return s.read(ctx, anyPartition, func(p *partitionSearch) span { return again[p] })
}

// recall searches the memory of a partition. It returns the offsets that must be read again, because they have wanted
// records that were not kept.
func (s *recordSearch) recall(p *partitionSearch) (again span, _ error) {
	isNew := func(h eventHash, offset int64) bool {
		w := s.events[h]
		return w != nil && w.offset != offset && p.whole().contains(offset)
	}
	for offset, e := range p.memory.entries {
		if offset < p.Start {
			delete(p.memory.entries, offset)
		} else if e.kept == nil && isNew(e.eventHash, offset) {
			again = again.including(offset)
		}
	}
	for h, offset := range p.memory.replays {
		if offset < p.Start {
			delete(p.memory.replays, h)
		} else if p.memory.entries[offset].kept == nil && isNew(h, offset) {
			again = again.including(offset)
		}
	}

	p.searched = p.memory.read.without(again)
	for offset, e := range p.memory.entries {
		if offset >= p.Stable {
			continue
		}
		if p.searched.contains(offset) {
			p.count(offset, e)
		}
		if e.kept != nil {
			if _, err := s.offer(p, e, e.kept); err != nil {
				return again, err
			}
		}
	}
	return again, nil
}

// count notes a record that has been searched. The records may come in any order.
func (p *partitionSearch) count(offset int64, e entry) {
	if p.records == 0 || offset < p.first {
		p.first, p.firstAt = offset, e.at
	}
	p.records++
	if offset < p.Start+leadingOffsets {
		p.leadingAt = max(p.leadingAt, e.at)
	}
	if offset < p.Start+fewOffsets && !e.replay {
		p.leadingID = max(p.leadingID, e.number)
	}
	if _, ok := p.topic.keys[e.key]; ok {
		p.topic.keys[e.key] = true
	}
}

// offer adds a record to the comparison if it has an event's id and key.
func (s *recordSearch) offer(p *partitionSearch, e entry, record *compare.Record) (taken bool, _ error) {
	for w := s.events[e.eventHash]; w != nil; w = w.same {
		if w.topic != p.topic {
			continue
		}
		taken = true
		if !e.replay && !s.exhaustive { // a replay that differs says nothing about the row
			w.done, w.located, w.offset = true, true, record.Offset
			p.lastLocation = max(p.lastLocation, record.Offset)
			p.memory.next = p.lastLocation + 1
			s.anyLocated, s.delay = true, record.At.Sub(w.created)
		}
	}
	if !taken {
		return false, nil
	}
	return true, s.comparison.AddRecord(record)
}

// reach says in which partitions to search for an event.
type reach bool

const (
	ownPartition reach = false
	anyPartition reach = true // its topic may have had fewer, or another partitioner
)

// countWanted sets each partition's number of wanted records, and returns those that are to be searched.
func (s *recordSearch) countWanted(r reach) (partitions []*partitionSearch) {
	for _, topic := range s.pendingTopics() {
		partitions = append(partitions, s.topics[topic].partitions...)
	}
	for _, p := range partitions {
		p.wanted = 0
	}
	for _, w := range s.pending {
		own := w.partitions()
		for i, p := range own {
			if p.wanted == 0 || w.row%len(own) == i { // events without a key are spread evenly
				p.wanted++
			}
		}
	}
	return slices.DeleteFunc(partitions, func(p *partitionSearch) bool { return p.wanted == 0 && r == ownPartition })
}

// read searches a span of each partition, until no event is pending there. It begins after the last located record if
// that is in the span. The first step has room only for the wanted records, and each later one for twice as many others.
func (s *recordSearch) read(ctx context.Context, r reach, within func(*partitionSearch) span) error {
	for others := int64(0); ; others = min(max(fewOffsets, 2*others), 1<<32) {
		steps := map[*partitionSearch]span{}
		for _, p := range s.countWanted(r) {
			all := within(p)
			all = span{max(all.from, p.Start), min(all.to, p.Stable)}
			step := p.searched.firstGap(span{max(all.from, p.memory.next), all.to})
			if step.isEmpty() {
				step = p.searched.firstGap(all)
			}
			if !step.isEmpty() {
				steps[p] = span{step.from, min(step.to, step.from+max(1, p.wanted+others))}
			}
		}
		if len(steps) == 0 {
			return nil
		}
		if err := s.fetch(ctx, steps); err != nil {
			return err
		}
	}
}

// readOn searches the offsets that follow each partition's last located record, for as long as they yield others.
func (s *recordSearch) readOn(ctx context.Context) error {
	for {
		following := map[*partitionSearch]span{}
		for _, p := range s.countWanted(ownPartition) {
			if next := p.memory.next; next > 0 {
				following[p] = span{next, next + p.wanted + fewOffsets}
			}
		}
		pending := len(s.pending)
		err := s.read(ctx, ownPartition, func(p *partitionSearch) span { return following[p] })
		if err != nil || len(s.pending) == pending {
			return err
		}
	}
}

// readAround searches the records whose timestamps are within some margins of the events' creation times plus delay.
func (s *recordSearch) readAround(ctx context.Context, r reach, delay, before, after time.Duration) error {
	topics := s.pendingTopics()
	if len(topics) == 0 {
		return nil
	}
	byCreation := func(a, b *wanted) int { return a.created.Compare(b.created) }
	oldest, newest := slices.MinFunc(s.pending, byCreation).created, slices.MaxFunc(s.pending, byCreation).created
	from, err := s.offsetsAt(ctx, topics, oldest.Add(delay-before).Truncate(time.Second)) // as MariaDB's commit times are
	if err != nil {
		return err
	}
	to, err := s.offsetsAt(ctx, topics, newest.Add(delay+after))
	if err != nil {
		return err
	}
	return s.read(ctx, r, func(p *partitionSearch) span { return span{from[p.name()], to[p.name()]} })
}

func (p *partitionSearch) name() partition { return partition{p.Topic, p.Partition} }

// offsetsAt returns the offset of each partition's first record that is not older than at.
func (s *recordSearch) offsetsAt(ctx context.Context, topics []string, at time.Time) (map[partition]int64, error) {
	extents, _, err := s.kafka.Extents(ctx, topics, time.UnixMilli(max(1, at.UnixMilli()))) // Kafka gives negative ones other meanings
	offsets := map[partition]int64{}
	for _, e := range extents {
		offsets[partition{e.Topic, e.Partition}] = e.Stable - e.Records()
	}
	return offsets, err
}

// fetch searches a span of some partitions, and the records that arrive with it.
func (s *recordSearch) fetch(ctx context.Context, steps map[*partitionSearch]span) error {
	var extents []kafkaconn.Extent
	partitions := map[partition]*partitionSearch{}
	for p, step := range steps {
		extents = append(extents, p.From(step.from).Until(step.to))
		partitions[p.name()] = p
	}
	slices.SortFunc(extents, func(a, b kafkaconn.Extent) int { return cmp.Compare(a.Topic, b.Topic) })

	resets, skipped := s.memory.resets, false
	visit := func(r *kafkaconn.Record) error {
		p := partitions[partition{r.Topic, r.Partition}]
		steps[p] = steps[p].including(r.Offset)
		record := s.collector.ParseRecord(r)
		e := entry{eventHash: s.memory.hash(record.ID, r.Key), at: r.Timestamp.UnixMilli(), number: numberOf(record.ID), replay: record.Replay}
		if !p.searched.contains(r.Offset) {
			p.count(r.Offset, e)
		}
		taken, err := s.offer(p, e, record)
		switch {
		case len(s.events) >= backlog && s.anyLocated && !e.replay:
			skipped = true
		case taken:
			s.memory.add(p.memory, r.Offset, e, nil)
		default:
			s.memory.add(p.memory, r.Offset, e, record)
		}
		return err
	}
	err := s.kafka.ReadRetained(ctx, extents, visit, func(e kafkaconn.Extent) {
		p := partitions[partition{e.Topic, e.Partition}]
		p.Start, p.moved = e.Start, true
	})
	if err != nil {
		return err
	}
	for p, step := range steps {
		p.searched = p.searched.with(step)
		if s.memory.resets == resets && !skipped {
			p.memory.read = p.memory.read.with(step)
		}
	}
	return nil
}

// finish tells the comparison what it needs to explain the absence of a record.
func (s *recordSearch) finish() error {
	var extents []compare.Extent
	for _, t := range s.topics {
		partial := slices.ContainsFunc(t.partitions, func(p *partitionSearch) bool { return !p.isSearched() })
		for _, p := range t.partitions {
			e := compare.Extent{
				Topic:     p.Topic,
				Partition: p.Partition,
				Start:     p.Start,
				End:       p.Stable,
				Cleanup:   t.cleanup,
				Open:      p.End > p.Stable,
				Partial:   partial,
			}
			if p.moved { // where it begins now is unknown
				e.Partial = e.Partial || !s.exhaustive
			} else {
				e.Records, e.Begins = p.records, p.begins()
			}
			extents = append(extents, e)
		}
	}

	// Any record of an event's key may have replaced the event's own, so one without a value can stand for it.
	for _, w := range s.pending {
		if w.topic.keys[w.key] {
			if err := s.comparison.AddRecord(&compare.Record{Topic: w.topic.name, ID: []byte{}, Key: []byte(w.keyText), Replay: true}); err != nil {
				return err
			}
		}
	}
	s.comparison.SetExtents(extents, s.missing)
	return nil
}
